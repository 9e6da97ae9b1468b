/**
 * `RemoteNode` is the interface through which commands call a node, either over HTTP or as a mesh client. Both
 * implementations load lazily.
 */

import type { ApiAccess } from '../adapters/system/api-files.ts'
import type { CommonCalls, ScheduledBody } from '../api/contracts/common-calls.ts'
import { isCarillonError } from '../errors.ts'
import type { HttpClient } from '../http/client.ts'
import { RequestTooLarge } from '../http/foreign-responses.ts'
import type { ErrorBody } from '../http/schemas/shared.ts'

export type RemoteScheduleResult = ScheduledBody | ErrorBody

export interface RemoteNode
  extends CommonCalls,
    Partial<Pick<HttpClient, 'caller' | 'each'>>,
    Pick<
      HttpClient,
      | 'keys'
      | 'alerts'
      | 'send'
      | 'endWithin'
      | 'failures'
      | 'retryFailures'
      | 'recover'
      | 'drain'
      | 'openBackup'
      | 'readBackup'
      | 'closeBackup'
      | 'restoreInbox'
      | 'copyHistory'
      | 'restoreHistory'
    > {
  /** `isManual` records that a user created the tasks. It is false for tasks that a file such as a crontab defines. */
  scheduleTasks(tasks: readonly object[], isManual?: boolean): Promise<readonly RemoteScheduleResult[]>
  /** Only for clients that hold connections. */
  close?(): Promise<void>
}

/**
 * Schedules the tasks and returns a result for each. A node rejects a whole batch if one task is invalid, so such a
 * batch is resent one task at a time. A batch that is too large for a proxy is split in half.
 */
export async function scheduleAll(
  node: Pick<RemoteNode, 'scheduleTasks'>,
  tasks: readonly object[],
  isManual = false,
): Promise<readonly RemoteScheduleResult[]> {
  try {
    return await node.scheduleTasks(tasks, isManual)
  } catch (error) {
    if (!isCarillonError(error, 'INVALID')) throw error
    if (tasks.length === 1) return [{ error: { code: error.code, message: withoutIndex(error.message) } }]
    if (error instanceof RequestTooLarge) {
      const half = tasks.length >> 1
      const first = await scheduleAll(node, tasks.slice(0, half), isManual)
      return [...first, ...(await scheduleAll(node, tasks.slice(half), isManual))]
    }
  }
  const answers: RemoteScheduleResult[] = []
  for (const task of tasks) answers.push(...(await scheduleAll(node, [task], isManual)))
  return answers
}

/**
 * Schedules the tasks in batches of at most `size`, and yields each task with its result. `onProgress` is called after
 * each batch.
 */
export async function* scheduleInChunks<T extends { readonly options: object }>(
  node: Pick<RemoteNode, 'scheduleTasks'>,
  tasks: readonly T[],
  size: number,
  onProgress?: (done: number) => void,
): AsyncGenerator<readonly [T, RemoteScheduleResult]> {
  for (let at = 0; at < tasks.length; at += size) {
    const chunk = tasks.slice(at, at + size).map(({ options }) => options)
    for (const [i, answer] of (await scheduleAll(node, chunk)).entries()) yield [tasks[at + i] as T, answer]
    onProgress?.(at + chunk.length)
  }
}

/** Removes the '[0]' prefix from the error message for a batch of one task. */
function withoutIndex(message: string): string {
  return message.replace(/^\[0\]\.?/, '')
}

export interface Address {
  readonly url: string
  readonly token?: string | undefined
  readonly timeoutMs: number
}

/** How to reach a mesh: through `join` addresses, or through its database. */
export interface MeshJoinOptions {
  readonly join?: readonly string[]
  readonly store?: string
  readonly mesh: { readonly name?: string | undefined; readonly secret?: string | readonly string[] }
}

/** Locates and connects to nodes. Tests substitute their own implementation. */
export interface NodeConnector {
  connect(address: Address): Promise<RemoteNode>
  /** Joins the mesh as a client; the caller closes it. */
  join(entry: MeshJoinOptions): Promise<RemoteNode>
  /** Reads the API address and token from a data directory. Returns undefined if none is recorded. */
  findApi(dataDir: string): Promise<ApiAccess | undefined>
  /** Returns true if the process with this PID and start time is alive on this machine. */
  isAlive(pid: number, start: string | undefined): boolean
}
