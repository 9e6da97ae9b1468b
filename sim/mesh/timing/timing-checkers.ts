/** What docs/operations.md promises of a freeze, and docs/schedules.md of a skip, a backfill and `when`, by what handlers saw. */

import { type MeshChecker, seconds } from '../checkers/checker.ts'
import { keptBy, reasonForTwo } from '../checkers/repetition.ts'
import { setAsideRuns, wasSetAside } from '../checkers/task-story.ts'
import { reasonToRepeat, wasTroubled } from '../checkers/trouble.ts'
import type { MeshHistory } from '../history.ts'
import type { TimedEntry, TimingHistory, Waiter } from './timing-history.ts'

/** What was due later than this before the end need not have run. */
const TAIL_MS = 25_000
/** A thaw that was given up may be carried out so much later. */
const LOST_MS = 60_000

/**
 * From the answer of a freeze until its thaw no handler is entered, whatever is cut off, restarts or joins; and after the last thaw runs go on.
 *
 * Exceptions: an earlier thaw was still under way; or a node has come back with a disk from before the freeze, and may not have reached another.
 */
export const freeze: MeshChecker = {
  name: 'freeze',
  check(history, _plan, fail) {
    const seen = history.tasks?.timing
    if (seen === undefined) return
    for (const { from, to } of seen.stillnesses) {
      history.count('still, s', Math.round((Math.min(to, history.endedAt) - from) / 1000))
      const entry = seen.entries.find(({ at }) => at > from && at < to)
      if (entry === undefined) continue
      const isThawed = [...seen.lostThaws].some(({ at }) => at < from && at > from - LOST_MS)
      const isForgotten = history.strikes.some(
        each => each.fault === 'rollback' && each.to >= from && each.from <= entry.at,
      )
      history.count(
        `begun in a freeze: ${isThawed ? 'a lost thaw' : isForgotten ? 'an old disk' : 'no reason'}`,
      )
      if (!isThawed && !isForgotten)
        fail(`${told(entry)}, though the mesh was still from ${seconds(from)} to ${seconds(to)}`)
    }
    const last = seen.entries.at(-1)
    if (last !== undefined && last.at < history.endedAt - TAIL_MS)
      fail(`nothing has begun since ${told(last)}`)
  },
}

/**
 * From the answer to a skip on its instant does not begin, whoever owns the task by then and whatever is deployed; and the task goes on, unless a run of it was set aside.
 *
 * Exception, but not for a strict task: an owner could not know of the skip, and has run the instant or written a definition without it.
 */
export const skip: MeshChecker = {
  name: 'skip',
  check(history, _plan, fail) {
    const seen = history.tasks?.timing
    const nodes = [...new Set(history.starts.map(({ node }) => node))]
    for (const [task, skips] of Map.groupBy(seen?.skips ?? [], each => each.task)) {
      const entries = (seen as TimingHistory).of(task)
      history.count('instants skipped', skips.length)
      for (const { instant, isStrict, askedAt, answeredAt } of skips) {
        const entry = entries.find(each => each.instant === instant && each.at > answeredAt)
        if (entry === undefined) continue
        const reason = isStrict ? undefined : reasonForTwo(history, nodes, askedAt, entry.at)
        history.count(`begun though skipped: ${reason ?? 'no reason'}`)
        if (reason === undefined) fail(`${told(entry)}, though it was skipped at ${seconds(answeredAt)}`)
      }
      if (!entries.some(({ at }) => at > history.endedAt - TAIL_MS) && !wasSetAside(history, { id: task }))
        fail(`${task} has not gone on after its skips`)
    }
  },
}

/**
 * Each instant that was answered completes, and no other one runs. It begins once, after the older ones of its call, and beside fewer others than
 * were allowed.
 *
 * Exceptions: the reasons for which any run is repeated, has two owners, or is set aside.
 */
export const backfill: MeshChecker = {
  name: 'backfill',
  check(history, _plan, fail) {
    const seen = history.tasks?.timing
    for (const [task, asked] of Map.groupBy(seen?.backfills ?? [], each => each.task)) {
      const entries = (seen as TimingHistory).of(task).filter(({ isBackfill }) => isBackfill)
      const byInstant = Map.groupBy(entries, ({ instant }) => instant)
      history.count('instants backfilled', byInstant.size)
      for (const [instant, all] of byInstant) {
        if (!asked.some(({ since, until }) => since <= instant && instant <= until))
          fail(`${told(all[0])}, which nobody has asked for`)
        for (const text of repeated(history, all)) fail(text)
      }
      // The handler of one that is set aside need not have been entered.
      const isOver = (at: number): boolean =>
        byInstant.get(at)?.some(hasCompleted) === true ||
        setAsideRuns(history).some(run => run.backfillOf === task && run.scheduledAt === at)
      for (const { made, concurrency } of asked) {
        const isDue = made !== undefined && made.at < history.endedAt - TAIL_MS
        const missing = isDue ? made.all.find(at => !isOver(at)) : undefined
        if (missing !== undefined)
          fail(`instant ${missing} of ${task}, answered at ${seconds(made?.at ?? 0)}, has not completed`)
        const firsts = (made?.fresh ?? []).flatMap(at => byInstant.get(at)?.[0] ?? [])
        for (const [i, entry] of firsts.entries()) {
          // Those with a turn may begin in any order.
          const passed = firsts.slice(0, i).filter(({ at }) => at > entry.at)
          if (passed.length >= concurrency && !wasTroubled(history, made?.at ?? 0, entry.at))
            fail(`${told(entry)}, before ${told(passed[0])}`)
        }
      }
      for (const entry of entries) {
        const together = entries.filter(
          each => each.at <= entry.at && hasCompleted(each) && each.completedAt > entry.at,
        )
        if (
          together.length > (asked[0]?.concurrency ?? 1) &&
          !wasTroubled(history, together[0]?.at ?? 0, entry.at)
        )
          fail(`${told(entry)}, as one of ${together.length} at a time`)
      }
    }
  },
}

/**
 * A run begins only after a completion of each awaited task that no earlier run has taken; and once each has completed since the last run began,
 * another one does.
 *
 * Exceptions: two owners that did not know of each other have each opened a run, or a run is repeated as any other may be.
 */
export const when: MeshChecker = {
  name: 'when',
  check(history, _plan, fail) {
    const seen = history.tasks?.timing
    for (const waiter of seen?.waiters ?? [])
      for (const text of wrongOf(history, seen as TimingHistory, waiter)) {
        const entries = [waiter.id, ...waiter.all]
          .flatMap(id => seen?.of(id) ?? [])
          .sort((a, b) => a.at - b.at)
        fail([text, ...entries.map(told)].join('\n      '))
      }
  },
}

function* wrongOf(
  history: MeshHistory,
  seen: TimingHistory,
  { id, all, from, to }: Waiter,
): Iterable<string> {
  const runs = seen.runsOf(id)
  history.count('runs after others', runs.length)
  for (const [i, run] of runs.entries()) {
    yield* repeated(
      history,
      seen.of(id).filter(each => each.run === run.run),
    )
    for (const awaited of all) {
      const count = seen.of(awaited).filter(({ completedAt }) => completedAt <= run.at).length
      if (count > i) continue
      const nodes = history.starts.map(({ node }) => node)
      const reason = count === 0 ? undefined : reasonForTwo(history, [...new Set(nodes)], from, run.at)
      history.count(`a completion taken twice: ${reason ?? 'no reason'}`)
      if (reason === undefined) yield `${told(run)} as run ${i + 1}, after ${count} completions of ${awaited}`
    }
  }
  const since = runs.at(-1)?.at ?? from
  const completedAt = all
    .map(each =>
      seen
        .runsOf(each)
        .filter(({ at }) => at > since)
        .flatMap(({ run }) => seen.of(each).filter(entry => entry.run === run)),
    )
    .map(entries => Math.min(...entries.map(entry => entry.completedAt)))
  const dueAt = Math.max(...completedAt)
  const isHeldUp = setAsideRuns(history).some(
    ({ task, endedAt }) => [id, ...all].includes(task) && (history.tasks?.atOf(endedAt ?? 0) ?? 0) > since,
  )
  if (to === Number.POSITIVE_INFINITY && dueAt < history.endedAt - TAIL_MS && !isHeldUp)
    yield `${id} has not run, though all that it waits for had completed by ${seconds(dueAt)}`
}

/** `entries`: those of one run. */
function* repeated(history: MeshHistory, entries: readonly TimedEntry[]): Iterable<string> {
  for (const [i, again] of entries.slice(1).entries()) {
    const { node, at: since, completedAt } = entries[i] as TimedEntry
    const settledAt = Math.min(again.at, keptBy(history, completedAt))
    const reason =
      reasonToRepeat(history, { node, since, settledAt, until: again.at }) ??
      reasonForTwo(history, [node, again.node], since, again.at) ??
      // Its owner may have been another node than that of its handler.
      (history.ends.some(({ at }) => at >= since - 1000 && at <= settledAt) ? 'crash' : undefined)
    history.count(`begun again: ${reason ?? 'no reason'}`)
    if (reason === undefined) yield `${told(again)}, after ${told(entries[i])}`
  }
}

function hasCompleted({ completedAt }: TimedEntry): boolean {
  return completedAt < Number.POSITIVE_INFINITY
}

function told(entry: TimedEntry | undefined): string {
  if (entry === undefined) return ''
  const end = hasCompleted(entry) ? ` and completed at ${seconds(entry.completedAt)}` : ''
  return `${entry.run} began on n${entry.node} at ${seconds(entry.at)}${end}`
}
