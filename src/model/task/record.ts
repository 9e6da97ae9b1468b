/**
 * The state of a task: its versioned definition, its schedule position and its runs. Every modification is journaled
 * and replicated as a change (change.ts), and the same changes always produce the same record.
 *
 * - `life` is the task's generation. Reusing the id of an ended task starts a new generation, so a late completion of
 *   the old task cannot end the new one. The value is the creation time in ms, raised if necessary to exceed the
 *   previous generation.
 * - The definition's version is (life, rev, hlc, actor), and `rev` increases with each replacement. A cancellation has
 *   a version in the same order and cancels every lower definition. `paused` is versioned separately, so a concurrent
 *   pause and replacement both take effect.
 * - The schedule position (`next`, `fired`, `lastAt`, `closed` and `ended`) belongs to one version, and is reset by the
 *   next version.
 * - `closed` is a watermark. Every scheduled occurrence of the version up to that time has finished.
 * - `next` is stored and never recomputed from the current time, because tzdata versions differ and clocks jump. It
 *   only increases within a version. If `next <= lastAt`, the following occurrence is unknown until the current run
 *   ends (`from: 'completion'`).
 * - `dots` is a version vector with each actor's last applied sequence number. Replay uses it to skip changes that the
 *   record already includes. A flush removes old entries (engine/store/record-dots.ts).
 *
 * Fields that may hold large numbers are initialized in the constructor. With a field initializer, V8 would box the
 * value in every object, and the first large value would deoptimize all code compiled for the class.
 */

import { type ActionLog, revisionMinOf } from './actions/log.ts'
import type { Definition } from './definition.ts'
import { type CountGroup, isRunEnd, type RunState } from './states.ts'
import { isCleanUp } from './steps/notes.ts'
import type { Steps } from './steps/steps.ts'
import { type Dot, SUPERSEDED_FIRST_VERSION, type Version } from './versions.ts'

/** A timestamp later than all others. As a due time, it means that nothing is scheduled. */
export const NEVER = Number.POSITIVE_INFINITY
/** A timestamp earlier than all others. */
export const BEFORE_ALL_TIMES = Number.NEGATIVE_INFINITY

export const NO_BYTES: Uint8Array = new Uint8Array(0)

/** The stored state of one run. `instant` is its scheduled time, and `manual` marks a run that a user triggered. */
export class Run {
  readonly instant: number
  readonly manual: boolean
  state: RunState = 'queued'
  /** The number of attempts started so far, across all retry rounds. */
  attempt = 0
  /** How many times the run has been retried manually after a permanent failure. */
  retryRound = 0
  /** The number of attempts that were lost, or were made before the current retry round. */
  earlierAttempts = 0
  /**
   * The number of recorded starts that do not count toward the retry limit. A start does not count if the worker handed
   * the run back unexecuted, or if a workflow merely resumed after a wait.
   */
  returned = 0
  /** When a `retrying` or `waiting` run continues, in epoch ms. A `queued` run keeps this time, for the queue's age. */
  retryAt: number
  startedAt: number
  endedAt: number
  /**
   * The fencing token of a strict run, which is the position of its claim in the log. It increases with every attempt.
   */
  fence: number
  /** The result of a completed run, or otherwise the latest error, as JSON. */
  body: Uint8Array = NO_BYTES
  /** The run's workflow steps, or undefined if it has none. */
  steps: Steps | undefined = undefined
  /** The definition version that the run belongs to. Undefined means the current version. */
  version: Version | undefined = undefined
  /** The actor and sequence number of the change that wrote this state. `n` is 0 until the run is journaled. */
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

  /** The attempts that count toward the retry limit. */
  get roundAttempts(): number {
    return this.attempt - this.earlierAttempts
  }
}

export class TaskRecord<R extends Run = Run> {
  readonly id: string
  readonly range: number
  /** The task's generation, which increases when the id of an ended task is reused. */
  life: number
  /** True if no earlier task is known to have had this id. */
  firstLife: boolean
  definition: Definition
  /** The revision of the definition, which increases with each replacement. */
  rev = 1
  /** When the definition was written, as a hybrid logical clock timestamp. */
  hlc = 0
  /** Index of the actor that wrote the definition's version. */
  actor = 0
  /** The sequence number of the change that wrote the definition, or 0 if it has not been journaled yet. */
  definedN = 0
  paused = false
  /** The version of the `paused` flag, or undefined if the flag was never set. */
  pausedVersion: Version | undefined = undefined
  /** True if `cancelVersion` is higher than the definition's version. */
  cancelled = false
  cancelVersion: Version | undefined = undefined
  /** In a mesh, the recent requests that changed this task or an earlier task with its ID. */
  actions: ActionLog | undefined = undefined
  next: number
  /** The number of scheduled occurrences opened so far, which counts toward the schedule's `max`. */
  fired = 0
  /** The time of the latest occurrence that has become due. */
  lastAt: number
  /** A watermark: every scheduled occurrence up to this time has finished. */
  closed: number
  /** The task has ended in this version. */
  ended = false
  /**
   * The definition version that `next`, `fired`, `lastAt` and `closed` belong to. Set only if replication delivered
   * those values before the definition itself.
   */
  timesVersion: Version | undefined = undefined
  /**
   * For other versions of the definition, the time up to which all their occurrences have finished. This keeps a late
   * replicated change from reopening a finished run.
   */
  closedBefore: readonly ClosedWatermark[] = NO_WATERMARKS
  /** The open runs, and the finished runs above the `closed` watermark, sorted by scheduled time. */
  runs: R[] = []
  /** For a recurring task, the scheduled times of the finished runs whose results are retained, oldest first. */
  kept: number[] = NO_INSTANTS
  /**
   * When the retained record of an ended (keyed or dead) task is deleted. NEVER if the task is active or not retained.
   */
  expiresAt: number
  /** The version vector entry of the most recent actor. The entries of all other actors are in `pastDots`. */
  dotActor = -1
  dotN = 0
  pastDots: readonly Dot[] = EMPTY_VERSION_VECTOR

  // The remaining fields are local bookkeeping. They are neither stored nor replicated.

  /** The oldest journal segment with a change that is not yet flushed to the index, or 0 (engine/store/indexes/unflushed-records.ts). */
  segment = 0
  /** The journal segment in which this process created the task, or 0 if the record was loaded or replicated. */
  createdSegment = 0
  unflushedPrev: TaskRecord<R> | undefined = undefined
  unflushedNext: TaskRecord<R> | undefined = undefined
  /** The memory with which the record counts towards its segment, or 0 if the record is not unflushed. */
  unflushedBytes = 0
  /** In a mesh, the record's index in its range's list of live or ended records (engine/store/memtable.ts). */
  slot = -1
  /** Set while the record is in the memtable's list of ended records. */
  endedEntry: EndedEntry<R> | undefined = undefined
  /** The due time under which the index stores the record. NEVER means no due key, and NaN means not indexed. */
  indexedDue: number
  /** The group in which the index counts its version of the record (engine/store/counts/task-counts.ts). */
  indexedGroup: CountGroup | undefined = undefined
  /** The key of the stored version's entry in the lane index, without the ID (engine/store/indexes/lane-index.ts). */
  indexedLane: string | undefined = undefined
  /** The record's handle in the timing wheel, or -1 if no timer is armed (engine/timers/record-timers.ts). */
  timer: number
  /** How much the record's weight exceeded 1 when its timer was armed (payload-weight.ts). It is 0 without a timer. */
  timerExtraWeight = 0
  /** The number of calls that are using the record. A pinned record is not evicted from memory. */
  pins = 0
  /** True once the task has ended or left the store. Code that still references the record must release it. */
  gone = false
  /**
   * True for the temporary copy of a task that a handler scheduled (a follow-up). The copy is stored with the run that
   * scheduled it until the task reaches its own range. The copy never runs.
   */
  outbox = false
  /**
   * The period of range ownership in which this draft was made. A draft is the owner's uncommitted working copy of an
   * at-most-once or exactly-once task (engine/store/strict/drafts.ts). Undefined on all other records.
   */
  tenure: OwnershipPeriod | undefined = undefined

  constructor(id: string, range: number, life: number, firstLife: boolean, definition: Definition) {
    this.id = id
    this.range = range
    this.life = life
    this.firstLife = firstLife
    this.definition = definition
    this.next = definition.at
    this.timer = -1
    this.lastAt = BEFORE_ALL_TIMES
    this.closed = BEFORE_ALL_TIMES
    this.expiresAt = NEVER
    this.indexedDue = Number.NaN
  }

  findRun(instant: number): R | undefined {
    for (const run of this.runs) if (run.instant === instant) return run
    return undefined
  }

  /** Unlike `findRun`, distinguishes a triggered run from a scheduled run with the same time. */
  matchingRun({ instant, manual }: Pick<Run, 'instant' | 'manual'>): R | undefined {
    for (const run of this.runs) if (run.instant === instant && run.manual === manual) return run
    return undefined
  }

  addRun(run: R): void {
    const { runs } = this
    let at = runs.length
    while (at > 0 && (runs[at - 1] as R).instant > run.instant) at--
    // Most records have one run. push() would allocate 17 slots, and V8 would soon pretenure an array literal.
    if (runs.length === 0) this.runs = listOf(run)
    else runs.splice(at, 0, run)
  }

  get version(): Version {
    return { rev: this.rev, hlc: this.hlc, actor: this.actor }
  }

  /** A revision number higher than that of the definition and of any cancellation. */
  get nextRev(): number {
    return Math.max(this.rev, this.cancelVersion?.rev ?? 0) + 1
  }

  /** Starts a new definition version. Existing runs stay with the previous version. The caller must set `lastAt`. */
  replace(definition: Definition, next: number, hlc: number, actor: number): void {
    // A replaced first version is stored as a placeholder. Replicas do the same when they merge this change, so all
    // copies stay equal.
    const before = this.rev === 1 ? SUPERSEDED_FIRST_VERSION : this.version
    for (const run of this.runs) run.version ??= before
    this.rev = Math.max(this.nextRev, revisionMinOf(this.actions, hlc))
    this.hlc = hlc
    this.actor = actor
    this.definition = definition
    if (this.closed > BEFORE_ALL_TIMES) this.#saveVersionWatermark(before, this.closed)
    this.next = next
    this.fired = 0
    this.closed = BEFORE_ALL_TIMES
    this.ended = false
  }

  #saveVersionWatermark(version: Version, closed: number): void {
    const known = this.closedBefore.find(each => isSameVersion(each.version, version))
    if (known !== undefined && known.closed >= closed) return
    this.closedBefore = [...this.closedBefore.filter(each => each !== known), { version, closed }]
  }

  setPaused(paused: boolean, hlc: number, actor: number): void {
    this.paused = paused
    const rev = Math.max((this.pausedVersion?.rev ?? 0) + 1, revisionMinOf(this.actions, hlc))
    this.pausedVersion = { rev, hlc, actor }
  }

  cancel(hlc: number, actor: number): void {
    this.cancelVersion = { rev: Math.max(this.nextRev, revisionMinOf(this.actions, hlc)), hlc, actor }
    this.cancelled = true
  }

  get hasOpenRun(): boolean {
    const { runs } = this
    for (let i = 0; i < runs.length; i++) if (this.isOpen(runs[i] as Run)) return true
    return false
  }

  /**
   * True if a manually triggered or manually retried run is still open. An actor may have ended the task without
   * knowing about this run, so the task stays alive until the run finishes.
   */
  get hasOpenRequestedRun(): boolean {
    for (const run of this.runs) if ((run.manual || run.retryRound > 0) && this.isOpen(run)) return true
    return false
  }

  isOpen(run: Run): boolean {
    return !isRunEnd(run.state) && !this.isClosed(run)
  }

  /**
   * Returns true if the run is implicitly finished, because all occurrences up to its scheduled time are known to have
   * finished (the `closed` watermark). This never applies to manually triggered or manually retried runs.
   */
  isClosed(run: Run): boolean {
    const { version } = run
    if (run.manual || run.retryRound > 0) return false
    if (version === undefined) return this.timesVersion === undefined && run.instant <= this.closed
    for (const { version: each, closed } of this.closedBefore) {
      if (isSameVersion(each, version)) return run.instant <= closed
    }
    return false
  }

  /** The version vector, which holds the sequence number of each actor's last applied change. */
  get dots(): readonly Dot[] {
    return this.dotActor < 0 ? this.pastDots : [...this.pastDots, { actor: this.dotActor, n: this.dotN }]
  }

  set dots(dots: readonly Dot[]) {
    const last = dots.at(-1)
    this.pastDots = last === undefined ? EMPTY_VERSION_VECTOR : dots.slice(0, -1)
    this.dotActor = last?.actor ?? -1
    this.dotN = last?.n ?? 0
  }

  /** Returns true if the actor's change with sequence number `n` has been applied to this record. */
  includes(actor: number, n: number): boolean {
    if (actor === this.dotActor) return this.dotN >= n
    // Return early, because iterating over the frozen empty array would allocate.
    if (this.pastDots.length === 0) return false
    for (const dot of this.pastDots) if (dot.actor === actor) return dot.n >= n
    return false
  }

  markChangeApplied(actor: number, n: number): void {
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

  /** Advances the `closed` watermark, and removes the finished runs that are no longer needed. */
  close(): void {
    this.advanceClosedWatermark()
    this.prune()
  }

  /** Advances the `closed` watermark to just before the earliest open scheduled run, but not past `lastAt`. */
  advanceClosedWatermark(): void {
    // An earlier period can still get a run, here or on the other side of a partition.
    if (this.definition.runsByPeriod) return
    let open = NEVER
    for (const run of this.runs) {
      if (!run.manual && run.instant < open && this.isOpen(run)) open = run.instant
    }
    const closed = open === NEVER ? this.lastAt : Math.min(this.lastAt, open - 1)
    if (closed > this.closed) this.closed = closed
  }

  /**
   * Removes the runs at or below the `closed` watermark, and finished manual and `when.per` runs. Call this only if no other
   * actor can still write to those runs, because a late change would reopen a removed run.
   */
  prune(): void {
    const ended = this.runs.filter(run => !this.isOpen(run))
    this.closedBefore = NO_WATERMARKS
    if (ended.length === 0) return
    // Retain the last run of an ended task, because it determines the task's final state and expiry.
    const last = ended.length === this.runs.length && this.nextAt === NEVER ? this.runs.at(-1) : undefined
    const shouldRetain = (run: R): boolean => run === last || !this.#canPrune(run)
    // `closedBefore` was just cleared, so some finished runs of older definitions now appear open. Those runs are
    // removed too.
    this.#retainRuns(run => !ended.includes(run) || (shouldRetain(run) && !this.isOpen(run)))
  }

  #retainRuns(shouldRetain: (run: R) => boolean): void {
    const before = this.runs
    this.runs = before.filter(shouldRetain)
    if (this.runs.length === before.length) return
    // Give removed runs a final state. Otherwise code that still references one could write it, reviving it on
    // replicas.
    for (const run of before) if (!isRunEnd(run.state) && !this.runs.includes(run)) run.state = 'unknown'
  }

  /** True if prune() would drop something. */
  get isPrunable(): boolean {
    if (this.closedBefore.length > 0) return true
    if (this.runs.length === 0) return false
    const last = this.nextAt === NEVER && !this.hasOpenRun ? this.runs.at(-1) : undefined
    for (const run of this.runs) if (run !== last && this.#canPrune(run)) return true
    return false
  }

  #canPrune(run: R): boolean {
    return !this.isOpen(run) && (run.manual || run.instant <= this.closed || this.definition.runsByPeriod)
  }

  /**
   * Removes the oldest prunable scheduled runs in excess of `max`, even though late changes for them may still arrive.
   */
  pruneOldest(max: number): void {
    if (this.runs.length <= max) return
    let excess = -max
    for (const run of this.runs) if (!run.manual && this.#canPrune(run)) excess++
    if (excess > 0) this.#retainRuns(run => run.manual || !this.#canPrune(run) || excess-- <= 0)
  }

  /** The time of the next occurrence, or NEVER. */
  get nextAt(): number {
    return this.next > this.lastAt ? this.next : NEVER
  }

  /** The earliest time at which the engine must process this record, for an occurrence, a retry or its expiry. */
  get dueAt(): number {
    let due = Math.min(this.paused ? NEVER : this.nextAt, this.expiresAt)
    for (const run of this.runs) {
      if (!this.isOpen(run)) continue
      const isLater = run.state === 'retrying' || run.state === 'waiting'
      // An `inOrder` task keeps its original due time, because later tasks must not start before it ends.
      const usesScheduledTime = !isLater || this.definition.policy.inOrder === true
      let at = usesScheduledTime ? run.instant : this.resumeTimeOf(run)
      if (this.isOutOfLine(run)) {
        const { startWithinMs = NEVER } = this.definition.policy
        at = run.attempt === 0 ? run.instant + startWithinMs : NEVER
      }
      if (at < due) due = at
    }
    return due
  }

  /**
   * Returns true if a pause of the task would stop this queued or retrying run. Triggered runs continue, and so do the
   * runs of a recurring task that have had an attempt. A run that calendars have postponed stays postponed instead.
   */
  isPausable({ state, manual, attempt }: Run): boolean {
    if (manual || !(state === 'queued' || (state === 'retrying' && attempt > 0))) return false
    return !this.definition.recurring || attempt === 0
  }

  isRunPaused(run: Run): boolean {
    return this.paused && this.isPausable(run)
  }

  /**
   * Returns true for a paused run that leaves the due-time index. An `inOrder` run stays, because it keeps its turn. So
   * does the run of a schedule that has further occurrences, because every release must compute the same key for it.
   */
  isOutOfLine(run: Run): boolean {
    const { recurring, policy } = this.definition
    return this.isRunPaused(run) && policy.inOrder !== true && (!recurring || this.next === NEVER)
  }

  /**
   * Returns when a retrying or waiting run continues. A waiting run does not continue while its task is paused. The
   * steps are checked as well as `retryAt`, because the awaited event may have arrived at a node that did not know
   * about the wait.
   */
  resumeTimeOf(run: Run): number {
    const { state, retryAt, startedAt, steps } = run
    if (state !== 'waiting') return this.isRunPaused(run) ? NEVER : retryAt
    if (this.paused) return NEVER
    if (steps === undefined) return retryAt
    if (steps.readyAt < NEVER || steps.version === 0 || isCleanUp(steps))
      return Math.min(retryAt, steps.readyAt)
    // Recompute the wake-up time from the steps. `retryAt` may be stale, because a concurrent attempt may have
    // completed the waits that it was based on.
    return Math.min(retryAt, steps.wakeAt(startedAt))
  }
}

function isSameVersion(a: Version, b: Version): boolean {
  return a.rev === b.rev && a.hlc === b.hlc && a.actor === b.actor
}

/**
 * The outcome of proposed changes to strict tasks.
 *
 * - `void`: the changes will never be committed.
 * - `unknown`: this node has lost the epoch, and the next holder may still find the changes committed.
 * - `stalled`: the changes are still waiting to be committed.
 */
export type ProposalOutcome = 'committed' | 'void' | 'unknown' | 'stalled'

/**
 * One uninterrupted period (an epoch) in which this node may change the at-most-once and exactly-once tasks of a range.
 */
export interface OwnershipPeriod {
  readonly range: number
  readonly isOpen: boolean
  /**
   * Calls `done` with the commit outcome of all changes proposed up to the end of this event-loop turn. The outcome
   * `stalled` is reported only if `reportStall` is true.
   */
  after(done: (outcome: ProposalOutcome) => void, reportStall?: boolean): void
}

export interface ClosedWatermark {
  readonly version: Version
  /** Every scheduled occurrence of this version up to this instant has ended. */
  readonly closed: number
}

// Most records have empty lists, so they share these instances.
const EMPTY_VERSION_VECTOR: readonly Dot[] = Object.freeze([])
export const NO_WATERMARKS: readonly ClosedWatermark[] = Object.freeze([])
const NO_INSTANTS: number[] = []

/** Creates an array without spare capacity. Unlike an array literal, V8 never allocates it in the old generation. */
export function listOf<T>(...items: T[]): T[] {
  return items
}

/** The memtable entry of an ended record that a mesh member still holds in memory (engine/store/memtable.ts). */
export interface EndedEntry<R extends Run> {
  readonly record: TaskRecord<R>
  readonly endAt: number
  readonly bytes: number
  /** True if the record may leave memory once the index has its current state. */
  isRead: boolean
  slot: number
}
