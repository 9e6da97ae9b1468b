/** The states of tasks and runs by the words that people have for them: those that lists and the page show, and those of other tools. */

import type { TasksFilter } from '../api/contracts/common-calls.ts'
import { isHiddenAsEnded } from '../model/task/pending.ts'
import { RUN_ENDS, type RunState, TASK_STATES, type TaskState } from '../model/task/states.ts'
import type { TaskView } from '../model/task/views.ts'
import type { OptionSpec } from './flags.ts'
import type { RemoteNode } from './remote.ts'

const ALIKE = {
  canceled: 'cancelled',
  done: 'completed',
  succeeded: 'completed',
  success: 'completed',
  active: 'running',
}
/** Of runs that have not ended. */
const OPEN_STATES: readonly RunState[] = ['running', 'queued', 'retrying', 'waiting']
/** What `ls` shows of tasks besides their own states. */
const SHOWN = ['queued', 'retrying', 'failed'] as const

type ShownState = TaskState | (typeof SHOWN)[number]
export type ShownFilter = Omit<TasksFilter, 'state'> & { readonly state?: ShownState | undefined }

/** For commands that change tasks: only such states as a node has. */
export const TASK_STATE: OptionSpec = {
  flags: '--state <state>',
  text: 'only tasks in this state',
  choices: TASK_STATES,
  also: { ...ALIKE, pending: 'scheduled', failed: 'dead' },
}
export const SHOWN_STATE: OptionSpec = {
  ...TASK_STATE,
  choices: [...TASK_STATES, ...SHOWN],
  also: { ...ALIKE, pending: 'scheduled' },
}
export const RUN_STATE: OptionSpec = {
  flags: '--state <state>',
  text: 'only runs in this state',
  choices: [...OPEN_STATES, ...RUN_ENDS],
  also: { ...ALIKE, dead: 'failed', pending: 'queued' },
}

/** Tasks by what `ls` shows of them: `failed` are dead ones, and those that go on, but whose last run has failed. */
export async function* tasksShown(
  node: RemoteNode,
  { state, ...filter }: ShownFilter,
): AsyncGenerator<TaskView> {
  if (state !== undefined && isOwn(state)) return yield* node.tasks({ ...filter, state })
  for await (const task of node.tasks(filter))
    if (state === undefined ? !isHiddenAsEnded(task, filter) : isShown(task, state)) yield task
}

function isOwn(state: ShownState): state is TaskState {
  return (TASK_STATES as readonly string[]).includes(state)
}

function isShown(task: TaskView, state: ShownState): boolean {
  if (state !== 'failed') return stateOf(task) === state
  return task.state === 'dead' || task.lastRun?.state === 'failed'
}

/** What a task does now says more than that it has a next instant. */
export function stateOf({ state, open }: TaskView): string {
  if (state !== 'scheduled' && state !== 'running') return state
  for (const each of ['running', 'retrying', 'queued']) if (open.some(run => run.state === each)) return each
  return state
}
