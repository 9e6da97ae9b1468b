/** Decides whether a task accepts updates at all. The dashboard shows the same reason as the engine's rejection. */

import { FINAL_TASK_STATES } from './states.ts'
import type { TaskView } from './views.ts'

/** Returns why no option of the task can change, or undefined. */
export function updateObstacleOf({ state, policy }: TaskView): string | undefined {
  if (state === 'dead')
    return 'The task has failed permanently. Retry it instead, with a new payload if necessary.'
  if (FINAL_TASK_STATES.includes(state)) return 'The task has already finished.'
  if (policy.inOrder === true)
    return 'The task runs in order with other tasks, and a change would move it to the end of their queue. Cancel the task and schedule a new one.'
  return undefined
}
