/**
 * The run history stores finished runs for queries. It stores every failure, and samples the successes of a busy
 * handler per hour and per minute. It stores every result for an hour. All runs are counted (run-counts.ts).
 *
 * Each replica builds the history from the changes that it applies. A run has the same key on every replica, so a run
 * that is replayed or received twice is stored once. Entries stay in memory, backed by the journal, until the next
 * flush. Attempt notes (attempt-notes.ts) are written separately.
 */

import { hexOf, tryDecode } from '../../../lib/bytes.ts'
import { parseChecksummedJson, toChecksummedJson } from '../../../lib/checksum.ts'
import { hasEndedBeforeMove } from '../../../model/task/failures/moved-dead-letters.ts'
import type { Run, TaskRecord } from '../../../model/task/record.ts'
import { isBulkHandler } from '../../../model/task/record-kind.ts'
import type { RunEnd } from '../../../model/task/states.ts'
import { isTaskFinished } from '../../../model/task/transitions.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { StoreOp } from '../../../ports/store.ts'
import type { RetryingStore } from '../retrying-store.ts'
import { decodeNotes, encodeNotes, RECORDED_ATTEMPTS_MAX, type RunNotes } from './attempt-notes.ts'
import { copyRunSummary, type EndedRun } from './ended-run.ts'
import {
  decodeHistoryRun,
  decodePosition,
  encodeHistoryRun,
  encodeHistoryValues,
  encodePosition,
  HISTORY_META_KEY,
  type HistoryPosition,
  historyKey,
  historyPositionOf,
  historyTaskKey,
  isFailure,
  isReusableId,
  isRun,
  LARGE_RESULT_CLASS,
  NOTES_SIZE_KEY,
  notesKey,
  RESULT_RETENTION_MS,
  SUPERSEDED,
  type UnflushedRun,
} from './history-format.ts'
import { HistorySize, sizeOf } from './history-size.ts'
import { LastSuccesses } from './last-successes.ts'
import { MINUTE_KEYS } from './minute-counts.ts'
import type { RunHistoryOptions } from './options.ts'
import { LAST_OBSERVED_KEY, NodesByStartId, OwnershipHistory } from './ownership-history.ts'
import { Retention } from './retention.ts'
import { RunCounts } from './run-counts.ts'
import { type RewrittenRun, SupersededRuns } from './superseded-runs.ts'

/** Encoded attempt notes, as stored and as sent to other replicas. */
export interface WrittenNotes {
  readonly range: number
  readonly key: Uint8Array
  readonly value: Uint8Array
}

export interface UnflushedRangeRun {
  readonly range: number
  readonly run: Pick<UnflushedRun, 'kind' | 'place' | 'value'>
}

interface PendingNotes {
  readonly place: Omit<HistoryPosition, 'endedAt'>
  readonly notes: () => RunNotes
  /** True once a write has taken these notes. They stay readable until that write ends. */
  isTaken: boolean
}

interface HistoryMeta {
  /** The hourly counts include all journal blobs up to this number. */
  readonly countedSeq: number
  /** The size of each retention class, in bytes. */
  readonly classes: Readonly<Record<string, number>>
  /** True if last successes are stored separately. Older versions do not write this field. */
  readonly hasSuccesses?: boolean
}

const UNFLUSHED_OVERHEAD_BYTES = 500
const NOTES_WRITE_DELAY_MS = 1000
/** The maximum number of unjournaled runs in one write. */
const RUNS_PER_WRITE = 500
/** The maximum number of notes in one write. Larger batches delay due runs: 1,000 notes take 20 ms. */
const NOTES_PER_WRITE = 64
/** If this many notes are waiting to be written, an unfinished run's notes are written only when the run ends. */
const OPEN_NOTES_MAX = 1000
/** Notes that use this much memory are written immediately, in one batch. Small batches would fall behind. */
const PENDING_NOTES_BYTES_MAX = 2 * 1024 * 1024
const NOTES_OVERHEAD_BYTES = 1000

export class RunHistoryStore {
  readonly #clock: Clock
  readonly #store: RetryingStore
  readonly options: RunHistoryOptions
  readonly counts: RunCounts
  readonly nodesByStartId: NodesByStartId
  readonly owners: OwnershipHistory
  readonly successes: LastSuccesses
  readonly superseded: SupersededRuns
  readonly #size = new HistorySize()
  readonly #retention: Retention
  #unflushed: UnflushedRun[] = []
  /** The approximate memory of the runs that were added since the last flush began. */
  unflushedBytes = 0
  /** The space that the store can spare for the history. */
  #roomBytes = Number.POSITIVE_INFINITY
  /** Incremented whenever `unflushed` changes. */
  version = 0
  #countedSeq = 0
  #isCounting = true
  #lastAdoption = Promise.resolve()
  /** True if the store had no run history when it was opened. */
  isNew = false
  /** Attempt notes that are waiting to be written. */
  readonly #pendingNotes = new Map<string, PendingNotes>()
  /** Unflushed runs that must survive a restart, although no journal entry restores them. */
  #unjournaled = new Set<UnflushedRun>()
  /** The approximate memory of the final notes that were queued since a write last began. */
  #pendingNotesBytes = 0
  #notesTimer: { cancel(): void } | undefined
  /** Called with local notes and runs that must be sent to the other replicas. */
  onNotesWritten: (notes: readonly WrittenNotes[], runs: readonly UnflushedRangeRun[]) => void = () =>
    undefined
  /** Called with the key and size of each run that was added or deleted. */
  onRunChanged: ((key: Uint8Array, bytes: number) => void) | undefined
  /** Called after `adopt` has stored new runs. */
  onRunsImported: () => void = () => undefined
  /** Called when other replicas have history for the range that this replica cannot derive from changes. */
  onIncomplete: (range: number, isCopied: boolean) => void = () => undefined
  /** Called when the range's tasks are deleted from this store. */
  onRangeDeleted: (range: number) => void = () => undefined

  constructor(options: RunHistoryOptions, clock: Clock, store: RetryingStore) {
    this.options = options
    this.#clock = clock
    this.#store = store
    this.counts = new RunCounts(store)
    this.nodesByStartId = new NodesByStartId(store)
    this.owners = new OwnershipHistory(store, () => clock.now())
    this.successes = new LastSuccesses(store)
    this.superseded = new SupersededRuns({
      store,
      writesApplied: () => this.#lastAdoption,
      rewrite: runs => this.#rewrite(runs),
    })
    const { counts, owners, successes } = this
    this.#retention = new Retention(options, {
      clock,
      store,
      counts,
      owners,
      successes,
      size: this.#size,
      filterUnflushed: isRetained => this.#filterUnflushed(isRetained),
      metaOp: () => this.#metaOp(),
      onDeleted: key => this.onRunChanged?.(key, 0),
    })
  }

  /** Loads the history's metadata. Call this before the journal is replayed. */
  async open(ownStart: Uint8Array, node: string, isFreshStore: boolean): Promise<void> {
    await this.nodesByStartId.open(ownStart, node)
    // Store this boot's node name now. The next boot may replay its runs before any flush has happened.
    await this.#store.write(this.nodesByStartId.takeOps(), false)
    const [value, seen, notesSize, ...minutes] = await this.#store.getMany([
      HISTORY_META_KEY,
      LAST_OBSERVED_KEY,
      NOTES_SIZE_KEY,
      ...MINUTE_KEYS,
    ])
    this.counts.minutes.open(minutes)
    this.#size.open(notesSize, isFreshStore)
    this.owners.open(seen)
    this.isNew = value === undefined
    if (value === undefined) return
    const { countedSeq, classes, hasSuccesses } = parseChecksummedJson(
      value,
      'the saved size of the run history',
      read => read as HistoryMeta,
    )
    this.#retention.hasSuccesses = hasSuccesses === true
    this.#countedSeq = countedSeq
    for (const [kind, bytes] of Object.entries(classes)) this.classes.set(Number(kind), bytes)
  }

  /** The size of each retention class on disk, in bytes (retention.ts). */
  get classes(): Map<number, number> {
    return this.#retention.classes
  }

  /** Announces the blob that is replayed next, so that no run is counted twice. Pass undefined when replay ends. */
  setReplayPosition(seq: number | undefined): void {
    this.#isCounting = seq === undefined || seq > this.#countedSeq
  }

  /**
   * Adds a finished run, and returns true if it was stored rather than only counted. With `isCopy`, another replica has
   * already counted the run.
   */
  add(record: TaskRecord, run: Run, isCopy = false): boolean {
    const { definition, range } = record
    const { name, policy, recurring } = definition
    if (isBulkHandler(name) || hasEndedBeforeMove(record, run)) return false
    if (recurring && run.state === 'completed' && !record.gone) this.successes.add(record, run)
    if (this.#isCounting && !isCopy) this.#count(record, run)
    const endsRecurrence = recurring && isTaskFinished(record)
    if (!recurring || endsRecurrence) this.superseded.taskFinished(range, record.id, record.life)
    const kind = this.#retention.classOf(name, policy, run, definition.tenant, endsRecurrence)
    if (kind === undefined || !this.#hasRoomFor(run)) return false
    const { id, life, firstLife, fired, lastAt } = record
    const task = { definition, fired, lastAt, earlier: NO_INSTANTS }
    this.#addEntry(
      kind,
      { taskId: id, name, range, life, firstLife, recurring: false, run, task },
      wasReplacedDuring(record, run),
    )
    return true
  }

  #count(record: TaskRecord, run: Run): void {
    const {
      range,
      definition: { name },
    } = record
    const state = run.state as RunEnd
    this.counts.add(range, name, state, run.endedAt)
    if (this.counts.sinceCopy.size === 0) return
    const { actor, n } = record.matchingRun(run) ?? run
    if (n > 0) this.counts.remember(range, { actor, n, name, state, endedAt: run.endedAt })
  }

  /**
   * Adds a run that is not recorded in the journal. Other replicas cannot derive such a run, so it is sent to them.
   * With `isDurable`, the run is written to disk within about a second instead of at the next flush.
   */
  addUnjournaled(record: TaskRecord, run: Run, isDurable = false): void {
    if (!this.add(record, run)) return
    const last = this.#unflushed.at(-1) as UnflushedRun
    this.onNotesWritten([], [{ range: record.range, run: last }])
    if (!isDurable) return
    this.#unjournaled.add(last)
    this.#writeSoon()
  }

  /** Adds a finished run whose task has no record. */
  addEnded(ended: EndedRun): void {
    const { taskId, range, name, run, task } = ended
    if (this.#isCounting) this.counts.add(range, name, run.state as RunEnd, run.endedAt)
    this.superseded.taskFinished(range, taskId, ended.life)
    const kind = this.#retention.classOf(name, task?.definition.policy, run, task?.definition.tenant)
    if (kind !== undefined && this.#hasRoomFor(run)) this.#addEntry(kind, ended)
  }

  /** A burst of runs must not fill the store before the next sweep. */
  #hasRoomFor({ state }: Run): boolean {
    if (this.#roomBytes === Number.POSITIVE_INFINITY || isFailure(state)) return true
    return this.#size.total + this.unflushedBytes < 2 * this.#roomBytes
  }

  /** Counts a completed run without decoding or storing it. */
  addCount(range: number, name: string, at: number): void {
    if (this.#isCounting) this.counts.add(range, name, 'completed', at)
  }

  #addEntry(kind: number, ended: EndedRun, isReplaced = false): void {
    // The history stores no steps.
    const run = copyRunSummary(ended.run)
    run.body = ended.run.body
    const place = encodePosition(historyPositionOf(ended))
    const { taskId, name, range, life, firstLife, recurring, task } = ended
    const original = ended.run.steps?.payload ?? (isReplaced ? undefined : task?.definition.payload)
    const payload =
      original !== undefined && original.length <= this.options.payloadBytesMax ? original : undefined
    const entry = { taskId, name, range, life, firstLife, recurring, run, task, payload }
    const { value, whole } = encodeHistoryValues({ ended: entry, start: this.nodesByStartId.of(run.actor) })
    if (whole !== undefined && run.endedAt >= this.#clock.now() - RESULT_RETENTION_MS) {
      this.#unflushed.push({ kind: LARGE_RESULT_CLASS, place, value: whole, runsMax: undefined, life })
      this.unflushedBytes += whole.length
    }
    this.#unflushed.push({ kind, place, value, runsMax: ended.task?.definition.policy.keep?.runs, life })
    this.unflushedBytes += UNFLUSHED_OVERHEAD_BYTES + value.length
    this.onRunChanged?.(historyKey(kind, place), value.length)
    this.version++
  }

  #filterUnflushed(isRetained: (run: UnflushedRun) => boolean): readonly UnflushedRun[] {
    if (this.#unflushed.every(isRetained)) return this.#unflushed
    if (this.onRunChanged !== undefined)
      for (const run of this.#unflushed)
        if (!isRetained(run) && isRun(run))
          this.onRunChanged(historyKey(run.kind, run.place), run.value.length)
    this.#unflushed = this.#unflushed.filter(isRetained)
    this.version++
    return this.#unflushed
  }

  /** Deletes runs that exceed the age or size limit. Call this every second. `roomBytes` lowers the size limit. */
  sweep(now: number, roomBytes = Number.POSITIVE_INFINITY): void {
    this.#roomBytes = roomBytes
    this.#retention.sweep(now, roomBytes)
  }

  // --- flushing

  /** Includes the entries of LARGE_RESULT_CLASS. */
  get unflushed(): readonly UnflushedRun[] {
    return this.#unflushed
  }

  /** Reads the stored values that `takeOps` updates. */
  async load(): Promise<void> {
    await this.counts.load()
    await this.successes.load()
    await this.superseded.markStored()
  }

  /**
   * Returns the writes for the next synced batch of a flush. Call `load` first, and `stored` after the write. `seq` is
   * the last journal blob with an applied change. `runOps` may be written before that batch.
   */
  takeOps(seq: number): { runOps: StoreOp[]; ops: StoreOp[]; stored: () => void } {
    const taken = [...this.#unflushed]
    this.unflushedBytes = 0
    const runOps: StoreOp[] = []
    // The flush keeps the two keys of a run together by slicing at even positions, so single keys come last.
    for (const run of taken) if (isRun(run)) this.#put(run, runOps)
    for (const result of taken) if (!isRun(result)) this.#put(result, runOps)
    const successes = this.successes.takeOps()
    const ops = [...successes.ops]
    ops.push(...this.counts.takeOps(), ...this.nodesByStartId.takeOps(), ...this.owners.takeOps())
    this.#countedSeq = seq
    ops.push(...this.#size.counted([this.#metaOp()]))
    const stored = (): void => {
      successes.stored()
      this.superseded.flushed()
      const written = new Set(taken)
      this.#unflushed = this.#unflushed.filter(run => !written.has(run))
      this.version++
      this.#retention.enforceTaskLimits(taken)
    }
    return { runOps, ops, stored }
  }

  #put(run: Pick<UnflushedRun, 'kind' | 'place' | 'value'> & { life?: number }, ops: StoreOp[]): void {
    const { kind, place } = run
    const key = historyKey(kind, place)
    const value = isRun(run) ? this.superseded.valueOf(place, run.value, run.life) : run.value
    ops.push({ type: 'put', key, value })
    this.#size.addRuns(kind, sizeOf([key, value]))
    if (!isRun(run)) return
    const position = decodePosition(place)
    const entry: StoreOp = {
      type: 'put',
      key: historyTaskKey(position),
      value: Uint8Array.of(kind >> 8, kind & 255),
    }
    ops.push(entry)
    if (isReusableId(position.id)) this.superseded.addWrite([entry])
  }

  async #rewrite(runs: readonly RewrittenRun[]): Promise<void> {
    for (const { kind, before, value } of runs) this.#size.addRuns(kind, value.length - before.length)
    await this.#store.write(this.#size.counted(runs.map(toPutOp)), false)
  }

  #metaOp(): StoreOp {
    const meta: HistoryMeta = {
      countedSeq: this.#countedSeq,
      classes: Object.fromEntries(this.classes),
      hasSuccesses: this.#retention.hasSuccesses,
    }
    return { type: 'put', key: HISTORY_META_KEY, value: toChecksummedJson(meta) }
  }

  // --- notes

  /** Writes a run's notes within a second. The `notes` callback is evaluated at that time. */
  queueNotes(place: Omit<HistoryPosition, 'endedAt'>, notes: () => RunNotes, isLast: boolean): void {
    // Skipping is safe, because a run's final notes include all earlier ones.
    if (!isLast && this.#pendingNotes.size >= OPEN_NOTES_MAX) return
    this.#pendingNotes.set(runKeyOf(place), { place, notes, isTaken: false })
    if (isLast)
      this.#pendingNotesBytes += notes().lines.reduce(
        (sum, { line }) => sum + line.length,
        NOTES_OVERHEAD_BYTES,
      )
    if (this.#pendingNotesBytes < PENDING_NOTES_BYTES_MAX) return this.#writeSoon()
    this.writeNotes().catch(() => undefined)
  }

  #writeSoon(): void {
    this.#notesTimer ??= this.#clock.setTimer(NOTES_WRITE_DELAY_MS, () => {
      this.#notesTimer = undefined
      this.writeNotes(NOTES_PER_WRITE).catch(() => undefined)
    })
  }

  /**
   * Writes the pending notes. The default is a single batch, because shutdown has little time. Callers may ignore
   * errors, because a store failure stops the engine.
   */
  async writeNotes(batchSize = Number.POSITIVE_INFINITY): Promise<void> {
    const names = [...this.#pendingNotes.keys()]
    this.#pendingNotesBytes = 0
    for (let at = 0; at < names.length; at += batchSize)
      await this.#writeNotesBatch(names.slice(at, at + batchSize), at + batchSize >= names.length)
    if (this.#unjournaled.size > 0) await this.#writeUnjournaled()
  }

  async #writeUnjournaled(): Promise<void> {
    const taken = this.#unjournaled
    this.#unjournaled = new Set()
    await this.#writeRuns(taken)
  }

  /** Frees the memory of the runs that replay has restored so far. Their hourly counts wait for the next flush. */
  writeReplayed(): Promise<void> {
    this.unflushedBytes = 0
    return this.#writeRuns(new Set(this.#unflushed))
  }

  async #writeRuns(taken: ReadonlySet<UnflushedRun>): Promise<void> {
    const runs = this.#unflushed.filter(run => taken.has(run))
    for (let at = 0; at < runs.length; at += RUNS_PER_WRITE)
      await this.adopt(runs.slice(at, at + RUNS_PER_WRITE), [], true)
    this.#filterUnflushed(run => !taken.has(run))
  }

  /**
   * Writes the current notes of these runs. The last batch is synced, because no later write is guaranteed to follow.
   */
  async #writeNotesBatch(names: readonly string[], isLast: boolean): Promise<void> {
    const taken = names.flatMap(name => this.#pendingNotes.get(name) ?? []).filter(({ isTaken }) => !isTaken)
    if (taken.length === 0 && !isLast) return
    const written = await this.#encodeNotes(taken)
    for (const pending of taken) pending.isTaken = true
    this.onNotesWritten(written, [])
    const extraOps = [...this.nodesByStartId.takeOps(), ...this.owners.takeOps()]
    await this.#store.write(this.#size.counted([...written.map(toPutOp), ...extraOps]), isLast)
    for (const pending of taken) {
      const name = runKeyOf(pending.place)
      if (this.#pendingNotes.get(name) === pending) this.#pendingNotes.delete(name)
    }
  }

  /** If a run was evicted between attempts, its in-memory notes lack the earlier attempts, which are read here. */
  async #encodeNotes(pending: readonly PendingNotes[]): Promise<WrittenNotes[]> {
    const all = pending.map(({ place, notes }) => ({
      range: place.range,
      key: notesKey(place, this.nodesByStartId.own),
      notes: notes(),
    }))
    const partial = all.filter(({ notes }) => (notes.attempts[0]?.attempt ?? 1) > 1)
    const values = partial.length === 0 ? [] : await this.#store.getMany(partial.map(({ key }) => key))
    for (const [i, each] of partial.entries()) each.notes = withEarlierAttempts(each.notes, values[i])
    return all.map(({ range, key, notes }) => ({ range, key, value: encodeNotes(notes) }))
  }

  /** Returns this process's notes for the run, if they have not been written yet. */
  pendingNotes(place: Omit<HistoryPosition, 'endedAt'>): RunNotes | undefined {
    return this.#pendingNotes.get(runKeyOf(place))?.notes()
  }

  /** Stores notes received from a range's owner. */
  async adoptNotes(notes: readonly WrittenNotes[]): Promise<void> {
    await this.#store.write(this.#size.counted(notes.map(toPutOp)), false)
  }

  /** Stores runs from another replica. `extraOps` are written in the same batch. */
  adopt(
    runs: readonly Pick<UnflushedRun, 'kind' | 'place' | 'value'>[],
    extraOps: readonly StoreOp[],
    sync = false,
  ): Promise<void> {
    const adopt = (): Promise<void> => this.#adopt(runs, extraOps, sync)
    // Concurrent copies of one run would both count towards the history's size.
    this.#lastAdoption = this.#lastAdoption.then(adopt, adopt)
    return this.#lastAdoption
  }

  async #adopt(
    runs: readonly Pick<UnflushedRun, 'kind' | 'place' | 'value'>[],
    extraOps: readonly StoreOp[],
    sync: boolean,
  ): Promise<void> {
    const keys = runs.map(({ kind, place }) => historyKey(kind, place))
    const known = await this.#store.getMany(keys)
    const ops: StoreOp[] = [...extraOps]
    for (const [i, run] of runs.entries()) if (known[i] === undefined) this.#put(run, ops)
    if (ops.length > 0) await this.#store.write(this.#size.counted([...ops, this.#metaOp()]), sync)
    for (const [i, run] of runs.entries())
      if (known[i] === undefined && isRun(run)) this.onRunChanged?.(keys[i] as Uint8Array, run.value.length)
    if (known.includes(undefined)) this.onRunsImported()
    await this.superseded.adopt(runs, known)
  }

  /**
   * Stores runs from a backup, and assigns them to the given generations of their tasks. An existing entry takes the
   * backup's node, because restoring a dead letter records its last run under the restoring node.
   *
   * Returns true if an unflushed entry has changed. Replaying the journal would undo that change.
   */
  async restore(
    runs: readonly Pick<UnflushedRun, 'kind' | 'place' | 'value'>[],
    generations: ReadonlyMap<string, number>,
    extraOps: readonly StoreOp[],
  ): Promise<boolean> {
    const stored = await this.#store.getMany(runs.map(({ kind, place }) => historyKey(kind, place)))
    const unflushed = new Map(this.#unflushed.filter(isRun).map(run => [hexOf(run.place), run.value]))
    const changed = runs.flatMap(({ kind, place, value: given }, i) => {
      const { range, id } = decodePosition(place)
      const existing = unflushed.get(hexOf(place)) ?? stored[i]
      const copy = decodeHistoryRun(given, range)
      const { ended } = (existing && tryDecode(() => decodeHistoryRun(existing, range))) ?? copy
      // Only a backup has the steps of a finished run.
      ended.run.steps ??= copy.ended.run.steps
      const restoredInto = copy.restoredInto === SUPERSEDED ? SUPERSEDED : generations.get(id)
      const value = encodeHistoryRun({ ended, start: copy.start, restoredInto })
      if (existing !== undefined && Buffer.compare(existing, value) === 0) return []
      return [{ kind, place, value, before: stored[i] }]
    })
    const ops = [...extraOps]
    for (const { before, ...run } of changed) {
      if (before !== undefined)
        this.#size.addRuns(run.kind, -sizeOf([historyKey(run.kind, run.place), before]))
      this.#put(run, ops)
    }
    const places = new Set(changed.map(({ place }) => hexOf(place)))
    if (ops.length > 0) await this.#store.write(this.#size.counted([...ops, this.#metaOp()]), true)
    this.#filterUnflushed(run => !isRun(run) || !places.has(hexOf(run.place)))
    for (const { kind, place, value } of changed) this.onRunChanged?.(historyKey(kind, place), value.length)
    if (changed.length > 0) this.onRunsImported()
    return [...places].some(place => unflushed.has(place))
  }

  /** Writes the remaining notes. Everything else can be recovered from the journal. */
  async stop(): Promise<void> {
    this.#retention.stop()
    this.#notesTimer?.cancel()
    await this.writeNotes()
  }
}

const NO_INSTANTS: readonly number[] = Object.freeze([])

/** Whether the task was redefined after the run started, so that its payload may differ from the run's payload. */
function wasReplacedDuring({ rev, hlc }: TaskRecord, { startedAt }: Run): boolean {
  // Hybrid logical clock values are in microseconds.
  return rev > 1 && startedAt > 0 && Math.floor(hlc / 1000) > startedAt
}

function withEarlierAttempts(notes: RunNotes, stored: Uint8Array | undefined): RunNotes {
  const before = stored && tryDecode(() => decodeNotes(stored))
  if (before === undefined) return notes
  const first = notes.attempts[0]?.attempt ?? 1
  const earlier = before.attempts.filter(({ attempt, end }) => attempt < first && end !== 'open')
  const firstLine = notes.lines[0]?.at ?? Number.POSITIVE_INFINITY
  return {
    ...notes,
    attempts: [...earlier, ...notes.attempts].slice(-RECORDED_ATTEMPTS_MAX),
    lines: [...before.lines.filter(({ at }) => at < firstLine), ...notes.lines],
  }
}

function runKeyOf({ range, instant, id }: Omit<HistoryPosition, 'endedAt'>): string {
  return `${range} ${instant} ${id}`
}

function toPutOp({ key, value }: Pick<WrittenNotes, 'key' | 'value'>): StoreOp {
  return { type: 'put', key, value }
}
