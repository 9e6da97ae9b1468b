/** The schedules and pauses of an id over time, from the calls about it. Shared by the checkers, some of it with those of meshes. */

import { LATENCY_MS_MAX } from '../channel.ts'
import type { Attempt, History, Op, Spec, Story } from '../history.ts'

/** The time in which a run may reach a handler while a call is answered, or its end reported. */
export const UNDER_WAY_MS = 2 * LATENCY_MS_MAX + 1

/** A schedule and policy, valid from an instant between two bounds to one between two others. */
export interface Version {
  readonly op: Op
  readonly spec: Spec
  readonly sentAt: number
  readonly ackAt: number
  /** The call that ended it, if one did. */
  endedBy: Op | undefined
  /** From the sending of a pause to the answer to its resume (Infinity: never resumed). */
  readonly pauses: Array<{ readonly from: number; to: number }>
}

/** Versions of a story, as far as the effects of its calls are certain; `isWhole`: all of them are. */
export function versionsOf(story: Story): { versions: Version[]; isWhole: boolean } {
  const versions: Version[] = []
  let isWhole = true
  let current: Version | undefined
  let pausedBefore = false
  for (const op of story.ops) {
    if (op.ackAt === undefined || op.unknown) {
      // It may have had its effect, or not: the version before is certain only up to here.
      if (current !== undefined) current.endedBy ??= op
      isWhole = false
      break
    }
    const paused: Version['pauses'][number] | undefined = current?.pauses.at(-1)
    if (op.method === 'schedule' && op.spec !== undefined) {
      if (op.outcome !== 'created' && op.outcome !== 'replaced') continue
      const same = current !== undefined && sameContent(current.spec, op.spec)
      if (current !== undefined) current.endedBy ??= op
      if (same && op.sendCount > 1) {
        isWhole = false // the answer to a repeated request does not distinguish a new life from an existing task
        break
      }
      pausedBefore = paused !== undefined && paused.to === Number.POSITIVE_INFINITY
      current = { op, spec: op.spec, sentAt: op.sentAt, ackAt: op.ackAt, endedBy: undefined, pauses: [] }
      // Whether a replaced task stays paused is not checked here.
      if (pausedBefore) current.pauses.push({ from: op.sentAt, to: Number.POSITIVE_INFINITY })
      versions.push(current)
    } else if (current === undefined) continue
    else if (op.method === 'cancel' && op.outcome === 'done') current.endedBy ??= op
    else if (op.method === 'pause' && op.outcome === 'done') {
      if (paused === undefined || paused.to !== Number.POSITIVE_INFINITY) {
        current.pauses.push({ from: op.sentAt, to: Number.POSITIVE_INFINITY })
      }
    } else if (op.method === 'resume' && op.outcome === 'done' && paused !== undefined) {
      if (paused.to === Number.POSITIVE_INFINITY) paused.to = op.ackAt
    }
  }
  return { versions, isWhole }
}

/** It replaced another schedule: if the request was repeated, only the first answer said so. */
export function mayReplace({ op }: Version): boolean {
  return op.outcome === 'replaced' || op.sendCount > 1
}

/** The attempts of each run, oldest first. */
export function runsOf(story: Story): Map<string, Attempt[]> {
  const inOrder = story.attempts.toSorted((a, b) => a.startedAt - b.startedAt)
  return Map.groupBy(inOrder, ({ runId }) => runId)
}

/**
 * When a run of the task may have been set aside, which pauses a recurring task: the engine ended twice while the run was
 * due, its handler was interrupted, and no attempt was seen after that. Infinity: none was.
 */
export function setAsideAt(history: History, story: Story): number {
  const ends = history.boots.flatMap(({ endedAt }) => endedAt ?? [])
  const found = [...runsOf(story).values()].flatMap(attempts => {
    if (attempts.some(({ end }) => end === 'completed')) return []
    const lost = attempts.find(({ end }) => end === 'killed' || end === 'orphaned')
    if (lost === undefined) return []
    const latestAt = (attempts.at(-1) as Attempt).startedAt
    const dueAt = Math.min(
      lost.receivedAt,
      history.reachedAt(lost.instant, story.ops[0]?.sentAt ?? lost.receivedAt),
    )
    return ends.filter(at => at >= dueAt).find((at, i) => i > 0 && at >= latestAt) ?? []
  })
  return Math.min(...found)
}

/** Runs by hand, as far as they are known; and when others may have been requested. */
export function manualRuns(story: Story): Set<string> {
  const runs = new Set<string>()
  for (const op of story.ops) if (op.method === 'trigger') runs.add(String(op.answer?.run))
  return runs
}

/** True if a trigger without a known first answer could have made this instant. */
export function maybeManual(history: History, story: Story, instant: number): boolean {
  return story.ops.some(
    op =>
      op.method === 'trigger' &&
      (op.answer === undefined || op.sendCount > 1) &&
      instant >= history.wallAt(op.sentAt) - 120_000 &&
      instant <= history.highestWall(op.ackAt ?? history.endedAt) + 5,
  )
}

/** The spec of a run, as its handler or its caller knows it. */
export function specOf(attempt: Attempt): Spec | undefined {
  return attempt.version?.spec ?? attempt.story.parent?.spec
}

/** True if a `retry` call may have restarted a run of the story in [from, to]. */
export function redriven(story: Story, from: number, to: number): boolean {
  return story.ops.some(op => op.method === 'retry' && op.sentAt <= to && (op.ackAt ?? to) >= from)
}

function sameContent(a: Spec, b: Spec): boolean {
  return a.payload === b.payload && JSON.stringify(a.schedule) === JSON.stringify(b.schedule)
}

export function seconds(at: number): string {
  return at.toFixed(3)
}
