/**
 * A repeated cancel of a strict task or run in a mesh. The first one may have been written under a lost epoch, and its end have lost
 * to what another holder wrote of the run (docs/protocols.md, E3): so its `true` is checked before it is given again.
 *
 * The trade: ends are looked for in memory only. A read of the disk would delay the repeated cancels of all tasks, as it is not known
 * of a task without a record whether it was strict.
 */

import type { Lifecycle } from '../runs/lifecycle.ts'
import type { LiveRecord, LiveRun } from '../runs/live-run.ts'
import type { EndedRun } from '../store/history/ended-run.ts'
import type { TaskStore } from '../store/task-store.ts'
import { parseRunId, runIdOf } from '../task/ids.ts'
import { isRunEnd } from '../task/states.ts'
import { epochOf } from '../task/versions.ts'

interface RepeatedCancelParts {
  readonly store: TaskStore<LiveRun>
  readonly lifecycle: Lifecycle
}

/** Cancels a run that is open again. False: the run has ended otherwise. `record`: of a strict task, ended or not; undefined: there is none. */
export function cancelAgain(
  { store, lifecycle }: RepeatedCancelParts,
  { id, madeAt }: { readonly id: string; readonly madeAt: number },
  record: LiveRecord | undefined,
): boolean {
  const taskId = parseRunId(id)?.taskId
  if (taskId === undefined) return !hasCompleted(store, id, madeAt, record)
  const run = record?.runs.find(each => lifecycle.runId(each) === id)
  if (record === undefined || run === undefined) {
    const isIt = ({ life, firstLife, run }: EndedRun) => runIdOf(taskId, life, firstLife, run.instant) === id
    const end = strictEnds(store, taskId).findLast(isIt)
    return end === undefined || end.run.state === 'cancelled'
  }
  if (isRunEnd(run.state)) return run.state === 'cancelled'
  if (!record.gone && record.isOpen(run)) lifecycle.cancelRun(run, 'cancelled')
  return true
}

/** The cancel of a task holds whatever its epoch, but a one-shot may have completed before. A life that began after the call is another task. */
function hasCompleted(store: TaskStore<LiveRun>, id: string, madeAt: number, record?: LiveRecord): boolean {
  const ends = record === undefined ? strictEnds(store, id) : []
  const last = ends.at(-1)
  const life = (record ?? last)?.life
  const definition = (record ?? last?.task)?.definition
  if (life === undefined || life > madeAt || definition?.recurring !== false) return false
  const runs = record?.runs ?? ends.map(({ run }) => run)
  return runs.length > 0 && runs.every(({ state }) => state === 'completed')
}

/** Those that the history has in memory, oldest first. */
function strictEnds(store: TaskStore<LiveRun>, taskId: string): EndedRun[] {
  const { runs } = store.history.keptOf(store.rangeOf(taskId), taskId, [])
  return runs.filter(({ run }) => epochOf(run.fence) > 0)
}
