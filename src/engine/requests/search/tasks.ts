/**
 * Searches this node's tasks by contents, in the order of the index. No index orders tasks by age, so only each page is
 * sorted newest first.
 *
 * The scan notes the records in memory before it reads the index. A record that is not in memory at that time is in the
 * index, so a concurrent flush cannot hide a task. Either copy may be outdated, so each match is loaded and tested again.
 */

import { CarillonError } from '../../../errors.ts'
import { SEARCH_PAGE_SIZE_MAX, type TaskSearchPage } from '../../../model/task/search.ts'
import { isRunEnd } from '../../../model/task/states.ts'
import { isExhaustedTombstone } from '../../../model/task/transitions.ts'
import type { TaskView } from '../../../model/task/views.ts'
import { type CallFields, decodeRangeSet } from '../../../model/wire/calls.ts'
import { isHidden } from '../../../model/wire/settings.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { LiveRecord, LiveRun } from '../../runs/live-run.ts'
import type { Ownership } from '../../runs/ownership.ts'
import { endedRunView, endedTaskView, runView, taskView } from '../../runs/views.ts'
import type { EndedRun } from '../../store/history/ended-run.ts'
import type { IndexFilter, IndexPage, RecordKey } from '../../store/index-reader.ts'
import type { TaskStore } from '../../store/task-store.ts'
import { keyPredicate } from '../history.ts'
import { cursorOf, LAST_ID, parseTaskCursor, type Queries, taskPredicate } from '../queries.ts'
import { estimateResponseBytes, isListed, type ListedTask } from '../task-lists.ts'
import { SearchBudget } from './budget.ts'
import { ContentMatcher } from './matcher.ts'

interface TaskSearchParts {
  readonly clock: Clock
  readonly store: TaskStore<LiveRun>
  readonly ownership: () => Ownership
}

const INDEX_BATCH_SIZE = 1000
const READS_PER_BATCH_MAX = 8
const LOAD_BATCH_SIZE = 100
const PAGE_BYTES = 1024 * 1024

/** Builds a page that covers the tasks up to `end`, or all remaining tasks if `end` is undefined. */
export function taskSearchPage(
  tasks: readonly TaskView[],
  scanned: number,
  end: RecordKey | undefined,
  ranges: number,
): TaskSearchPage {
  return {
    tasks: tasks.toSorted((a, b) => b.createdAt - a.createdAt),
    cursor: end === undefined ? null : cursorOf(end),
    scanned,
    progress: end === undefined ? 1 : end.range / ranges,
  }
}

/** The search for one page. */
export class TaskSearch {
  readonly #parts: TaskSearchParts
  readonly #request: CallFields<'search-tasks'>
  readonly #budget: SearchBudget
  readonly #matcher: ContentMatcher
  readonly #hasKey: ReturnType<typeof keyPredicate> | undefined
  readonly #passesFilter: (task: TaskView, hasKey: boolean) => boolean
  readonly #found: ListedTask[] = []
  #bytes = 0
  #scanned = 0

  /** Throws INVALID. */
  constructor(parts: TaskSearchParts, request: CallFields<'search-tasks'>) {
    const { filter } = request
    this.#parts = parts
    this.#request = request
    this.#budget = new SearchBudget(parts.clock)
    this.#matcher = new ContentMatcher(filter)
    this.#hasKey = filter.text === undefined ? undefined : keyPredicate(filter.text)
    // A search for a key also lists a finished task that still reserves the key.
    const [plain, keyed] = [
      taskPredicate(filter),
      taskPredicate({ ...filter, key: filter.key ?? filter.text }),
    ]
    this.#passesFilter = (task, hasKey) => (hasKey ? keyed : plain)(task)
  }

  /** Rejects with NOT_OWNER unless this node owns all requested ranges. */
  async page(queries: Pick<Queries, 'withLastRuns'>): Promise<TaskSearchPage> {
    const { store } = this.#parts
    const { after, ranges, filter } = this.#request
    const count = store.identity.meta.ranges
    const from = after === undefined ? { range: 0, id: '' } : parseTaskCursor(after)
    const wanted = [...(ranges === undefined ? Array(count).keys() : decodeRangeSet(ranges))].filter(
      range => range < count && range >= from.range + Number(from.id === LAST_ID),
    )
    this.#assertOwner(wanted)
    const inMemory = await this.#recordsInMemory(wanted)
    const { state } = filter
    const isEnd = state === 'completed' || state === 'cancelled' || state === 'missed'
    const finished = Map.groupBy(isEnd ? store.history.finishedTasksIn(state) : [], ({ range }) => range)
    let end: RecordKey | undefined
    const starts = wanted.map(range => (range === from.range ? from : { range, id: '' }))
    let next: Promise<IndexPage<LiveRun>> | undefined
    for (const [i, start] of starts.entries()) {
      const { range } = start
      const first = next ?? this.#readBatch(start)
      // The store reads one range while this thread filters the other. A failure matters only if its range is reached.
      const nextStart = starts[i + 1]
      next = nextStart && this.#readBatch(nextStart)
      next?.catch(() => undefined)
      const id = await this.#scanRange(
        start,
        await first,
        inMemory.get(range) ?? [],
        finished.get(range) ?? [],
      )
      this.#assertOwner([range])
      if (id === undefined) continue
      end = { range, id }
      break
    }
    return taskSearchPage(await queries.withLastRuns(this.#found), this.#scanned, end, count)
  }

  async #recordsInMemory(ranges: readonly number[]): Promise<ReadonlyMap<number, readonly LiveRecord[]>> {
    const byRange = new Map<number, LiveRecord[]>(ranges.map(range => [range, []]))
    const records = [...this.#parts.store.records()]
    for (let at = 0; at < records.length; at += INDEX_BATCH_SIZE) {
      for (const record of records.slice(at, at + INDEX_BATCH_SIZE)) byRange.get(record.range)?.push(record)
      if (this.#budget.mustYield) await this.#budget.yield()
    }
    return byRange
  }

  #assertOwner(ranges: readonly number[]): void {
    const ownership = this.#parts.ownership()
    const lost = ranges.find(range => ownership.rejection(range) !== undefined)
    if (lost !== undefined)
      throw new CarillonError('NOT_OWNER', `Some tasks are moving to another node (hash range ${lost}).`)
  }

  /** Scans a range after `start`. Returns the ID at which the page ends, or undefined if the page can continue. */
  async #scanRange(
    start: RecordKey,
    first: IndexPage<LiveRun>,
    inMemory: readonly LiveRecord[],
    finished: readonly RecordKey[],
  ): Promise<string | undefined> {
    const budget = this.#budget
    for (let after = start.id, batch = first; ; ) {
      const last = batch.end ?? LAST_ID
      const isInBatch = ({ id }: RecordKey): boolean => id > after && id <= last
      const ids = new Set(finished.filter(isInBatch).map(({ id }) => id))
      this.#scanned += batch.scanned + ids.size
      for (const [id, value] of batch.candidates) {
        const record = batch.decode(id, value)
        if (!record.outbox && this.#matchRecord(record) !== undefined) ids.add(record.id)
        if (budget.mustYield) await budget.yield()
      }
      for (const record of inMemory.filter(isInBatch)) {
        if (Number.isNaN(record.indexedDue)) this.#scanned++
        if (this.#matchRecord(record) !== undefined) ids.add(record.id)
        if (budget.mustYield) await budget.yield()
      }
      const fullAt = await this.#collect([...ids].sort())
      if (fullAt !== undefined || budget.isSpent) return fullAt ?? last
      if (budget.mustYield) await budget.yield()
      if (batch.end === undefined) return undefined
      after = last
      batch = await this.#readBatch({ range: start.range, id: after })
    }
  }

  /** Reads the index after a key, and skips pages without candidates. */
  async #readBatch({ range, id }: RecordKey): Promise<IndexPage<LiveRun>> {
    const budget = this.#budget
    for (let after = id, scanned = 0, reads = 1; ; reads++) {
      const page = await this.#parts.store.indexPage(
        { range, id: after },
        INDEX_BATCH_SIZE,
        this.#mayMatchEntry,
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

  /** Hidden tasks can hold secrets. They are never compared, so not even the response time depends on a match. */
  readonly #mayMatchEntry: IndexFilter = (id, encoded) => {
    if (isHidden(id)) return false
    if (this.#hasKey !== undefined && id.startsWith('key-')) return true
    return typeof encoded === 'string' ? this.#matcher.mayMatchText(encoded) : this.#matcher.mayMatch(encoded)
  }

  /** Adds the tasks whose current state matches. Returns the last added ID if the page is full. */
  async #collect(ids: readonly string[]): Promise<string | undefined> {
    const { store } = this.#parts
    const limit = Math.min(this.#request.limit, SEARCH_PAGE_SIZE_MAX)
    for (let at = 0; at < ids.length; at += LOAD_BATCH_SIZE) {
      const batch = ids.slice(at, at + LOAD_BATCH_SIZE)
      const ended = new Map((await store.lastRuns(batch)).map(each => [each.taskId, each]))
      const records = await store.loadStored(batch)
      try {
        for (const [i, id] of batch.entries()) {
          const record = records[i]
          if (record !== undefined && !isExhaustedTombstone(record)) this.#addRecord(record)
          else this.#addEnded(ended.get(id))
          if (this.#found.length >= limit || this.#bytes >= PAGE_BYTES) return id
        }
      } finally {
        for (const record of records) if (record !== undefined) store.release(record)
      }
      if (this.#budget.mustYield) await this.#budget.yield()
    }
    return undefined
  }

  #addRecord(record: LiveRecord): void {
    const view = this.#matchRecord(record)
    if (view === undefined) return
    this.#found.push({ view, kept: [...record.kept], life: record.life, times: record })
    this.#bytes += estimateResponseBytes(record, false)
  }

  #addEnded(ended: EndedRun | undefined): void {
    if (ended === undefined || this.#request.filter.state === undefined) return
    const view = endedTaskView(ended)
    const hasKey = this.#hasKey?.(view) === true
    if (!this.#passesFilter(view, hasKey)) return
    if (!this.#matcher.matches({ ...endedRunView(ended), key: view.key, payload: view.payload }, hasKey))
      return
    this.#found.push({ view, kept: [], life: ended.life })
    this.#bytes += ended.task?.definition.payload.length ?? 0
  }

  /** Returns the task's view if the task matches. */
  #matchRecord(stored: LiveRecord): TaskView | undefined {
    const { store } = this.#parts
    const matcher = this.#matcher
    const record = store.visible(stored)
    if (!isListed(record)) return undefined
    const { definition } = record
    const hasKey = this.#hasKey?.(definition) === true
    const mayMatch =
      hasKey ||
      matcher.mayMatch(definition.source, definition.start, definition.end) ||
      record.runs.some(({ body, steps }) => matcher.mayMatch(body) || steps?.payload !== undefined)
    if (!mayMatch) return undefined
    const view = taskView(record, store.node)
    if (!this.#passesFilter(view, hasKey)) return undefined
    const contents = { task: view.id, key: view.key, payload: view.payload, meta: view.meta }
    if (matcher.matches(contents, hasKey)) return view
    // The record of a recurring task holds finished runs only briefly, so matching them would be unpredictable.
    const runs = record.runs.filter(({ state }) => !definition.recurring || !isRunEnd(state))
    return runs.some(run => matcher.matches({ ...runView(record, run, ''), ...contents }, hasKey))
      ? view
      : undefined
  }
}
