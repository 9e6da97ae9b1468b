/**
 * Transfers run history between replicas. A range copy contains only tasks, so the range's history is fetched
 * separately. The list of ranges to fetch is persisted, so fetching resumes after a restart.
 *
 * When a range leaves this store, its history stays until it expires. The range may return, and queries do not read it
 * here meanwhile.
 */

import { CorruptBytes, fromBase64, hexOf, toBase64, tryDecode } from '../../../lib/bytes.ts'
import { parseChecksummedJson, toChecksummedJson } from '../../../lib/checksum.ts'
import { Deque } from '../../../lib/collections/deque.ts'
import { START_PREFIX_BYTES } from '../../../model/task/versions.ts'
import type { CopiedRuns, CountedChanges, RangeMinute } from '../../../model/wire/history.ts'
import type { StoreOp } from '../../../ports/store.ts'
import type { RetryingStore } from '../retrying-store.ts'
import { decodeNotes, encodeNotes } from './attempt-notes.ts'
import {
  classOf,
  decodeHistoryRun,
  decodePosition,
  encodeHistoryValues,
  encodePosition,
  HISTORY_KEY_PREFIX_BYTES,
  type HistoryRun,
  historyKeysOlderThan,
  historyPositionOf,
  hourOf,
  isFailure,
  LARGE_RESULT_CLASS,
  notesKey,
  retentionMsOf,
  UNFETCHED_RANGES_KEY,
  type UnflushedRun,
} from './history-format.ts'
import type { HistoryReader } from './history-reader.ts'
import { type CopiedSuccess, parseSuccess, SUCCESSES_PER_PAGE } from './last-successes.ts'
import { type CountedRun, parseCounts } from './run-counts.ts'
import type { RunHistoryStore } from './run-history.ts'

const PAGE_SIZE = 500
/** Even with the largest attempt logs, a page of this many runs fits into a response. */
const TASK_PAGE_SIZE = 40
const PAGE_RESULT_BYTES_MAX = 1024 * 1024
/** A safety margin: runs that ended this long before the store went offline may be missing too. */
const FETCH_OVERLAP_MS = 600_000
/**
 * The last successes are sent before the runs. A cursor among them is the position of a run with this end time, which
 * sorts before every real run.
 */
const SUCCESS_CURSOR_TIME = Number.MAX_SAFE_INTEGER

/** Tells which changes the counts of a range include (engine/mesh/peers/counted-changes.ts). */
export interface CountedChangesSource {
  processes(): CountedChanges['processes']
  applyDeferred(range: number): Promise<void> | undefined
  of(range: number, processes: readonly string[]): CountedChanges['ranges'][number][1] | undefined
}

/** How often a page waits for a range's deferred changes. More can arrive during each wait. */
const DEFERRED_WAITS_MAX = 5

export class HistoryTransfer {
  readonly #history: RunHistoryStore
  readonly #reader: HistoryReader
  readonly #store: RetryingStore
  /** For each range with missing history, the time from which it must be fetched. */
  readonly missingSince = new Map<number, number>()
  /** The ranges that this store has held continuously since it was opened. */
  readonly #heldRanges = new Set<number>()
  /** The ranges that were copied to this store, and whose history has not followed yet. Queries wait for it. */
  readonly arrivedRanges = new Set<number>()
  /** The ranges whose history another replica has fetched completely. */
  readonly servedRanges = new Set<number>()
  /** The number of pages that other replicas have fetched. */
  pagesServed = 0
  /** The local history is complete up to this time. */
  #completeUntil = 0
  /** Called when a range's history needs to be fetched. */
  onMissing: (range: number) => void = () => undefined
  /** Undefined on a standalone node. */
  countedChanges: CountedChangesSource | undefined
  /** Calls `save` before the journal's next commit. It may combine the calls for ranges that move together. */
  saveBeforeCommit: (save: () => void) => void = save => save()

  constructor(past: RunHistoryStore, reader: HistoryReader, store: RetryingStore) {
    this.#history = past
    this.#reader = reader
    this.#store = store
    past.onIncomplete = (range, isCopied) => this.#markMissing(range, isCopied)
    past.onRangeDeleted = range => {
      this.#heldRanges.delete(range)
      this.markServable(range)
      if (this.missingSince.delete(range)) this.saveBeforeCommit(this.#save)
    }
  }

  /** Loads the list of ranges to fetch. `heldRanges` are the ranges that this store replicates. */
  async open(heldRanges: Iterable<number>): Promise<void> {
    for (const range of heldRanges) this.#heldRanges.add(range)
    const [value] = await this.#store.getMany([UNFETCHED_RANGES_KEY])
    const missingSince =
      value === undefined ? {} : parseChecksummedJson(value, 'the copied ranges', read => read as object)
    for (const [range, since] of Object.entries(missingSince)) {
      this.missingSince.set(Number(range), since as number)
      if (since === 0) this.arrivedRanges.add(Number(range))
    }
    for (const kind of this.#history.classes.keys()) {
      const cursor = this.#store.cursor({ ...historyKeysOlderThan(kind), values: false })
      const [newest] = await cursor.next(1).finally(() => cursor.close())
      if (newest !== undefined)
        this.#completeUntil = Math.max(
          this.#completeUntil,
          decodePosition(newest[0], HISTORY_KEY_PREFIX_BYTES).endedAt - FETCH_OVERLAP_MS,
        )
    }
    // The store was offline. It can rebuild the missed runs from changes, but only other replicas have their notes.
    for (const range of this.#heldRanges)
      this.missingSince.set(
        range,
        Math.min(this.#completeUntil, this.missingSince.get(range) ?? this.#completeUntil),
      )
    // Save the list now, because newer runs may reach the disk first and hide the gap.
    if (this.#heldRanges.size > 0) this.#save()
  }

  #markMissing(range: number, isCopied: boolean): void {
    const since = this.#heldRanges.has(range) ? this.#completeUntil : 0
    if (isCopied || !this.#heldRanges.has(range)) {
      const { sinceCopy } = this.#history.counts
      this.arrivedRanges.add(range)
      if (!sinceCopy.has(range)) sinceCopy.set(range, new Deque())
    }
    this.#heldRanges.add(range)
    if (since < (this.missingSince.get(range) ?? Number.POSITIVE_INFINITY)) {
      this.missingSince.set(range, since)
      this.saveBeforeCommit(this.#save)
    }
    this.onMissing(range)
  }

  /** Lets queries stop waiting for the range's history. */
  markServable(range: number): void {
    this.arrivedRanges.delete(range)
    this.#history.counts.sinceCopy.delete(range)
  }

  /** Marks the history of these ranges as missing from the given times, unless they have left this store. */
  fetchAgain(ranges: ReadonlyMap<number, number>): void {
    for (const [range, since] of ranges) {
      if (!this.#heldRanges.has(range)) continue
      this.missingSince.set(range, Math.min(since, this.missingSince.get(range) ?? since))
      this.onMissing(range)
    }
    this.#save()
  }

  /** Marks the history of these ranges as complete. */
  markFetched(ranges: Iterable<number>): void {
    for (const range of ranges) this.missingSince.delete(range)
    this.#save()
  }

  readonly #save = (): void => {
    const value = toChecksummedJson(Object.fromEntries(this.missingSince))
    const ops: StoreOp[] = [{ type: 'put', key: UNFETCHED_RANGES_KEY, value }]
    // The error can be ignored here, because a store failure stops the engine.
    this.#store.write(ops, false).catch(() => undefined)
  }

  /** Returns a page of history for another replica, and records the transfer's progress. */
  async servePage(
    ranges: ReadonlySet<number>,
    since: number,
    after: Uint8Array | undefined,
  ): Promise<HistoryTransferPage> {
    const page = await this.#withLargeResults(await this.#runsPage(ranges, since, after))
    const counts = after === undefined ? await this.#readCounts(ranges, since) : undefined
    this.pagesServed++
    if (page.after === undefined) for (const range of ranges) this.servedRanges.add(range)
    return { ...page, ...counts }
  }

  /**
   * Returns a page of run history without counting it as a transfer to a replica. Backups use this method, because a
   * departing member waits for transfers but must not wait for backups.
   */
  async page(
    ranges: ReadonlySet<number>,
    since: number,
    after: Uint8Array | undefined,
  ): Promise<HistoryTransferPage> {
    const counts = after === undefined ? (await this.#readCounts(ranges, since)).counts : []
    return { ...(await this.#runsPage(ranges, since, after)), counts }
  }

  /** Reads all counts of a range in the same instant as the changes that they include. */
  async #readCounts(
    ranges: ReadonlySet<number>,
    since: number,
  ): Promise<Pick<CopiedRuns, 'counts' | 'minutes' | 'counted'>> {
    const own = this.#history.counts
    const source = this.countedChanges
    const buckets = []
    for await (const bucket of own.between(hourOf(since), Number.MAX_SAFE_INTEGER))
      if (ranges.has(bucket.range)) buckets.push(bucket)
    const processes = source?.processes() ?? []
    const counts: Array<CopiedRuns['counts'][number]> = []
    const minutes: RangeMinute[] = []
    const changesByRange: Array<CountedChanges['ranges'][number]> = []
    for (const [range, hours] of Map.groupBy(buckets, bucket => bucket.range)) {
      for (let waits = 0; waits < DEFERRED_WAITS_MAX; waits++) {
        const applying = source?.applyDeferred(range)
        if (applying === undefined) break
        await applying
      }
      for (const { hour, counts: all } of hours)
        counts.push([hour, range, Object.fromEntries([...all].map(([name, states]) => [name, [...states]]))])
      minutes.push(...own.minutes.export(since, range))
      const changes = source?.of(range, processes)
      if (changes !== undefined) changesByRange.push([range, changes])
    }
    if (counts.length === 0) return { counts }
    return { counts, minutes, counted: { processes, ranges: changesByRange } }
  }

  async #runsPage(
    ranges: ReadonlySet<number>,
    since: number,
    after: Uint8Array | undefined,
  ): Promise<HistoryTransferPage> {
    const position = after && decodePosition(after)
    const isBeforeRuns = position === undefined || position.endedAt === SUCCESS_CURSOR_TIME
    const successes = isBeforeRuns ? await this.#history.successes.exportPage(ranges, position) : []
    if (successes.length === SUCCESSES_PER_PAGE) {
      const [range, id] = successes.at(-1) as CopiedSuccess
      const next = encodePosition({ endedAt: SUCCESS_CURSOR_TIME, range, instant: 0, id })
      return { runs: [], starts: {}, counts: [], successes, after: next }
    }
    const page = await this.#reader.page({
      since,
      until: Number.MAX_VALUE,
      state: undefined,
      ranges,
      after,
      limit: PAGE_SIZE,
      fits: () => true,
    })
    return { ...(await this.#copyOf(page.runs)), counts: [], successes, after: page.after }
  }

  /** Returns a page of one task's newest runs. */
  async pageOfTask(
    { range, id }: { readonly range: number; readonly id: string },
    limit: number,
    after: Uint8Array | undefined,
  ): Promise<HistoryTransferPage> {
    const placeOf = ({ ended }: HistoryRun): Uint8Array => encodePosition(historyPositionOf(ended))
    const all = await this.#reader.runsOfTask(range, id, limit)
    const rest = after === undefined ? all : all.filter(run => Buffer.compare(placeOf(run), after) > 0)
    const last = rest.length > TASK_PAGE_SIZE ? rest[TASK_PAGE_SIZE - 1] : undefined
    const copy = await this.#copyOf(rest.slice(0, TASK_PAGE_SIZE))
    return this.#withLargeResults({ ...copy, counts: [], successes: [], after: last && placeOf(last) })
  }

  /** Puts the large results back into their runs, and ends the page early if it grows too large. */
  async #withLargeResults(page: HistoryTransferPage): Promise<HistoryTransferPage> {
    const runs = [...page.runs]
    let bytes = 0
    for (const [i, [kind, encodedPlace, value, notes]] of page.runs.entries()) {
      const place = fromBase64(encodedPlace)
      const position = decodePosition(place)
      if (decodeHistoryRun(fromBase64(value), position.range).ended.isResultOmitted !== true) continue
      const whole = await this.#reader.withLargeResult(position)
      if (whole === undefined) continue
      runs[i] = [kind, encodedPlace, toBase64(whole.value), notes]
      bytes += whole.value.length
      if (bytes >= PAGE_RESULT_BYTES_MAX) return { ...page, runs: runs.slice(0, i + 1), after: place }
    }
    return { ...page, runs }
  }

  async #copyOf(found: readonly HistoryRun[]): Promise<Pick<CopiedRuns, 'runs' | 'starts'>> {
    const notes = await this.#reader.notesOf(found)
    const named: Record<string, string> = {}
    const runs: Array<CopiedRuns['runs'][number]> = []
    for (const [i, run] of found.entries()) {
      const { kind, value } = run
      const note = notes[i]
      const place = encodePosition(historyPositionOf(run.ended))
      runs.push([
        kind,
        toBase64(place),
        toBase64(this.#history.superseded.valueOf(place, value, run.ended.life)),
        note === undefined ? '' : toBase64(encodeNotes(note)),
      ])
      const node = this.#history.nodesByStartId.nodeOf(run.start)
      if (node !== undefined) named[hexOf(run.start)] = node
    }
    return { runs, starts: named }
  }

  /**
   * Stores a page from another replica, and returns the next cursor. `unseen` returns the runs of a range that the page's
   * counts lack. Throws CorruptBytes without changing anything.
   */
  async adopt(response: unknown, unseen?: (range: number) => CountedRun[]): Promise<string | null> {
    const { runs, notes, starts, counts, successes, after } = decodeHistoryPage(response)
    this.#history.counts.minutes.merge((response as CopiedRuns).minutes, unseen)
    for (const [range, id, success] of successes) this.#history.successes.merge({ range, id }, success)
    for (const [start, node] of starts) this.#history.nodesByStartId.learn(Buffer.from(start, 'hex'), node)
    const ops = [...notes, ...this.#history.nodesByStartId.takeOps()]
    for (const [hour, range, all] of counts)
      ops.push(await this.#history.counts.merge({ hour, range }, all, unseen))
    await this.#history.adopt(runs.flatMap(splitLargeResult), ops)
    return after
  }

  /**
   * Stores a page from a backup (engine/requests/backup/history-backup.ts). The write is synced, because no replica could
   * resend it. `RunHistoryStore.restore` describes `generations` and the result.
   */
  async restore(
    { runs, notes, starts, counts, successes }: DecodedHistoryPage,
    generations: ReadonlyMap<string, number>,
  ): Promise<boolean> {
    const past = this.#history
    for (const [start, node] of starts) past.nodesByStartId.learn(Buffer.from(start, 'hex'), node)
    const ops = [...notes, ...past.nodesByStartId.takeOps(), ...(await past.successes.restore(successes))]
    for (const [hour, range, all] of counts) ops.push(await past.counts.merge({ hour, range }, all))
    return past.restore(runs, generations, ops)
  }
}

type CopiedRun = DecodedHistoryPage['runs'][number]

function splitLargeResult(run: CopiedRun): CopiedRun[] {
  const { value, whole } = encodeHistoryValues(decodeHistoryRun(run.value, decodePosition(run.place).range))
  if (whole === undefined) return [run]
  return [
    { ...run, value },
    { ...run, kind: LARGE_RESULT_CLASS, value: whole },
  ]
}

type HistoryTransferPage = Omit<CopiedRuns, 'after'> & { readonly after: Uint8Array | undefined }

export interface DecodedHistoryPage {
  readonly runs: ReadonlyArray<Pick<UnflushedRun, 'kind' | 'place' | 'value'>>
  readonly notes: readonly StoreOp[]
  readonly starts: ReadonlyArray<readonly [start: string, node: string]>
  readonly counts: ReadonlyArray<
    readonly [hour: number, range: number, counts: ReturnType<typeof parseCounts>]
  >
  readonly successes: readonly CopiedSuccess[]
  readonly after: string | null
}

/** Validates and decodes a page received from another node. Throws CorruptBytes. */
export function decodeHistoryPage(response: unknown): DecodedHistoryPage {
  // A page from a backup may have no last successes.
  const { runs, starts, counts, successes = [], after } = (response ?? {}) as Partial<CopiedRuns>
  const isWellFormed =
    [runs, counts, successes].every(Array.isArray) && typeof starts === 'object' && starts !== null
  if (!isWellFormed || (after !== null && typeof after !== 'string'))
    throw new CorruptBytes('a copied page of run history has a missing or invalid field')
  const notes: StoreOp[] = []
  const found = (runs as unknown[]).map(each => {
    const [kind, place, value, note] = Array.isArray(each) ? (each as unknown[]) : []
    if (!Number.isSafeInteger(kind) || [place, value, note].some(part => typeof part !== 'string'))
      throw new CorruptBytes('a copied run has an invalid retention class, position, value or attempt log')
    const run = {
      kind: kind as number,
      place: fromBase64(place as string),
      value: fromBase64(value as string),
    }
    const known = decodePosition(run.place)
    const past = decodeHistoryRun(run.value, known.range)
    const { state } = past.ended.run
    // A run in the wrong retention class would not expire correctly.
    if (run.kind !== classOf(retentionMsOf(run.kind), isFailure(state)))
      throw new CorruptBytes(`a copied run in the state ${state} has the wrong retention class ${run.kind}`)
    if (Buffer.compare(encodePosition(historyPositionOf(past.ended)), run.place) !== 0)
      throw new CorruptBytes(
        `a copied run of task "${past.ended.taskId}" does not match its position in the history`,
      )
    const noted = fromBase64(note as string)
    if (noted.length > 0 && tryDecode(() => decodeNotes(noted)) !== undefined)
      notes.push({ type: 'put', key: notesKey(known, past.start), value: noted })
    return run
  })
  const named = Object.entries(starts)
  if (
    !named.every(
      ([start, node]) =>
        START_ID_PREFIX_PATTERN.test(start) && typeof node === 'string' && node.length <= 200,
    )
  )
    throw new CorruptBytes('a copied page of run history has an invalid process ID or node ID')
  return {
    runs: found,
    notes,
    starts: named,
    after,
    counts: (counts as unknown[]).map(parseHourCounts),
    successes: successes.map(parseCopiedSuccess),
  }
}

const START_ID_PREFIX_PATTERN = new RegExp(`^[0-9a-f]{${2 * START_PREFIX_BYTES}}$`)

function parseCopiedSuccess(each: unknown): CopiedSuccess {
  const [range, id, success] = Array.isArray(each) ? (each as unknown[]) : []
  if (!Number.isSafeInteger(range) || (range as number) >= 65_536 || typeof id !== 'string')
    throw new CorruptBytes('a copied last-success record has an invalid range or task ID')
  return [range as number, id, parseSuccess(success)]
}

function parseHourCounts(each: unknown): DecodedHistoryPage['counts'][number] {
  const [hour, range, counts] = Array.isArray(each) ? (each as unknown[]) : []
  const isPlace = Number.isSafeInteger(hour) && Number.isSafeInteger(range) && (range as number) < 65_536
  if (!isPlace || typeof counts !== 'object' || counts === null)
    throw new CorruptBytes('the copied hourly run counts are malformed')
  try {
    return [hour as number, range as number, parseCounts(counts)]
  } catch (cause) {
    throw new CorruptBytes('the copied hourly run counts are malformed', { cause })
  }
}
