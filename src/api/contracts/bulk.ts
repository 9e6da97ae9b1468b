/** The parts of bulk operations that nodes and the HTTP client share. */

import { isTransientError } from '../../errors.ts'
import { isObject, isPlainObject } from '../../lib/json.ts'
import { backoffMs, sleep } from '../../lib/time/try-again.ts'
import {
  type BulkAction,
  type BulkFilter,
  type BulkPreview,
  type BulkView,
  sumOfPreviews,
} from '../../model/task/bulk.ts'
import { checkContentFilter } from '../../model/task/options/content-filter.ts'
import { invalid } from '../../model/task/options/invalid-input.ts'
import { paginate } from '../../model/task/options/run-filter.ts'
import type { ScanPage } from '../../model/wire/bulk.ts'
import type { CallFields } from '../../model/wire/calls.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Bulk, BulkCountOptions, BulkOptions, CallOptions } from './common-calls.ts'

/** A node's `bulk`, with the paged calls that the HTTP routes use. */
export interface NodeBulk extends Bulk {
  countPage(
    action: BulkAction,
    filter: BulkFilter,
    after: string | undefined,
    options?: BulkCountOptions,
  ): Promise<CountPage>
  /** `by` names the caller in the audit log. */
  start(action: BulkAction, filter: BulkFilter, options?: BulkOptions, by?: string): Promise<BulkView>
  scan(request: CallFields<'scan-tasks'>, call: CallOptions): Promise<ScanPage>
}

export interface CountPage extends BulkPreview {
  readonly after: string | null
}

const POLL_BACKOFF = { firstMs: 20, maxMs: 1000 }
/** A failover can make a few polls fail. */
const FAILED_POLLS_MAX = 5

/** Throws INVALID for a filter that would lose a condition in JSON. The operation would then change unrelated tasks. */
export function checkFilterValues(filter: BulkFilter): void {
  if (!isObject(filter) || !isPlainObject(filter))
    throw invalid('filter', filter, "a plain object, such as { name: 'email' }")
  for (const [field, value] of Object.entries(filter))
    if (['undefined', 'function', 'symbol'].includes(typeof value))
      throw invalid(
        `filter.${field}`,
        value,
        `a value. To select tasks regardless of ${field}, omit the field`,
      )
  checkContentFilter(filter)
}

export async function sumOfPages(
  readPage: (after: string | undefined) => Promise<CountPage>,
): Promise<BulkPreview> {
  let sum = sumOfPreviews([])
  for await (const page of paginate(readPage)) sum = sumOfPreviews([sum, page])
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
