/**
 * Checks that no run starts after an acknowledged cancellation, and that no run starts if it became due after an
 * acknowledged pause.
 *
 * A `firm` response means that all replicas have the change. Only a partitioned temporary owner with stale data may
 * then start the task. Without `firm`, a new owner may have missed the change. A fault must explain that, and a crash
 * alone does not.
 *
 * A single partition explains nothing about a call that the majority has executed during it, because the minority starts
 * no run until it has caught up.
 *
 * Strict tasks have no exemptions. The retry of an already executed call is never an exemption.
 */

import { rangeOf } from '../../../src/lib/hash.ts'
import { IN_FLIGHT_MS } from '../../checkers/task-log.ts'
import type { Attempt } from '../../history.ts'
import { RANGES } from '../engine-node.ts'
import type { MeshHistory } from '../history.ts'
import type { MeshPlan } from '../planner.ts'
import type { MeshOp, MeshTaskLog } from '../tasks/mesh-op.ts'
import { formatSeconds, type MeshChecker } from './checker.ts'
import { explainIgnoredChange, possibleDispatchers } from './duplicate-causes.ts'
import {
  linkFaultsOf,
  overlaps,
  wasNodeRunning,
  wasOverloaded,
  wasPartitionedOrPaused,
  wasPaused,
  wereSeveralDown,
} from './fault-queries.ts'
import { noticedSplits } from './majority.ts'
import { formatTimeline, guaranteeOf } from './task-log.ts'

/**
 * Extra time in which a cancelled run may still start if ranges have only one replica. The cancellation can then be
 * acknowledged while the run is in transit to another node.
 */
const DISPATCH_TRANSIT_MS = 300

export const cancelChecker: MeshChecker = {
  name: 'cancel',
  check(history, plan, fail) {
    for (const taskLog of history.tasks?.stories.values() ?? []) {
      for (const [at, op] of taskLog.ops.entries()) {
        const { answer, ackAt, method } = op
        if (ackAt === undefined || op.outcome !== 'done') continue
        const tookEffect = method === 'cancel' ? answer?.cancelled === true : method === 'pause'
        const wayMs = plan.isKeptOnce === true ? DISPATCH_TRANSIT_MS : 0
        if (tookEffect) checkNoStartsAfterCall(history, taskLog, { op, wayMs, plan }, at, fail)
      }
    }
  },
}

function checkNoStartsAfterCall(
  history: MeshHistory,
  taskLog: MeshTaskLog,
  { op, wayMs, plan }: { readonly op: MeshOp; readonly wayMs: number; readonly plan: MeshPlan },
  opIndex: number,
  fail: (text: string) => void,
): void {
  const from = (op.ackAt as number) + IN_FLIGHT_MS + wayMs
  // A later call may legitimately reactivate the task.
  const later = taskLog.ops.slice(opIndex + 1).find(({ method }) => method !== 'pause')
  const to = Math.min(later?.sentAt ?? Number.POSITIVE_INFINITY, rejectedCallRetriedAt(taskLog, op))
  const isFirm = op.answer?.firm === true
  const isSettled = hasNoConcurrentChange(history, taskLog, op)
  for (const attempt of taskLog.attempts) {
    const { startedAt, client, instant } = attempt
    if (startedAt <= from || startedAt >= to) continue
    // A pause does not affect runs that were due before it.
    if (op.method === 'pause' && (history.tasks?.toMonotonic(instant) ?? 0) <= from) continue
    // A pause stops only the future occurrences of a recurring task. The run's first start is checked on its own.
    const hasBegun = taskLog.attempts.some(each => each.runId === attempt.runId && each.startedAt < startedAt)
    const isRecurring = (attempt.version?.spec?.schedule.kind ?? 'at') !== 'at'
    if (op.method === 'pause' && isRecurring && hasBegun) continue
    // The attempt was dispatched earlier and then aborted. An overloaded machine delays both messages.
    if (attempt.abortReason === 'cancelled' && wasOverloaded(history, client, op.sentAt, startedAt)) continue
    const reason =
      guaranteeOf(taskLog) !== 'at-least-once' || isDecidedInOnlySplit(history, plan, op, startedAt)
        ? undefined
        : mayHaveMissedChange(history, op, attempt)
          ? 'cut off'
          : isFirm && isSettled
            ? undefined
            : explainIgnoredChange(history, {
                task: taskLog.id,
                origin: op.answers.at(-1)?.node ?? client,
                since: op.sentAt,
                settledAt: op.ackAt as number,
                acting: possibleDispatchers(history, attempt),
                until: startedAt,
              })
    if (reason !== undefined) {
      history.count(`started after a cancel: ${reason}`)
      continue
    }
    return fail(
      `${attempt.runId} started on n${client} at ${formatSeconds(startedAt)}, though a ${isFirm ? 'firm ' : ''}${op.method} was acknowledged at ${formatSeconds(op.ackAt as number)}\n${formatTimeline(history, taskLog)}`,
    )
  }
}

/** Whether the call was executed during a partition that all nodes had noticed, and no other fault has acted since it began. */
function isDecidedInOnlySplit(history: MeshHistory, plan: MeshPlan, op: MeshOp, until: number): boolean {
  return noticedSplits(history, plan).some(
    ({ split, noticedAt }) =>
      op.sentAt > noticedAt &&
      (op.ackAt as number) < split.to &&
      history.injectedFaults.every(each => each === split || !overlaps(each, split.from, until)),
  )
}

/**
 * Whether the attempt's node is unreachable, or was unreachable at the acknowledgement and several replicas have been down
 * since. A partition does not count if the call and the attempt were both on its larger side.
 */
function mayHaveMissedChange(history: MeshHistory, op: MeshOp, attempt: Attempt): boolean {
  const { client, startedAt, story } = attempt
  const ackAt = op.ackAt as number
  const involved = [op.answers.at(-1)?.node ?? client, client, ...possibleDispatchers(history, attempt)]
  const cuts = linkFaultsOf(history, client).filter(
    ({ fault, nodes, others }) =>
      fault !== 'halves' || nodes.length >= others.length || !involved.every(node => others.includes(node)),
  )
  if (
    wasPaused(history, client, startedAt, startedAt) ||
    cuts.some(each => overlaps(each, startedAt, startedAt))
  )
    return true
  return (
    wasPartitionedOrPaused(history, client, ackAt) &&
    wereSeveralDown(history, ackAt, startedAt, rangeOf(story.id, RANGES))
  )
}

/** When a rejected call was retried and may have had an effect. Nodes do not remember a rejection, so the retry is a new request. */
function rejectedCallRetriedAt(taskLog: MeshTaskLog, op: MeshOp): number {
  let first = Number.POSITIVE_INFINITY
  for (const { method, outcome, sends, answers } of taskLog.ops) {
    if (method === 'pause' || method === 'cancel') continue
    const isRejected = outcome !== undefined && !SUCCESS_CODES.includes(outcome)
    for (const { at } of sends.slice(1)) {
      if (at < op.sentAt || at >= first) continue
      const mayAct = answers.some(each => each.at >= at && each.code !== outcome && each.code !== 'NOT_OWNER')
      if (isRejected && mayAct) first = at
    }
  }
  return first
}

const SUCCESS_CODES = ['created', 'replaced', 'exists', 'done']

/**
 * Whether no concurrent change can override `op`. Such a change can come from a second owner, or from a node that
 * accepted a call without a quorum and is now down.
 */
function hasNoConcurrentChange(history: MeshHistory, taskLog: MeshTaskLog, op: MeshOp): boolean {
  const first = taskLog.ops[0] as MeshOp
  const sends = taskLog.ops.flatMap(each => (each === op ? [] : each.sends))
  const ackAt = op.ackAt as number
  const isAway = ({ at, node }: MeshOp['sends'][number]): boolean =>
    at <= op.sentAt &&
    wereSeveralDown(history, at, at, rangeOf(taskLog.id, RANGES)) &&
    !wasNodeRunning(history, node, ackAt, ackAt)
  if (sends.some(isAway)) return false
  return taskLog.ops.every(
    each => !wasPartitionedOrPaused(history, each.answers.at(-1)?.node ?? 0, each.ackAt ?? 0),
  )
    ? !wasPartitionedOrPaused(history, op.answers.at(-1)?.node ?? 0, first.sentAt)
    : false
}
