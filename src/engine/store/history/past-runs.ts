/**
 * Past runs: all that ended, for as long as users ask about it. Failures stay whole; of a busy handler's successes so many an hour, and
 * some of each minute; the rest is counted (run-counts.ts).
 *
 * Each store of a range makes them from the changes that it applies, like the ended tasks of ended-runs.ts, so they are where the tasks
 * are. The same run has the same key everywhere: what comes twice, after a crash or from another store, is there once. They are in
 * memory, and in the journal, until the next spill writes them in one piece. Only notes (attempt-notes.ts) are written by themselves.
 */

import { readable } from '../../../lib/bytes.ts'
import { openJson, sealJson } from '../../../lib/checksum.ts'
import type { Run, TaskRecord } from '../../../model/task/record.ts'
import type { RunEnd } from '../../../model/task/states.ts'
import type { Clock } from '../../../ports/clock.ts'
import type { StoreOp } from '../../../ports/store.ts'
import type { RetryingStore } from '../retrying-store.ts'
import { ATTEMPTS_MAX, decodeNotes, encodeNotes, type RunNotes } from './attempt-notes.ts'
import type { EndedRun } from './ended-run.ts'
import { LastSuccesses } from './last-successes.ts'
import type { PastRunsOptions } from './options.ts'
import { PastOwners, SEEN_KEY, StartNodes } from './past-owners.ts'
import {
  encodePast,
  type FreshRun,
  notesKey,
  PAST_META_KEY,
  type PastPlace,
  pastCopy,
  pastKey,
  pastTaskKey,
  placeFrom,
  placeKey,
  placeOfPast,
} from './past-run.ts'
import { Retention } from './retention.ts'
import { RunCounts } from './run-counts.ts'

/** Notes as they are written, and sent to others. */
export interface WrittenNotes {
  readonly range: number
  readonly key: Uint8Array
  readonly value: Uint8Array
}

export interface FreshOfRange {
  readonly range: number
  readonly run: Pick<FreshRun, 'kind' | 'place' | 'value'>
}

interface FreshNotes {
  readonly place: Omit<PastPlace, 'endedAt'>
  readonly notes: () => RunNotes
}

interface PastMeta {
  /** Blobs up to this number are counted. */
  readonly countedSeq: number
  /** Bytes of each class. */
  readonly classes: Readonly<Record<string, number>>
  /** Last successes are kept. Missing from stores of earlier versions. */
  readonly hasSuccesses?: boolean
}

const NOTES_MS = 1000
/** Unjournaled runs in one write. */
const RUNS_AT_ONCE = 500
/** Notes of one write. More: fewer writes, and due runs wait for longer: a thousand take 20 ms. */
const NOTES_AT_ONCE = 64
/** Notes of runs that go on which wait to be written: beyond it these come with the end. */
const OPEN_NOTES_MAX = 1000

export class PastRuns {
  readonly #clock: Clock
  readonly #store: RetryingStore
  readonly counts: RunCounts
  readonly startNodes: StartNodes
  readonly owners: PastOwners
  readonly successes: LastSuccesses
  readonly #retention: Retention
  #fresh: FreshRun[] = []
  /** Grows with each change of `fresh`. */
  version = 0
  #countedSeq = 0
  #isCounting = true
  /** The store had no past runs when it was opened. */
  isNew = false
  /** Until they are written. */
  readonly #notes = new Map<string, FreshNotes>()
  /** Fresh runs that have to survive a restart, although no journal entry restores them. */
  #unjournaled = new Set<FreshRun>()
  #notesTimer: { cancel(): void } | undefined
  /** Notes were written here: the other stores of their ranges have to get them. */
  noted: (notes: readonly WrittenNotes[], runs: readonly FreshOfRange[]) => void = () => undefined
  /** `adopt` has stored runs that were new here. */
  adopted: () => void = () => undefined
  /** Other stores have past runs of the range that this store cannot derive from changes. */
  incomplete: (range: number) => void = () => undefined
  /** The tasks of a range were deleted here. */
  deleted: (range: number) => void = () => undefined

  constructor(options: PastRunsOptions, clock: Clock, store: RetryingStore) {
    this.#clock = clock
    this.#store = store
    this.counts = new RunCounts(store)
    this.startNodes = new StartNodes(store)
    this.owners = new PastOwners(store, () => clock.now())
    this.successes = new LastSuccesses(store)
    const { counts, owners, successes } = this
    this.#retention = new Retention(options, {
      ...{ clock, store, counts, owners, successes },
      keepFresh: isYoung => this.#keepFresh(isYoung),
      metaOp: () => this.#metaOp(),
    })
  }

  /** Before the journal is replayed. */
  async open(ownStart: Uint8Array, node: string): Promise<void> {
    await this.startNodes.open(ownStart, node)
    // Runs of this start may be read from the journal by the next one, before anything of it was written.
    await this.#store.write(this.startNodes.takeOps(), false)
    const [value, seen] = await this.#store.getMany([PAST_META_KEY, SEEN_KEY])
    this.owners.open(seen)
    this.isNew = value === undefined
    if (value === undefined) return
    const { countedSeq, classes, hasSuccesses } = openJson(
      value,
      'the saved size of the run history',
      read => read as PastMeta,
    )
    this.#retention.hasSuccesses = hasSuccesses === true
    this.#countedSeq = countedSeq
    for (const [kind, bytes] of Object.entries(classes)) this.classes.set(Number(kind), bytes)
  }

  /** By class (retention.ts): bytes on the disk. */
  get classes(): Map<number, number> {
    return this.#retention.classes
  }

  /** The changes of this blob are applied next; undefined: the replay is over. */
  replaying(seq: number | undefined): void {
    this.#isCounting = seq === undefined || seq > this.#countedSeq
  }

  /** A run has ended. True if it is kept, not only counted. `isCopy`: its end was counted elsewhere. */
  add(record: TaskRecord, run: Run, isCopy = false): boolean {
    const { definition, range } = record
    const { name, policy, recurring } = definition
    if (recurring && run.state === 'completed' && !record.gone) this.successes.add(record, run)
    if (this.#isCounting && !isCopy) this.counts.add(range, name, run.state as RunEnd, run.endedAt)
    const kind = this.#retention.classOf(name, policy, run, definition.tenant)
    if (kind === undefined) return false
    const { id, life, firstLife, fired, lastAt } = record
    const task = { definition, fired, lastAt, earlier: NO_INSTANTS }
    this.#keep(kind, { taskId: id, name, range, life, firstLife, recurring: false, run, task })
    return true
  }

  /** A run that no change tells of: the other stores of its range have to get it. `isDurable`: it is written with the next notes. */
  addHere(record: TaskRecord, run: Run, isDurable = false): void {
    if (!this.add(record, run)) return
    const last = this.#fresh.at(-1) as FreshRun
    this.noted([], [{ range: record.range, run: last }])
    if (!isDurable) return
    this.#unjournaled.add(last)
    this.#writeSoon()
  }

  /** The same for a run without a record. */
  addEnded(ended: EndedRun): void {
    const { range, name, run, task } = ended
    if (this.#isCounting) this.counts.add(range, name, run.state as RunEnd, run.endedAt)
    const kind = this.#retention.classOf(name, task?.definition.policy, run, task?.definition.tenant)
    if (kind !== undefined) this.#keep(kind, ended)
  }

  /** Runs of finished tasks that nobody has decoded: they are counted only. */
  addCount(range: number, name: string, at: number): void {
    if (this.#isCounting) this.counts.add(range, name, 'completed', at)
  }

  #keep(kind: number, ended: EndedRun): void {
    const run = pastCopy(ended.run)
    const place = placeKey(placeOfPast(ended))
    const value = encodePast({ ended: { ...ended, run }, start: this.startNodes.of(run.actor) })
    this.#fresh.push({ kind, place, value, runsMax: ended.task?.definition.policy.keep?.runs })
    this.version++
  }

  #keepFresh(isYoung: (run: FreshRun) => boolean): readonly FreshRun[] {
    if (this.#fresh.every(isYoung)) return this.#fresh
    this.#fresh = this.#fresh.filter(isYoung)
    this.version++
    return this.#fresh
  }

  /** Deletes what is old, or too much. To be called each second. */
  sweep(now: number): void {
    this.#retention.sweep(now)
  }

  // --- the next spill

  get fresh(): readonly FreshRun[] {
    return this.#fresh
  }

  /** To be called before takeOps. */
  async load(): Promise<void> {
    await this.counts.load()
    await this.successes.load()
  }

  /**
   * The operations for the next synced batch of a spill, after load(); `stored` is to be called after it. `seq`: the last blob
   * with a change that has been applied.
   */
  takeOps(seq: number): { ops: StoreOp[]; stored: () => void } {
    const taken = [...this.#fresh]
    const ops: StoreOp[] = []
    for (const run of taken) this.#put(run, ops)
    const successes = this.successes.takeOps()
    ops.push(...successes.ops)
    ops.push(...this.counts.takeOps(), ...this.startNodes.takeOps(), ...this.owners.takeOps())
    this.#countedSeq = seq
    ops.push(this.#metaOp())
    const stored = (): void => {
      successes.stored()
      const written = new Set(taken)
      this.#fresh = this.#fresh.filter(run => !written.has(run))
      this.version++
      this.#retention.limitTasks(taken)
    }
    return { ops, stored }
  }

  #put({ kind, place, value }: Pick<FreshRun, 'kind' | 'place' | 'value'>, ops: StoreOp[]): void {
    ops.push({ type: 'put', key: pastKey(kind, place), value })
    ops.push({ type: 'put', key: pastTaskKey(placeFrom(place)), value: Uint8Array.of(kind >> 8, kind & 255) })
    this.#retention.added(kind, place, value)
  }

  #metaOp(): StoreOp {
    const meta: PastMeta = {
      countedSeq: this.#countedSeq,
      classes: Object.fromEntries(this.classes),
      hasSuccesses: this.#retention.hasSuccesses,
    }
    return { type: 'put', key: PAST_META_KEY, value: sealJson(meta) }
  }

  // --- notes

  /** Writes notes of a run within a second; `notes` is asked then. */
  note(place: Omit<PastPlace, 'endedAt'>, notes: () => RunNotes, isLast: boolean): void {
    // Those of an ended run have all that came before.
    if (!isLast && this.#notes.size >= OPEN_NOTES_MAX) return
    this.#notes.set(nameOf(place), { place, notes })
    this.#writeSoon()
  }

  #writeSoon(): void {
    this.#notesTimer ??= this.#clock.setTimer(NOTES_MS, () => {
      this.#notesTimer = undefined
      this.writeNotes(NOTES_AT_ONCE).catch(() => undefined)
    })
  }

  /** By default in one write, as a process that ends has little time. A store that failed has ended the engine already. */
  async writeNotes(atOnce = Number.POSITIVE_INFINITY): Promise<void> {
    const names = [...this.#notes.keys()]
    for (let at = 0; at < names.length; at += atOnce)
      await this.#writeSome(names.slice(at, at + atOnce), at + atOnce >= names.length)
    if (this.#unjournaled.size > 0) await this.#writeUnjournaled()
  }

  async #writeUnjournaled(): Promise<void> {
    const taken = this.#unjournaled
    this.#unjournaled = new Set()
    const runs = this.#fresh.filter(run => taken.has(run))
    for (let at = 0; at < runs.length; at += RUNS_AT_ONCE)
      await this.adopt(runs.slice(at, at + RUNS_AT_ONCE), [], true)
    this.#keepFresh(run => !taken.has(run))
  }

  /** Notes as they are by now. The last ones are synced, as no later write need come that would do it. */
  async #writeSome(names: readonly string[], isLast: boolean): Promise<void> {
    const taken = names.map(name => this.#notes.get(name))
    const written: WrittenNotes[] = []
    for (const { place, notes } of taken.filter(fresh => fresh !== undefined)) {
      const key = notesKey(place, this.startNodes.own)
      written.push({ range: place.range, key, value: encodeNotes(await this.#withEarlier(key, notes())) })
    }
    this.noted(written, [])
    const rest = [...this.startNodes.takeOps(), ...this.owners.takeOps()]
    await this.#store.write([...written.map(putOf), ...rest], isLast)
    for (const [i, name] of names.entries()) if (this.#notes.get(name) === taken[i]) this.#notes.delete(name)
  }

  /** A run may have left memory between two attempts: then its notes begin with a later one. */
  async #withEarlier(key: Uint8Array, notes: RunNotes): Promise<RunNotes> {
    const first = notes.attempts[0]?.attempt ?? 1
    if (first <= 1) return notes
    const [value] = await this.#store.getMany([key])
    const before = value && readable(() => decodeNotes(value))
    if (before === undefined) return notes
    const earlier = before.attempts.filter(({ attempt, end }) => attempt < first && end !== 'open')
    const firstLine = notes.lines[0]?.at ?? Number.POSITIVE_INFINITY
    return {
      ...notes,
      attempts: [...earlier, ...notes.attempts].slice(-ATTEMPTS_MAX),
      lines: [...before.lines.filter(({ at }) => at < firstLine), ...notes.lines],
    }
  }

  /** Notes of this start that are not written yet. */
  freshNotes(place: Omit<PastPlace, 'endedAt'>): RunNotes | undefined {
    return this.#notes.get(nameOf(place))?.notes()
  }

  /** Notes that the owner of a range has sent. */
  async adoptNotes(notes: readonly WrittenNotes[]): Promise<void> {
    await this.#store.write(notes.map(putOf), false)
  }

  /** Runs of another store; `rest`: what else is to be written with them. */
  async adopt(
    runs: readonly Pick<FreshRun, 'kind' | 'place' | 'value'>[],
    rest: readonly StoreOp[],
    sync = false,
  ): Promise<void> {
    const keys = runs.map(({ kind, place }) => pastKey(kind, place))
    const known = await this.#store.getMany(keys)
    const ops: StoreOp[] = [...rest]
    for (const [i, run] of runs.entries()) if (known[i] === undefined) this.#put(run, ops)
    if (ops.length > 0) await this.#store.write([...ops, this.#metaOp()], sync)
    if (known.includes(undefined)) this.adopted()
  }

  /** Writes the last notes; the rest is in the journal. */
  async stop(): Promise<void> {
    this.#retention.stop()
    this.#notesTimer?.cancel()
    await this.writeNotes()
  }
}

const NO_INSTANTS: readonly number[] = Object.freeze([])

function nameOf({ range, instant, id }: Omit<PastPlace, 'endedAt'>): string {
  return `${range} ${instant} ${id}`
}

function putOf({ key, value }: WrittenNotes): StoreOp {
  return { type: 'put', key, value }
}
