/**
 * Searches this node's tasks by contents, newest first. The pages of a search are empty until its scan (task-scan.ts) is
 * complete. The following pages load the tasks at the positions that the scan has noted.
 *
 * Invariant: a cursor alone determines where the results continue. The retained scans are only a cache, so a restart or
 * a change of ownership costs another scan, but neither repeats nor skips an unchanged task.
 */

import { CarillonError } from '../../../errors.ts'
import { hash32 } from '../../../lib/hash.ts'
import { SEARCH_PAGE_SIZE_MAX, type TaskSearchPage } from '../../../model/task/search.ts'
import type { CallFields } from '../../../model/wire/calls.ts'
import { decodeRangeSet } from '../../../model/wire/range-set.ts'
import type { Timer } from '../../../ports/clock.ts'
import type { Queries } from '../queries/queries.ts'
import type { ListedTask } from '../queries/task-lists.ts'
import { SearchBudget } from './budget.ts'
import { LOAD_BATCH_SIZE, TaskMatcher } from './task-matcher.ts'
import {
  BEFORE_NEWEST,
  formatSearchCursor,
  type PartialTaskPage,
  parseSearchCursor,
  type SearchPosition,
} from './task-pages.ts'
import { assertOwner, TaskScan, type TaskSearchParts } from './task-scan.ts'

interface RetainedScan {
  readonly scan: TaskScan
  /** In monotonic ms. */
  readonly usedAt: number
  readonly expiry: Timer
}

interface LoadedPage {
  readonly tasks: ListedTask[]
  readonly positions: number[]
  /** Undefined if no match follows. */
  readonly end: SearchPosition | undefined
}

/** The number of matches that a scan notes. Most callers stop early, so the first scan of a search notes fewer. */
export const SCAN_MATCHES_MAX = { first: 10_000, later: 100_000 }
export const RETAINED_SCANS_MAX = 16
const SCAN_RETENTION_MS = 60_000
/** A scan that has not been used for this long may make room for another. */
const SCAN_IDLE_MS = 5000
const PAGE_BYTES = 1024 * 1024

export class TaskSearches {
  readonly #parts: TaskSearchParts
  readonly #queries: Pick<Queries, 'withLastRuns'>
  /** The least recently used scan comes first. */
  readonly #scans = new Map<string, RetainedScan>()
  #searchCount = 0
  #isStopped = false

  constructor(parts: TaskSearchParts, queries: Pick<Queries, 'withLastRuns'>) {
    this.#parts = parts
    this.#queries = queries
  }

  /** Returns the cursor that starts a new search. */
  firstCursor(): string {
    const { clock, store } = this.#parts
    const search = [hash32(store.node ?? ''), clock.now(), ++this.#searchCount]
      .map(n => Math.abs(n).toString(36))
      .join('_')
    return formatSearchCursor({ search, after: BEFORE_NEWEST })
  }

  /** Rejects with INVALID or TOO_MANY, and with NOT_OWNER unless this node owns all requested ranges. */
  async page(request: CallFields<'search-tasks'>): Promise<TaskSearchPage | PartialTaskPage> {
    const { clock, store, ownership } = this.#parts
    const budget = new SearchBudget(clock)
    const matcher = new TaskMatcher(store, request.filter, () => clock.now())
    const { search, after } = parseSearchCursor(request.after ?? this.firstCursor())
    const count = store.identity.meta.ranges
    const ranges = [
      ...(request.ranges === undefined ? Array(count).keys() : decodeRangeSet(request.ranges)),
    ].filter(range => range < count)
    assertOwner(ownership(), ranges)
    const key = JSON.stringify([search, request.ranges, request.filter])
    let scan = this.#scans.get(key)?.scan
    if (scan?.covers(after) !== true) {
      const matchesMax = SCAN_MATCHES_MAX[after.id === BEFORE_NEWEST.id ? 'first' : 'later']
      scan = new TaskScan(this.#parts, matcher, { ranges, after, matchesMax })
    }
    const scanned = await scan.advance(budget)
    this.#retain(key, scan)
    const { tasks, positions, end }: LoadedPage = scan.isComplete
      ? await loadPage(scan, matcher, after, Math.min(request.limit, SEARCH_PAGE_SIZE_MAX), budget)
      : { tasks: [], positions: [], end: after }
    assertOwner(ownership(), ranges)
    // A request for specific ranges may be repeated, because the merged page can end earlier than this one.
    if (end === undefined && request.ranges === undefined) this.#drop(key)
    return {
      tasks: await this.#queries.withLastRuns(tasks),
      cursor: end === undefined ? null : formatSearchCursor({ search, after: end }),
      scanned,
      progress: scan.progress,
      ...(request.ranges !== undefined && { positions }),
    }
  }

  stop(): void {
    this.#isStopped = true
    for (const key of this.#scans.keys()) this.#drop(key)
  }

  /** Never drops a long scan that is in use, because searches that drop each other's scans would never finish. */
  #retain(key: string, scan: TaskScan): void {
    if (this.#isStopped) return
    const { clock } = this.#parts
    const usedAt = clock.monotonic()
    this.#drop(key)
    if (this.#scans.size >= RETAINED_SCANS_MAX) {
      const [unneeded] =
        [...this.#scans].find(([, each]) => each.scan.isRepeatable || usedAt >= each.usedAt + SCAN_IDLE_MS) ??
        []
      if (unneeded !== undefined) this.#drop(unneeded)
      else if (scan.isRepeatable) return
      else
        throw new CarillonError(
          'TOO_MANY',
          `Cannot search the tasks, because ${RETAINED_SCANS_MAX} long searches are in progress on one node. Retry in a few seconds.`,
        )
    }
    this.#scans.set(key, { scan, usedAt, expiry: clock.setTimer(SCAN_RETENTION_MS, () => this.#drop(key)) })
  }

  #drop(key: string): void {
    this.#scans.get(key)?.expiry.cancel()
    this.#scans.delete(key)
  }
}

/** Loads the tasks after the position that still match. */
async function loadPage(
  scan: TaskScan,
  matcher: TaskMatcher,
  after: SearchPosition,
  limit: number,
  budget: SearchBudget,
): Promise<LoadedPage> {
  const tasks: ListedTask[] = []
  const positions: number[] = []
  let end = after
  let bytes = 0
  do {
    const batch = scan.matchesAfter(end, Math.min(LOAD_BATCH_SIZE, limit - tasks.length))
    if (batch.length === 0) break
    const loaded = await matcher.load(batch.map(({ id }) => id))
    for (const [i, position] of batch.entries()) {
      if (bytes >= PAGE_BYTES) break
      end = position
      const match = loaded[i]
      if (match === undefined) continue
      tasks.push(match.task)
      positions.push(position.createdAt)
      bytes += match.bytes
    }
    if (budget.mustYield) await budget.yield()
  } while (bytes < PAGE_BYTES && !budget.isSpent)
  const isLast = scan.end === undefined && scan.matchesAfter(end, 1).length === 0
  return { tasks, positions, end: isLast ? undefined : end }
}
