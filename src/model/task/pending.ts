/** Rules about finished and unfinished tasks that the node, the CLI and the dashboard share. */

import { FINAL_TASK_STATES } from './states.ts'
import type { TaskView } from './views.ts'

/** The default `keyTtl`: how long an ended task is retained for its key, ms. */
export const KEY_TTL_MS = 86_400_000

interface ListFilter {
  readonly state?: string | undefined
  readonly tag?: string | undefined
  readonly key?: string | undefined
}

/** Returns true if listings hide the task: it has ended, is not dead, and the filter has no state, tag or key. */
export function isHiddenAsEnded({ state }: Pick<TaskView, 'state'>, filter: ListFilter): boolean {
  return (
    state !== 'dead' &&
    FINAL_TASK_STATES.includes(state) &&
    (filter.state ?? filter.tag ?? filter.key) === undefined
  )
}
