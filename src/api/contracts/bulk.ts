/** The parts of bulk operations that nodes and the HTTP client share. */

import { isTransientError } from '../../errors.ts'
import { backoffMs, sleep } from '../../lib/try-again.ts'
import type { BulkView } from '../../model/task/bulk.ts'
import { paginate } from '../../model/task/options/run-filter.ts'
import type { Clock } from '../../ports/clock.ts'

export interface CountPage {
  readonly count: number
  readonly after: string | null
}

const POLL_BACKOFF = { firstMs: 20, maxMs: 1000 }
/** A failover can make a few polls fail. */
const FAILED_POLLS_MAX = 5

export async function sumOfPages(
  readPage: (after: string | undefined) => Promise<CountPage>,
): Promise<number> {
  let sum = 0
  for await (const { count } of paginate(readPage)) sum += count
  return sum
}

/** Polls until the operation has ended. `read` must reject once the signal has aborted. */
export async function pollUntilEnded(
  clock: Pick<Clock, 'setTimer'>,
  read: () => Promise<BulkView>,
  signal?: AbortSignal,
): Promise<BulkView> {
  for (let polls = 0, failures = 0; ; polls++) {
    try {
      const view = await read()
      if (view.endedAt !== null) return view
      failures = 0
    } catch (error) {
      if (!isTransientError(error) || ++failures > FAILED_POLLS_MAX) throw error
    }
    await sleep(clock, backoffMs(POLL_BACKOFF, polls), signal)
  }
}
