/** Builds the response to a `queues` call. */

import {
  type CollectedQueues,
  drainMsOf,
  mergeFigures,
  type QueuesResponse,
} from '../../model/task/queues.ts'
import type { CallsParts } from './call-services.ts'
import type { QueueCounter } from './queue-counter.ts'

export async function listQueues(parts: CallsParts, counter: QueueCounter): Promise<QueuesResponse> {
  const { rows, reasons } = (await parts.mesh()?.queueListing.collect()) ?? collectStandalone(counter)
  const partial = reasons.length > 0
  const queues = mergeFigures(rows).map(row => ({ ...row, drainMs: drainMsOf(row), partial }))
  return { queues, partial, reasons }
}

function collectStandalone(counter: QueueCounter): CollectedQueues {
  const { queues, isLoading } = counter.owned()
  return { rows: queues, reasons: isLoading ? ['The node is still loading its due tasks.'] : [] }
}
