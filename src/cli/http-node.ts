/** Implements `RemoteNode` over a node's HTTP API. */

import { HttpClient } from '../http/client.ts'
import { PROGRAM } from '../http/contract.ts'
import type { RemoteAnswer, RemoteNode } from './remote.ts'

export class HttpNode extends HttpClient implements RemoteNode {
  scheduleTasks(tasks: readonly object[], isByHand = false): Promise<readonly RemoteAnswer[]> {
    return this.scheduleEach(tasks, {}, isByHand ? 'cli' : PROGRAM)
  }
}
