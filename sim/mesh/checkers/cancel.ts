/**
 * Nothing starts after an acknowledged cancel, and nothing that is due after an acknowledged pause.
 *
 * If the answer was firm, all stores of the range's lists have the change: only a node that was cut off may still start the
 * task, as a stand-in with an old copy. If it was not firm, a node that takes over may have found too few others that knew
 * of it: that needs a reason in the faults, and a crash alone is none.
 *
 * No fault excuses a strict task. A retry of an earlier call that was executed excuses no task.
 */

import { UNDER_WAY_MS } from '../../checkers/story.ts'
import type { MeshHistory } from '../history.ts'
import type { MeshOp, MeshStory } from '../tasks/mesh-op.ts'
import { type MeshChecker, seconds } from './checker.ts'
import { guaranteeOf, told } from './task-story.ts'
import { mostDown, ranWithin, reasonToRepeat, SEVERAL, wasBusy, wasDeaf, wereSeveralDown } from './trouble.ts'

/** Where no other store has to confirm it, a cancel is answered while the run is on its way to another node; the abort is right behind. */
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
  // A later call may start it again.
  const later = story.ops.slice(place + 1).find(({ method }) => method !== 'pause')
  const to = Math.min(later?.sentAt ?? Number.POSITIVE_INFINITY, repeatedAt(story, op))
  const isFirm = op.answer?.firm === true
  const isSettled = settledBefore(history, story, op)
  for (const attempt of story.attempts) {
    const { startedAt, client, instant } = attempt
    if (startedAt <= from || startedAt >= to) continue
    // A pause does not affect runs that were due before it.
    if (op.method === 'pause' && (history.tasks?.atOf(instant) ?? 0) <= from) continue
    // It had been handed out, and the abort followed: on a busy machine both are late.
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

/** It is or was cut off, and since its return most others were down. */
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
 * It changed the state that all nodes knew: a concurrent change by a second owner may win over it. So may one of a node that
 * was unsure before, as most others were down, and that is down now with its change.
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
