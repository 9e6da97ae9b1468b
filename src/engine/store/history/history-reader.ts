/**
 * Reads the run history, newest first. Each retention class and the unflushed runs are sorted by end time, so a page is
 * a streaming merge of those sources.
 */

import { CarillonError } from '../../../errors.ts'
import { CorruptBytes, hexOf, tryDecode } from '../../../lib/bytes.ts'
import type { RunState } from '../../../model/task/states.ts'
import { ROLLED_BACK_FENCE } from '../../../model/task/versions.ts'
import type { StoreCursor } from '../../../ports/store.ts'
import type { RetryingStore } from '../retrying-store.ts'
import { decodeNotes, mergeNotes, type RunNotes } from './attempt-notes.ts'
import {
  classEndKey,
  decodeHistoryRun,
  decodePosition,
  encodePosition,
  HISTORY_KEY_PREFIX_BYTES,
  type HistoryPosition,
  type HistoryRun,
  historyKey,
  historyKeyOfTaskEntry,
  historyKeysOfTask,
  historyKeysOlderThan,
  historyPositionOf,
  isFailure,
  isFailureClass,
  isPositionOfTask,
  isRun,
  LARGE_RESULT_CLASS,
  notesKey,
  notesKeysOfRun,
  positionOfTaskKey,
  type UnflushedRun,
} from './history-format.ts'
import type { RunHistoryStore } from './run-history.ts'

export interface HistoryScan {
  /** Matches runs with `since <= endedAt < until`. */
  readonly since: number
  readonly until: number
  readonly state: RunState | undefined
  /** The ranges to include, or undefined for all ranges. */
  readonly ranges: ReadonlySet<number> | undefined
  /** The encoded position at which the previous page ended. */
  readonly after: Uint8Array | undefined
  readonly limit: number
  /** An additional filter. Returns true to include the run. */
  readonly fits: (run: HistoryRun) => boolean
  /** Limits the scan by time instead of by the number of runs. */
  readonly budget?:
    | { readonly isSpent: boolean; readonly mustYield: boolean; yield(): Promise<void> }
    | undefined
}

export interface HistoryScanPage {
  readonly runs: readonly HistoryRun[]
  /** The cursor for the next page, or undefined on the last page. */
  readonly after: Uint8Array | undefined
}

interface Entry {
  readonly kind: number
  readonly place: Uint8Array
  readonly value: Uint8Array
}

/** The maximum number of runs scanned for one page. If it is reached, the page may be short or empty. */
const SCANNED_RUNS_MAX = 20_000
const CURSOR_PAGE_SIZE = 200
/** The size limit of one page, including results and errors. */
const PAGE_BYTES = 4 * 1024 * 1024

export class HistoryReader {
  readonly #history: RunHistoryStore
  readonly #store: RetryingStore
  #sortedUnflushedCache: { readonly version: number; readonly entries: readonly UnflushedRun[] } | undefined

  constructor(past: RunHistoryStore, store: RetryingStore) {
    this.#history = past
    this.#store = store
  }

  async page(query: HistoryScan): Promise<HistoryScanPage> {
    const { since, until, state, ranges, limit, fits, budget } = query
    const runs: HistoryRun[] = []
    const sources = this.#openMergeSources(query)
    let last: Uint8Array | undefined
    let bytes = 0
    try {
      for (let scanned = 0; ; ) {
        const next = await takeNewestEntry(sources)
        if (next === undefined) return { runs, after: undefined }
        // Skip duplicates. A run can be both in memory and on disk, or have also come from another replica.
        if (last !== undefined && Buffer.compare(last, next.place) === 0) continue
        last = next.place
        const { endedAt, range } = decodePosition(next.place)
        if (endedAt < since) return { runs, after: undefined }
        if (endedAt < until && ranges?.has(range) !== false) {
          const run = this.#decode(next, range)
          if (run !== undefined && (state === undefined || run.ended.run.state === state) && fits(run)) {
            runs.push(run)
            bytes += next.value.length
          }
        }
        if (budget?.mustYield === true) await budget.yield()
        const isSpent = budget?.isSpent ?? ++scanned >= SCANNED_RUNS_MAX
        if (runs.length >= limit || isSpent || bytes >= PAGE_BYTES) return { runs, after: next.place }
      }
    } finally {
      for (const source of sources) await source.close()
    }
  }

  #openMergeSources({ state, after, until }: HistoryScan): MergeSource[] {
    const isOfClass = (kind: number): boolean =>
      kind !== LARGE_RESULT_CLASS && (state === undefined || isFailureClass(kind) === isFailure(state))
    const fresh = this.#sortedUnflushed.filter(
      ({ kind, place }) => isOfClass(kind) && (after === undefined || Buffer.compare(place, after) > 0),
    )
    const sources = [new MergeSource(fresh, undefined)]
    for (const kind of this.#history.classes.keys()) {
      if (!isOfClass(kind)) continue
      const gte =
        after === undefined
          ? historyKeysOlderThan(kind, until).gte
          : Uint8Array.of(...historyKey(kind, after), 0)
      sources.push(new MergeSource([], this.#store.cursor({ gte, lt: classEndKey(kind) })))
    }
    return sources
  }

  get #sortedUnflushed(): readonly UnflushedRun[] {
    const { unflushed, version } = this.#history
    if (this.#sortedUnflushedCache?.version !== version)
      this.#sortedUnflushedCache = {
        version,
        entries: unflushed.toSorted((a, b) => Buffer.compare(a.place, b.place)),
      }
    return this.#sortedUnflushedCache?.entries ?? []
  }

  /** Returns a task's history, newest first. With `instant`, returns only the outcomes of that occurrence. */
  async runsOfTask(range: number, id: string, limit: number, instant?: number): Promise<HistoryRun[]> {
    const matchesOccurrence = (place: HistoryPosition): boolean =>
      instant === undefined || place.instant === instant
    const found = new Map<string, HistoryRun | undefined>()
    for (const entry of this.#history.unflushed) {
      if (!isPositionOfTask(entry.place, id) || !isRun(entry)) continue
      const known = decodePosition(entry.place)
      if (known.range === range && matchesOccurrence(known))
        found.set(hexOf(entry.place), this.#decode(entry, range))
    }
    const keys: Uint8Array[] = []
    const cursor = this.#store.cursor(historyKeysOfTask(range, id))
    try {
      while (keys.length < limit) {
        const page = await cursor.next(
          instant === undefined ? Math.min(CURSOR_PAGE_SIZE, limit - keys.length) : CURSOR_PAGE_SIZE,
        )
        if (page.length === 0) break
        for (const entry of page)
          if (matchesOccurrence(positionOfTaskKey(entry[0]))) keys.push(historyKeyOfTaskEntry(entry).key)
      }
    } finally {
      await cursor.close()
    }
    const values = keys.length === 0 ? [] : await this.#store.getMany(keys)
    for (const [i, value] of values.entries()) {
      if (value === undefined) continue
      const entry = entryOf(keys[i] as Uint8Array, value)
      found.set(hexOf(entry.place), this.#decode(entry, range))
    }
    const runs = [...found].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, run]) => run)
    return withoutRolledBackCompletions(runs.filter(run => run !== undefined)).slice(0, limit)
  }

  /** Returns the run at this position with its large result, or undefined if that result is no longer retained. */
  async withLargeResult(position: HistoryPosition): Promise<HistoryRun | undefined> {
    const [kind, place] = [LARGE_RESULT_CLASS, encodePosition(position)]
    const value =
      this.#history.unflushed.find(each => each.kind === kind && Buffer.compare(each.place, place) === 0)
        ?.value ?? (await this.#store.getMany([historyKey(kind, place)]))[0]
    return value && this.#decode({ kind, place, value }, position.range)
  }

  /** Returns each run's notes from the process that wrote its outcome. */
  async notesOf(runs: readonly HistoryRun[]): Promise<Array<RunNotes | undefined>> {
    if (runs.length === 0) return []
    const places = runs.map(({ ended }) => historyPositionOf(ended))
    const values = await this.#store.getMany(
      places.map((place, i) => notesKey(place, (runs[i] as HistoryRun).start)),
    )
    return values.map((value, i) => {
      const isOwn = hexOf((runs[i] as HistoryRun).start) === hexOf(this.#history.nodesByStartId.own)
      const fresh = isOwn ? this.#history.pendingNotes(places[i] as HistoryPosition) : undefined
      return fresh ?? (value && tryDecode(() => decodeNotes(value)))
    })
  }

  /** Returns a run's notes, merged from all nodes that recorded an attempt. */
  async allNotesOf(place: Omit<HistoryPosition, 'endedAt'>): Promise<RunNotes | undefined> {
    const fresh = this.#history.pendingNotes(place)
    const own = hexOf(notesKey(place, this.#history.nodesByStartId.own))
    const notes: RunNotes[] = fresh === undefined ? [] : [fresh]
    const cursor = this.#store.cursor(notesKeysOfRun(place))
    try {
      for (const [key, value] of await cursor.next(CURSOR_PAGE_SIZE)) {
        const read =
          fresh !== undefined && hexOf(key) === own ? undefined : tryDecode(() => decodeNotes(value))
        if (read !== undefined) notes.push(read)
      }
    } finally {
      await cursor.close()
    }
    return mergeNotes(notes)
  }

  #decode({ kind, value }: Entry, range: number): HistoryRun | undefined {
    try {
      return { ...decodeHistoryRun(value, range), kind, value }
    } catch (cause) {
      if (!(cause instanceof CorruptBytes)) throw cause
      throw new CarillonError('STORE_CORRUPT', `A run history entry is corrupt: ${cause.message}.`, {
        cause,
      })
    }
  }
}

function entryOf(key: Uint8Array, value: Uint8Array): Entry {
  return {
    kind: ((key[2] as number) << 8) | (key[3] as number),
    place: key.subarray(HISTORY_KEY_PREFIX_BYTES),
    value,
  }
}

/** One sorted input of the merge. It yields the given entries, and then those of the cursor. */
class MergeSource {
  #entries: readonly Entry[]
  #nextIndex = 0
  readonly #cursor: StoreCursor | undefined

  constructor(entries: readonly Entry[], cursor: StoreCursor | undefined) {
    this.#entries = entries
    this.#cursor = cursor
  }

  /** Returns the next entry without consuming it, or undefined at the end. */
  async peek(): Promise<Entry | undefined> {
    if (this.#nextIndex >= this.#entries.length && this.#cursor !== undefined) {
      const page = await this.#cursor.next(CURSOR_PAGE_SIZE)
      this.#entries = page.map(([key, value]) => entryOf(key, value))
      this.#nextIndex = 0
    }
    return this.#entries[this.#nextIndex]
  }

  get hasHead(): boolean {
    return this.#nextIndex < this.#entries.length
  }

  get head(): Entry | undefined {
    return this.#entries[this.#nextIndex]
  }

  advance(): void {
    this.#nextIndex++
  }

  async close(): Promise<void> {
    await this.#cursor?.close()
  }
}

async function takeNewestEntry(sources: MergeSource[]): Promise<Entry | undefined> {
  let first: MergeSource | undefined
  let least: Entry | undefined
  for (let i = 0; i < sources.length; i++) {
    const source = sources[i] as MergeSource
    // Avoid `await` for a buffered entry. One promise per run would dominate a scan of 100,000 runs.
    const entry = source.hasHead ? source.head : await source.peek()
    if (entry === undefined) {
      await source.close()
      sources.splice(i--, 1)
    } else if (least === undefined || Buffer.compare(entry.place, least.place) < 0) {
      first = source
      least = entry
    }
  }
  first?.advance()
  return least
}

/** One side of a partition can complete a run that the other side cancels and rolls back. The cancellation counts. */
function withoutRolledBackCompletions(entries: readonly HistoryRun[]): HistoryRun[] {
  const rolledBack = entries.filter(
    ({ ended: { run } }) => run.state === 'cancelled' && run.fence === ROLLED_BACK_FENCE,
  )
  return entries.filter(
    ({ ended: { run, life } }) =>
      run.state !== 'completed' ||
      !rolledBack.some(({ ended }) => ended.life === life && ended.run.instant === run.instant),
  )
}
