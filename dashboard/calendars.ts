/** The calendars of the mesh, as far as the page has needed them: it computes the instants of tasks itself. */

import type { HttpClient } from '../src/http/client.ts'
import { byName, type CalendarsByName } from '../src/model/task/schedule/calendars/calendar.ts'
import { foreseenRecurrence, type Recurrence } from '../src/model/task/schedule/recurrence.ts'
import { calendarsOf, type RecurringSchedule } from '../src/model/task/schedule/schedule.ts'
import type { TaskView } from '../src/model/task/views.ts'

/** Pages of tasks that are read one after the other ask once, ms. */
const FRESH_MS = 3000

export let calendars: CalendarsByName = new Map()
let askedAt = 0

/** Asks for them, if one of the tasks names some; without tasks in any case. */
export async function learnCalendars(
  calls: Pick<HttpClient, 'calendars'>,
  tasks?: ReadonlyArray<TaskView | null>,
): Promise<void> {
  const isNeeded = tasks?.some(task => task !== null && calendarsOf(task.schedule).length > 0) ?? true
  if (!isNeeded || (tasks !== undefined && Date.now() - askedAt < FRESH_MS)) return
  // Tasks are shown all the same, with the next instant that their nodes tell. A node of an earlier version has no calendars.
  calendars = await calls.calendars.list().then(byName, () => calendars)
  askedAt = Date.now()
}

/** With its calendars and skips; without instants while a calendar is missing. */
export function instantsOf(schedule: RecurringSchedule, id: string): Recurrence {
  return foreseenRecurrence(schedule, id, calendars)
}
