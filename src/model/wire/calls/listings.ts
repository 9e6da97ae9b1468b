/** The calls that list tasks and runs. `after` is null on the last page. */

import type { BulkFilter } from '../../task/bulk.ts'
import type { ContentFilter, RunSearchPage, TaskSearchPage } from '../../task/search.ts'
import type { RunView, TaskView } from '../../task/views.ts'
import { SCAN_OUTPUTS, type ScanOutput, type ScanPage } from '../bulk.ts'
import type { CopiedRuns, RunCountsResponse, RunFilter } from '../history.ts'
import { isRangeBitmap } from '../range-set.ts'
import { answer, defineListCall, type EmptyResponse } from './definition.ts'
import { check, isBoolean, isNumber, isObject, isString, optional } from './fields.ts'
import { isSelection } from './workflows.ts'

const isScanOutput = check<ScanOutput>(value => SCAN_OUTPUTS.includes(value as ScanOutput))
/**
 * Paging fields. `after` is the previous page's cursor. Nodes use `ranges` to limit a query to some of a peer's ranges.
 */
export const PAGINATION_FIELDS = {
  after: optional(isString),
  limit: isNumber,
  ranges: optional(isRangeBitmap),
}
/** Without this field, a replica of version 0.6.1 answers a query of the run history although it lags behind the owner. */
const CURRENT_HISTORY_FIELD = { mustBeCurrent: optional(isBoolean) }

export interface TaskFilter extends Pick<BulkFilter, 'queueState' | 'failure'> {
  readonly state?: TaskView['state'] | undefined
  readonly name?: string | undefined
  readonly tag?: string | undefined
  readonly tenant?: string | undefined
  /** The idempotency key. */
  readonly key?: string | undefined
  /** Omits the one-off tasks that are not scheduled between now and this time. */
  readonly horizon?: number | undefined
  /** If true, the encoded records are included, for an export. */
  readonly whole?: boolean | undefined
}

export const LISTING_CALLS = {
  /**
   * Lists tasks by (range, ID). If the request has `ranges`, the response names the ranges that the page covers up to
   * `after`.
   */
  tasks: defineListCall(
    { filter: isObject<TaskFilter>, ...PAGINATION_FIELDS },
    answer<{ tasks: readonly TaskView[]; after: string | null; ranges?: string | undefined }>(),
  ),
  /** Lists the run history, newest first. */
  history: defineListCall(
    { filter: isObject<RunFilter>, ...PAGINATION_FIELDS, ...CURRENT_HISTORY_FIELD },
    answer<{ runs: readonly RunView[]; after: string | null }>(),
  ),
  /** Searches by contents for a limited time (engine/requests/search). */
  'search-tasks': defineListCall(
    { filter: isObject<TaskFilter & ContentFilter>, ...PAGINATION_FIELDS },
    // If the request has `ranges`, `positions` holds the sort key of each task.
    answer<TaskSearchPage & { positions?: readonly number[] }>(),
  ),
  'search-runs': defineListCall(
    { filter: isObject<RunFilter & ContentFilter>, ...PAGINATION_FIELDS, ...CURRENT_HISTORY_FIELD },
    answer<RunSearchPage>(),
  ),
  /** Counts, lists or groups the tasks of a bulk operation for a limited time (engine/requests/bulk). */
  'scan-tasks': defineListCall(
    { selection: isSelection, output: isScanOutput, ...PAGINATION_FIELDS },
    answer<ScanPage>(),
  ),
  /** Counts finished runs by handler and hour. Only the filter's `since`, `until` and `name` apply. */
  'run-counts': defineListCall(
    { filter: isObject<RunFilter>, ranges: PAGINATION_FIELDS.ranges, ...CURRENT_HISTORY_FIELD },
    answer<RunCountsResponse>(),
  ),
  /** Returns a page of the run history in its storage format, for a backup. */
  'copy-history': defineListCall(
    { after: PAGINATION_FIELDS.after, ranges: PAGINATION_FIELDS.ranges, ...CURRENT_HISTORY_FIELD },
    answer<CopiedRuns>(),
  ),
  /**
   * Restores all or part of a `copy-history` page from any mesh. Responds once all replicas of its ranges have synced
   * it.
   */
  'restore-history': defineListCall(
    { copy: isObject<CopiedRuns>, ranges: PAGINATION_FIELDS.ranges },
    answer<EmptyResponse>(),
  ),
}
