/**
 * The checkers of a lifecycle simulation. They compare the application's own records with the handler calls and the
 * public task list, and read no engine state. They run throughout the simulation, not only at its end.
 */

import type { RunView, TaskView } from '../../src/model/task/views.ts'
import type { ExpectedRun, LifecycleHistory } from './history.ts'

export const FATAL_HANDLER = 'fatal'
/** How long after its due time a run may finish. The slowest handler takes 20 s, and a deploy can restart it. */
const FINISH_MS_MAX = 60_000
/** The same limit after a crash. Runs that were interrupted twice wait a minute, and then start one at a time. */
const FINISH_AFTER_CRASH_MS_MAX = 300_000
/** How long the other nodes may keep sending runs to a machine that has lost power. */
const CRASH_DETECTION_MS = 15_000
const CRASHES_PER_POISON_RUN_MAX = 3
const POISON_RUNS_PER_SCHEDULE_MAX = 2

/** Every acknowledged run finishes in time. */
export function checkProgress(history: LifecycleHistory): void {
  for (const run of history.dueRuns) {
    const limitMs = wasExposedToCrash(history, run) ? FINISH_AFTER_CRASH_MS_MAX : FINISH_MS_MAX
    if (history.clock.now() > run.dueAt + limitMs)
      history.fail(
        'progress',
        `${describe(run)} is unfinished ${limitMs / 1000} s after it was due, with ${run.starts} starts`,
        'liveness',
      )
  }
}

/** No run starts early, after its cancellation or after its recorded end. An at-most-once run starts once. */
export function checkStart(history: LifecycleHistory, run: ExpectedRun): void {
  const earlyMs = run.dueAt - history.clock.now()
  if (run.state === 'settled' || run.state === 'cancelled')
    history.fail('starts', `${describe(run)} started although it was ${run.state}`)
  else if (run.guarantee === 'at-most-once' && run.starts > 1)
    history.fail('starts', `${describe(run)} started ${run.starts} times`)
  else if (earlyMs > 0) history.fail('starts', `${describe(run)} started ${earlyMs} ms early`)
}

/** A healthy run never fails. Only a crash may leave the outcome of an at-most-once run unknown. */
export function checkOutcome(
  history: LifecycleHistory,
  run: ExpectedRun,
  { state, error }: Pick<RunView, 'state' | 'error'>,
): void {
  if (state === 'unknown' && run.guarantee === 'at-most-once' && wasExposedToCrash(history, run)) return
  if (state === 'failed' || state === 'unknown')
    history.fail('healthy', `${describe(run)} ended as ${state} (${error?.name}: ${error?.message})`)
}

/** The run history lists no failure of a healthy handler. This also covers the runs that nobody waits for. */
export function checkFailedRuns(history: LifecycleHistory, failed: readonly RunView[]): void {
  for (const { id, name, error } of failed)
    if (name !== FATAL_HANDLER)
      history.fail('healthy', `the run history lists ${id} as failed (${error?.name}: ${error?.message})`)
}

/** The task list has every pending task, no cancelled or settled task, and every schedule as it was last defined. */
export function checkTaskList(history: LifecycleHistory, tasks: ReadonlyMap<string, TaskView>): void {
  for (const run of history.runs.values()) {
    if (history.schedules.has(run.task)) continue
    const task = tasks.get(run.task)
    if (run.state === 'pending' && task === undefined)
      history.fail('durability', `${describe(run)} was acknowledged, but is missing`)
    if ((run.state === 'cancelled' || run.state === 'settled') && task?.state === 'scheduled')
      history.fail('durability', `${describe(run)} was ${run.state}, but is scheduled again`)
  }
  for (const [id, { isPaused, release }] of history.schedules) {
    const task = tasks.get(id)
    if (task === undefined) history.fail('schedules', `schedule ${id} is missing`)
    else if (isPaused !== (task.state === 'paused') || (!isPaused && task.nextAt === null))
      history.fail(
        'schedules',
        `schedule ${id} is ${task.state}, but should be ${isPaused ? 'paused' : 'active'}`,
      )
    else if (task.payload !== release)
      history.fail('schedules', `schedule ${id} has the payload ${task.payload} instead of ${release}`)
  }
}

/** A handler that always crashes its node is stopped after a few crashes. */
export function checkPoison(
  history: LifecycleHistory,
  id: string,
  crashes: number,
  isRecurring: boolean,
): void {
  if (crashes > CRASHES_PER_POISON_RUN_MAX * (isRecurring ? POISON_RUNS_PER_SCHEDULE_MAX : 1))
    history.fail('poison', `task ${id} has crashed ${crashes} processes`)
}

function wasExposedToCrash({ lastCrashAt }: LifecycleHistory, { dueAt }: ExpectedRun): boolean {
  return dueAt <= lastCrashAt + CRASH_DETECTION_MS
}

function describe({ guarantee, task, handler }: ExpectedRun): string {
  return `${guarantee} task ${task} (handler ${handler})`
}
