/** A sequential model of the calls that change a recurring task. The model shares no code with the engine. */

import type { TaskView } from '../../../src/model/task/views.ts'
import type { Edit, EditedState } from './decision-history.ts'

/** The occurrences of `NEVER_DUE_SCHEDULE` that users skip. */
export const SKIPPABLE_TIMES: readonly number[] = [2031, 2033].map(year => Date.UTC(year, 6, 25, 9))

/** `argument` is the payload of a `schedule`, or the time of a `skip` or `unskip`. */
export function stateAfter(state: EditedState | null, edit: Edit, argument: number): EditedState | null {
  if (edit === 'schedule') return { isPaused: false, skips: [], ...state, payload: argument }
  if (edit === 'cancel' || state === null) return null
  if (edit === 'pause' || edit === 'resume') return { ...state, isPaused: edit === 'pause' }
  const skips = SKIPPABLE_TIMES.filter(at => (at === argument ? edit === 'skip' : state.skips.includes(at)))
  return { ...state, skips }
}

export function stateOfView(view: TaskView | null): EditedState | null {
  if (view === null || view.state === 'cancelled') return null
  const periods = (view.schedule.kind === 'cron' && view.schedule.skips) || []
  const skips = SKIPPABLE_TIMES.filter(at => periods.some(({ from, to }) => from <= at && at <= to))
  return { isPaused: view.state === 'paused', skips, payload: view.payload }
}
