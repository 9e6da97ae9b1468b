/**
 * Lists the run history of the whole mesh, newest first, by merging one page from each node. The merged page stops
 * where the first node's page runs out, so no run is skipped. Backups read the history in the same way.
 */

import { CarillonError } from '../../../errors.ts'
import { fromBase64 } from '../../../lib/bytes.ts'
import type { RunCount } from '../../../model/task/views.ts'
import type { CallResponses } from '../../../model/wire/calls.ts'
import type { CopiedRuns, RunCountsResponse, RunFilter } from '../../../model/wire/history.ts'
import type { MemberView } from '../../../protocols/membership/view.ts'
import type { HistoryBackup } from '../../requests/backup/history-backup.ts'
import { cursorText, newestFirst, parseHistoryCursor, sortKeyOfRun } from '../../requests/queries/history.ts'
import { decodeHistoryPage } from '../../store/history/history-transfer.ts'
import type { RangeFanOut } from './fan-out.ts'

type Page = CallResponses['history']

export interface HistoryListingParts {
  readonly all: RangeFanOut
  readonly rangeOf: (id: string) => number
  readonly view: () => MemberView
  readonly backup: Pick<HistoryBackup, 'page' | 'restore'>
  readonly here: {
    page(
      filter: RunFilter,
      after: string | undefined,
      limit: number,
      ranges: ReadonlySet<number> | undefined,
    ): Promise<Page>
    counts(filter: RunFilter, ranges: ReadonlySet<number> | undefined): Promise<RunCountsResponse>
  }
}

const PAGE_SIZE_MAX = 1000

export class HistoryListing {
  readonly #parts: HistoryListingParts

  constructor(parts: HistoryListingParts) {
    this.#parts = parts
  }

  async page(filter: RunFilter, after: string | undefined, limit: number): Promise<Page> {
    const { all, here, rangeOf } = this.#parts
    const max = Math.min(Math.max(1, limit), PAGE_SIZE_MAX)
    if (after !== undefined) parseHistoryCursor(after)
    const pages = await all.query<'history'>({
      request: ranges => ({
        method: 'history',
        filter,
        after,
        limit: max,
        ranges,
        mustBeCurrent: true,
      }),
      here: ranges => here.page(filter, after, max, ranges),
    })
    return mergePages(pages, max, rangeOf)
  }

  async counts(filter: RunFilter): Promise<RunCountsResponse> {
    const { all, here } = this.#parts
    const responses = await all.query<'run-counts'>({
      request: ranges => ({ method: 'run-counts', filter, ranges, mustBeCurrent: true }),
      here: ranges => here.counts(filter, ranges),
    })
    return {
      counts: mergeCounts(responses.flatMap(({ counts }) => counts)),
      minutes: responses.flatMap(({ minutes = [] }) => minutes),
    }
  }

  async copy(after: string | undefined): Promise<CopiedRuns> {
    const { all, backup } = this.#parts
    if (after !== undefined) parseHistoryCursor(after)
    const pages = await all.query<'copy-history'>({
      request: ranges => ({ method: 'copy-history', after, ranges, mustBeCurrent: true }),
      here: ranges => backup.page(after, ranges),
      verify: decodeHistoryPage,
    })
    const bound = completeUpTo(pages)
    return {
      runs: pages
        .flatMap(({ runs }) => runs)
        .filter(([, place]) => bound === undefined || Buffer.compare(fromBase64(place), bound) <= 0),
      starts: Object.assign({}, ...pages.map(({ starts }) => starts)),
      counts: pages.flatMap(({ counts }) => counts),
      successes: pages.flatMap(({ successes = [] }) => successes),
      after: bound === undefined ? null : cursorText(bound),
    }
  }

  /**
   * Restores history on all replicas. Fails if a member is unreachable, because a returning member fetches only the
   * runs that ended during its absence.
   */
  async restore(copy: CopiedRuns): Promise<object> {
    const { all, backup, view } = this.#parts
    const away = view().stores.find(({ state }) => state === 'away')
    if (away !== undefined)
      throw new CarillonError(
        'CONFLICT',
        `Cannot restore the run history while node ${away.node} is unreachable. Restart that node or remove it with \`carillon forget\`, then restore again.`,
      )
    await all.broadcast<'restore-history'>({
      request: ranges => ({ method: 'restore-history', copy, ranges }),
      here: ranges => backup.restore(copy, ranges),
    })
    return {}
  }
}

/** Returns the position up to which all pages are complete, or undefined if no page has a continuation. */
function completeUpTo(pages: ReadonlyArray<Pick<Page, 'after'>>): Uint8Array | undefined {
  const ends = pages.flatMap(({ after }) => (after === null ? [] : [parseHistoryCursor(after)]))
  return ends.sort(Buffer.compare)[0]
}

/** Merges pages from disjoint sets of ranges. */
export function mergePages(pages: readonly Page[], limit: number, rangeOf: (id: string) => number): Page {
  const bound = completeUpTo(pages)
  const found = pages
    .flatMap(({ runs }) => runs.map(run => ({ run, place: sortKeyOfRun(run, rangeOf) })))
    .filter(({ place }) => bound === undefined || Buffer.compare(place, bound) <= 0)
    .sort((a, b) => Buffer.compare(a.place, b.place))
  const runs = found.slice(0, limit)
  const last = found.length > limit ? runs.at(-1)?.place : bound
  return { runs: runs.map(({ run }) => run), after: last === undefined ? null : cursorText(last) }
}

function mergeCounts(counts: readonly RunCount[]): RunCount[] {
  const joined = new Map<string, RunCount>()
  for (const each of counts) {
    const key = `${each.hour} ${each.name}`
    const known = joined.get(key)
    joined.set(key, known === undefined ? each : sumOf(known, each))
  }
  return [...joined.values()].sort(newestFirst)
}

function sumOf(a: RunCount, b: RunCount): RunCount {
  return {
    ...a,
    completed: a.completed + b.completed,
    failed: a.failed + b.failed,
    cancelled: a.cancelled + b.cancelled,
    missed: a.missed + b.missed,
    skipped: a.skipped + b.skipped,
    unknown: a.unknown + b.unknown,
  }
}
