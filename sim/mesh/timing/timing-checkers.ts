/**
 * Checks the documented guarantees of freezes, skips, backfills and `when` against the recorded handler invocations.
 */

import { rangeOf } from '../../../src/lib/hash.ts'
import { parseRunId } from '../../../src/model/task/ids/ids.ts'
import { formatSeconds, type MeshChecker } from '../checkers/checker.ts'
import {
  explainIgnoredChange,
  explainInterruption,
  explainSplitBrain,
  ownersOf,
  possibleDispatchers,
  replicationDeadline,
} from '../checkers/duplicate-causes.ts'
import { clockCaughtUpAt } from '../checkers/own-clock.ts'
import { pausedByPoisonAt, poisonRuns } from '../checkers/task-log.ts'
import { RANGES } from '../engine-node.ts'
import type { MeshHistory } from '../history.ts'
import type { DependencyPair, DependentTask, TimedInvocation, TimingHistory } from './timing-history.ts'

/** Work that becomes due within this time of the simulation's end need not have run. */
const END_MARGIN_MS = 25_000

/**
 * No handler starts between a confirmed freeze and its thaw, despite partitions, restarts and joins. Runs resume after
 * the last thaw.
 *
 * Exception: a node restarted on a disk from before the freeze, and cannot reach the others.
 */
export const freezeChecker: MeshChecker = {
  name: 'freeze',
  check(history, _plan, fail) {
    const timingHistory = history.tasks?.timing
    if (timingHistory === undefined) return
    for (const { from, to } of timingHistory.freezes) {
      history.count('still, s', Math.round((Math.min(to, history.endedAt) - from) / 1000))
      const entry = timingHistory.entries.find(
        each => each.at > from && each.at < to && !wasRolledBackPastFreeze(history, each, from),
      )
      if (entry !== undefined)
        fail(
          `${describeInvocation(entry)}, although the mesh was frozen from ${formatSeconds(from)} to ${formatSeconds(to)}`,
        )
    }
    const last = timingHistory.entries.at(-1)
    if (last !== undefined && isOverdue(history, last.at))
      fail(`no run has started since ${describeInvocation(last)}`, 'liveness')
  },
}

/**
 * An occurrence never starts after its skip was acknowledged, even after a failover or deploy. The task keeps running,
 * unless two of its runs failed as poison.
 *
 * Exception for at-least-once tasks: a partitioned node may not have received the skip yet.
 */
export const skipChecker: MeshChecker = {
  name: 'skip',
  check(history, _plan, fail) {
    const timingHistory = history.tasks?.timing
    for (const [task, skips] of Map.groupBy(timingHistory?.skips ?? [], each => each.task)) {
      const entries = (timingHistory as TimingHistory).invocationsOf(task)
      history.count('instants skipped', skips.length)
      for (const { instant, isStrict, answeredAt } of skips) {
        const entry = entries.find(each => each.instant === instant && each.at > answeredAt)
        if (entry === undefined) continue
        const reason = isStrict ? undefined : reasonForTwoOwners(history, [entry], entry.at)
        history.count(`begun though skipped: ${reason ?? 'no reason'}`)
        if (reason === undefined)
          fail(`${describeInvocation(entry)}, though it was skipped at ${formatSeconds(answeredAt)}`)
      }
      if (isOverdue(history, entries.at(-1)?.at ?? 0) && !Number.isFinite(pausedByPoisonAt(history, task)))
        fail(`${task} did not resume after its skipped occurrences`, 'liveness')
    }
  },
}

/**
 * Every acknowledged backfill occurrence completes, and no unrequested occurrence runs. Occurrences start once, oldest
 * first, and within the backfill's concurrency limit.
 *
 * Exceptions: an attempt is repeated after a crash or partition, and a run may fail as poison. Both sides of a
 * partition may backfill an at-least-once task, each with its own order and concurrency.
 */
export const backfill: MeshChecker = {
  name: 'backfill',
  check(history, _plan, fail) {
    const timingHistory = history.tasks?.timing
    for (const [task, requests] of Map.groupBy(timingHistory?.backfills ?? [], each => each.task)) {
      const entries = (timingHistory as TimingHistory)
        .invocationsOf(task)
        .filter(({ isBackfill }) => isBackfill)
      const byInstant = Map.groupBy(entries, ({ instant }) => instant)
      history.count('instants backfilled', byInstant.size)
      for (const [instant, all] of byInstant) {
        if (!requests.some(({ since, until }) => since <= instant && instant <= until))
          fail(`${describeInvocation(all[0])}, but no backfill requested it`)
        for (const text of duplicateViolations(history, all)) fail(text)
      }
      const isOver = (at: number): boolean =>
        byInstant.get(at)?.some(hasCompleted) === true ||
        poisonRuns(history).some(run => run.backfillOf === task && run.scheduledAt === at)
      for (const { made, concurrency } of requests) {
        const isDue = made !== undefined && isOverdue(history, made.at)
        const missing = isDue ? made.all.find(at => !isOver(at)) : undefined
        if (missing !== undefined)
          fail(
            `occurrence ${missing} of ${task}, acknowledged at ${formatSeconds(made?.at ?? 0)}, has not completed`,
          )
        const firsts = (made?.fresh ?? []).flatMap(at => byInstant.get(at)?.[0] ?? [])
        for (const [i, entry] of firsts.entries()) {
          // Occurrences that hold concurrency slots at the same time may start in any order.
          const passed = firsts.slice(0, i).filter(({ at }) => at > entry.at)
          if (
            passed.length >= concurrency &&
            reasonForTwoOwners(history, [entry, ...passed], made?.at ?? 0) === undefined
          )
            fail(`${describeInvocation(entry)}, before ${describeInvocation(passed[0])}`)
        }
      }
      // A superseded attempt may still be running, but no longer occupies a slot.
      const counted = [...byInstant.values()].map(latestAttempt)
      for (const entry of counted) {
        const together = counted.filter(
          each => each.at <= entry.at && hasCompleted(each) && each.completedAt > entry.at,
        )
        if (
          together.length > (requests[0]?.concurrency ?? 1) &&
          reasonForTwoOwners(history, together, Math.min(...together.map(({ at }) => at))) === undefined
        )
          fail(`${describeInvocation(entry)}, as one of ${together.length} concurrent runs`)
      }
    }
  },
}

/**
 * Each run of a `when` task consumes a new completion of every task that it depends on. Once all of those have
 * completed again, another run must start.
 *
 * Exceptions: an attempt is repeated after a crash or partition. Both sides of a partition may create a run of an
 * at-least-once task.
 */
export const dependencyChecker: MeshChecker = {
  name: 'when',
  check(history, _plan, fail) {
    const timingHistory = history.tasks?.timing
    for (const gate of timingHistory?.gates ?? [])
      for (const text of gateViolations(history, timingHistory as TimingHistory, gate)) fail(text)
    for (const waiter of timingHistory?.dependentTasks ?? [])
      for (const text of dependencyViolations(history, timingHistory as TimingHistory, waiter)) {
        const entries = [waiter.id, ...waiter.all]
          .flatMap(id => timingHistory?.invocationsOf(id) ?? [])
          .sort((a, b) => a.at - b.at)
        fail([text, ...entries.map(describeInvocation)].join('\n      '))
      }
  },
}

/**
 * The dependent `release` task must run once if the completion of `check` is committed, and never otherwise. No fault
 * is an exemption.
 */
function* gateViolations(
  history: MeshHistory,
  timingHistory: TimingHistory,
  { check, release, isCancelled }: DependencyPair,
): Iterable<string> {
  const [first, second] = timingHistory.runsOf(release)
  const attempts = timingHistory.invocationsOf(check)
  const end = history.tasks?.pastRuns?.find(({ task }) => task === check)?.state
  const state = isCancelled === true ? 'cancelled' : end
  const details = attempts.map(each => `\n      ${describeInvocation(each)}`).join('')
  history.count(`awaited checks ${state ?? 'open'}`)
  if (first === undefined) {
    if (state === 'completed' && isOverdue(history, latestAttempt(attempts).completedAt))
      yield `${release} has not run, though ${check} completed${details}`
    return
  }
  if (state !== undefined && state !== 'completed')
    yield `${describeInvocation(first)}, though ${check} is ${state}${details}`
  else if (attempts.length === 0 || latestAttempt(attempts).completedAt > first.at)
    yield `${describeInvocation(first)}, before the committed completion of ${check}${details}`
  if (second !== undefined)
    yield `${describeInvocation(second)}, as a second run for one completion of ${check}${details}`
  else yield* duplicateViolations(history, timingHistory.invocationsOf(release))
}

function* dependencyViolations(
  history: MeshHistory,
  timingHistory: TimingHistory,
  { id, all, from, to }: DependentTask,
): Iterable<string> {
  const runs = timingHistory.runsOf(id)
  history.count('runs after others', runs.length)
  for (const [i, run] of runs.entries()) {
    yield* duplicateViolations(
      history,
      timingHistory.invocationsOf(id).filter(each => each.run === run.run),
    )
    for (const awaited of all) {
      const completions = timingHistory
        .invocationsOf(awaited)
        .filter(({ completedAt }) => completedAt <= run.at)
      // Count the completions of the dependency. A strict run counts once, even if several of its attempts returned.
      const count = new Set(completions.map(each => (each.fence === undefined ? each : each.run))).size
      if (count > i) continue
      const reason = count === 0 ? undefined : reasonForTwoOwners(history, runs.slice(0, i + 1), from)
      history.count(`a completion taken twice: ${reason ?? 'no reason'}`)
      if (reason === undefined)
        yield `${describeInvocation(run)} as run ${i + 1}, after ${count} completions of ${awaited}`
    }
  }
  const since = runs.at(-1)?.at ?? from
  const completedAt = all
    .map(each =>
      timingHistory
        .runsOf(each)
        .filter(({ at }) => at > since)
        .flatMap(({ run }) => timingHistory.invocationsOf(each).filter(entry => entry.run === run)),
    )
    .map(entries => Math.min(...entries.map(entry => entry.completedAt)))
  const dueAt = Math.max(...completedAt)
  const isHeldUp = poisonRuns(history).some(
    ({ task, endedAt }) =>
      [id, ...all].includes(task) && (history.tasks?.toMonotonic(endedAt ?? 0) ?? 0) > since,
  )
  if (to === Number.POSITIVE_INFINITY && isOverdue(history, dueAt) && !isHeldUp)
    yield `${id} has not run, although all its dependencies had completed by ${formatSeconds(dueAt)}`
}

/** Reports unexplained duplicates among the invocations of one run. */
export function* duplicateViolations(
  history: MeshHistory,
  entries: readonly TimedInvocation[],
): Iterable<string> {
  yield* strictViolations(history, entries)
  for (const [i, again] of entries.slice(1).entries()) {
    const { task, node, at: since, completedAt } = entries[i] as TimedInvocation
    const scope = { id: task, participants: [node], isStrict: again.fence !== undefined }
    const settledAt = Math.min(again.at, replicationDeadline(history, scope, completedAt))
    const acting = possibleDispatchers(history, { client: again.node, receivedAt: again.at })
    const reason =
      explainInterruption(history, { client: node, receivedAt: since }, completedAt, again.at) ??
      explainIgnoredChange(history, { task, origin: node, since, settledAt, acting, until: again.at }) ??
      explainSplitBrain(history, [node, again.node], since, again.at, [task])
    history.count(`begun again: ${reason ?? 'no reason'}`)
    if (reason === undefined) yield `${describeInvocation(again)}, after ${describeInvocation(entries[i])}`
  }
}

/**
 * Checks that all attempts of a strict task's occurrence belong to one run, have distinct fencing tokens, and start
 * before that run is reported as completed.
 */
function* strictViolations(history: MeshHistory, entries: readonly TimedInvocation[]): Iterable<string> {
  if (entries.length < 2 || entries[0]?.fence === undefined) return
  const last = latestAttempt(entries)
  const other = entries.find(({ run }) => run !== last.run)
  if (other !== undefined)
    yield `${describeInvocation(last)}, as a second run after ${describeInvocation(other)}`
  if (new Set(entries.map(({ fence }) => fence)).size < entries.length)
    yield `two attempts of ${last.run} have the same fence`
  const end = history.tasks?.accepted.find(({ runId, state }) => runId === last.run && state === 'completed')
  if (end !== undefined && end.at < last.at)
    yield `${describeInvocation(last)}, after its completion was committed at ${formatSeconds(end.at)}`
}

/** The attempt with the highest fence, or the latest attempt of an at-least-once run. */
function latestAttempt(entries: readonly TimedInvocation[]): TimedInvocation {
  return entries.reduce((best, each) => ((each.fence ?? '') >= (best.fence ?? '') ? each : best))
}

/**
 * Returns the fault that may have given the task two independent owners during these invocations, if any. A strict task
 * never qualifies.
 */
function reasonForTwoOwners(
  history: MeshHistory,
  entries: readonly TimedInvocation[],
  since: number,
): string | undefined {
  if (entries.some(({ fence }) => fence !== undefined)) return undefined
  const until = Math.max(...entries.map(({ at }) => at))
  const nodes = entries.flatMap(({ node, run, task }) => [
    node,
    ...ownersOf(history, rangeOf(parseRunId(run)?.taskId ?? task, RANGES), since, until),
  ])
  return explainSplitBrain(
    history,
    nodes,
    since,
    until,
    entries.flatMap(({ run, task }) => [task, parseRunId(run)?.taskId ?? task]),
  )
}

function wasRolledBackPastFreeze(history: MeshHistory, { at }: TimedInvocation, frozenAt: number): boolean {
  return history.injectedFaults.some(
    ({ fault, nodes, from, to }) =>
      fault === 'rollback' &&
      from <= frozenAt &&
      to >= frozenAt &&
      to <= at &&
      explainSplitBrain(history, nodes, to, at) !== undefined,
  )
}

/** Whether work that was due at `dueAt` must have happened before the end of the simulation. */
export function isOverdue(history: MeshHistory, dueAt: number): boolean {
  return Math.max(dueAt, clockCaughtUpAt(history)) < history.endedAt - END_MARGIN_MS
}

function hasCompleted({ completedAt }: TimedInvocation): boolean {
  return completedAt < Number.POSITIVE_INFINITY
}

export function describeInvocation(entry: TimedInvocation | undefined): string {
  if (entry === undefined) return ''
  const end = hasCompleted(entry) ? ` and completed at ${formatSeconds(entry.completedAt)}` : ''
  return `${entry.run} began on n${entry.node} at ${formatSeconds(entry.at)}${end}`
}
