/**
 * Merges changes into records, for replay and replication. Every rule is a join: the same changes give the same record in
 * any order (those of one actor in the order of their dots), and a repeated change has no effect.
 *
 * - A greater life replaces a lesser one completely. If the two were created concurrently, engine/runs/reconciliation.ts writes the
 *   users' changes of the lesser one again.
 * - Definition, pause and cancel are registers: the greater version wins. A cancel is above or below each definition.
 * - The times are of one version: a greater one replaces them, within one they only grow. Of other versions `closed` is
 *   kept.
 * - Of two states of a run the greater wins (see compareRuns): an end beats no end, a completion beats every other end, and
 *   a later retry round beats the result of an earlier one.
 *
 * A merge removes nothing, neither runs that `closed` ended (see isClosed) nor those that ended by themselves: they stay in
 * the record until a caller that knows that no further changes of them can come prunes it. A run that one of two records has
 * pruned is not open in the other any more. A dropped record may be used as a base again, as a greater version may come late.
 */

import type { Change, Times } from './change.ts'
import type { Definition } from './definition.ts'
import { NONE_CLOSED, NOT_YET, type Run, TaskRecord } from './record.ts'
import { isRunEnd, RUN_STATES, type RunState } from './states.ts'
import { type CompareActors, compareVersions, epochOf, SOME_FIRST, type Version, WRITER } from './versions.ts'

export type Merged<R extends Run> =
  | { readonly kind: 'record'; readonly record: TaskRecord<R> }
  /** The task has ended. */
  | { readonly kind: 'dropped'; readonly record: TaskRecord<R> }
  /** The change has nothing new, or there is no record for it. */
  | { readonly kind: 'none' }

const NONE: { readonly kind: 'none' } = { kind: 'none' }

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
): Merged<R> {
  const { actor, n, range, compareActors } = options
  const { definition } = change
  let record = base
  if (record?.includes(actor, n)) return NONE
  if (definition !== undefined && (record === undefined || change.life > record.life)) {
    record = new TaskRecord<R>(change.id, range, change.life, change.firstLife, definition)
    const { rev, hlc } = change.version as Version
    record.rev = rev
    record.hlc = hlc
    record.actor = actor
    record.definedN = n
  } else if (record === undefined || change.life !== record.life) return NONE
  const version = versionOf(change, record, actor)
  // Two actors created the same life, and only one knew of an earlier life: the runs must not share ids with those of that
  // one.
  if (definition !== undefined && !change.firstLife) record.firstLife = false
  if (definition !== undefined) takeDefinition(record, definition, version, n, compareActors)
  if (change.register !== undefined) takeRegister(record, change.register, options)
  if (change.times !== undefined || change.dropped)
    takeTimes(record, change.times ?? timesOfEnd(record, change), change.dropped, version, compareActors)
  for (const run of change.runs) takeRun(record, run, version, options)
  for (const run of change.news) takeSteps(record, run)
  record.include(actor, n)
  const { cancelVersion } = record
  record.cancelled = cancelVersion !== undefined && compareVersions(cancelVersion, record, compareActors) > 0
  return { kind: hasEnded(record) ? 'dropped' : 'record', record }
}

/**
 * Merges two stores' copies of one record: the result includes every change that either includes. Of two lives the greater
 * remains. `into` is changed and returned, unless it has the lesser life.
 */
export function mergeRecords<R extends Run>(
  into: TaskRecord<R>,
  other: TaskRecord<R>,
  { makeRun, compareActors }: Pick<MergeOptions<R>, 'makeRun' | 'compareActors'>,
): TaskRecord<R> {
  if (other.life !== into.life) return other.life > into.life ? other : into
  const { range } = into
  if (!other.firstLife) into.firstLife = false
  const isSame = isSameFirst(into, into.definition, other, other.definition)
  // Before the definition: a version that loses takes its times and runs with it, as with any change.
  takeDefinition(into, other.definition, other.version, other.definedN, compareActors)
  // Two definitions from one request are one version, so changes of either apply to both.
  const theirs = isSame ? into.version : other.version
  const { pausedVersion, cancelVersion, timesVersion = theirs } = other
  const register = (what: 'paused' | 'resumed' | 'cancelled', { rev, hlc, actor }: Version): void =>
    takeRegister(into, { what, rev, hlc }, { actor, n: 0, range, makeRun, compareActors })
  if (pausedVersion !== undefined) register(other.paused ? 'paused' : 'resumed', pausedVersion)
  if (cancelVersion !== undefined) register('cancelled', cancelVersion)
  for (const { version, closed } of other.closedBefore) {
    takeTimes(into, { ...NO_TIMES, closed }, false, version, compareActors)
  }
  const { next, fired, lastAt, closed, ended } = other
  takeTimes(into, { next, fired, lastAt, closed }, ended, timesVersion, compareActors)
  // Before the dots are united, while they show which of the other's runs each record knew.
  const pruned = into.runs.filter(run => !isRunEnd(run.state) && hasPruned(other, run))
  const knowsAll = includesAll(into, other) ? 'ours' : includesAll(other, into) ? 'theirs' : undefined
  const said = other.runs.filter(run => !hasPruned(into, run))
  if (pruned.length > 0) into.runs = into.runs.filter(run => !pruned.includes(run))
  for (const run of said) {
    const { actor, n, version = theirs } = run
    takeRun(into, run, version, { actor, n, range, makeRun, compareActors }, knowsAll)
  }
  for (const { actor, n } of other.dots) into.include(actor, n)
  into.cancelled =
    into.cancelVersion !== undefined && compareVersions(into.cancelVersion, into, compareActors) > 0
  return into
}

function includesAll(record: TaskRecord, { dots }: TaskRecord): boolean {
  return dots.every(({ actor, n }) => record.includes(actor, n))
}

/**
 * True if the record included this state of the run and no longer has the run: it has ended, and all stores knew its end. A
 * state without a change can't have been included.
 */
function hasPruned(record: TaskRecord, { instant, manual, actor, n }: Run): boolean {
  if (n === 0 || !record.includes(actor, n)) return false
  return !record.runs.some(run => run.instant === instant && run.manual === manual)
}

/** The task has nothing left to run: its record is kept only until all stores have its end. */
export function hasEnded(record: TaskRecord): boolean {
  return record.cancelled || (record.ended && record.timesVersion === undefined && !record.hasAskedRun)
}

const NO_TIMES: Times = { next: NOT_YET, fired: 0, lastAt: NOT_YET, closed: NOT_YET }

/** An end that no other store gets is written without times: those of a one-shot follow from its run. */
function timesOfEnd({ definition }: TaskRecord, { runs: [run] }: Change): Times {
  if (definition.recurring || run === undefined || run.manual) return NO_TIMES
  return { ...NO_TIMES, fired: 1, lastAt: run.instant }
}

/** The version of the change's times, runs and end. */
function versionOf(change: Change, record: TaskRecord, actor: number): Version {
  const { version } = change
  if (version !== undefined) return version.actor === WRITER ? { ...version, actor } : version
  // An actor's own first version came before this change: if it isn't the current one, it has lost.
  const isAtHand = record.rev === 1 && (record.actor === actor || record.definition.isGenerated)
  return isAtHand ? record.version : SOME_FIRST
}

/** One request that reached two owners: as the id was generated, both made the same definition. */
function isSameFirst(a: Version, { isGenerated }: Definition, b: Version, other: Definition): boolean {
  return a.rev === 1 && b.rev === 1 && isGenerated && other.isGenerated
}

function takeDefinition<R extends Run>(
  record: TaskRecord<R>,
  definition: Definition,
  version: Version,
  n: number,
  compareActors: CompareActors,
): void {
  const before = record.version
  if (compareVersions(version, before, compareActors) <= 0) return
  const isSame = isSameFirst(before, record.definition, version, definition)
  record.rev = version.rev
  record.hlc = version.hlc
  record.actor = version.actor
  record.definedN = n
  if (isSame) return
  record.definition = definition
  for (const run of record.runs) run.version = stampOf(run.version ?? before, record, compareActors)
  const { closedBefore, timesVersion = before } = record
  record.closedBefore = NONE_CLOSED
  for (const each of closedBefore) rememberClosed(record, each.version, each.closed, compareActors)
  const order = compareVersions(timesVersion, version, compareActors)
  if (order > 0) return
  if (order < 0) {
    rememberClosed(record, timesVersion, record.closed, compareActors)
    setTimes(record, NO_TIMES, false)
  }
  record.timesVersion = undefined
  growTimes(record, { ...NO_TIMES, next: definition.at }, false)
}

/** Keeps how far a version other than that of the times is closed. */
function rememberClosed(
  record: TaskRecord,
  version: Version,
  closed: number,
  compareActors: CompareActors,
): void {
  if (closed === NOT_YET) return
  const of = stampOf(version, record, compareActors) ?? version
  const before = closedOf(record, of, compareActors)
  if (closed <= before) return
  const others = record.closedBefore.filter(each => compareVersions(each.version, of, compareActors) !== 0)
  record.closedBefore = [...others, { version: of, closed }]
}

/** How far a version other than that of the times is closed. */
function closedOf(record: TaskRecord, version: Version, compareActors: CompareActors): number {
  for (const each of record.closedBefore) {
    if (compareVersions(each.version, version, compareActors) === 0) return each.closed
  }
  return NOT_YET
}

/** A run's version as it is kept: undefined for the current one. Replaced first versions are not told apart. */
function stampOf(version: Version, record: TaskRecord, compareActors: CompareActors): Version | undefined {
  const order = compareVersions(version, record, compareActors)
  if (order === 0) return undefined
  return order < 0 && version.rev === 1 ? SOME_FIRST : version
}

function takeRegister<R extends Run>(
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

function takeTimes(
  record: TaskRecord,
  times: Times,
  ended: boolean,
  version: Version,
  compareActors: CompareActors,
): void {
  const atHand = record.timesVersion ?? record.version
  const order = compareVersions(version, atHand, compareActors)
  if (order < 0) return rememberClosed(record, version, times.closed, compareActors)
  if (order > 0) {
    rememberClosed(record, atHand, record.closed, compareActors)
    record.timesVersion = version
    setTimes(record, times, ended)
  } else growTimes(record, times, ended)
}

function setTimes(record: TaskRecord, times: Times, ended: boolean): void {
  record.next = times.next
  record.fired = times.fired
  record.lastAt = times.lastAt
  record.closed = times.closed
  record.ended = ended
}

function growTimes(record: TaskRecord, times: Times, ended: boolean): void {
  if (Number.isNaN(record.next) || times.next > record.next) record.next = times.next
  if (times.fired > record.fired) record.fired = times.fired
  if (times.lastAt > record.lastAt) record.lastAt = times.lastAt
  if (times.closed > record.closed) record.closed = times.closed
  if (ended) record.ended = true
}

/** A run that is no longer there has ended, and needs none. */
function takeSteps(record: TaskRecord, { instant, manual, steps }: Run): void {
  const run = record.runs.find(each => each.instant === instant && each.manual === manual)
  if (run === undefined || steps === undefined) return
  if (run.steps === undefined) run.steps = steps
  else run.steps.merge(steps)
}

/**
 * Takes a state of a run into the record, if it is the greater one. `change` is modified, and may be kept. `knowsAll`: it is of another
 * copy, and that one or ours has all changes of the other.
 */
export function takeRun<R extends Run>(
  record: TaskRecord<R>,
  change: Run,
  version: Version,
  options: MergeOptions<R>,
  knowsAll?: 'ours' | 'theirs',
): void {
  change.version = stampOf(change.version ?? version, record, options.compareActors)
  change.actor = options.actor
  change.n = options.n
  const { instant, manual } = change
  let run = record.runs.find(each => each.instant === instant && each.manual === manual)
  if (run === undefined) {
    run = options.makeRun(record, instant, manual)
    record.addRun(run)
  } else {
    // Steps are kept whichever state counts: a handler that is entered again must not repeat them.
    if (change.steps !== undefined && run.steps !== undefined) {
      const isOursLater = run.steps.generation > change.steps.generation
      run.steps.merge(change.steps, knowsAll === (isOursLater ? 'ours' : 'theirs'))
    }
    const order = compareRuns(change, run, record, options.compareActors)
    // Equal states are from one actor, and the other record may have its earlier one.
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
 * Compares two states of one run: the greater wins; of equal ones, which are from one actor, the later. Ends are compared by
 * their instant and actor, which they have anyway. Before all that comes the epoch of a strict run's claim: what an earlier one says has
 * never counted, or is known to whoever made the later one.
 */
function compareRuns(a: Run, b: Run, record: TaskRecord, compareActors: CompareActors): number {
  const epochs = epochOf(a.fence) - epochOf(b.fence)
  if (epochs !== 0) return epochs
  if (a.state === 'completed' || b.state === 'completed') {
    if (a.state !== b.state) return a.state === 'completed' ? 1 : -1
    return -compareStamps(a, b, compareActors)
  }
  const [one, other] = [a.version ?? record, b.version ?? record]
  // Replaced first versions are not told apart, and share the run's id.
  if (one.rev > 1 || other.rev > 1) {
    const order = compareVersions(one, other, compareActors)
    if (order !== 0) return order
  }
  if (a.retryRound !== b.retryRound) return a.retryRound - b.retryRound
  const isEnd = isRunEnd(a.state)
  if (isEnd !== isRunEnd(b.state)) return isEnd ? 1 : -1
  // Attempts that were given back had begun, too.
  const [begun, others] = [a.attempt + a.returned, b.attempt + b.returned]
  if (begun !== others) return begun - others
  if (a.state !== b.state) return RANK[a.state] - RANK[b.state]
  return isEnd ? -compareStamps(a, b, compareActors) : compareActors(a.actor, b.actor)
}

function compareStamps(a: Run, b: Run, compareActors: CompareActors): number {
  return a.endedAt === b.endedAt ? compareActors(a.actor, b.actor) : a.endedAt - b.endedAt
}

/** Open states in the order of an attempt; of ends the more definite is the greater. */
const RANK: Readonly<Record<RunState, number>> = {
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
