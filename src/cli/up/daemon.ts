/** The interface between `carillon up` and its two kinds of process: a node (node-daemon.ts) and a worker (worker-daemon.ts). */

import type { ClientCalls } from '../../api/client-calls.ts'
import type { Node } from '../../api/types.ts'
import type { Recorder } from '../../http/audited.ts'

/** The calls that schedule the tasks of crontabs and handlers files. */
export type TaskCalls = Pick<Node, 'tasks' | 'task' | 'runs' | 'audit' | 'schedule' | 'cancel'> &
  Pick<ClientCalls, 'crontabHosts'> &
  Recorder

export interface Daemon extends Pick<Node, 'closed' | 'close'> {
  /** Reports the start and waits for the mesh. Resolves with undefined if the daemon closes first. */
  start(): Promise<TaskCalls | undefined>
  /** Returns the number of runs in flight in this process. Never rejects. */
  runningCount(): Promise<number>
  /** Returns true if this process knows of a freeze, or has stopped. Never rejects. */
  isFrozen(): Promise<boolean>
  /** Describes what happens to the tasks, once the daemon has closed. */
  closedText(): string
}
