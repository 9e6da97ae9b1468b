/**
 * Checks that every request eventually gets a response and takes effect once, however often and wherever it is sent. A
 * task that was created once has one generation. A one-off task has one run, plus one per trigger. Only an
 * at-least-once request may execute twice, around a crash, partition or failover.
 */

import { rangeOf } from '../../../src/lib/hash.ts'
import { RANGES } from '../engine-node.ts'
import type { MeshHistory } from '../history.ts'
import type { MeshOp, MeshTaskLog } from '../tasks/mesh-op.ts'
import type { MeshChecker } from './checker.ts'
import { explainIgnoredChange, ownersOf, wasWronglyDeclaredAway } from './duplicate-causes.ts'
import { wasIsolatedSinceStart, wasPaused, wereSeparated, wereSeveralDown } from './fault-queries.ts'
import { formatTimeline, guaranteeOf } from './task-log.ts'

export const requestsChecker: MeshChecker = {
  name: 'requests',
  check(history, _plan, fail) {
    for (const taskLog of history.tasks?.stories.values() ?? []) {
      const open = taskLog.ops.find(({ ackAt }) => ackAt === undefined)
      if (open !== undefined)
        fail(
          `${open.method} ${taskLog.id} n=${open.n} was never answered\n${formatTimeline(history, taskLog)}`,
          'liveness',
        )
      const [creation, ...more] = taskLog.ops.filter(({ method }) => method === 'schedule')
      if (
        more.length > 0 ||
        taskLog.hasConcurrentCalls ||
        (creation === undefined && taskLog.parent === undefined)
      )
        continue
      const isStrict = guaranteeOf(taskLog) !== 'at-least-once'
      const generations = new Set(taskLog.attempts.map(({ life }) => life))
      if (generations.size > 1) {
        // Two owners may have executed the request independently, and assigned different generation numbers. Both treat
        // theirs as the first generation, so the run IDs must still be equal. That is checked below.
        const reason = isStrict ? undefined : creation && explainDoubleCreation(history, taskLog, creation)
        if (reason === undefined) {
          fail(
            `${taskLog.id} was created once, but has ${generations.size} generations\n${formatTimeline(history, taskLog)}`,
          )
          continue
        }
        history.count(`created on two sides: ${reason}`)
      }
      if (creation !== undefined && creation.spec?.schedule.kind !== 'at') continue
      const runs = new Set(taskLog.attempts.map(({ runId }) => runId))
      const triggers = taskLog.ops.filter(({ method }) => method === 'trigger')
      if (runs.size <= 1 + triggers.length) continue
      const reason = triggers.map(op => explainDoubleExecution(history, op)).find(each => each !== undefined)
      if (!isStrict && reason !== undefined && mayHaveTriggeredTwice(history, taskLog))
        history.count(`runs by hand made twice: ${reason}`)
      else {
        fail(
          `${taskLog.id} was created once and triggered ${triggers.length} times, and has ${runs.size} runs\n${formatTimeline(history, taskLog)}`,
        )
      }
    }
  },
}

function explainDoubleCreation(history: MeshHistory, taskLog: MeshTaskLog, op: MeshOp): string | undefined {
  const { sentAt, ackAt = history.endedAt } = op
  const isSingleNode = everyNode(history).length === 1
  if (isSingleNode && crashedDuringCall(history, op)) return 'the only node died'
  const owners = executorsOf(history, op, sentAt, ackAt)
  if (wereSeparated(history, owners, owners, sentAt, ackAt)) return 'partition'
  if (owners.some(node => wasPaused(history, node, sentAt, ackAt))) return 'pause'
  if (lostOnlyCopy(history, taskLog, sentAt, ackAt)) return 'the only copy was lost'
  const apart = explainRepeatedCreation(history, op, secondGenerationStartAt(taskLog))
  if (apart !== undefined) return apart
  // Clogged links act like a partition once a running node that has received the call is declared unreachable.
  if (history.alarms.some(alarm => wasWronglyDeclaredAway(history, alarm, owners, sentAt, ackAt)))
    return 'failover'
  return wereSeveralDown(history, sentAt, ackAt, rangeOf(taskLog.id, RANGES)) ? 'several down' : undefined
}

/** Whether an isolated node created and started the task, and lost its disk before the call was acknowledged. */
function lostOnlyCopy(
  history: MeshHistory,
  { attempts }: MeshTaskLog,
  sentAt: number,
  ackAt: number,
): boolean {
  const [first] = attempts
  return history.injectedFaults.some(
    ({ fault, nodes, from, to }) =>
      fault === 'lone-wipe' &&
      first !== undefined &&
      nodes.includes(first.client) &&
      from <= sentAt &&
      first.startedAt <= to &&
      to <= ackAt,
  )
}

/** Returns the nodes that may have executed the call in the interval. A routed call is forwarded to an owner. */
function executorsOf(history: MeshHistory, op: MeshOp, since: number, until: number): number[] {
  return op.isRouted
    ? ownersOf(history, rangeOf(op.story.id, RANGES), since, until)
    : op.sends.flatMap(({ at, node }) => (at >= since && at <= until ? node : []))
}

/**
 * A caller can repeat a call after its acknowledgement. The repeat can reach a second owner during a partition, or if
 * the first owner is suspended (docs/reference/edge-cases.md, "What if a repeated call reaches two different owners?").
 * A repeat explains the second generation only if it came first, and if its receiver may have had a write quorum.
 */
function explainRepeatedCreation(
  history: MeshHistory,
  op: MeshOp,
  secondGenerationAt: number,
): string | undefined {
  const { sends, answers, ackAt = history.endedAt } = op
  const firstOwners = executorsOf(history, op, op.sentAt, ackAt)
  for (const { at: sentAt, node } of sends) {
    if (sentAt <= ackAt || sentAt > secondGenerationAt || wasIsolatedSinceStart(history, node, sentAt))
      continue
    const answer = answers.find(each => each.node === node && each.at >= sentAt)
    const until = Math.min(answer?.at ?? secondGenerationAt, secondGenerationAt)
    if (wereSeparated(history, firstOwners, executorsOf(history, op, sentAt, until), sentAt, until))
      return 'partition'
    if (firstOwners.some(owner => wasPaused(history, owner, sentAt, until))) return 'pause'
  }
  return undefined
}

/** Returns when the first attempt of the task's second generation started. */
function secondGenerationStartAt({ attempts }: MeshTaskLog): number {
  return attempts.find(({ life }) => life !== attempts[0]?.life)?.startedAt ?? Number.POSITIVE_INFINITY
}

/** Whether a trigger may have reached several nodes or a process that died, so that its retry was not recognized. */
function mayHaveTriggeredTwice(history: MeshHistory, taskLog: MeshTaskLog): boolean {
  return taskLog.ops.some(
    op =>
      op.method === 'trigger' &&
      (op.isRouted || crashedDuringCall(history, op) || new Set(op.answers.map(({ node }) => node)).size > 1),
  )
}

/** Whether the first node that received the call crashed before the acknowledgement. */
function crashedDuringCall(
  { injectedFaults: strikes, endedAt }: MeshHistory,
  { sends, sentAt, ackAt = endedAt }: MeshOp,
): boolean {
  return strikes.some(
    ({ fault, nodes, from, to }) =>
      CRASH_FAULTS.includes(fault) && nodes.includes(sends[0]?.node ?? -1) && to >= sentAt && from <= ackAt,
  )
}

const CRASH_FAULTS: readonly string[] = ['crash', 'power-cut', 'failed-sync']

/** Returns the fault that explains why two nodes may have executed the call, or undefined. */
function explainDoubleExecution(history: MeshHistory, op: MeshOp): string | undefined {
  const { story, sends, sentAt: since, ackAt: settledAt = history.endedAt } = op
  const until = Math.max(settledAt, op.answers.at(-1)?.at ?? 0)
  const acting = executorsOf(history, op, since, until)
  const origin = sends[0]?.node ?? 0
  return explainIgnoredChange(history, { task: story.id, origin, since, settledAt, acting, until })
}

function everyNode({ starts }: MeshHistory): number[] {
  return [...new Set(starts.map(({ node }) => node))]
}
