/**
 * Checks recurring tasks against the reference calendar (checkers/calendar.ts). Every scheduled run must be an
 * occurrence of one of its task's schedules. No occurrence of the final schedule may be missing in a fault-free period.
 * With `misfire: 'all'`, none may be missing under faults either.
 */

import { parseRunId } from '../../../src/model/task/ids.ts'
import type { CronSchedule, EverySchedule } from '../../../src/model/task/schedule/schedule.ts'
import { runsOf } from '../../checkers/story.ts'
import type { Attempt } from '../../history.ts'
import type { MeshHistory } from '../history.ts'
import type { MeshOp, MeshStory } from '../tasks/mesh-op.ts'
import type { TaskHistory } from '../tasks/task-history.ts'
import { isByHand, latestWall } from './by-hand.ts'
import { Calendars } from './calendars.ts'
import { type MeshChecker, seconds } from './checker.ts'
import { mayBeOver, TAIL_MS } from './durability.ts'
import { reasonForTwo } from './repetition.ts'
import { guaranteeOf, type Holding, holdingOf, setAsideRuns, told, unknownRunsOf } from './task-story.ts'
import { LATE_MS_MAX, MOVED_MS, SETTLE_MS } from './timeliness.ts'
import { wasTroubled } from './trouble.ts'

/** Longest time for which a range can have no owner. It bounds the number of occurrences to catch up. */
const AWAY_MS_MAX = 300_000

export const recurrence: MeshChecker = {
  name: 'recurrence',
  check(history, _plan, fail) {
    const { tasks } = history
    if (tasks === undefined) return
    for (const story of tasks.stories.values()) {
      if (story.loose || story.parent !== undefined) continue
      const found =
        invented(history, tasks, story) ?? missed(history, tasks, story) ?? tooMany(history, tasks, story)
      if (found !== undefined) fail(`${found}\n${told(history, story)}`)
    }
  },
}

/** Reports a scheduled run whose time is not an occurrence in any calendar. */
function invented(history: MeshHistory, tasks: TaskHistory, story: MeshStory): string | undefined {
  const specs = story.ops.flatMap(op => (op.spec === undefined ? [] : [{ ...op.spec, op }]))
  if (!specs.some(({ schedule }) => schedule.kind !== 'at')) return undefined
  const upTo = latestWall(tasks, history.endedAt) + MOVED_MS
  const known = new Set<number>()
  for (const { schedule, madeAtWall, op } of specs) {
    if (schedule.kind === 'at') {
      known.add(schedule.at)
      continue
    }
    // A replacement schedule starts at the current time on either the caller's or the owner's clock.
    const { outcome, sentAt, ackAt = history.endedAt } = op
    const actedAtWall = outcome === 'created' ? madeAtWall : tasks.lowestWall(sentAt, ackAt)
    const since = Math.min(madeAtWall, actedAtWall)
    for (const instant of new Calendars(tasks, schedule, since, upTo).all) known.add(instant)
  }
  // A replacement schedule shifts an occurrence that would collide with an existing run.
  const moved = specs.length > 1 ? MOVED_MS : 0
  for (const [runId, [first]] of runsOf(story)) {
    const { instant } = first as Attempt
    if (isByHand(history, tasks, story, runId, instant)) continue
    let isKnown = false
    for (let by = 0; by <= moved; by++) isKnown ||= known.has(instant - by)
    if (!isKnown)
      return `${runId} is at none of the instants of its schedule ${JSON.stringify(specs.at(-1)?.schedule)}`
  }
  return undefined
}

/** Reports an occurrence of the final schedule that never ran. */
function missed(history: MeshHistory, tasks: TaskHistory, story: MeshStory): string | undefined {
  const holding = recurringOf(history, story)
  if (holding === undefined) return undefined
  const { op, ackAt, resumedAt, isPaused, schedule } = holding
  if (isPaused) return undefined
  const until = history.endedAt - TAIL_MS
  // With `max`, the expected occurrences depend on how many were skipped during faults.
  if (schedule.max !== undefined && wasTroubled(history, op.sentAt - SETTLE_MS, until)) return undefined
  // Runs of an earlier definition also count towards `max`.
  if (schedule.max !== undefined && story.ops.find(({ method }) => method === 'schedule') !== op)
    return undefined
  const from = Math.max(ackAt, resumedAt ?? 0) + 1000
  const { policy, madeAtWall } = op.spec as NonNullable<typeof op.spec>
  const { kind, max } = policy.misfire
  const calendars = new Calendars(tasks, schedule, madeAtWall, tasks.wallOffset + until)
  // The number of earlier runs depends on the calendars of the owners.
  if (schedule.max !== undefined && !calendars.isOne) return undefined
  const all = calendars.instants
  const ran = new Set<number>()
  for (const attempts of runsOf(story).values())
    if (mayBeOver(history, attempts)) ran.add((attempts[0] as Attempt).instant)
  // An at-most-once run that was claimed and ended as `unknown` counts as executed.
  for (const { instant } of unknownRunsOf(tasks, story).flatMap(id => parseRunId(id) ?? [])) ran.add(instant)
  // A clock that jumps forwards adds to the period that must be caught up.
  const awayMs = AWAY_MS_MAX + Math.max(0, ...tasks.skews.map(({ ms }) => ms))
  // A poison run pauses its task. Occurrences that were still open then may wait too.
  const poison = setAsideRuns(history).filter(({ task }) => task === story.id)
  const pausedFrom = Math.min(...poison.map(({ scheduledAt }) => scheduledAt - TAIL_MS))
  const reached = reachedBefore(history, tasks, story, op, ackAt)
  for (const [at, instant] of all.slice(0, schedule.max).entries()) {
    const due = tasks.atOf(instant)
    if (due < from || instant <= reached) continue
    const isCaughtUp = kind === 'all' && resumedAt === undefined && spanOf(all, at, max) > awayMs
    const isTroubled =
      wasTroubled(history, due - SETTLE_MS, due + LATE_MS_MAX) ||
      wasOverleapt(history, tasks, due, policy.misfire.afterMs)
    if (isTroubled && !isCaughtUp) continue
    let isThere =
      !calendars.isShared(instant) && !isOneMissing(history, tasks, calendars, { instant, from, ran })
    for (let by = 0; by <= MOVED_MS; by++) isThere ||= ran.has(instant + by)
    if (!isThere && instant < pausedFrom) {
      const how = isTroubled ? 'never caught up' : 'passed over'
      return `${story.id} was due at ${seconds(due)}, and that was ${how}; its schedule is ${JSON.stringify(schedule)}`
    }
  }
  return undefined
}

/** Returns the time covered by `count` occurrences from index `at`, extrapolating beyond the end of the list. */
function spanOf(all: readonly number[], at: number, count: number): number {
  const [first = 0, next] = [all[at], all[at + count]]
  if (next !== undefined) return next - first
  const [start = 0, end = 0] = [all[0], all.at(-1)]
  return all.length < 2 ? Number.POSITIVE_INFINITY : (count * (end - start)) / (all.length - 1)
}

/**
 * Returns the latest time that the previous definition had processed. The new definition starts after it. The time can
 * be in the future if a fast clock was corrected.
 */
function reachedBefore(
  history: MeshHistory,
  tasks: TaskHistory,
  { attempts, ops }: MeshStory,
  op: MeshOp,
  ackAt: number,
): number {
  const first = ops.find(({ method }) => method === 'schedule')
  if (first === undefined || first === op) return Number.NEGATIVE_INFINITY
  const shown = tasks.skews.map(({ at, ms }, i) => {
    const until = Math.min(tasks.skewEnd(i) ?? history.endedAt, ackAt)
    const isFast = ms > 0 && at < until && until > first.sentAt
    return isFast ? tasks.wallOffset + until + ms : Number.NEGATIVE_INFINITY
  })
  const before = attempts.filter(({ version, startedAt }) => version !== op && startedAt <= ackAt)
  return Math.max(...shown, ...before.map(({ instant }) => instant))
}

/** For an occurrence on which the hosts' time zone data disagree, whether no alternative ran although one had to. */
function isOneMissing(
  history: MeshHistory,
  tasks: TaskHistory,
  calendars: Calendars,
  {
    instant,
    from,
    ran,
  }: { readonly instant: number; readonly from: number; readonly ran: ReadonlySet<number> },
): boolean {
  const span = calendars.around(instant)
  if (span === undefined || tasks.atOf(span[0]) < from) return false
  const [before, after] = span
  if (wasTroubled(history, tasks.atOf(before) - SETTLE_MS, tasks.atOf(after) + LATE_MS_MAX)) return false
  return ![...ran].some(at => at > before && at < after)
}

/**
 * Whether a fast clock may have skipped the occurrence as a misfire, either when it jumped or when its node acquired a
 * range. The occurrence stays skipped after the clock is corrected.
 */
function wasOverleapt(history: MeshHistory, tasks: TaskHistory, due: number, afterMs: number): boolean {
  return tasks.skews.some(({ at, node, ms }, i) => {
    if (ms < afterMs || at >= due) return false
    const until = tasks.skewEnd(i) ?? history.endedAt
    const begun = history.acting.filter(each => each.acts && each.node === node && each.at < until)
    return [at, ...begun.map(each => each.at)].some(from => from >= at && from < due && due <= from + ms)
  })
}

/**
 * Reports more runs than `max`. Two owners of an at-least-once task may count separately around a crash or partition.
 */
function tooMany(history: MeshHistory, tasks: TaskHistory, story: MeshStory): string | undefined {
  const holding = recurringOf(history, story)
  if (holding === undefined || holding.schedule.max === undefined) return undefined
  const { op, schedule } = holding
  if (guaranteeOf(story) === 'at-least-once') {
    const until = story.attempts.at(-1)?.startedAt ?? op.sentAt
    const hasCrashed = history.ends.some(
      ({ at, isOrderly }) => isOrderly !== true && at >= op.sentAt && at <= until,
    )
    const nodes = story.attempts.map(({ client }) => client)
    if (hasCrashed || reasonForTwo(history, nodes, op.sentAt, until) !== undefined) return undefined
  }
  let count = 0
  for (const [runId, [first]] of runsOf(story)) {
    const { version, instant } = first as Attempt
    // An occurrence that the replaced schedule had reached runs with the new payload, but belongs to the old schedule.
    if (op.outcome === 'replaced' && instant <= tasks.wallOffset + holding.ackAt) continue
    if (version === op && !isByHand(history, tasks, story, runId, instant)) count++
  }
  const { max } = schedule
  return max !== undefined && count > max
    ? `${story.id} has ${count} occurrences, its max is ${max}`
    : undefined
}

function recurringOf(
  history: MeshHistory,
  story: MeshStory,
): (Holding & { readonly schedule: CronSchedule | EverySchedule }) | undefined {
  const holding = holdingOf(history, story)
  if (holding === 'nothing' || holding === 'unknown') return undefined
  const schedule = holding.op.spec?.schedule
  return schedule === undefined || schedule.kind === 'at' ? undefined : { ...holding, schedule }
}
