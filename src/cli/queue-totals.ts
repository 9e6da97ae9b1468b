/** The sums of `queues()` over all handlers, for the commands that summarize a mesh. */

import { type QueueCounts, totalCounts } from '../model/task/controls/queues.ts'
import type { RemoteNode } from './remote.ts'

export interface QueueTotals extends QueueCounts {
  readonly partial: boolean
  /** How many of the counted items are further runs of recurring tasks. */
  readonly extraRuns: number
}

/** Resolves to undefined if the node cannot count. The caller then shows the node's own figures. */
export async function fetchQueueTotals(node: Pick<RemoteNode, 'queues'>): Promise<QueueTotals | undefined> {
  try {
    const list = await node.queues()
    const extraRuns = list.reduce((sum, row) => sum + (row.extraRuns ?? 0), 0)
    return { ...totalCounts(list), partial: list.partial, extraRuns }
  } catch {
    return undefined
  }
}
