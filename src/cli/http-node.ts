/** Implements `RemoteNode` over a node's HTTP API. */

import { HttpClient } from '../http/client.ts'
import { PROGRAM_ORIGIN } from '../http/contract.ts'
import type { RemoteNode, RemoteScheduleResult } from './remote.ts'

export class HttpNode extends HttpClient implements RemoteNode {
  scheduleTasks(tasks: readonly object[], isManual = false): Promise<readonly RemoteScheduleResult[]> {
    return this.scheduleEach(tasks, {}, isManual ? 'cli' : PROGRAM_ORIGIN)
  }
}
