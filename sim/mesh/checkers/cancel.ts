/**
 * Checks that no run starts after an acknowledged cancellation, and that no run starts if it became due after an
 * acknowledged pause.
 *
 * A `firm` response means that all replicas have the change. Only a partitioned temporary owner with stale data may
 * then start the task. Without `firm`, a new owner may have missed the change. A fault must explain that, and a crash
 * alone does not.
 *
 * Strict tasks have no exemptions. The retry of an already executed call is never an exemption.
 */

import { UNDER_WAY_MS } from '../../checkers/story.ts'
import type { MeshHistory } from '../history.ts'
import type { MeshOp, MeshStory } from '../tasks/mesh-op.ts'
import { type MeshChecker, seconds } from './checker.ts'
import { guaranteeOf, told } from './task-story.ts'
import { mostDown, ranWithin, reasonToRepeat, SEVERAL, wasBusy, wasDeaf, wereSeveralDown } from './trouble.ts'

/**
 * With one replica, a cancellation can be acknowledged while the run is in transit to another node. The abort follows
 * it.
 */
const WAY_MS = 300

export const cancel: MeshChecker = {
  name: 'cancel',
  check(history, plan, fail) {
    for (const story of history.tasks?.stories.values() ?? []) {
      if (story.loose) continue
      for (const [at, op] of story.ops.entries()) {
        const { answer, ackAt, method } = op
        if (ackAt === undefined || op.outcome !== 'done') continue
        const holds = method === 'cancel' ? answer?.cancelled === true : method === 'pause'
        const wayMs = plan.isKeptOnce === true ? WAY_MS : 0
        if (holds) checkStarts(history, story, { op, wayMs }, at, fail)
      }
    }
  },
}

function checkStarts(
  history: MeshHistory,
  story: MeshStory,
  { op, wayMs }: { readonly op: MeshOp; readonly wayMs: number },
  place: number,
  fail: (text: string) => void,
): void {
  const from = (op.ackAt as number) + UNDER_WAY_MS + wayMs
  // A later call may legitimately reactivate the task.
  const later = story.ops.slice(place + 1).find(({ method }) => method !== 'pause')
  const to = Math.min(later?.sentAt ?? Number.POSITIVE_INFINITY, repeatedAt(story, op))
  const isFirm = op.answer?.firm === true
  const isSettled = settledBefore(history, story, op)
  for (const attempt of story.attempts) {
    const { startedAt, client, instant } = attempt
    if (startedAt <= from || startedAt >= to) continue
    // A pause does not affect runs that were due before it.
    if (op.method === 'pause' && (history.tasks?.atOf(instant) ?? 0) <= from) continue
    // The attempt was dispatched earlier and then aborted. An overloaded machine delays both messages.
    if (attempt.abortReason === 'cancelled' && wasBusy(history, client, op.sentAt, startedAt)) continue
    const reason =
      guaranteeOf(story) !== 'at-least-once'
        ? undefined
        : hasNotHeard(history, client, op.ackAt as number, startedAt)
          ? 'cut off'
          : isFirm && isSettled
            ? undefined
            : reasonToRepeat(history, {
                node: client,
                since: op.sentAt,
                settledAt: op.ackAt as number,
                until: startedAt,
              })
    if (reason !== undefined) {
      history.count(`started after a cancel: ${reason}`)
      continue
    }
    return fail(
      `${attempt.runId} started on n${client} at ${seconds(startedAt)}, though a ${isFirm ? 'firm ' : ''}${op.method} was acknowledged at ${seconds(op.ackAt as number)}\n${told(history, story)}`,
    )
  }
}

/**
 * Whether the node is unreachable, or was unreachable at the acknowledgement and several nodes have been down since.
 */
function hasNotHeard(history: MeshHistory, node: number, ackAt: number, at: number): boolean {
  if (wasDeaf(history, node, at)) return true
  return wasDeaf(history, node, ackAt) && mostDown(history, ackAt, at) >= SEVERAL
}

/** When a rejected call was retried and may have had an effect. Nodes do not remember a rejection, so the retry is a new request. */
function repeatedAt(story: MeshStory, op: MeshOp): number {
  let first = Number.POSITIVE_INFINITY
  for (const { method, outcome, sends, answers } of story.ops) {
    if (method === 'pause' || method === 'cancel') continue
    const isRefused = outcome !== undefined && !CARRIED_OUT.includes(outcome)
    for (const { at } of sends.slice(1)) {
      if (at < op.sentAt || at >= first) continue
      const mayAct = answers.some(each => each.at >= at && each.code !== outcome && each.code !== 'NOT_OWNER')
      if (isRefused && mayAct) first = at
    }
  }
  return first
}

const CARRIED_OUT = ['created', 'replaced', 'exists', 'done']

/**
 * Whether no concurrent change can override `op`. Such a change can come from a second owner, or from a node that
 * accepted a call without a quorum and is now down.
 */
function settledBefore(history: MeshHistory, story: MeshStory, op: MeshOp): boolean {
  const first = story.ops[0] as MeshOp
  const sends = story.ops.flatMap(each => (each === op ? [] : each.sends))
  const ackAt = op.ackAt as number
  const isAway = ({ at, node }: MeshOp['sends'][number]): boolean =>
    at <= op.sentAt && wereSeveralDown(history, at) && !ranWithin(history, node, ackAt, ackAt)
  if (sends.some(isAway)) return false
  return story.ops.every(each => !wasDeaf(history, each.answers.at(-1)?.node ?? 0, each.ackAt ?? 0))
    ? !wasDeaf(history, op.answers.at(-1)?.node ?? 0, first.sentAt)
    : false
}
