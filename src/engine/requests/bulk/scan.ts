/**
 * Scans this node's tasks for a limited time, and counts, lists or groups the matches. Each range is read in ID order,
 * so a scan passes a task once, however the task changes. No state is retained between pages.
 */

import { failureGroupOf } from '../../../model/task/failures/failed-run.ts'
import { FailureGroups } from '../../../model/task/failures/failure-groups.ts'
import { type ScanPage, type Target, weightOf } from '../../../model/wire/bulk.ts'
import type { CallFields } from '../../../model/wire/calls.ts'
import { decodeRangeSet } from '../../../model/wire/range-set.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { LiveRecord } from '../../runs/live-run.ts'
import type { Ownership } from '../../runs/ownership.ts'
import { SearchBudget } from '../search/budget.ts'
import { LOAD_BATCH_SIZE } from '../search/task-matcher.ts'
import { assertOwner } from '../search/task-scan.ts'
import { formatScanCursor, parseScanCursor } from './scan-cursor.ts'
import { type Match, Selector, type SelectorParts } from './selector.ts'

interface ScanParts extends SelectorParts {
  readonly clock: Clock
  readonly hlc: () => number
  readonly ownership: () => Ownership
}

const RECORDS_PER_READ = 500

/** One page of a scan. `limit` bounds the targets or failure groups of all nodes together. */
export class BulkScan {
  readonly #parts: ScanParts
  readonly #request: CallFields<'scan-tasks'>
  readonly #selector: Selector
  readonly #budget: SearchBudget
  readonly #targets: Target[] = []
  readonly #failures = new FailureGroups()
  #count = 0
  #recurring = 0
  #room: number

  constructor(parts: ScanParts, request: CallFields<'scan-tasks'>) {
    this.#parts = parts
    this.#request = request
    this.#selector = new Selector(parts, request.selection)
    this.#budget = new SearchBudget(parts.clock)
    this.#room = request.limit
  }

  /** Rejects with INVALID, and with NOT_OWNER unless this node owns the requested ranges. */
  async read(): Promise<ScanPage> {
    const { hlc, now, clock } = this.#parts
    const after = this.#request.output === 'clock' ? null : await this.#scan()
    return {
      count: this.#count,
      recurring: this.#recurring,
      targets: this.#targets,
      failures: this.#failures.sorted(),
      now: { hlc: hlc(), at: Math.ceil(Math.max(now(), clock.now())) },
      after,
    }
  }

  /** Returns the next cursor. The cursor for specific ranges is never null, because the caller merges it with others. */
  async #scan(): Promise<string | null> {
    const { store, ownership } = this.#parts
    const position = parseScanCursor(this.#request.after)
    const finishedRanges = new Set(position.finishedRanges)
    if (this.#request.ranges === undefined) {
      const lastId = await this.#scanRange(undefined, position.lastIds[0])
      return lastId === undefined ? null : formatScanCursor({ finishedRanges, lastIds: [lastId] })
    }
    const { ranges: rangeCount } = store.identity.meta
    const ranges = [...decodeRangeSet(this.#request.ranges)].filter(
      range => range < rangeCount && !finishedRanges.has(range),
    )
    const lastIds = new Map<number, string | undefined>(position.lastIds.map(id => [store.rangeOf(id), id]))
    this.#room *= ranges.length / Math.max(1, rangeCount - finishedRanges.size)
    for (const range of ranges) {
      assertOwner(ownership(), [range])
      lastIds.set(range, await this.#scanRange(range, lastIds.get(range)))
      assertOwner(ownership(), [range])
      if (lastIds.get(range) === undefined) finishedRanges.add(range)
      if (this.#isFull) break
    }
    return formatScanCursor({ finishedRanges, lastIds: ranges.flatMap(range => lastIds.get(range) ?? []) })
  }

  get #isFull(): boolean {
    return this.#room <= this.#failures.size || this.#budget.isSpent
  }

  /** Scans one range, or all tasks of a standalone node. Returns the last scanned ID, or undefined at the end. */
  async #scanRange(range: number | undefined, after: string | undefined): Promise<string | undefined> {
    const pages = this.#selector.needsOnlyDeadLetters
      ? this.#deadLetters(range, after)
      : this.#records(range, after)
    for await (const records of pages) {
      for (const [i, record] of records.entries()) {
        // The failure groups list every dead letter, including those that a retry leaves to a relative.
        const matches =
          this.#request.output === 'failures'
            ? this.#selector.matchAlone(record)
            : this.#selector.match(record)
        for (const match of matches instanceof Promise ? await matches : matches) this.#add(record, match)
        // If the read has used up the time, stopping at the first record would need one read for each task.
        const mayStop =
          (i + 1) % LOAD_BATCH_SIZE === 0 || i === records.length - 1 || matches instanceof Promise
        if (this.#room <= 0 || (mayStop && this.#isFull)) return record.id
        if (this.#budget.mustYield) await this.#budget.yield()
      }
    }
    return undefined
  }

  #add(record: LiveRecord, { target, run }: Match): void {
    const { output } = this.#request
    this.#count++
    if (this.#parts.store.visible(record).definition.recurring) this.#recurring++
    if (output === 'failures' && run !== undefined) this.#failures.add(failureGroupOf(run))
    if (output !== 'targets') return
    this.#targets.push(target)
    this.#room -= weightOf(target)
  }

  async *#records(range: number | undefined, after: string | undefined): AsyncGenerator<LiveRecord[]> {
    const { store } = this.#parts
    let at = after === undefined ? undefined : { range: store.rangeOf(after), id: after }
    do {
      const { records, end } = await store.page(at, RECORDS_PER_READ, range)
      yield records
      at = end
    } while (at !== undefined)
  }

  async *#deadLetters(range: number | undefined, after: string | undefined): AsyncGenerator<LiveRecord[]> {
    const { store } = this.#parts
    for await (const page of store.deadLetterPages(range, after)) {
      for (let from = 0; from < page.length; from += LOAD_BATCH_SIZE) {
        const ids = page.slice(from, from + LOAD_BATCH_SIZE).map(({ id }) => id)
        const records = (await store.loadStored(ids)).filter(record => record !== undefined)
        for (const record of records) store.release(record)
        yield records
      }
    }
  }
}
