/** The sums of `queues()` over all handlers, for the commands that summarize a mesh. */

import { type QueueCounts, totalCounts } from '../model/task/queues.ts'
import type { RemoteNode } from './remote.ts'

export interface QueueTotals extends QueueCounts {
  readonly partial: boolean
}

/** Resolves to undefined if the node cannot count. The caller then shows the node's own figures. */
export async function fetchQueueTotals(node: Pick<RemoteNode, 'queues'>): Promise<QueueTotals | undefined> {
  try {
    const list = await node.queues()
    return { ...totalCounts(list), partial: list.partial }
  } catch {
    return undefined
  }
}
