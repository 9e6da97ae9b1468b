/** Builds the response to a `queues` call. */

import {
  type CollectedQueues,
  drainMsOf,
  mergeFigures,
  NO_FIGURES,
  type QueuesResponse,
  type QueueView,
} from '../../../model/task/controls/queues.ts'
import type { LimitView } from '../../../model/task/views.ts'
import type { CallsParts } from '../call-services.ts'
import type { QueueCounter } from './queue-counter.ts'

export async function listQueues(parts: CallsParts, counter: QueueCounter): Promise<QueuesResponse> {
  const { rows, reasons } = (await parts.mesh()?.queueListing.collect()) ?? (await collectStandalone(counter))
  const partial = reasons.length > 0
  const { limits } = parts.queues
  const pausesByName = Map.groupBy(limits.queuePauses.all, ({ name }) => name)
  const limitViews = limits.views(() => 0)
  const paused = [...pausesByName.keys()].map(name => ({ name, ...NO_FIGURES }))
  const queues = mergeFigures([...rows, ...paused]).map((row): QueueView => {
    const pauses = pausesByName.get(row.name) ?? []
    const state = limitStateOf(row.name, limitViews)
    // The rates still include the starts from before the queue stopped.
    const isStopped =
      pauses.some(({ tenant }) => tenant === null) ||
      state.blockedReason !== null ||
      parts.freeze.view !== undefined
    return { ...row, drainMs: isStopped && row.queued > 0 ? null : drainMsOf(row), pauses, ...state, partial }
  })
  return { queues, partial, reasons }
}

function limitStateOf(
  handler: string,
  limits: readonly LimitView[],
): Pick<QueueView, 'concurrency' | 'blockedReason'> {
  const used = limits.filter(({ name, handlers }) => name === handler || handlers?.includes(handler))
  const bounds = used.flatMap(({ per, concurrency }) => (per === undefined ? (concurrency ?? []) : []))
  return {
    concurrency: bounds.length === 0 ? null : Math.min(...bounds),
    blockedReason: used.find(({ paused }) => paused !== undefined)?.paused ?? null,
  }
}

async function collectStandalone(counter: QueueCounter): Promise<CollectedQueues> {
  const { queues, isLoading } = await counter.of(new Set())
  return { rows: queues, reasons: isLoading ? ['The node is still loading its tasks.'] : [] }
}
