/**
 * Runs a task when the tasks that it depends on have completed (model/task/schedule/when.ts). Each awaited task has a
 * subscription marker (markers.ts), and sends a marker back for each completion. When the dependent task has one from
 * every awaited task, it consumes them and opens a run. With `any`, one completion is enough. With `per`, only
 * completions of the same period count together (model/task/schedule/when-periods.ts).
 *
 * Invariants:
 * 1. No run opens before all awaited tasks have completed, and no completion counts twice. The commit that opens the
 *    run deletes the completion markers and writes a `counted` marker that lists them.
 * 2. No completion is lost, because its marker is written in the same commit. Subscriptions are written with the
 *    dependent task's definition. They refer to a task ID, so the awaited task can be replaced, end or be created
 *    later. `schedule` resolves once the subscriptions have arrived.
 * 3. Two partitioned owners with the same markers open the same run, because its scheduled time is the time of the last
 *    completion, or the start of the period with `per`.
 *
 * Markers can arrive in any order. Among one dependent task's subscription markers, the greatest stamp wins.
 */

import { ByteReader } from '../../../lib/bytes.ts'
import { EarliestTimer } from '../../../lib/time/earliest-timer.ts'
import { type Definition, readDefinitionRequest } from '../../../model/task/definition.ts'
import { backfillTimeOf, outboxRequestNumber } from '../../../model/task/ids/derived-ids.ts'
import { isGeneratedId } from '../../../model/task/ids/ids.ts'
import { isStrict } from '../../../model/task/policy/policy.ts'
import { NEVER } from '../../../model/task/record.ts'
import { Jitter } from '../../../model/task/schedule/jitter.ts'
import {
  awaitedIds,
  type DependencySchedule,
  dependencyIdsOf,
  isDependencySchedule,
  requiredCount,
} from '../../../model/task/schedule/when.ts'
import { PeriodPairing, REMEMBERED_PERIODS_MAX } from '../../../model/task/schedule/when-periods.ts'
import { zoneOf } from '../../../model/task/schedule/zone.ts'
import type { RunEnd } from '../../../model/task/states.ts'
import type { CopyVectors } from '../../../protocols/replication/replica-host.ts'
import { errorMessageOf } from '../attempt-log.ts'
import type { FeatureLifecycle } from '../lifecycle/feature-lifecycle.ts'
import type { RunContext } from '../lifecycle/host.ts'
import { isCreatedEarly, type LiveRecord, type LiveRun } from '../live-run.ts'
import { wasCounted, withConsumedCompletions } from './counted.ts'
import { EarlierCompletions } from './earlier-completions.ts'
import {
  compareStamps,
  decodeMarker,
  encodeMarker,
  encodeWithResentCopy,
  isPairable,
  type Marker,
  MarkerIndex,
  runEndKey,
  type StoredMarker,
  stampOf,
} from './markers.ts'
import { isFirstOfRenewals, isSubscription, latestSubscriptions, subscribersOf } from './subscriptions.ts'

/**
 * How long a dependency message (marker) that arrived out of order is kept. It waits for its task, or for the
 * subscription that it cancels.
 */
const UNMATCHED_RETENTION_MS = 86_400_000
/** The delay before rechecking a task that failed to load, or a strict task that this node does not own yet. */
const RECHECK_DELAY_MS = 1000
/** The delay before rechecking a renewed subscription that is retained for unreachable nodes. */
const RENEWED_RECHECK_MS = 10_000
const ERROR_LENGTH_MAX = 500
const NO_MARKERS: readonly Uint8Array[] = Object.freeze([])

export interface IncompletePeriod {
  readonly start: number
  readonly missing: readonly string[]
}

export function dependenciesOf(definition: Definition): readonly string[] | undefined {
  return definition.recurring ? dependencyIdsOf(definition.schedule) : undefined
}

export class TaskDependencies {
  readonly #lifecycle: FeatureLifecycle
  readonly #parts: RunContext
  readonly #markers: MarkerIndex
  readonly #earlier: EarlierCompletions
  /**
   * Tasks whose markers are checked after this turn. The check is deferred, because a change may still be in progress.
   */
  #tasksToCheck = new Set<string>()
  /** The time of each task's delayed check, in monotonic ms. */
  readonly #delayedChecks = new Map<string, number>()
  /** The latest period that this node opened for each task, and when that period became ready to run. */
  readonly #openedPeriods = new WeakMap<LiveRecord, { readonly start: number; readonly readyAt: number }>()
  /** The strict tasks whose new `counted` marker awaits its commit. Until then, a duplicate would count again. */
  readonly #consuming = new Set<string>()
  readonly #timer: EarliestTimer

  constructor(lifecycle: FeatureLifecycle, parts: RunContext) {
    this.#lifecycle = lifecycle
    this.#parts = parts
    this.#earlier = new EarlierCompletions(lifecycle)
    this.#timer = new EarliestTimer(parts.clock, () => this.#runDelayedChecks())
    this.#markers = new MarkerIndex(record => parts.store.recordIn(record.range, record.id) === record)
  }

  stop(): void {
    this.#timer.stop()
  }

  /** The number of markers in memory. They are excluded from task counts. */
  get marks(): number {
    return this.#markers.size
  }

  /** Returns true if another task may depend on this task. */
  isAwaited(record: LiveRecord): boolean {
    return this.#markers.size > 0 && this.#markers.has(awaitedIdOf(record))
  }

  /**
   * Called when a record is loaded, changed or deleted. Returns true if the record is a marker, which needs no timer.
   */
  observe(record: LiveRecord): boolean {
    const { id, definition, outbox } = record
    if (definition.kind === 'marker') {
      if (!outbox) this.#scheduleCheck(this.#markers.update(record))
      return true
    }
    if (dependenciesOf(definition) !== undefined && this.#markers.has(id)) this.#scheduleCheck(id)
    return false
  }

  /** Returns the awaited tasks that have not completed since this task's last run, or in its latest period. */
  waitsFor(id: string, schedule: DependencySchedule): string[] {
    const stored = this.#markers.of(id)
    const pairing = this.#pair(schedule, stored)
    const marks =
      pairing === undefined
        ? stored
        : (pairing.pending.get(Math.max(...pairing.pending.keys(), ...pairing.finished)) ?? [])
    return missingDependencies(schedule, marks)
  }

  /** Returns the periods in which only some dependencies have completed, latest first. */
  incompletePeriods(id: string, schedule: DependencySchedule): IncompletePeriod[] {
    return [...(this.#pair(schedule, this.#markers.of(id))?.pending ?? [])]
      .map(([start, marks]) => ({ start, missing: missingDependencies(schedule, marks) }))
      .filter(({ missing }) => missing.length > 0)
      .sort((a, b) => b.start - a.start)
  }

  /** Returns a time before which the run cannot have started. With `per`, it can be long after the scheduled time. */
  earliestStartOf({ record, instant }: LiveRun): number {
    const period = this.#openedPeriods.get(record)
    return period?.start === instant ? period.readyAt : instant
  }

  /** Returns undefined if the task does not use `per`. */
  #pair(
    { when, tz = 'UTC' }: DependencySchedule,
    marks: readonly StoredMarker[],
  ): PeriodPairing<StoredMarker> | undefined {
    return (
      when.per && new PeriodPairing(marks.filter(isPairable), when.per, (this.#parts.zones ?? zoneOf)(tz))
    )
  }

  /** Returns true if one of the task's subscriptions is still in the outbox. */
  hasUndeliveredSubscription(id: string): boolean {
    const { store } = this.#parts
    for (const record of store.outboxOf(store.rangeOf(id))) {
      const mark = record.definition.kind === 'marker' ? decodeMarker(record) : undefined
      if (mark?.kind === 'waits' && mark.from === id) return true
    }
    return false
  }

  // --- Outgoing markers

  /**
   * Calls `define`, which may create the task or replace `known`, and updates the task's subscriptions in the same
   * commit.
   */
  defineWithSubscriptions<T>(given: Definition, known: LiveRecord | undefined, define: () => T): T {
    const before = known === undefined ? undefined : dependenciesOf(known.definition)
    if (before === undefined && dependenciesOf(given) === undefined) return define()
    const { store, commitLog } = this.#parts
    const stamp = known && stampOf(known)
    let result!: T
    commitLog().atomically({ range: store.rangeOf(given.id), definition: given }, () => {
      result = define()
      const record = store.recordIn(store.rangeOf(given.id), given.id)
      if (record === undefined || (stamp !== undefined && compareStamps(stamp, stampOf(record)) === 0)) return
      const all = record.nextAt === NEVER ? [] : (dependenciesOf(record.definition) ?? [])
      const left = (before ?? []).filter(each => !all.includes(each))
      const marks = [
        ...this.#subscriptionMarkers('waits', record, all),
        ...this.#subscriptionMarkers('leaves', record, left),
      ]
      this.#lifecycle.writer.writeWithFollowUps({ record }, marks, () => this.#scheduleCheck(record.id))
    })
    return result
  }

  /** Returns the markers that unsubscribe a task which will have no further runs. */
  unsubscribeMarkers(record: LiveRecord): readonly Uint8Array[] {
    const all = dependenciesOf(record.definition)
    return all === undefined ? NO_MARKERS : this.#subscriptionMarkers('leaves', record, all)
  }

  #subscriptionMarkers(kind: Marker['kind'], record: LiveRecord, tasks: readonly string[]): Uint8Array[] {
    const [at, stamp] = [this.#parts.now(), stampOf(record)]
    const hasPeriod = record.definition.runsByPeriod || undefined
    const mayCollide = this.#parts.ownership().mayBothSidesDecide && isStrict(record.definition.policy)
    return tasks.map(to =>
      encodeMarker(
        { kind, to, from: record.id, stamp, at, hasPeriod, isStrict: mayCollide || undefined },
        stamp.join(),
        at,
      ),
    )
  }

  /** Returns the markers that notify subscribers of the end of this run. */
  markersForEnd(
    run: LiveRun,
    state: RunEnd,
    at: number,
    body: Uint8Array,
    subscriptions = latestSubscriptions(this.#markers.of(awaitedIdOf(run.record))),
    isRepair = false,
  ): readonly Uint8Array[] {
    const isFailure = state === 'failed' || state === 'unknown'
    if (state !== 'completed' && !isFailure) return NO_MARKERS
    const id = awaitedIdOf(run.record)
    const eventKey = runEndKey(this.#lifecycle.runId(run), isFailure ? run.retryRound : undefined)
    const end = isFailure
      ? ({ kind: 'failed', error: errorMessageOf(body)?.slice(0, ERROR_LENGTH_MAX) } as const)
      : ({ kind: 'completed' } as const)
    const hlc = this.#parts.hlc()
    return subscribersOf(subscriptions)
      .filter(({ hasPeriod }) => hasPeriod || id === run.record.id)
      .flatMap(({ from, stamp, hasPeriod, isStrict }) => {
        const scheduledAt = hasPeriod && this.nominalTimeOf(run.record.definition, run)
        const encode = isRepair && isStrict ? encodeWithResentCopy : encodeMarker
        return encode(
          { ...end, to: from, from: id, stamp, at, hlc, scheduledAt },
          eventKey,
          this.#parts.now(),
        )
      })
  }

  /** Returns the run's scheduled time without jitter, which could move the run into the next period. */
  nominalTimeOf(definition: Definition, { instant, manual }: Pick<LiveRun, 'instant' | 'manual'>): number {
    if (definition.policy.backfill !== undefined) return backfillTimeOf(definition.id) ?? instant
    if (manual) return instant
    const exceptions = definition.hasExtendedSchedule ? this.#lifecycle.exceptions.of(definition) : undefined
    return new Jitter(definition, exceptions).nominalOf(instant)
  }

  /** Returns the markers that another node omitted when it completed this run, because it lacked the subscriptions. */
  missingMarkersOf(run: LiveRun, copy: CopyVectors | undefined): readonly Uint8Array[] {
    const { record, state, endedAt, actor, n, body } = run
    if (state !== 'completed' || isStrict(record.definition.policy)) return NO_MARKERS
    if (copy?.receiver.covers(actor, n) === true) return NO_MARKERS
    const marks = this.#markers.of(awaitedIdOf(record))
    const isGeneratedOneOff = !record.definition.recurring && isGeneratedId(record.id)
    const subscriptions = latestSubscriptions(
      marks.filter(({ kind, at }) => kind === 'leaves' || at < endedAt || isGeneratedOneOff),
    ).filter(subscription => copy?.sender.coversAll(subscription.record.dots) !== true)
    const isRepair = copy !== undefined || this.#parts.ownership().mayLackChanges(record.range)
    // Omit the completion markers that the other node did write. They replicate before the completion itself, so the
    // request log already has them.
    return this.markersForEnd(run, state, endedAt, body, subscriptions, isRepair).filter(bytes => {
      const { caller, n: number } = readDefinitionRequest(new ByteReader(bytes))
      return [number, outboxRequestNumber(number)].every(
        each => this.#parts.store.requests.peek(caller, each) === undefined,
      )
    })
  }

  // --- Incoming markers

  #scheduleCheck(id: string): void {
    const { store, ownership, clock } = this.#parts
    if (!this.#markers.has(id) || !ownership().owns(store.rangeOf(id))) return
    if (this.#tasksToCheck.size === 0)
      clock.defer(() => {
        const ids = this.#tasksToCheck
        this.#tasksToCheck = new Set()
        for (const each of ids) this.#check(each)
      })
    this.#tasksToCheck.add(id)
  }

  #checkLater(id: string, ms: number): void {
    const at = Math.min(this.#parts.clock.monotonic() + ms, this.#delayedChecks.get(id) ?? NEVER)
    this.#delayedChecks.set(id, at)
    this.#timer.fireBy(at)
  }

  #runDelayedChecks(): void {
    const now = this.#parts.clock.monotonic()
    let next = NEVER
    for (const [id, at] of this.#delayedChecks) {
      if (at > now) next = Math.min(next, at)
      else if (this.#delayedChecks.delete(id)) this.#scheduleCheck(id)
    }
    if (next < NEVER) this.#timer.fireBy(Math.max(next, now + RECHECK_DELAY_MS))
  }

  #check(id: string): void {
    const { store, ownership, requestTurnEnd } = this.#parts
    if (!ownership().owns(store.rangeOf(id))) return
    const marks = this.#markers.of(id)
    for (const ofOneTask of Map.groupBy(marks.filter(isSubscription), ({ from }) => from).values())
      if (ofOneTask.length > 1 || ofOneTask[0]?.kind === 'leaves') this.#dropStaleSubscriptions(ofOneTask)
    if (isGeneratedId(id)) this.#earlier.send(id, marks, () => this.#checkLater(id, RECHECK_DELAY_MS))
    if (marks.every(isSubscription)) return
    const record = store.peek(id)
    if (record !== undefined)
      return this.#processCompletionsIfOwned(id, record === 'absent' ? undefined : record)
    const read = ([loaded]: ReadonlyArray<LiveRecord | undefined>): void => {
      // Use the record that is in memory now, because the loaded one may already have been evicted.
      const current = store.peek(id) ?? (loaded === undefined ? 'absent' : undefined)
      if (current === undefined) this.#scheduleCheck(id)
      else if (ownership().owns(store.rangeOf(id)))
        this.#processCompletionsIfOwned(id, current === 'absent' ? undefined : current)
      requestTurnEnd()
    }
    store
      .loadForEngine([id])
      .then(read, () => this.#checkLater(id, RECHECK_DELAY_MS))
      .catch(this.#parts.failed)
  }

  /** All subscriptions come from the same dependent task. */
  #dropStaleSubscriptions(subscriptions: readonly StoredMarker[]): void {
    const latest = new Set(latestSubscriptions(subscriptions))
    const former = subscriptions.filter(mark => !latest.has(mark))
    for (const mark of former) {
      // The other side of a partition reports its completions only back to the subscriptions that it receives.
      if (this.#parts.ownership().mayLackChanges(mark.record.range) && isFirstOfRenewals(mark, subscriptions))
        this.#checkLater(mark.to, RENEWED_RECHECK_MS)
      else this.#lifecycle.expiry.drop(mark.record)
    }
    for (const mark of latest) {
      if (mark.kind === 'waits') continue
      if (former.length > 0) this.#lifecycle.expiry.drop(mark.record)
      else this.#dropWhenExpired(mark)
    }
  }

  #dropWhenExpired({ record, to }: StoredMarker): void {
    const leftMs = record.hlc / 1000 + UNMATCHED_RETENTION_MS - this.#parts.now()
    if (leftMs > 0) this.#checkLater(to, Math.min(leftMs, UNMATCHED_RETENTION_MS))
    else this.#lifecycle.expiry.drop(record)
  }

  /**
   * Processes the task's dependency completions if this node owns it, or else checks again later. They are consumed in
   * the same commit as the new run, so they survive if that commit fails.
   */
  #processCompletionsIfOwned(id: string, record: LiveRecord | undefined): void {
    const { store, ownership, commitLog } = this.#parts
    if (this.#consuming.has(id)) return
    const subject = store.changeTargetOf(id)
    if (ownership().ownsTask(subject) && !store.isBeingCreated(id))
      commitLog().atomically(subject, () => this.#processCompletions(id, record))
    else this.#checkLater(id, RECHECK_DELAY_MS)
  }

  /** Keeps the latest completion of each awaited task, and opens a run if enough of them have completed. */
  #processCompletions(id: string, record: LiveRecord | undefined): void {
    const { store } = this.#parts
    const all =
      record === undefined || record.nextAt === NEVER ? [] : (dependenciesOf(record.definition) ?? [])
    const known =
      record === undefined ? ([store.lastGenerationOf(id) ?? 0, NEVER, NEVER] as const) : stampOf(record)
    const ends = this.#markers
      .of(id)
      .filter(mark => !isSubscription(mark) && !this.#tryPostpone(mark, record))
    ends.sort((a, b) => b.at - a.at)
    const isOfGeneration = (mark: Marker): boolean =>
      record !== undefined && all.length > 0 && inheritsMarker(record, mark)
    const stored = record?.definition.schedule
    const schedule = stored !== undefined && isDependencySchedule(stored) ? stored : undefined
    const isPaired = (mark: Marker): boolean =>
      schedule?.when.per !== undefined &&
      isPairable(mark) &&
      isOfGeneration(mark) &&
      (mark.from === id || all.includes(mark.from))
    const pairing = schedule && this.#pair(schedule, ends.filter(isPaired))
    for (const mark of pairing?.surplus ?? []) this.#lifecycle.expiry.drop(mark.record)
    const counted = pairing ? undefined : ends.find(mark => mark.kind === 'counted' && isOfGeneration(mark))
    const completed = new Map<string, StoredMarker>()
    for (const mark of ends) {
      if (mark === counted || isPaired(mark)) continue
      const isWanted = isOfGeneration(mark) && all.includes(mark.from)
      // Keep a marker that is addressed to a newer definition of the task, which this replica may not have received
      // yet.
      if (!isWanted && compareStamps(mark.stamp, known) > 0 && !isCountOfReplacedTask(record, mark))
        this.#dropWhenExpired(mark)
      else if (
        isWanted &&
        mark.kind === 'completed' &&
        !completed.has(mark.from) &&
        !wasCounted(mark, counted)
      )
        completed.set(mark.from, mark)
      else this.#lifecycle.expiry.drop(mark.record)
    }
    if (record === undefined) return
    const required = schedule === undefined ? NEVER : requiredCount(schedule.when)
    for (const mark of ends) {
      const { kind, from, error = 'no error was recorded' } = mark
      if (kind !== 'failed' || !all.includes(from) || required < all.length || record.paused) continue
      if (pairing?.awaits(mark) ?? !completed.has(from))
        this.#parts.events.failureReader?.blockedByDependency(id, record.definition.name, from, error)
    }
    if (pairing !== undefined) this.#openPeriodRun(record, pairing, required)
    else if (completed.size >= required) this.#openDependentRun(record, [...completed.values()], counted)
    store.release(record)
  }

  /** A resent completion waits for up to a day while its strict task may still arrive from the other side of a partition. */
  #tryPostpone(mark: StoredMarker, record: LiveRecord | undefined): boolean {
    if (
      mark.repeats === undefined ||
      mark.isEarlier ||
      (record !== undefined && isStrict(record.definition.policy))
    )
      return false
    if (!this.#parts.ownership().mayLackChanges(mark.record.range)) return false
    this.#checkLater(mark.to, RENEWED_RECHECK_MS)
    this.#dropWhenExpired(mark)
    return true
  }

  #openDependentRun(record: LiveRecord, marks: readonly StoredMarker[], previous: Marker | undefined): void {
    // While a run is waiting to start, further completions coalesce into at most one more run.
    if (record.paused || record.runs.some(run => !run.manual && isUnstarted(run))) return
    let instant = Math.floor(Math.max(record.lastAt + 1, readyTimeOf(record, marks)))
    while (record.findRun(instant) !== undefined) instant++
    const took = withConsumedCompletions(marks, previous, dependenciesOf(record.definition) ?? [])
    this.#consume(record, marks, { at: instant, took }, `${instant}`)
  }

  /** Opens the run of the earliest complete period. A period waits for other runs, so `overlap` never drops it. */
  #openPeriodRun(record: LiveRecord, pairing: PeriodPairing<StoredMarker>, required: number): void {
    const ready = pairing.firstReady(required)
    const open = record.runs.filter(run => record.isOpen(run) && !isCreatedEarly(run))
    const openMax = record.definition.policy.overlap === 'allow' ? this.#lifecycle.options.openRunsMax : 1
    if (ready === undefined || record.paused || open.length >= openMax || open.some(isUnstarted)) return
    const [at, completions] = ready
    this.#openedPeriods.set(record, { start: at, readyAt: readyTimeOf(record, completions) })
    const periods = [at, ...pairing.finished].slice(0, REMEMBERED_PERIODS_MAX)
    // Two owners can write different lists for one period, so each list needs its own marker.
    this.#consume(record, [...completions, ...pairing.lists], { at, periods }, `${at} ${this.#parts.hlc()}`)
  }

  /** Atomically deletes the markers, opens a run scheduled at `summary.at`, and stores `summary` in a `counted` marker. */
  #consume(
    record: LiveRecord,
    marks: readonly StoredMarker[],
    summary: Pick<Marker, 'at' | 'took' | 'periods'>,
    key: string,
  ): void {
    const lifecycle = this.#lifecycle
    const { id, life } = record
    const mark = { kind: 'counted', to: id, from: id, stamp: stampOf(record), ...summary } as const
    const counted = encodeMarker(mark, `${life} ${key}`, this.#parts.now())
    this.#parts.commitLog().atomically(record, () => {
      for (const mark of marks) lifecycle.expiry.drop(mark.record)
      lifecycle.occurrences.open(record, summary.at)
      lifecycle.writer.writeWithFollowUps(
        { record },
        record.nextAt === NEVER ? this.unsubscribeMarkers(record) : [counted],
        () => {
          if (!record.gone) lifecycle.writer.journal(record, { times: true })
        },
      )
    })
    if (record.tenure !== undefined) this.#consuming.add(id)
    record.tenure?.after(() => {
      this.#consuming.delete(id)
      this.#scheduleCheck(id)
    })
    lifecycle.settle(record)
  }
}

/**
 * Returns true if the marker applies to the record. An owner that lacks a task's record starts a new
 * generation when the task is scheduled again. To the user this is the same task, so a generation without a known
 * predecessor inherits earlier markers. A generation that follows a cancellation or an end does not.
 */
function inheritsMarker(record: LiveRecord, mark: Marker): boolean {
  const { life, firstLife, definition } = record
  const [collectedIn] = mark.stamp
  if (isCountOfReplacedTask(record, mark)) return false
  // An at-most-once or exactly-once task can supersede an instance with a higher generation
  // (model/task/strict-precedence.ts). Completions still carry that instance's stamp, so accept them.
  if (collectedIn > life) return isStrict(definition.policy)
  return collectedIn === life || firstLife
}

/** A strict task takes over no runs from the task that it replaces, so that task has used up no completions. */
function isCountOfReplacedTask(record: LiveRecord | undefined, { kind, stamp }: Marker): boolean {
  if (record === undefined || !isStrict(record.definition.policy)) return false
  return kind === 'counted' && stamp[0] !== record.life
}

/** Returns the ID under which other tasks depend on the record. A backfill run belongs to its recurring task. */
function awaitedIdOf({ id, definition }: LiveRecord): string {
  return definition.policy.backfill?.of ?? id
}

/** Returns the time of the last completion, or the time at which the task was resumed if that is later. */
function readyTimeOf({ pausedVersion }: LiveRecord, completions: readonly Marker[]): number {
  return Math.max((pausedVersion?.hlc ?? 0) / 1000, ...completions.map(({ at }) => at))
}

function missingDependencies({ when }: DependencySchedule, marks: readonly Marker[]): string[] {
  const all = awaitedIds(when)
  const missing = all.filter(each => !marks.some(({ kind, from }) => kind === 'completed' && from === each))
  return all.length - missing.length >= requiredCount(when) ? [] : missing
}

function isUnstarted(run: LiveRun): boolean {
  return run.state === 'queued' && run.attempt === 0 && run.record.isOpen(run)
}
