/**
 * The values that `--state` accepts: stored states, the derived states that lists display, and synonyms from other
 * tools.
 */

import type { TasksFilter } from '../api/contracts/common-calls.ts'
import { isHiddenAsEnded } from '../model/task/pending.ts'
import { RUN_ENDS, type RunState, TASK_STATES, type TaskState } from '../model/task/states.ts'
import type { TaskView } from '../model/task/views.ts'
import type { OptionSpec } from './flags.ts'
import type { RemoteNode } from './remote.ts'

const STATE_SYNONYMS = {
  canceled: 'cancelled',
  done: 'completed',
  succeeded: 'completed',
  success: 'completed',
  active: 'running',
}
/** The states of unfinished runs. */
const UNFINISHED_RUN_STATES: readonly RunState[] = ['running', 'queued', 'retrying', 'waiting']
/** The states that `ls` derives from a task's runs. */
const DERIVED_STATES = ['queued', 'retrying', 'failed'] as const

type DisplayState = TaskState | (typeof DERIVED_STATES)[number]
export type DisplayStateFilter = Omit<TasksFilter, 'state'> & { readonly state?: DisplayState | undefined }

/**
 * The `--state` flag of the commands that change or export tasks. It accepts a task's own state, but not the states
 * that `ls` derives from its runs, such as `retrying`.
 */
export const TASK_STATE_OPTION: OptionSpec = {
  flags: '--state <state>',
  text: 'only tasks in this state',
  choices: TASK_STATES,
  also: { ...STATE_SYNONYMS, pending: 'scheduled', failed: 'dead' },
}
export const DISPLAY_STATE_OPTION: OptionSpec = {
  ...TASK_STATE_OPTION,
  choices: [...TASK_STATES, ...DERIVED_STATES],
  also: { ...STATE_SYNONYMS, pending: 'scheduled' },
}
export const RUN_STATE_OPTION: OptionSpec = {
  flags: '--state <state>',
  text: 'only runs in this state',
  choices: [...UNFINISHED_RUN_STATES, ...RUN_ENDS],
  also: { ...STATE_SYNONYMS, dead: 'failed', pending: 'queued' },
}

/** Lists tasks by displayed state. `failed` matches dead tasks and active tasks whose last run failed. */
export async function* listTasksByDisplayState(
  node: RemoteNode,
  { state, ...filter }: DisplayStateFilter,
): AsyncGenerator<TaskView> {
  if (state !== undefined && isStoredState(state)) return yield* node.tasks({ ...filter, state })
  for await (const task of node.tasks(filter))
    if (state === undefined ? !isHiddenAsEnded(task, filter) : matchesDisplayState(task, state)) yield task
}

function isStoredState(state: DisplayState): state is TaskState {
  return (TASK_STATES as readonly string[]).includes(state)
}

function matchesDisplayState(task: TaskView, state: DisplayState): boolean {
  if (state !== 'failed') return displayState(task) === state
  return task.state === 'dead' || task.lastRun?.state === 'failed'
}

/** Returns the state to display. The state of an unfinished run is more informative than `scheduled`. */
export function displayState({ state, open }: TaskView): string {
  if (state !== 'scheduled' && state !== 'running') return state
  for (const each of ['running', 'retrying', 'queued']) if (open.some(run => run.state === each)) return each
  return state
}
