/** The conditions and results of a search by contents. */

import type { Integer } from '../../lib/integer.ts'
import type { RunView, TaskView } from './views.ts'

/** Selects tasks or runs by their payload, meta, result or error. */
export interface ContentFilter {
  /**
   * Fields and the values that they must equal. A field is `payload`, `result`, a dotted path into one of them,
   * `meta.KEY`, `error.message`, `error.name`, `error.code` or `error.status`. For inner errors, use
   * `error.causes.code` and so on. Values are compared as strings, so `5` equals `'5'`. An
   * array matches if any of its items matches.
   * @example
   * node.tasks({ where: { 'payload.customer': 'cust-5' } })
   */
  readonly where?: Readonly<Record<string, string | number | boolean | null>> | undefined
  /**
   * Text that the task id, the deduplication key, or a value in the payload, meta, result or error message must contain.
   * The search ignores case and supports no wildcards.
   */
  readonly text?: string | undefined
}

/** One page of the results of `searchTasks()`. */
export interface TaskSearchPage {
  /** The next matching tasks, newest first by `createdAt`. Pages are empty until all tasks have been scanned. */
  readonly tasks: readonly TaskView[]
  /** Continues the search, even after an empty page. Null if the search is complete. */
  readonly cursor: string | null
  /** The number of tasks examined for this page. */
  readonly scanned: Integer
  /** The estimated fraction of all tasks that have been scanned, from 0 to 1. */
  readonly progress: number
}

/** A finished run that matches a search. */
export interface FoundRun extends RunView {
  /** The run's payload, if the run history retained it. */
  readonly payload?: unknown
}

/** One page of the results of `searchRuns()`. */
export interface RunSearchPage {
  /** The matching runs, newest first. */
  readonly runs: readonly FoundRun[]
  /** Continues the search, even after an empty page. Null if the search is complete. */
  readonly cursor: string | null
  /** The number of runs examined for this page. */
  readonly scanned: Integer
  /** The search has covered the runs that finished after this time, in epoch milliseconds. Null if it is complete. */
  readonly searchedTo: number | null
  /** The handlers for which the history holds only a sample of the runs in this page's period. */
  readonly sampled: readonly string[]
  /** The handlers with runs that could not be checked, because the history did not retain the payload or result. */
  readonly omitted: readonly string[]
}

export const SEARCH_PAGE_SIZE_MAX = 1000

export type SearchGaps = Pick<RunSearchPage, 'sampled' | 'omitted'>

export const NO_GAPS: SearchGaps = { sampled: [], omitted: [] }

export function mergeGaps(all: readonly SearchGaps[]): SearchGaps {
  const union = (field: keyof SearchGaps): string[] => [...new Set(all.flatMap(each => each[field]))].sort()
  return { sampled: union('sampled'), omitted: union('omitted') }
}

/** Explains why a search of the run history may have missed runs. */
export function gapWarnings({ sampled, omitted }: SearchGaps): string[] {
  const warnings: string[] = []
  if (sampled.length > 0)
    warnings.push(
      `Matches may be missing: the history holds only a sample of the successful runs of ${sampled.join(', ')}.`,
    )
  if (omitted.length > 0)
    warnings.push(
      `Matches may be missing: the history did not retain the payload or result of some runs of ${omitted.join(', ')}.`,
    )
  return warnings
}

export function isContentSearch({ where, text }: ContentFilter): boolean {
  return where !== undefined || text !== undefined
}

/** Yields the pages of a search until the search is complete. */
export async function* searchPages<Page extends { readonly cursor: string | null }>(
  fetchPage: (cursor: string | undefined) => Promise<Page>,
): AsyncGenerator<Page> {
  for (let cursor: string | null | undefined; cursor !== null; ) {
    const page: Page = await fetchPage(cursor)
    yield page
    cursor = page.cursor
  }
}
