/** Helpers for manual retries, shared by nodes and clients: selecting the run, changing the payload and dry runs. */

import { CarillonError } from '../../errors.ts'
import { applyMergePatch } from '../../lib/json.ts'
import { stepNotFoundError, stepsCompensatedError } from '../../model/task/held.ts'
import type { RunView, TaskView } from '../../model/task/views.ts'
import type { CallOptions, CommonCalls, PayloadChange, RetryChange, RetryPlan } from './common-calls.ts'

/** Returns the latest failed, lost or blocked run for a task or run ID. */
export async function runToRetry(
  node: Pick<CommonCalls, 'runs'>,
  id: string,
  { signal }: CallOptions,
): Promise<RunView> {
  const runs = await node.runs(id, { limit: 1000, signal })
  const run = runs.find(({ state, held }) => state === 'failed' || state === 'unknown' || held !== undefined)
  if (run !== undefined) return run
  throw new CarillonError(
    'CONFLICT',
    `Cannot retry "${id}": it has no failed or blocked run. Its latest run is ${runs[0]?.state ?? 'not due yet'}.`,
  )
}

/** Computes which steps a retry would reuse. Must match the engine's logic in model/task/steps/retry.ts. */
export async function retryPlanOf(
  node: Pick<CommonCalls, 'runs' | 'task'>,
  taskOrRun: string,
  from: string | undefined,
  call: CallOptions,
): Promise<RetryPlan> {
  const { id, steps = [], rollbackTask } = await runToRetry(node, taskOrRun, call)
  const own = steps.filter(({ kind }) => kind !== 'undo')
  const ended = own.filter(({ endedAt }) => endedAt !== null).map(({ name }) => name)
  const isUndone =
    own.length < steps.length ||
    (rollbackTask !== undefined && (await hasRollbackBegun(node, rollbackTask, call)))
  if (isUndone && from !== undefined) throw stepsCompensatedError(id)
  const at = isUndone ? 0 : from === undefined ? ended.length : ended.indexOf(from)
  if (at < 0) throw stepNotFoundError(id, from ?? '', ended)
  return { run: id, kept: ended.slice(0, at), again: ended.slice(at) }
}

async function hasRollbackBegun(
  node: Pick<CommonCalls, 'runs' | 'task'>,
  id: string,
  { signal }: CallOptions,
): Promise<boolean> {
  if ((await node.task(id, { signal })) === null) return true
  const [run] = await node.runs(id, { limit: 1, signal })
  if (run === undefined || run.state === 'running' || run.state === 'cancelled') return true
  return run.steps?.some(({ kind }) => kind === 'undo') === true
}

/** Returns the task's new payload. Throws if the task's payload cannot be changed. */
export function changedPayload(task: TaskView, { payload, merge }: RetryChange): unknown {
  const { id, state, schedule, open } = task
  if (payload !== undefined && merge !== undefined)
    throw new CarillonError('INVALID', 'payload and merge cannot be combined. Pass only one of them.', {
      field: 'merge',
    })
  if (schedule.kind !== 'at')
    throw new CarillonError(
      'CONFLICT',
      `Cannot retry with a new payload: task "${id}" is recurring, so all its runs share the payload. Schedule a separate task instead.`,
    )
  if (state !== 'dead' && !open.some(({ held }) => held !== undefined))
    throw new CarillonError(
      'CONFLICT',
      `Cannot retry with a new payload: task "${id}" is ${state}. The task must have failed permanently or be a workflow that is blocked by a code change.`,
    )
  return merge === undefined ? payload : applyMergePatch(task.payload, merge)
}

export function ignoresStepChanges({ ignoreStepChanges, asItIs }: RetryChange): boolean | undefined {
  return ignoreStepChanges ?? asItIs
}

export function changesPayload({ payload, merge }: PayloadChange): boolean {
  return payload !== undefined || merge !== undefined
}
