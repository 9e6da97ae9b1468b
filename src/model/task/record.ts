/**
 * The record of a task in its store: the definition register with its version, the open runs, `closed`, and the stored next
 * instant. It changes only by changes (task/change), which go to the journal and the replicas; the same changes give the
 * same record.
 *
 * - `life` tells apart an id's lives: an ended id that is created again starts a new life, so that the completion of an
 *   earlier life does not end it. It is the creation instant in ms, or one more than the life before.
 * - The version of the definition is (life, rev, hlc, actor); rev grows with each replace. A cancel has a version in the
 *   same order: it cancels every definition below it. `paused` is a register of its own, since a pause does not depend on
 *   the definition: of a simultaneous pause and replace both hold.
 * - `next`, `fired`, `lastAt`, `closed` and `ended` are of one version, and start again with the next. `closed`: every
 *   scheduled occurrence of this version up to this instant has ended.
 * - `next` is stored, never recomputed from now, as tzdata differ and clocks jump. It only grows within a version; a `next`
 *   at or below `lastAt` was reached, and the following one is known when its run ends (every, after completion).
 * - `dots`: actor -> n of the last change included, so that replay skips changes that the record already has.
 *
 * Numbers that may be large get their first value in a constructor. One that has it in its declaration V8 keeps in a box of its own in each
 * object, and the first large one in such a field throws away all code that was compiled for the class.
 */

import type { Definition } from './definition.ts'
import { isRunEnd, type RunState } from './states.ts'
import { isCleanUp } from './steps/notes.ts'
import type { Steps } from './steps.ts'
import { type Dot, SOME_FIRST, type Version } from './versions.ts'

/** No instant: nothing more is scheduled. */
export const NEVER = Number.POSITIVE_INFINITY
/** Before every instant. */
export const NOT_YET = Number.NEGATIVE_INFINITY

export const NO_BYTES: Uint8Array = new Uint8Array(0)

/** The run of one occurrence, as it is stored. */
export class Run {
  readonly instant: number
  readonly manual: boolean
  state: RunState = 'queued'
  /** Attempts started so far, of all retry rounds. */
  attempt = 0
  /** How often it was started again after it had failed for good. */
  retryRound = 0
  /** Attempts of earlier retry rounds. */
  earlierAttempts = 0
  /** Attempts that a worker gave back without starting them, after they were journaled; they don't count. */
  returned = 0
  /** While `retrying` or `waiting`: when it goes on. */
  retryAt: number
  startedAt: number
  endedAt: number
  /** Strict tasks: the position of the claim in its range's log; grows with every attempt. */
  fence: number
  /** JSON: the result of a completed run, otherwise the latest error. */
  body: Uint8Array = NO_BYTES
  /** What its handler has done and waits for; undefined: it has no steps. */
  steps: Steps | undefined = undefined
  /** The version of its definition; undefined: the current one. */
  version: Version | undefined = undefined
  /** The dot of the change with this state; n is 0 while there is none. */
  actor = -1
  n = 0

  constructor(instant: number, manual: boolean) {
    this.instant = instant
    this.manual = manual
    this.retryAt = 0
    this.startedAt = 0
    this.endedAt = 0
    this.fence = 0
  }

  /** Attempts of the current retry round. */
  get roundAttempts(): number {
    return this.attempt - this.earlierAttempts
  }
}

export class TaskRecord<R extends Run = Run> {
  readonly id: string
  readonly range: number
  life: number
  firstLife: boolean
  definition: Definition
  rev = 1
  hlc = 0
  /** Index of the actor that wrote the definition's version. */
  actor = 0
  /** The dot of that change is (actor, definedN); 0: there is none yet. */
  definedN = 0
  paused = false
  /** The version of `paused`; undefined: it was never set. */
  pausedVersion: Version | undefined = undefined
  /** The cancel is above the definition. */
  cancelled = false
  cancelVersion: Version | undefined = undefined
  next: number
  /** Scheduled occurrences opened so far; a schedule's `max` counts these. */
  fired = 0
  /** The latest scheduled instant that was reached. */
  lastAt: number
  closed: number
  /** The task has ended in this version. */
  ended = false
  /** The version of next, fired, lastAt, closed and ended, if its definition has not arrived yet. */
  timesVersion: Version | undefined = undefined
  /** How far other versions are closed, for late changes of their runs. */
  closedBefore: readonly Closed[] = NONE_CLOSED
  /** Open runs, and ended ones above `closed`, in the order of their instants. */
  runs: R[] = []
  /** Recurring tasks: instants of ended runs that are still kept, oldest first. */
  kept: number[] = NO_INSTANTS
  /** Until when the record of an ended task is kept (keyed, or dead). NEVER: not ended, or not kept. */
  expiresAt: number
  /** The dot of the latest actor; those of earlier ones, for a record from before this boot, are in pastDots. */
  dotActor = -1
  dotN = 0
  pastDots: readonly Dot[] = NO_DOTS

  // The place of this copy; neither stored nor replicated.

  /** The oldest journal segment with a change that the index does not have; 0: none (engine/store/memtable.ts). */
  segment = 0
  unspilledPrev: TaskRecord<R> | undefined = undefined
  unspilledNext: TaskRecord<R> | undefined = undefined
  /** In a mesh: its index among the live or the ended records of its range (engine/store/memtable.ts). */
  slot = -1
  /** While it is among the ended ones. */
  endedEntry: EndedEntry<R> | undefined = undefined
  /** The due instant of its index entry (NEVER: without a due key); NaN: it is not in the index. */
  indexedDue: number
  /** Handle in the timing wheel; -1: not armed (engine/timers/record-timers.ts). */
  timer: number
  /** Calls that work on it: it stays in memory. */
  pins = 0
  /** Ended, or gone from the store: holders have to release it. */
  gone = false
  /** A follow-up that waits in the range of its run until the range of its id has it: it never starts here. */
  outbox = false
  /** Set only on a draft: the working copy of a strict record in a mesh (engine/store/drafts.ts). */
  tenure: Tenure | undefined = undefined

  constructor(id: string, range: number, life: number, firstLife: boolean, definition: Definition) {
    this.id = id
    this.range = range
    this.life = life
    this.firstLife = firstLife
    this.definition = definition
    this.next = definition.at
    this.timer = -1
    this.lastAt = NOT_YET
    this.closed = NOT_YET
    this.expiresAt = NEVER
    this.indexedDue = Number.NaN
  }

  findRun(instant: number): R | undefined {
    for (const run of this.runs) if (run.instant === instant) return run
    return undefined
  }

  addRun(run: R): void {
    const { runs } = this
    let at = runs.length
    while (at > 0 && (runs[at - 1] as R).instant > run.instant) at--
    // A push would make room for 17, and most records have one; a literal V8 would soon make in the old generation.
    if (runs.length === 0) this.runs = listOf(run)
    else runs.splice(at, 0, run)
  }

  get version(): Version {
    return { rev: this.rev, hlc: this.hlc, actor: this.actor }
  }

  /** Greater than every known version of the definition. */
  get nextRev(): number {
    return Math.max(this.rev, this.cancelVersion?.rev ?? 0) + 1
  }

  /** Begins a new version of the definition. The existing runs are of the one before; the caller sets `lastAt`. */
  replace(definition: Definition, next: number, hlc: number, actor: number): void {
    // As in the records that receive this change: a replaced first version is not told apart.
    const before = this.rev === 1 ? SOME_FIRST : this.version
    for (const run of this.runs) run.version ??= before
    this.rev = this.nextRev
    this.hlc = hlc
    this.actor = actor
    this.definition = definition
    if (this.closed > NOT_YET) this.#closedOfOther(before, this.closed)
    this.next = next
    this.fired = 0
    this.closed = NOT_YET
  }

  #closedOfOther(version: Version, closed: number): void {
    const known = this.closedBefore.find(each => isSame(each.version, version))
    if (known !== undefined && known.closed >= closed) return
    this.closedBefore = [...this.closedBefore.filter(each => each !== known), { version, closed }]
  }

  setPaused(paused: boolean, hlc: number, actor: number): void {
    this.paused = paused
    this.pausedVersion = { rev: (this.pausedVersion?.rev ?? 0) + 1, hlc, actor }
  }

  cancel(hlc: number, actor: number): void {
    this.cancelVersion = { rev: this.nextRev, hlc, actor }
    this.cancelled = true
  }

  get hasOpenRun(): boolean {
    const { runs } = this
    for (let i = 0; i < runs.length; i++) if (this.isOpen(runs[i] as Run)) return true
    return false
  }

  /**
   * A run that a user asked for (by hand, or a failed one again) has not ended. The actor that ended the task did not know
   * of it: the task ends after it.
   */
  get hasAskedRun(): boolean {
    for (const run of this.runs) if ((run.manual || run.retryRound > 0) && this.isOpen(run)) return true
    return false
  }

  isOpen(run: Run): boolean {
    return !isRunEnd(run.state) && !this.isClosed(run)
  }

  /**
   * True if `closed` of the run's version is at or above its instant. Runs by hand, and those started again since, are not
   * closed by it.
   */
  isClosed(run: Run): boolean {
    const { version } = run
    if (run.manual || run.retryRound > 0) return false
    if (version === undefined) return this.timesVersion === undefined && run.instant <= this.closed
    for (const { version: each, closed } of this.closedBefore) {
      if (isSame(each, version)) return run.instant <= closed
    }
    return false
  }

  /** actor -> n of the last change included. */
  get dots(): readonly Dot[] {
    return this.dotActor < 0 ? this.pastDots : [...this.pastDots, { actor: this.dotActor, n: this.dotN }]
  }

  set dots(dots: readonly Dot[]) {
    const last = dots.at(-1)
    this.pastDots = last === undefined ? NO_DOTS : dots.slice(0, -1)
    this.dotActor = last?.actor ?? -1
    this.dotN = last?.n ?? 0
  }

  /** True if this record includes the change n of the actor. */
  includes(actor: number, n: number): boolean {
    if (actor === this.dotActor) return this.dotN >= n
    // A loop over a frozen array makes garbage.
    if (this.pastDots.length === 0) return false
    for (const dot of this.pastDots) if (dot.actor === actor) return dot.n >= n
    return false
  }

  include(actor: number, n: number): void {
    if (actor === this.dotActor) {
      if (n > this.dotN) this.dotN = n
      return
    }
    if (this.includes(actor, n)) return
    if (this.dotActor >= 0) {
      const past = { actor: this.dotActor, n: this.dotN }
      this.pastDots = [...this.pastDots.filter(dot => dot.actor !== actor), past]
    }
    this.dotActor = actor
    this.dotN = n
  }

  /** Raises `closed` over all ended runs, and drops those that are no longer needed. */
  close(): void {
    this.raiseClosed()
    this.prune()
  }

  /** Raises `closed` over all ended runs known here. */
  raiseClosed(): void {
    let open = NEVER
    for (const run of this.runs) {
      if (!run.manual && run.instant < open && this.isOpen(run)) open = run.instant
    }
    const closed = open === NEVER ? this.lastAt : Math.min(this.lastAt, open - 1)
    if (closed > this.closed) this.closed = closed
  }

  /**
   * Drops runs at or below `closed`, and ended ones by hand. Only for a caller that knows that no other actor writes of
   * them: a late change could open such a run again.
   */
  prune(): void {
    const ended = this.runs.filter(run => !this.isOpen(run))
    this.closedBefore = NONE_CLOSED
    if (ended.length === 0) return
    // The last run of an ended task shows how it ended, and until when it is kept.
    const last = ended.length === this.runs.length && this.nextAt === NEVER ? this.runs.at(-1) : undefined
    const stays = (run: R): boolean => run === last || (!run.manual && run.instant > this.closed)
    // A run that only a former version had closed would be open again: that version is dropped now.
    this.#keep(run => !ended.includes(run) || (stays(run) && !this.isOpen(run)))
  }

  #keep(stays: (run: R) => boolean): void {
    const before = this.runs
    this.runs = before.filter(stays)
    if (this.runs.length === before.length) return
    // Who still holds one that only `closed` had ended must not take it for open: a change of it would bring it back at others.
    for (const run of before) if (!isRunEnd(run.state) && !this.runs.includes(run)) run.state = 'unknown'
  }

  /** True if prune() would drop something. */
  get isPrunable(): boolean {
    if (this.closedBefore.length > 0) return true
    if (this.runs.length === 0) return false
    const last = this.nextAt === NEVER && !this.hasOpenRun ? this.runs.at(-1) : undefined
    for (const run of this.runs) if (run !== last && this.#mayGo(run)) return true
    return false
  }

  #mayGo(run: R): boolean {
    return !this.isOpen(run) && (run.manual || run.instant <= this.closed)
  }

  /** Drops the oldest of more than `max` ended scheduled runs at or below `closed`, even if late changes of them may come. */
  pruneOldest(max: number): void {
    if (this.runs.length <= max) return
    let over = -max
    for (const run of this.runs) if (!run.manual && this.#mayGo(run)) over++
    if (over > 0) this.#keep(run => run.manual || !this.#mayGo(run) || over-- <= 0)
  }

  /** The next scheduled instant, or NEVER. */
  get nextAt(): number {
    return this.next > this.lastAt ? this.next : NEVER
  }

  /** The earliest instant at which this record needs attention. */
  get dueAt(): number {
    let due = Math.min(this.paused ? NEVER : this.nextAt, this.expiresAt)
    for (const run of this.runs) {
      if (!this.isOpen(run)) continue
      const isLater = run.state === 'retrying' || run.state === 'waiting'
      // A task in order keeps its place: others may not begin before it has ended.
      const isInPlace = !isLater || this.definition.policy.inOrder === true
      const at = isInPlace ? run.instant : this.goesOnAt(run)
      if (at < due) due = at
    }
    return due
  }

  /**
   * When a run that is retrying or waiting goes on. What waits does not while its task is paused. What it waits for may have come to a
   * node that did not know that it waits: so that is asked of its steps.
   */
  goesOnAt({ state, retryAt, startedAt, steps }: Run): number {
    if (state !== 'waiting') return retryAt
    if (this.paused) return NEVER
    if (steps === undefined) return retryAt
    if (steps.readyAt < NEVER || steps.version === 0 || isCleanUp(steps))
      return Math.min(retryAt, steps.readyAt)
    // A concurrent attempt may have completed the waits from which `retryAt` was computed.
    return Math.min(retryAt, steps.wakeAt(startedAt))
  }
}

function isSame(a: Version, b: Version): boolean {
  return a.rev === b.rev && a.hlc === b.hlc && a.actor === b.actor
}

/**
 * What became of proposed strict changes. `void`: they will never be committed. `unknown`: this node has lost the epoch, and the next holder
 * may find them committed. `stalled`: they still wait for their commit.
 */
export type Fate = 'committed' | 'void' | 'unknown' | 'stalled'

/** The period in which this node holds one epoch of a range. */
export interface Tenure {
  readonly isOpen: boolean
  /** Calls back with the fate of all changes up to the end of this turn. Only an impatient caller is called with `stalled`. */
  after(done: (fate: Fate) => void, isImpatient?: boolean): void
}

export interface Closed {
  readonly version: Version
  /** Every scheduled occurrence of this version up to this instant has ended. */
  readonly closed: number
}

// Most records have none of these, and share the empty ones.
const NO_DOTS: readonly Dot[] = Object.freeze([])
export const NONE_CLOSED: readonly Closed[] = Object.freeze([])
const NO_INSTANTS: number[] = []

function listOf<T>(...items: T[]): T[] {
  return items
}

/** The entry of an ended record that a store of a mesh keeps in memory (engine/store/memtable.ts). */
export interface EndedEntry<R extends Run> {
  readonly record: TaskRecord<R>
  readonly endAt: number
  readonly bytes: number
  /** The index has the record as it is: it may leave memory. */
  readonly isRead: boolean
  slot: number
}
