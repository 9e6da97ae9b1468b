/**
 * Finds the positions of the newest matching tasks in some ranges. No index orders tasks by age, so the scan reads every
 * task. It works for one page's time budget, and then continues with the next request.
 *
 * Each step notes the records in memory before it reads the index. A record that is not in memory at that time is in the
 * index, so a concurrent flush cannot hide a task. Either copy may be outdated, so the caller must test each match again.
 */

import { CarillonError } from '../../../errors.ts'
import { Heap } from '../../../lib/collections/heap.ts'
import { partitionPoint } from '../../../lib/collections/partition-point.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { LiveRecord, LiveRun } from '../../runs/live-run.ts'
import type { Ownership } from '../../runs/ownership.ts'
import type { IndexFilter, IndexPage, RecordKey } from '../../store/indexes/index-reader.ts'
import type { TaskStore } from '../../store/task-store.ts'
import { LAST_ID } from '../queries/queries.ts'
import type { SearchBudget } from './budget.ts'
import { LOAD_BATCH_SIZE, type TaskMatcher } from './task-matcher.ts'
import { latestPositionTime, newestFirst, positionOf, type SearchPosition } from './task-pages.ts'

export interface TaskSearchParts {
  readonly clock: Clock
  readonly store: TaskStore<LiveRun>
  readonly ownership: () => Ownership
}

interface ScanScope {
  readonly ranges: readonly number[]
  /** The scan ignores the tasks up to this position. */
  readonly after: SearchPosition
  readonly matchesMax: number
}

const INDEX_BATCH_SIZE = 1000
const READS_PER_BATCH_MAX = 8

/** Throws NOT_OWNER unless this node owns all of the ranges. */
export function assertOwner(ownership: Ownership, ranges: readonly number[]): void {
  const lost = ranges.find(range => ownership.rejection(range) !== undefined)
  if (lost !== undefined)
    throw new CarillonError('NOT_OWNER', `Some tasks are moving to another node (group ${lost}).`)
}

export class TaskScan {
  readonly #parts: TaskSearchParts
  readonly #matcher: TaskMatcher
  readonly #scope: ScanScope
  /** The newest matches so far. The oldest is on top, and is dropped when the heap is full. */
  readonly #newest = new Heap<SearchPosition>([], (a, b) => newestFirst(b, a))
  /** The result, newest first. */
  readonly #sorted: SearchPosition[] = []
  #rangesDone = 0
  /** The last ID that was scanned in the current range. */
  #lastId = ''
  #scanned = 0
  #step: Promise<number> | undefined
  #steps = 0
  isComplete = false

  constructor(parts: TaskSearchParts, matcher: TaskMatcher, scope: ScanScope) {
    this.#parts = parts
    this.#matcher = matcher
    this.#scope = scope
  }

  get progress(): number {
    return this.isComplete ? 1 : this.#rangesDone / this.#scope.ranges.length
  }

  /** True if the whole scan took one step, so that repeating it cannot keep a search from finishing. */
  get isRepeatable(): boolean {
    return this.isComplete && this.#steps === 1
  }

  /** The last position of a complete scan that may have dropped older matches. */
  get end(): SearchPosition | undefined {
    return this.isComplete ? this.#sorted[this.#scope.matchesMax - 1] : undefined
  }

  /** Whether this scan has, or will have, the matches that follow the position. */
  covers(position: SearchPosition): boolean {
    const { end } = this
    return (
      newestFirst(this.#scope.after, position) <= 0 && (end === undefined || newestFirst(position, end) < 0)
    )
  }

  /** Returns up to `count` matches that follow the position. The scan must be complete. */
  matchesAfter(position: SearchPosition, count: number): SearchPosition[] {
    const from = partitionPoint(
      this.#sorted.length,
      i => newestFirst(this.#sorted[i] as SearchPosition, position) <= 0,
    )
    return this.#sorted.slice(from, from + count)
  }

  /** Scans until the budget is spent, and returns the number of tasks examined. Concurrent calls share one step. */
  advance(budget: SearchBudget): Promise<number> {
    if (this.isComplete) return Promise.resolve(0)
    this.#step ??= this.#runStep(budget).finally(() => {
      this.#step = undefined
    })
    return this.#step
  }

  async #runStep(budget: SearchBudget): Promise<number> {
    this.#steps++
    this.#scanned = 0
    const ranges = this.#scope.ranges.slice(this.#rangesDone)
    const inMemory = await this.#recordsInMemory(ranges, budget)
    const { state } = this.#matcher.filter
    const isEnd = state === 'completed' || state === 'cancelled' || state === 'missed'
    const finished = Map.groupBy(
      isEnd ? this.#parts.store.history.finishedTasksIn(state) : [],
      ({ range }) => range,
    )
    let next: Promise<IndexPage<LiveRun>> | undefined
    for (const [i, range] of ranges.entries()) {
      const first = next ?? this.#readBatch({ range, id: this.#lastId }, budget)
      // The store reads one range while this thread filters the other. A failure matters only if its range is reached.
      const nextRange = ranges[i + 1]
      next = nextRange === undefined ? undefined : this.#readBatch({ range: nextRange, id: '' }, budget)
      next?.catch(() => undefined)
      for (let batch = await first; ; batch = await this.#readBatch({ range, id: this.#lastId }, budget)) {
        const matches = await this.#matchBatch(
          batch,
          inMemory.get(range) ?? [],
          finished.get(range) ?? [],
          budget,
        )
        // The matches and the scan's position change together, so a step that fails can be repeated.
        assertOwner(this.#parts.ownership(), [range])
        for (const [id, createdAt] of matches) this.#add({ createdAt, id })
        this.#lastId = batch.end ?? ''
        if (batch.end === undefined) this.#rangesDone++
        if (budget.isSpent && this.#rangesDone < this.#scope.ranges.length) return this.#scanned
        if (budget.mustYield) await budget.yield()
        if (batch.end === undefined) break
      }
    }
    for (let oldest = this.#newest.pop(); oldest !== undefined; oldest = this.#newest.pop()) {
      if (this.#sorted.push(oldest) % LOAD_BATCH_SIZE === 0 && budget.mustYield) await budget.yield()
    }
    this.#sorted.reverse()
    this.isComplete = true
    return this.#scanned
  }

  #add(match: SearchPosition): void {
    if (newestFirst(this.#scope.after, match) >= 0) return
    this.#newest.push(match)
    if (this.#newest.length > this.#scope.matchesMax) this.#newest.pop()
  }

  /** The match that the next newer match will displace. Undefined while the heap has space. */
  get #oldestKept(): SearchPosition | undefined {
    return this.#newest.length < this.#scope.matchesMax ? undefined : this.#newest.peek()
  }

  readonly #isCandidate: IndexFilter = (id, encoded) => {
    const oldest = this.#oldestKept
    if (oldest !== undefined && latestPositionTime(id) < oldest.createdAt) return false
    return this.#matcher.mayMatchEntry(id, encoded)
  }

  async #recordsInMemory(
    ranges: readonly number[],
    budget: SearchBudget,
  ): Promise<ReadonlyMap<number, readonly LiveRecord[]>> {
    const byRange = new Map<number, LiveRecord[]>(ranges.map(range => [range, []]))
    const records = [...this.#parts.store.records()]
    for (let at = 0; at < records.length; at += INDEX_BATCH_SIZE) {
      for (const record of records.slice(at, at + INDEX_BATCH_SIZE)) byRange.get(record.range)?.push(record)
      if (budget.mustYield) await budget.yield()
    }
    return byRange
  }

  /** Returns the creation time of each match among the batch's IDs. If a task's copies differ, the newer time counts. */
  async #matchBatch(
    batch: IndexPage<LiveRun>,
    inMemory: readonly LiveRecord[],
    finished: readonly RecordKey[],
    budget: SearchBudget,
  ): Promise<ReadonlyMap<string, number>> {
    const matches = new Map<string, number>()
    const note = ({ id, createdAt }: SearchPosition): void =>
      void matches.set(id, Math.max(createdAt, matches.get(id) ?? createdAt))
    const oldest = this.#oldestKept
    const test = (record: LiveRecord): void => {
      const { madeAt } = this.#parts.store.visible(record).definition
      const position = positionOf({ createdAt: madeAt, id: record.id })
      // Parsing the contents is slow, so skip it if the position alone rules out the task.
      if (oldest !== undefined && newestFirst(oldest, position) < 0) return
      if (newestFirst(this.#scope.after, position) >= 0 || this.#matcher.matchRecord(record) !== undefined)
        note(position)
    }
    const isInBatch = ({ id }: RecordKey): boolean => id > this.#lastId && id <= (batch.end ?? LAST_ID)
    const finishedIds = finished.filter(isInBatch).map(({ id }) => id)
    this.#scanned += batch.scanned + finishedIds.length
    for (const [id, value] of batch.candidates) {
      const record = batch.decode(id, value)
      if (!record.outbox) test(record)
      if (budget.mustYield) await budget.yield()
    }
    for (const record of inMemory.filter(isInBatch)) {
      if (Number.isNaN(record.indexedDue)) this.#scanned++
      test(record)
      if (budget.mustYield) await budget.yield()
    }
    for (let at = 0; at < finishedIds.length; at += LOAD_BATCH_SIZE) {
      for (const loaded of await this.#matcher.load(finishedIds.slice(at, at + LOAD_BATCH_SIZE)))
        if (loaded !== undefined) note(positionOf(loaded.task.view))
      if (budget.mustYield) await budget.yield()
    }
    return matches
  }

  /** Reads the index after a key, and skips pages without candidates. */
  async #readBatch({ range, id }: RecordKey, budget: SearchBudget): Promise<IndexPage<LiveRun>> {
    for (let after = id, scanned = 0, reads = 1; ; reads++) {
      const page = await this.#parts.store.indexPage(
        { range, id: after },
        INDEX_BATCH_SIZE,
        this.#isCandidate,
      )
      scanned += page.scanned
      if (
        page.end === undefined ||
        page.candidates.length > 0 ||
        reads === READS_PER_BATCH_MAX ||
        budget.isSpent
      )
        return { ...page, scanned }
      if (budget.mustYield) await budget.yield()
      after = page.end
    }
  }
}
