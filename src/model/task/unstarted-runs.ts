/** Recognizes runs that are stored as waiting or retrying, although their handler has never been called. */

import type { Run } from './record.ts'

/** Returns true if the run was created before its scheduled time to hold a message, and has not started. */
export function isCreatedEarly({ state, startedAt, manual }: Run): boolean {
  return state === 'waiting' && startedAt === 0 && !manual
}

/** Returns true if calendars have postponed the run's first attempt (engine/runs/schedules/quiet-hours.ts). Users see such a run as queued. */
export function isPostponed(run: Run): boolean {
  return run.state === 'retrying' && run.attempt === 0 && run.body.length === 0
}
