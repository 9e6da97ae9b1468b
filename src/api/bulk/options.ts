/** Validates the arguments of `bulk.count()` and `bulk.start()`. Each function throws INVALID. */

import { CarillonError } from '../../errors.ts'
import { omitUndefined } from '../../lib/omit-undefined.ts'
import { BULK_ACTIONS, type BulkAction, type BulkFilter } from '../../model/task/bulk.ts'
import { parseRate } from '../../model/task/controls/limits.ts'
import { checkBulkFilterShape, invalid } from '../../model/task/options/schema.ts'
import type { Selection } from '../../model/wire/bulk.ts'
import { checkedCallOptions } from '../calls/call-options.ts'
import { checkRequestId } from '../calls/request-ids.ts'
import { checkFilterValues } from '../contracts/bulk.ts'
import type { BulkOptions, RetryChange } from '../contracts/common-calls.ts'
import { checkRetryOptions } from '../retry-run.ts'

const OPTIONS = ['rate', 'payload', 'merge', 'from', 'ignoreStepChanges', 'signal', 'requestId'] as const
/** The filters of all listed operations must fit into one shared setting. */
const FILTER_BYTES_MAX = 4096
const RATE_LENGTH_MAX = 60

export function checkedBulkOptions(options: BulkOptions | undefined): BulkOptions {
  const checked = checkedCallOptions(options, OPTIONS)
  const { rate, requestId } = checked
  if (requestId !== undefined) checkRequestId(requestId)
  if (rate !== undefined) {
    parseRate(rate, 'rate')
    if (rate.length > RATE_LENGTH_MAX) throw invalid('rate', rate, "a rate such as '100/s'")
  }
  return omitUndefined(checked)
}

export function checkedSelection(action: BulkAction, filter: BulkFilter, change: RetryChange): Selection {
  if (!BULK_ACTIONS.includes(action)) throw invalid('action', action, `one of ${BULK_ACTIONS.join(', ')}`)
  checkBulkFilterShape(filter, 'filter')
  checkFilterValues(filter)
  if (Buffer.byteLength(JSON.stringify(filter)) > FILTER_BYTES_MAX)
    throw invalid('filter', filter, `at most ${FILTER_BYTES_MAX} bytes as JSON`)
  checkRetryOptions(change)
  const [field] = Object.keys(omitUndefined(change))
  if (action !== 'retry' && field !== undefined)
    throw new CarillonError('INVALID', `${field} applies only to a retry. Omit it to ${action} tasks.`, {
      field,
    })
  return { action, filter: { ...filter }, ignoreStepChanges: change.ignoreStepChanges }
}
