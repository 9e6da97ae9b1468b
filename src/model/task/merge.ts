/**
 * Merges changes into task records during journal replay and replication. A record is a CRDT. Changes can be applied in
 * any order, provided that each actor's changes stay in sequence, and applying a change twice has no effect.
 *
 * - A higher generation (`life`) completely replaces a lower one. Only the action log outlives a generation, and
 *   the caller merges that log (actions/inference.ts).
 * - The definition, the pause flag and the cancellation are last-writer-wins registers. A cancellation takes effect
 *   only if its version is higher than the definition's.
 * - The schedule position (`SchedulePosition`) belongs to one definition version. A higher version replaces the position, and
 *   within a version its fields only increase. For other versions, only the `closed` watermark is retained.
 * - Conflicting states of a run are ordered by `compareRuns`. A final state beats an open state, a completion beats
 *   every other final state, and a later retry round beats an earlier one.
 *
 * Merging never deletes finished runs, including runs that the `closed` watermark ended (see isClosed). A caller prunes
 * them once it knows that no more changes for them can arrive. If one of two merged records has pruned a run, that run
 * no longer counts as open in the other. A dropped record can still be a merge base, because a higher version may
 * arrive late.
 */

import type { Change, SchedulePosition } from './change.ts'
import type { Definition } from './definition.ts'
import { BEFORE_ALL_TIMES, NO_WATERMARKS, type Run, TaskRecord } from './record.ts'
import { isRunEnd, RUN_STATES, type RunState } from './states.ts'
import {
  CHANGE_AUTHOR,
  type CompareActors,
  compareVersions,
  epochOf,
  SUPERSEDED_FIRST_VERSION,
  type Version,
} from './versions.ts'

export type MergeResult<R extends Run> =
  | { readonly kind: 'record'; readonly record: TaskRecord<R> }
  /** The task has ended. */
  | { readonly kind: 'dropped'; readonly record: TaskRecord<R> }
  /** The change was already applied, or there is no matching record. */
  | { readonly kind: 'none' }

const NO_CHANGE_RESULT: { readonly kind: 'none' } = { kind: 'none' }

export interface MergeOptions<R extends Run> {
  readonly actor: number
  readonly n: number
  readonly range: number
  readonly makeRun: (record: TaskRecord<R>, instant: number, manual: boolean) => R
  readonly compareActors: CompareActors
}

export function applyChange<R extends Run>(
  base: TaskRecord<R> | undefined,
  change: Change,
  options: MergeOptions<R>,
): MergeResult<R> {
  const { actor, n, range, compareActors } = options
  const { definition } = change
  let record = base
  if (record?.includes(actor, n)) return NO_CHANGE_RESULT
  if (definition !== undefined && (record === undefined || change.life > record.life)) {
    record = new TaskRecord<R>(change.id, range, change.life, change.firstLife, definition)
    const { rev, hlc } = change.version as Version
    record.rev = rev
    record.hlc = hlc
    record.actor = actor
    record.definedN = n
  } else if (record === undefined || change.life !== record.life) return NO_CHANGE_RESULT
  const version = versionOf(change, record, actor)
  // `firstLife` means that no earlier task had this id. If two nodes create the task concurrently and either knows of
  // an earlier task, the flag is cleared. The new run ids then differ from those of the earlier task.
  if (definition !== undefined && !change.firstLife) record.firstLife = false
  if (definition !== undefined) mergeDefinition(record, definition, version, n, compareActors)
  if (change.register !== undefined) mergePauseOrCancel(record, change.register, options)
  if (change.times !== undefined || change.dropped)
    mergeSchedulePosition(
      record,
      change.times ?? finalSchedulePosition(record, change),
      change.dropped,
      version,
      compareActors,
    )
  for (const run of change.runs) mergeRun(record, run, version, options)
  for (const run of change.news) mergeSteps(record, run)
  record.markChangeApplied(actor, n)
  const { cancelVersion } = record
  record.cancelled = cancelVersion !== undefined && compareVersions(cancelVersion, record, compareActors) > 0
  return { kind: hasEnded(record) ? 'dropped' : 'record', record }
}

/**
 * Merges two replicas of a record, so that the result includes every change that either includes. Modifies and returns
 * `into`. If the generations differ, returns the record with the higher generation unchanged.
 */
export function mergeRecords<R extends Run>(
  into: TaskRecord<R>,
  other: TaskRecord<R>,
  { makeRun, compareActors }: Pick<MergeOptions<R>, 'makeRun' | 'compareActors'>,
): TaskRecord<R> {
  if (other.life !== into.life) return other.life > into.life ? other : into
  const { range } = into
  if (!other.firstLife) into.firstLife = false
  const isSame = isSameFirstVersion(into, into.definition, other, other.definition)
  // Merge the definition first, because the winning version determines which schedule position and runs are current.
  mergeDefinition(into, other.definition, other.version, other.definedN, compareActors)
  // If one `schedule` request reached two nodes, both records have the same definition, so their versions are treated
  // as equal.
  const theirs = isSame ? into.version : other.version
  const { pausedVersion, cancelVersion, timesVersion = theirs } = other
  const register = (what: 'paused' | 'resumed' | 'cancelled', { rev, hlc, actor }: Version): void =>
    mergePauseOrCancel(into, { what, rev, hlc }, { actor, n: 0, range, makeRun, compareActors })
  if (pausedVersion !== undefined) register(other.paused ? 'paused' : 'resumed', pausedVersion)
  if (cancelVersion !== undefined) register('cancelled', cancelVersion)
  for (const { version, closed } of other.closedBefore) {
    mergeSchedulePosition(into, { ...INITIAL_SCHEDULE_POSITION, closed }, false, version, compareActors)
  }
  const { next, fired, lastAt, closed, ended } = other
  mergeSchedulePosition(into, { next, fired, lastAt, closed }, ended, timesVersion, compareActors)
  // Find the open runs that the other replica has already finished and deleted. This must happen before the version
  // vectors (`dots`) are merged, because they show which changes each replica has seen.
  const pruned = into.runs.filter(run => !isRunEnd(run.state) && hasPrunedRun(other, run))
  const superset = hasAppliedAllChangesOf(into, other)
    ? 'ours'
    : hasAppliedAllChangesOf(other, into)
      ? 'theirs'
      : undefined
  const incomingRuns = other.runs.filter(run => !hasPrunedRun(into, run))
  if (pruned.length > 0) into.runs = into.runs.filter(run => !pruned.includes(run))
  for (const run of incomingRuns) {
    const { actor, n, version = theirs } = run
    mergeRun(into, run, version, { actor, n, range, makeRun, compareActors }, superset)
  }
  for (const { actor, n } of other.dots) into.markChangeApplied(actor, n)
  into.cancelled =
    into.cancelVersion !== undefined && compareVersions(into.cancelVersion, into, compareActors) > 0
  return into
}

function hasAppliedAllChangesOf(record: TaskRecord, { dots }: TaskRecord): boolean {
  return dots.every(({ actor, n }) => record.includes(actor, n))
}

/**
 * Returns true if the record has seen this run state but no longer contains the run. The run was then pruned, because
 * it had finished on all replicas. A state with `n === 0` was never journaled, so the record cannot have seen it.
 */
function hasPrunedRun(record: TaskRecord, { instant, manual, actor, n }: Run): boolean {
  if (n === 0 || !record.includes(actor, n)) return false
  return !record.runs.some(run => run.instant === instant && run.manual === manual)
}

/** Returns true if the task has nothing left to run. Its record is retained only until all replicas know this. */
export function hasEnded(record: TaskRecord): boolean {
  return (
    record.cancelled || (record.ended && record.timesVersion === undefined && !record.hasOpenRequestedRun)
  )
}

const INITIAL_SCHEDULE_POSITION: SchedulePosition = {
  next: BEFORE_ALL_TIMES,
  fired: 0,
  lastAt: BEFORE_ALL_TIMES,
  closed: BEFORE_ALL_TIMES,
}

/**
 * Reconstructs the schedule counters (`fired`, `lastAt`) of a finished one-off task from its run. The change that ends
 * such a task omits these counters unless it is replicated.
 */
function finalSchedulePosition({ definition }: TaskRecord, { runs: [run] }: Change): SchedulePosition {
  if (definition.recurring || run === undefined || run.manual) return INITIAL_SCHEDULE_POSITION
  return { ...INITIAL_SCHEDULE_POSITION, fired: 1, lastAt: run.instant }
}

/** Returns the definition version that the change applies to. */
function versionOf(change: Change, record: TaskRecord, actor: number): Version {
  const { version } = change
  if (version !== undefined)
    return version.actor === CHANGE_AUTHOR ? { rev: version.rev, hlc: version.hlc, actor } : version
  // A change without a version refers to the first definition that its author wrote. That definition is either still
  // the record's current one, or has been replaced.
  const isCurrent = record.rev === 1 && (record.actor === actor || record.definition.isGenerated)
  return isCurrent ? record.version : SUPERSEDED_FIRST_VERSION
}

/** Returns true if both definitions come from one request that reached two owners. A generated id proves this. */
function isSameFirstVersion(a: Version, { isGenerated }: Definition, b: Version, other: Definition): boolean {
  return a.rev === 1 && b.rev === 1 && isGenerated && other.isGenerated
}

function mergeDefinition<R extends Run>(
  record: TaskRecord<R>,
  definition: Definition,
  version: Version,
  n: number,
  compareActors: CompareActors,
): void {
  const before = record.version
  if (compareVersions(version, before, compareActors) <= 0) return
  const isSame = isSameFirstVersion(before, record.definition, version, definition)
  record.rev = version.rev
  record.hlc = version.hlc
  record.actor = version.actor
  record.definedN = n
  if (isSame) return
  record.definition = definition
  for (const run of record.runs) run.version = storedVersionOf(run.version ?? before, record, compareActors)
  const { closedBefore, timesVersion = before } = record
  record.closedBefore = NO_WATERMARKS
  for (const each of closedBefore) raiseVersionWatermark(record, each.version, each.closed, compareActors)
  const order = compareVersions(timesVersion, version, compareActors)
  if (order > 0) return
  if (order < 0) {
    raiseVersionWatermark(record, timesVersion, record.closed, compareActors)
    setSchedulePosition(record, INITIAL_SCHEDULE_POSITION, false)
  }
  record.timesVersion = undefined
  advanceSchedulePosition(record, { ...INITIAL_SCHEDULE_POSITION, next: definition.at }, false)
}

/**
 * Records that all occurrences up to the time `closed` have finished, for a definition version other than the one that
 * the record's schedule currently follows.
 */
function raiseVersionWatermark(
  record: TaskRecord,
  version: Version,
  closed: number,
  compareActors: CompareActors,
): void {
  if (closed === BEFORE_ALL_TIMES) return
  const of = storedVersionOf(version, record, compareActors) ?? version
  const before = watermarkOfVersion(record, of, compareActors)
  if (closed <= before) return
  const others = record.closedBefore.filter(each => compareVersions(each.version, of, compareActors) !== 0)
  record.closedBefore = [...others, { version: of, closed }]
}

/** Returns the time up to which all occurrences of another definition version are known to have finished. */
function watermarkOfVersion(record: TaskRecord, version: Version, compareActors: CompareActors): number {
  for (const each of record.closedBefore) {
    if (compareVersions(each.version, version, compareActors) === 0) return each.closed
  }
  return BEFORE_ALL_TIMES
}

/**
 * Returns the value for `run.version`: undefined for the current version, and SUPERSEDED_FIRST_VERSION for any superseded first
 * version.
 */
function storedVersionOf(
  version: Version,
  record: TaskRecord,
  compareActors: CompareActors,
): Version | undefined {
  const order = compareVersions(version, record, compareActors)
  if (order === 0) return undefined
  return order < 0 && version.rev === 1 ? SUPERSEDED_FIRST_VERSION : version
}

function mergePauseOrCancel<R extends Run>(
  record: TaskRecord<R>,
  { what, rev, hlc }: NonNullable<Change['register']>,
  { actor, compareActors }: MergeOptions<R>,
): void {
  const version = { rev, hlc, actor }
  const field = what === 'cancelled' ? 'cancelVersion' : 'pausedVersion'
  const before = record[field]
  if (before !== undefined && compareVersions(version, before, compareActors) <= 0) return
  record[field] = version
  if (what !== 'cancelled') record.paused = what === 'paused'
}

function mergeSchedulePosition(
  record: TaskRecord,
  times: SchedulePosition,
  ended: boolean,
  version: Version,
  compareActors: CompareActors,
): void {
  const currentVersion = record.timesVersion ?? record.version
  const order = compareVersions(version, currentVersion, compareActors)
  if (order < 0) return raiseVersionWatermark(record, version, times.closed, compareActors)
  if (order > 0) {
    raiseVersionWatermark(record, currentVersion, record.closed, compareActors)
    record.timesVersion = version
    setSchedulePosition(record, times, ended)
  } else advanceSchedulePosition(record, times, ended)
}

function setSchedulePosition(record: TaskRecord, times: SchedulePosition, ended: boolean): void {
  record.next = times.next
  record.fired = times.fired
  record.lastAt = times.lastAt
  record.closed = times.closed
  record.ended = ended
}

function advanceSchedulePosition(record: TaskRecord, times: SchedulePosition, ended: boolean): void {
  if (Number.isNaN(record.next) || times.next > record.next) record.next = times.next
  if (times.fired > record.fired) record.fired = times.fired
  if (times.lastAt > record.lastAt) record.lastAt = times.lastAt
  if (times.closed > record.closed) record.closed = times.closed
  if (ended) record.ended = true
}

/** Merges new steps into their run. If the run is missing, it has finished and no longer needs the steps. */
function mergeSteps(record: TaskRecord, change: Run): void {
  const { steps } = change
  const run = record.matchingRun(change)
  if (run === undefined || steps === undefined) return
  if (run.steps === undefined) run.steps = steps
  else run.steps.merge(steps)
}

/**
 * Merges a run state into the record. `change` is modified, and the record may retain parts of it. When two replicas
 * are merged, `superset` names the replica, if any, that includes all changes of the other.
 */
export function mergeRun<R extends Run>(
  record: TaskRecord<R>,
  change: Run,
  version: Version,
  options: MergeOptions<R>,
  superset?: 'ours' | 'theirs',
): void {
  change.version = storedVersionOf(change.version ?? version, record, options.compareActors)
  change.actor = options.actor
  change.n = options.n
  let run = record.matchingRun(change)
  if (run === undefined) {
    run = options.makeRun(record, change.instant, change.manual)
    record.addRun(run)
  } else {
    // Merge the steps no matter which state wins, because a replayed handler must not repeat them.
    if (change.steps !== undefined && run.steps !== undefined) {
      const isOursLater = run.steps.generation > change.steps.generation
      run.steps.merge(change.steps, superset === (isOursLater ? 'ours' : 'theirs'))
    }
    const order = compareRuns(change, run, record, options.compareActors)
    // Tied states come from the same actor, so the sequence number decides which is newer.
    if (order < 0 || (order === 0 && change.actor === run.actor && change.n < run.n)) {
      run.steps ??= change.steps
      return
    }
  }
  run.steps ??= change.steps
  run.state = change.state
  run.attempt = change.attempt
  run.retryRound = change.retryRound
  run.earlierAttempts = change.earlierAttempts
  run.returned = change.returned
  run.retryAt = change.retryAt
  run.startedAt = change.startedAt
  run.endedAt = change.endedAt
  run.fence = change.fence
  run.body = change.body
  run.version = change.version
  run.actor = change.actor
  run.n = change.n
}

/**
 * Orders two states of the same run. A positive result means that `a` wins, and 0 means a tie between states of one
 * actor. Equal final states are ordered by end time and actor.
 *
 * The claim epoch of a strict run takes precedence over everything else. A state from an earlier epoch was either never
 * committed or is known to the node that made the later claim.
 */
function compareRuns(a: Run, b: Run, record: TaskRecord, compareActors: CompareActors): number {
  const epochs = epochOf(a.fence) - epochOf(b.fence)
  if (epochs !== 0) return epochs
  if (a.state === 'completed' || b.state === 'completed') {
    if (a.state !== b.state) return a.state === 'completed' ? 1 : -1
    return -compareEndTimes(a, b, compareActors)
  }
  const [one, other] = [a.version ?? record, b.version ?? record]
  // The run of the later definition version wins. Two initial definitions (revision 1) are not compared, because they
  // are indistinguishable once they have been replaced.
  if (one.rev > 1 || other.rev > 1) {
    const order = compareVersions(one, other, compareActors)
    if (order !== 0) return order
  }
  if (a.retryRound !== b.retryRound) return a.retryRound - b.retryRound
  const isEnd = isRunEnd(a.state)
  if (isEnd !== isRunEnd(b.state)) return isEnd ? 1 : -1
  // Requeued attempts also count as progress, because they had started.
  const [startsOfA, startsOfB] = [a.attempt + a.returned, b.attempt + b.returned]
  if (startsOfA !== startsOfB) return startsOfA - startsOfB
  if (a.state !== b.state) return STATE_RANK[a.state] - STATE_RANK[b.state]
  return isEnd ? -compareEndTimes(a, b, compareActors) : compareActors(a.actor, b.actor)
}

function compareEndTimes(a: Run, b: Run, compareActors: CompareActors): number {
  return a.endedAt === b.endedAt ? compareActors(a.actor, b.actor) : a.endedAt - b.endedAt
}

/**
 * Merge precedence of run states. Open states follow the order of an attempt. More definite final states rank higher.
 */
const STATE_RANK: Readonly<Record<RunState, number>> = {
  running: 0,
  waiting: 0.5,
  retrying: 1,
  queued: 2,
  unknown: 3,
  skipped: 4,
  missed: 5,
  failed: 6,
  cancelled: 7,
  completed: RUN_STATES.length,
}
