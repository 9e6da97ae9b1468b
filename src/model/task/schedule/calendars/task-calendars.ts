/** A one-off task has its calendars in its policy, and a recurring task has them in its schedule. */

import type { Definition } from '../../definition.ts'
import type { TaskCalendars } from '../../policy/policy.ts'
import { calendarsOf } from '../schedule.ts'

export function calendarsOfTask({
  policy,
  schedule,
}: Pick<Definition, 'policy' | 'schedule'>): TaskCalendars | undefined {
  return schedule.kind === 'at' || calendarsOf(schedule).length === 0 ? policy.calendars : schedule
}
