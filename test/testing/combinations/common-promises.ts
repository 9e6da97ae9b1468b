/** The promises that hold with any options. They include those of the `name` and `payload` options. */

import {
  all,
  CRASH,
  FREEZE,
  type History,
  isWithin,
  RETRY_AFTER,
  SLACK,
  successive,
  TASK_PAUSE,
  taskOf,
} from './history.ts'
import { DROPPING, isLabelled } from './task-samples.ts'

export const COMMON_PROMISES: ReadonlyArray<(history: History) => unknown> = [
  h => all([h.attempts.length], 'the handler is called', count => count > 0),
  h =>
    all(h.attempts, 'a run has the payload of a call for its task', ({ run, job, edit }) =>
      h.calls.some(call => call.id === taskOf(run) && call.job === job && call.edit === edit),
    ),
  h => all(h.attempts, 'no run starts early', ({ at, due }) => at >= due - 0.001),
  h => all(h.attempts, 'no run starts during a freeze', ({ at }) => !isWithin(at, FREEZE)),
  h =>
    all(
      h.attempts,
      'a paused task has no occurrences',
      ({ job, due }) => !h.isRecurring || h.has('max', 'when') || job !== 2 || !isWithin(due, TASK_PAUSE),
    ),
  h =>
    all(
      successive(h.attempts, each => each.run.id),
      'only a crash repeats a completed run',
      // A run of a batch completes only when the whole batch returns, so it can still time out.
      ([a]) =>
        a.outcome !== 'done' ||
        (h.has('batch') && a.run.signal.aborted) ||
        Math.abs(a.end - CRASH[0]) < SLACK,
    ),
  pausesAfterRateLimit,
  losesNoWork,
]

function pausesAfterRateLimit(h: History): void {
  const limited = h.attempts.find(each => each.outcome === 'limited')
  if (limited === undefined) return
  const isPerTenant = h.has('limit.per:rate', 'limit.per:concurrency')
  const concerned = h.attempts.filter(({ run }) => !isPerTenant || run.tenant === limited.run.tenant)
  // A batch handler reports its errors when the whole batch returns.
  const reportedAt = Math.max(
    ...h.attempts.filter(({ batch }) => batch === limited.batch).map(({ end }) => end),
  )
  const pause = [reportedAt, Math.min(reportedAt + RETRY_AFTER, CRASH[0])] as const
  all(concerned, 'no run starts during the pause after a 429', ({ at }) => !isWithin(at, pause))
}

async function losesNoWork(h: History): Promise<void> {
  const isBlocked = (job: number): boolean =>
    h.has('label') &&
    (isLabelled(job) || (h.has('inOrder') && h.calls.some(call => call.job < job && isLabelled(call.job))))
  const accepted = h.calls.filter(({ job, status }) => status !== 'full' && !isBlocked(job))
  if (h.isRecurring)
    return all(
      accepted,
      'a schedule continues after a crash',
      ({ job }) =>
        h.has('max', 'dst', 'end') || h.attempts.some(each => each.job === job && each.at > CRASH[1]),
    )
  const undone = accepted.filter(
    ({ job }) => !h.attempts.some(each => each.job === job && each.outcome === 'done'),
  )
  all(undone, 'every task completes', () => h.has(...DROPPING))
  for (const { id } of undone)
    all([await h.mesh.node.runs(id)], 'a dropped run is reported', runs =>
      runs.some(({ state }) => ['missed', 'failed', 'unknown'].includes(state)),
    )
}
