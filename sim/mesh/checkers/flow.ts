/**
 * Checks the guarantees in docs/guides/{priorities,rate-limiting}.md. An ordered task starts only after its
 * predecessors have completed. No concurrency or rate limit is exceeded. Every task eventually runs.
 *
 * Exceptions: both sides of a partition run at-least-once tasks in their own order. A limit is exceeded only by the
 * runs that a node had in flight when that node died or became unreachable. Each side of a partitioned two-node mesh
 * has the whole limit.
 */

import { rangeOf } from '../../../src/lib/hash.ts'
import type { Rate } from '../../../src/model/task/controls/limits.ts'
import { RANGES } from '../engine-node.ts'
import {
  HANDLER_CONCURRENCY_LIMIT,
  HANDLER_RATE_LIMIT,
  SHARED_RATE_LIMIT,
  TENANT_CONCURRENCY_LIMIT,
} from '../flow/flow-handlers.ts'
import type { FlowHistory, FlowInvocation, FlowTask } from '../flow/flow-history.ts'
import type { MeshHistory } from '../history.ts'
import { formatSeconds, type MeshChecker } from './checker.ts'
import { explainSplitBrain, ownersOf } from './duplicate-causes.ts'
import { linkFaultsOf, wasNodeRunning, wasOverloaded } from './fault-queries.ts'
import { clockCaughtUpAt } from './own-clock.ts'
import { formatTimeline, hasPoisonRun } from './task-log.ts'

/** A task may wait this long behind other runs of its handler. */
const QUEUE_WAIT_MS_MAX = 60_000
/** A handler that started nothing for this long has no backlog. */
const IDLE_MS = 25_000
/** A node without a majority may use its remaining permits for this long. */
const PERMIT_LEASE_MS = 3000
/** A node reports its starts to the limit coordinator within this time. */
const REPORT_DELAY_MS = 500

export const flowControlChecker: MeshChecker = {
  name: 'flow',
  check(history, _plan, fail) {
    const flowHistory = history.tasks?.flow
    if (flowHistory === undefined) return
    for (const tenant of new Set(flowHistory.tasks.map(task => task.tenant))) {
      const tasks = flowHistory.tasks.filter(task => task.handler === 'sequence' && task.tenant === tenant)
      for (const text of orderViolations(history, flowHistory, tasks)) fail(text)
    }
    for (const text of concurrencyViolations(history, flowHistory)) fail(text)
    const { requests } = flowHistory
    const paced = flowHistory.entries.filter(({ handler }) => handler === 'paced')
    for (const text of rateViolations(history, flowHistory, paced, HANDLER_RATE_LIMIT, 'runs started'))
      fail(text)
    for (const text of rateViolations(
      history,
      flowHistory,
      requests,
      SHARED_RATE_LIMIT,
      'units of the shared limit were used',
    ))
      fail(text)
    for (const { story: taskLog, handler } of flowHistory.tasks) {
      const { ackAt = Number.POSITIVE_INFINITY, outcome } = taskLog.ops[0] ?? {}
      const due = Math.max(ackAt, clockCaughtUpAt(history))
      const activeAt = flowHistory.entries.findLast(entry => entry.handler === handler)?.at ?? 0
      const isOverdue =
        due < history.endedAt - QUEUE_WAIT_MS_MAX || Math.max(due, activeAt) < history.endedAt - IDLE_MS
      const mustHaveRun = (outcome === 'created' || outcome === 'exists') && isOverdue
      const entries = flowHistory.entries.filter(({ taskId }) => taskId === taskLog.id)
      if (!mustHaveRun || entries.some(({ isCompleted }) => isCompleted) || hasPoisonRun(history, taskLog))
        continue
      fail(
        `${taskLog.id} of ${handler} was not executed\n${formatFlowTimeline(history, flowHistory, [taskLog.id])}`,
      )
    }
  },
}

function* orderViolations(
  history: MeshHistory,
  flowHistory: FlowHistory,
  tasks: readonly FlowTask[],
): Iterable<string> {
  const entriesOf = (id: string): FlowInvocation[] =>
    flowHistory.entries.filter(({ taskId }) => taskId === id)
  const ends = new Map(
    tasks.map(({ story: { id } }) => {
      const completed = entriesOf(id).filter(({ isCompleted }) => isCompleted)
      return [id, Math.min(...completed.map(({ endedAt }) => endedAt))]
    }),
  )
  for (const [at, { story: taskLog, tenant }] of tasks.entries()) {
    const sentAt = taskLog.ops[0]?.sentAt ?? 0
    for (const entry of entriesOf(taskLog.id)) {
      history.count('attempts in order')
      const before = tasks.slice(0, at).find(({ story: each }) => {
        const { ackAt = Number.POSITIVE_INFINITY, outcome } = each.ops[0] ?? {}
        return outcome === 'created' && ackAt <= sentAt && (ends.get(each.id) as number) > entry.at
      })
      if (before === undefined || hasPoisonRun(history, before.story)) continue
      const id = before.story.id
      const since = before.story.ops[0]?.sentAt ?? 0
      const nodes = [entry, ...entriesOf(id)].map(({ node }) => node)
      const owners = ownersOf(history, rangeOf(id, RANGES), since, entry.at)
      const isStrict = before.story.ops[0]?.spec?.policy.guarantee === 'exactly-once'
      const reason = isStrict
        ? undefined
        : explainSplitBrain(history, [...nodes, ...owners], since, entry.at, [id])
      history.count(`overtaken: ${reason ?? 'no reason'}`)
      if (reason !== undefined) continue
      yield `${taskLog.id} of ${tenant} began at ${formatSeconds(entry.at)} on n${entry.node}, before its predecessor ${id} had completed\n${formatFlowTimeline(history, flowHistory, [id, taskLog.id])}`
    }
  }
}

function* concurrencyViolations(history: MeshHistory, flowHistory: FlowHistory): Iterable<string> {
  const paced = flowHistory.entries.filter(({ handler }) => handler === 'paced')
  for (const [at, entry] of paced.entries()) {
    const others = paced.slice(0, at).filter(({ endedAt, lostAt }) => endedAt > entry.at && lostAt > entry.at)
    const together = [...others, entry].filter(each => countsAgainstLimit(history, each, entry, entry.at))
    const ofTenant = together.filter(({ tenant }) => tenant === entry.tenant)
    history.count('runs under limits')
    if (together.length <= HANDLER_CONCURRENCY_LIMIT && ofTenant.length <= TENANT_CONCURRENCY_LIMIT) continue
    const ids = together.map(({ taskId }) => taskId)
    yield `${together.length} concurrent runs under a limit of ${HANDLER_CONCURRENCY_LIMIT}, ${ofTenant.length} of tenant ${entry.tenant}, at ${formatSeconds(entry.at)}\n${formatFlowTimeline(history, flowHistory, ids)}`
  }
}

function* rateViolations(
  history: MeshHistory,
  flowHistory: FlowHistory,
  starts: readonly FlowInvocation[],
  { max, periodMs }: Rate,
  what: string,
): Iterable<string> {
  for (const [at, entry] of starts.entries()) {
    const recent = starts
      .slice(0, at + 1)
      .filter(
        each =>
          each.at + periodMs > entry.at &&
          countsAgainstLimit(history, each, entry, Math.min(entry.at, each.at + REPORT_DELAY_MS)),
      )
    if (recent.length <= max) continue
    const ids = [...new Set(recent.map(({ taskId }) => taskId))]
    yield `${recent.length} ${what} in the window up to ${formatSeconds(entry.at)}, despite a rate limit of ${max} in ${periodMs} ms\n${formatFlowTimeline(history, flowHistory, ids)}`
  }
}

/** Whether `run` counts against the limit when `next` starts. The nodes of `run` must have stayed reachable up to `until`. */
function countsAgainstLimit(
  history: MeshHistory,
  run: FlowInvocation,
  next: FlowInvocation,
  until: number,
): boolean {
  const nodes = [
    run.node,
    ...ownersOf(history, rangeOf(run.taskId, RANGES), run.at, run.at).filter(node =>
      wasNodeRunning(history, node, run.at - REPORT_DELAY_MS, run.at),
    ),
  ]
  if (
    history.ends.some(({ at, node }) => nodes.includes(node) && at >= run.at - REPORT_DELAY_MS && at <= until)
  )
    return false
  const members = history.views.findLast(({ at, node }) => node === run.node && at <= run.at)?.view.stores
  const isPair = new Set(members?.map(({ node }) => node)).size === 2
  if (isPair && run.node !== next.node && explainSplitBrain(history, nodes, run.at, next.at) !== undefined)
    return false
  // A stalled process starts a run long after it received the permit.
  const wasStalled = history.injectedFaults.some(
    ({ fault, nodes: struck, from, to }) =>
      fault === 'pause' &&
      struck.some(node => nodes.includes(node)) &&
      from <= until &&
      to + REPORT_DELAY_MS >= run.at,
  )
  if (wasStalled || nodes.some(node => wasOverloaded(history, node, run.at, until))) return false
  return !nodes.some(node =>
    linkFaultsOf(history, node).some(
      ({ from, to }) => from <= until && to >= run.at && run.at <= from + PERMIT_LEASE_MS,
    ),
  )
}

function formatFlowTimeline(
  history: MeshHistory,
  { entries, tasks }: FlowHistory,
  ids: readonly string[],
): string {
  const lines = entries
    .filter(({ taskId }) => ids.includes(taskId))
    .flatMap(({ taskId, node, attempt, at, endedAt, isCompleted }) => [
      { at, text: `n${node} invokes ${taskId}, attempt ${attempt}` },
      ...(endedAt === Number.POSITIVE_INFINITY
        ? []
        : [{ at: endedAt, text: `n${node} ${isCompleted ? 'completes' : 'fails in'} ${taskId}` }]),
    ])
  return ids
    .map((id, i) => {
      const taskLog = tasks.find(task => task.story.id === id)?.story
      return taskLog === undefined ? '' : formatTimeline(history, taskLog, i === 0 ? lines : [])
    })
    .join('\n')
}
