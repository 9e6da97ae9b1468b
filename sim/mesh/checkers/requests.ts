/**
 * Checks that every request eventually gets a response and takes effect once, however often and wherever it is sent. A
 * task that was created once has one generation. A one-off task has one run, plus one per trigger. Only an
 * at-least-once request may execute twice, around a crash, partition or failover.
 */

import type { MeshHistory } from '../history.ts'
import type { MeshOp, MeshStory } from '../tasks/mesh-op.ts'
import type { MeshChecker } from './checker.ts'
import { isMistaken } from './repetition.ts'
import { guaranteeOf, told } from './task-story.ts'
import { mostDown, reasonToBeApart, reasonToRepeat, SEVERAL } from './trouble.ts'

export const requests: MeshChecker = {
  name: 'requests',
  check(history, _plan, fail) {
    for (const story of history.tasks?.stories.values() ?? []) {
      const open = story.ops.find(({ ackAt }) => ackAt === undefined)
      if (open !== undefined)
        fail(`${open.method} ${story.id} n=${open.n} was never answered\n${told(history, story)}`, 'liveness')
      const [made, ...more] = story.ops.filter(({ method }) => method === 'schedule')
      if (more.length > 0 || story.loose || (made === undefined && story.parent === undefined)) continue
      const isStrict = guaranteeOf(story) !== 'at-least-once'
      const lives = new Set(story.attempts.map(({ life }) => life))
      if (lives.size > 1) {
        // Two owners may have executed the request independently, and assigned different generation numbers. Both treat
        // theirs as the first generation, so the run IDs must still be equal. That is checked below.
        const reason = isStrict ? undefined : made && reasonToForget(history, made)
        if (reason === undefined) {
          fail(`${story.id} was created once, and has lived ${lives.size} times\n${told(history, story)}`)
          continue
        }
        history.count(`created on two sides: ${reason}`)
      }
      if (made !== undefined && made.spec?.schedule.kind !== 'at') continue
      const runs = new Set(story.attempts.map(({ runId }) => runId))
      const triggers = story.ops.filter(({ method }) => method === 'trigger')
      if (runs.size <= 1 + triggers.length) continue
      const reason = triggers.map(op => repeated(history, op)).find(each => each !== undefined)
      if (!isStrict && reason !== undefined && wasRepeated(history, story))
        history.count(`runs by hand made twice: ${reason}`)
      else {
        fail(
          `${story.id} was created once and triggered ${triggers.length} times, and has ${runs.size} runs\n${told(history, story)}`,
        )
      }
    }
  },
}

function reasonToForget(history: MeshHistory, op: MeshOp): string | undefined {
  const { sentAt, ackAt = history.endedAt } = op
  const isAlone = everyNode(history).length === 1
  if (isAlone && hasDiedWith(history, op)) return 'the only node died'
  const apart = reasonToBeApart(history, sentAt, ackAt)
  if (apart !== undefined) return apart
  // Clogged links act like a partition once a running node that has received the call is declared unreachable.
  const receivers = op.isRouted ? everyNode(history) : op.sends.map(({ node }) => node)
  if (history.alarms.some(alarm => isMistaken(history, alarm, receivers, sentAt, ackAt))) return 'failover'
  return mostDown(history, sentAt, ackAt) >= SEVERAL ? 'several down' : undefined
}

/** Whether a trigger may have reached several nodes or a process that died, so that its retry was not recognized. */
function wasRepeated(history: MeshHistory, story: MeshStory): boolean {
  return story.ops.some(
    op =>
      op.method === 'trigger' &&
      (op.isRouted || hasDiedWith(history, op) || new Set(op.answers.map(({ node }) => node)).size > 1),
  )
}

/** Whether the first node that received the call crashed before the acknowledgement. */
function hasDiedWith({ strikes, endedAt }: MeshHistory, { sends, sentAt, ackAt = endedAt }: MeshOp): boolean {
  return strikes.some(
    ({ fault, nodes, from, to }) =>
      DEATHS.includes(fault) && nodes.includes(sends[0]?.node ?? -1) && to >= sentAt && from <= ackAt,
  )
}

const DEATHS: readonly string[] = ['crash', 'power-cut', 'failed-sync']

/** Returns the fault that explains why two nodes may have executed the call, or undefined. */
function repeated(history: MeshHistory, op: MeshOp): string | undefined {
  const until = op.ackAt ?? history.endedAt
  const nodes = op.isRouted ? everyNode(history) : [op.answers[0]?.node ?? 0]
  return nodes
    .map(node => reasonToRepeat(history, { node, since: op.sentAt, settledAt: until, until }))
    .find(each => each !== undefined)
}

function everyNode({ starts }: MeshHistory): number[] {
  return [...new Set(starts.map(({ node }) => node))]
}
