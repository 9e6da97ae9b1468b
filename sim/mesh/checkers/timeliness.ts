/**
 * Checks that no run starts before some node's clock has reached its due time, and that runs start promptly when there
 * are no faults.
 */

import { runsOf } from '../../checkers/story.ts'
import type { Attempt } from '../../history.ts'
import type { MeshHistory } from '../history.ts'
import type { MeshStory } from '../tasks/mesh-op.ts'
import type { TaskHistory } from '../tasks/task-history.ts'
import { type MeshChecker, seconds } from './checker.ts'
import { told } from './task-story.ts'
import { wasTroubled } from './trouble.ts'

/** Maximum start delay without faults. Tasks have a precision of one second. */
export const LATE_MS_MAX = 1500
/** Lateness is not checked for this long after a fault, because a takeover may wait for unresponsive nodes. */
export const SETTLE_MS = 30_000
/** Maximum shift of a run's timestamp to avoid a collision with another run, after a trigger or replacement. */
export const MOVED_MS = 5

export const timeliness: MeshChecker = {
  name: 'timeliness',
  check(history, _plan, fail) {
    const { tasks } = history
    if (tasks === undefined) return
    for (const story of tasks.stories.values()) {
      const early = earlyStart(tasks, story)
      const found = early ?? lateStart(history, tasks, story)
      if (found !== undefined)
        fail(`${found}\n${told(history, story)}`, early === undefined ? 'liveness' : 'safety')
    }
  },
}

function earlyStart(tasks: TaskHistory, story: MeshStory): string | undefined {
  const grace = story.ops.length > 1 ? MOVED_MS : 0
  for (const { runId, instant, client, startedAt } of story.attempts) {
    const wall = Math.floor(latestShown(tasks, startedAt))
    if (instant > wall + grace)
      return `${runId} started on n${client} at ${seconds(startedAt)}, ${instant - wall} ms before its instant`
  }
  return undefined
}

/** The latest time that any clock has shown until `at`. A run that became due by a fast clock stays due. */
function latestShown(tasks: TaskHistory, at: number): number {
  const shown = tasks.skews.map((skew, i) =>
    skew.at > at ? at : Math.min(tasks.skewEnd(i) ?? at, at) + skew.ms,
  )
  return tasks.wallOffset + Math.max(at, ...shown)
}

function lateStart(history: MeshHistory, tasks: TaskHistory, story: MeshStory): string | undefined {
  // A resume or manual retry legitimately starts a run long after its due time.
  if (story.loose || story.ops.some(({ method }) => method !== 'schedule' && method !== 'trigger'))
    return undefined
  for (const [runId, attempts] of runsOf(story)) {
    const first = attempts[0] as Attempt
    const due = Math.max(tasks.atOf(first.instant), madeAt(story, first))
    const late = first.startedAt - due
    if (late <= 0 || wasTroubled(history, due - SETTLE_MS, first.startedAt)) continue
    history.most('lateness max, ms', Math.ceil(late))
    if (late > LATE_MS_MAX)
      return `${runId} started ${late.toFixed(0)} ms late, and nothing was the matter for long`
  }
  return undefined
}

/** Returns the latest time at which the mesh may have learned of the run. */
function madeAt(story: MeshStory, first: Attempt): number {
  if (story.parent !== undefined) {
    const ends = story.parent.attempts.map(({ endedAt }) => endedAt ?? 0)
    return Math.max(...ends)
  }
  const known = story.ops.flatMap(({ ackAt, sends }) => [ackAt ?? 0, ...sends.map(({ at }) => at)])
  return Math.max(0, ...known.filter(at => at <= first.startedAt))
}
