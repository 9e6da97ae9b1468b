/** Checks the responses and final states of the decision workload's edited tasks, coalesced keys and probes. */

import { isDeepStrictEqual } from 'node:util'
import { parseRunId } from '../../../src/model/task/ids/ids.ts'
import { newTaskLog } from '../../history.ts'
import type { Reply } from '../audit/audit-history.ts'
import type { CoalescedKey, EditedTask, TaskCalls } from '../decisions/decision-history.ts'
import { stateOfView } from '../decisions/edits.ts'
import type { MeshHistory } from '../history.ts'
import type { MeshPlan } from '../planner.ts'
import { formatSeconds, type MeshChecker } from './checker.ts'
import { wasOverloaded, wasPaused } from './fault-queries.ts'
import {
  hadFault,
  mayBothSidesHaveDecided,
  mayHaveSplitBrain,
  nodesOfTask,
  type TaskScope,
} from './task-faults.ts'
import { formatTimeline, mayBeDelayedByClockReset, replyLines, type TimelineEntry } from './task-log.ts'

/** Without a fault, an acknowledged creation reaches its last replica within this time. */
const REPLICATION_MS = 1000

/**
 * The last acknowledged pause, resume, cancellation, skip and replacement hold, whichever side executed them.
 *
 * Exception: only clocks can order the calls of two separated owners, so a wrong clock can reverse those calls.
 */
export const finalStateChecker: MeshChecker = {
  name: 'final-state',
  check(history, plan, fail) {
    for (const task of history.tasks?.decisions?.edited ?? []) {
      const hadTwoOwners = mayHaveHadTwoOwners(history, plan, task, [])
      const nodes = nodesOfTask(history, scopeOfCalls(task, []), task.calls[0]?.sentAt ?? 0, task.progressAt)
      const hadWrongClock = history.tasks?.skews.some(
        ({ at, node }) => at <= task.progressAt && nodes.includes(node),
      )
      if (task.guarantee === 'at-least-once' && hadTwoOwners && hadWrongClock) continue
      history.count('final states')
      for (const { node, error, value = null } of task.finalReads) {
        const state = stateOfView(value)
        if (error !== undefined)
          fail(describeCalls(history, task, `n${node} answers task() with ${error}`), 'liveness')
        else if (!task.expected.some(each => isDeepStrictEqual(each, state))) {
          const expected = task.expected.map(each => JSON.stringify(each)).join(' or ')
          fail(describeCalls(history, task, `the task is ${JSON.stringify(state)} instead of ${expected}`))
        }
      }
    }
  },
}

/**
 * No node denies that an acknowledged, open task exists.
 *
 * Exception: if both sides decide, neither side can know the tasks that the other side has created.
 */
export const existenceChecker: MeshChecker = {
  name: 'existence',
  check(history, plan, fail) {
    for (const task of history.tasks?.decisions?.edited ?? []) {
      const denial = denialsOf(task).find(({ sentAt, at, node }) => {
        const scope = scopeOfCalls(task, [{ node }])
        const creation = task.calls.findLast(
          (call, index) => call.sentAt <= sentAt && (task.calls[index - 1]?.method ?? 'cancel') === 'cancel',
        )
        const createdAt = creation?.replies.find(({ error }) => error === undefined)?.at ?? at
        const mayBeUnknown =
          hadFault(history, scope, createdAt, createdAt + REPLICATION_MS) &&
          mayBothSidesHaveDecided(history, plan, scope, sentAt, at)
        return !mayBeUnknown
      })
      if (denial === undefined) continue
      const { node, at, error, value } = denial
      const text = `n${node} answers ${error ?? value} for the open task`
      fail(describeCalls(history, task, `${text} at ${formatSeconds(at)}`, [{ at, text }]))
    }
  },
}

function denialsOf({ calls, reads }: EditedTask): Reply[] {
  const ofCalls = calls.flatMap(({ method, replies }) => {
    // A repetition after the acknowledgement may find the task cancelled.
    const ackAt = replies.find(({ error }) => error === undefined)?.at ?? Number.POSITIVE_INFINITY
    // A node remembers its response to a request, so only the first denial counts.
    const isDenial = ({ error, value }: Reply): boolean =>
      error === 'NOT_FOUND' || (method === 'cancel' && value === false)
    return replies.find(reply => reply.at <= ackAt && isDenial(reply)) ?? []
  })
  return [...ofCalls, ...reads.filter(({ value }) => value === null)]
}

/**
 * No two runs of a debounced or throttled key receive the same payload, and the last acknowledged payload runs.
 *
 * Exception: two separated owners of an at-least-once key can each give a payload its own run.
 */
export const coalescingChecker: MeshChecker = {
  name: 'coalescing',
  check(history, plan, fail) {
    for (const key of history.tasks?.decisions?.keys ?? []) {
      const id = parseRunId(key.starts[0]?.runId ?? '')?.taskId ?? key.id
      const hadTwoOwners = mayHaveHadTwoOwners(history, plan, { ...key, id }, key.starts)
      const mayRepeat = key.guarantee === 'at-least-once' && hadTwoOwners
      const violation = (mayRepeat ? undefined : findRepeatedPayload(key)) ?? findLostPayload(history, key)
      history.count('coalesced runs', key.starts.length)
      if (violation === undefined) continue
      const starts = key.starts.map(({ at, node, runId, index }) => ({
        at,
        text: `${runId} starts on n${node} with payload ${index}`,
      }))
      fail(describeCalls(history, key, violation, starts))
    }
  },
}

function findRepeatedPayload({ starts }: CoalescedKey): string | undefined {
  const repeat = starts.find(({ index, runId }) =>
    starts.some(each => each.index === index && each.runId !== runId),
  )
  return repeat && `two runs received payload ${repeat.index}`
}

function findLostPayload(history: MeshHistory, key: CoalescedKey): string | undefined {
  const { calls, starts, progressAt } = key
  const last = calls.findLastIndex(({ replies }) => replies.some(({ error }) => error === undefined))
  const isLost = last >= 0 && starts.every(({ index }) => index < last)
  return isLost && !mayBeDelayedByClockReset(history, [scopeOfCalls(key, starts)], progressAt)
    ? `payload ${last} never ran`
    : undefined
}

/** A node that keeps running responds to every call before the probe's timeout, with a result or an error. */
export const deadlineChecker: MeshChecker = {
  name: 'deadlines',
  check(history, _plan, fail) {
    for (const { id, method, node, sentAt, at, error } of history.tasks?.decisions?.probes ?? []) {
      if (error !== 'ABORTED') continue
      const hasExited = history.ends.some(end => end.node === node && end.at >= sentAt && end.at <= at)
      if (hasExited || wasPaused(history, node, sentAt, at) || wasOverloaded(history, node, sentAt, at))
        continue
      const lines = [
        { at: sentAt, text: 'the call is sent' },
        { at, text: 'the caller gives up' },
      ]
      fail(
        `n${node} has not answered ${method}() of ${id} in ${formatSeconds(at - sentAt)}\n${formatTimeline(history, newTaskLog(id), lines)}`,
        'liveness',
      )
    }
  },
}

/** Covers the time from the first call about the task to the last response. */
function mayHaveHadTwoOwners(
  history: MeshHistory,
  plan: MeshPlan,
  task: TaskCalls,
  starts: CoalescedKey['starts'],
): boolean {
  const scope = scopeOfCalls(task, starts)
  const span = [task.calls[0]?.sentAt ?? task.progressAt, task.progressAt] as const
  return mayHaveSplitBrain(history, scope, ...span) || mayBothSidesHaveDecided(history, plan, scope, ...span)
}

/** The participants are the nodes of the task's calls and of `events`. */
export function scopeOfCalls(
  { id, guarantee, calls }: TaskCalls,
  events: ReadonlyArray<{ readonly node: number }>,
): TaskScope {
  const participants = [...calls.flatMap(({ replies }) => replies), ...events].map(({ node }) => node)
  return { id, participants, isStrict: guarantee !== 'at-least-once' }
}

/** Formats a violation with the timeline of the task's calls. */
export function describeCalls(
  history: MeshHistory,
  { id, guarantee, calls }: TaskCalls,
  violation: string,
  extraLines: readonly TimelineEntry[] = [],
): string {
  return `${id} (${guarantee}): ${violation}\n${formatTimeline(history, newTaskLog(id), [...replyLines(calls), ...extraLines])}`
}
