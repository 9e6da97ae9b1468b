/** RemoteNode: the node that a command talks to, over its HTTP API or through the mesh. The clients are loaded only when a node is called. */

import type { ApiAccess } from '../adapters/system/api-files.ts'
import type { CommonCalls, ScheduledBody } from '../api/contracts/common-calls.ts'
import { isCarillonError } from '../errors.ts'
import type { HttpClient } from '../http/client.ts'
import { RequestTooLarge } from '../http/foreign-answers.ts'
import type { ErrorBody } from '../http/schemas/shared.ts'

export type RemoteAnswer = ScheduledBody | ErrorBody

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
  /** `isByHand`: they are no lines of a crontab, which defines its tasks as a program does. */
  scheduleTasks(tasks: readonly object[], isByHand?: boolean): Promise<readonly RemoteAnswer[]>
  /** Only for clients that hold connections. */
  close?(): Promise<void>
}

/**
 * Schedules the tasks, and returns the answer for each. A node refuses a whole list for one invalid task: then they are sent
 * one by one, so that the others are scheduled and each refusal has its task. A list that is too large for a proxy is sent in halves.
 */
export async function scheduleAll(
  node: Pick<RemoteNode, 'scheduleTasks'>,
  tasks: readonly object[],
  isByHand = false,
): Promise<readonly RemoteAnswer[]> {
  try {
    return await node.scheduleTasks(tasks, isByHand)
  } catch (error) {
    if (!isCarillonError(error, 'INVALID')) throw error
    if (tasks.length === 1) return [{ error: { code: error.code, message: withoutIndex(error.message) } }]
    if (error instanceof RequestTooLarge) {
      const half = tasks.length >> 1
      const first = await scheduleAll(node, tasks.slice(0, half), isByHand)
      return [...first, ...(await scheduleAll(node, tasks.slice(half), isByHand))]
    }
  }
  const answers: RemoteAnswer[] = []
  for (const task of tasks) answers.push(...(await scheduleAll(node, [task], isByHand)))
  return answers
}

/** Schedules the tasks with at most `size` per call, and yields each task with its answer. `onProgress` is called after each call. */
export async function* scheduleInChunks<T extends { readonly options: object }>(
  node: Pick<RemoteNode, 'scheduleTasks'>,
  tasks: readonly T[],
  size: number,
  onProgress?: (done: number) => void,
): AsyncGenerator<readonly [T, RemoteAnswer]> {
  for (let at = 0; at < tasks.length; at += size) {
    const chunk = tasks.slice(at, at + size).map(({ options }) => options)
    for (const [i, answer] of (await scheduleAll(node, chunk)).entries()) yield [tasks[at + i] as T, answer]
    onProgress?.(at + chunk.length)
  }
}

/** The message for a single task, without its index '[0]'. */
function withoutIndex(message: string): string {
  return message.replace(/^\[0\]\.?/, '')
}

export interface Address {
  readonly url: string
  readonly token?: string | undefined
  readonly timeoutMs: number
}

/** How to join a mesh. */
export interface MeshEntry {
  readonly join: readonly string[]
  readonly mesh: { readonly name?: string; readonly secret?: string }
}

/** Access to nodes. */
export interface Nodes {
  connect(address: Address): Promise<RemoteNode>
  /** Joins the mesh as a client; the caller closes it. */
  join(entry: MeshEntry): Promise<RemoteNode>
  /** The API of the data directory; undefined if none was opened. */
  findApi(dataDir: string): Promise<ApiAccess | undefined>
  /** Whether the process with this pid and start is alive on this machine. */
  isAlive(pid: number, start: string | undefined): boolean
}
