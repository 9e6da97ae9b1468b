/** Caches the mesh's calendars, which the dashboard needs to compute occurrences in the browser. */

import type { HttpClient } from '../../src/http/client.ts'
import { type CalendarsByName, indexCalendars } from '../../src/model/task/schedule/calendars/calendar.ts'
import { forecastRecurrence, type Recurrence } from '../../src/model/task/schedule/recurrence.ts'
import { calendarsOf, type RecurringSchedule } from '../../src/model/task/schedule/schedule.ts'
import type { TaskView } from '../../src/model/task/views.ts'

/** How long fetched calendars are reused, so that loading several pages of tasks needs only one calendar request. */
const CACHE_TTL_MS = 3000

export let calendars: CalendarsByName = new Map()
let fetchedAt = 0

/** Refreshes the cache if any of the tasks uses a calendar. Always refreshes if `tasks` is omitted. */
export async function refreshCalendars(
  calls: Pick<HttpClient, 'calendars'>,
  tasks?: ReadonlyArray<TaskView | null>,
): Promise<void> {
  const isNeeded = tasks?.some(task => task !== null && calendarsOf(task.schedule).length > 0) ?? true
  if (!isNeeded || (tasks !== undefined && Date.now() - fetchedAt < CACHE_TTL_MS)) return
  // On failure, tasks are still shown with the next occurrence that the node reports.
  calendars = await calls.calendars.list().then(indexCalendars, () => calendars)
  fetchedAt = Date.now()
}

/** Returns the recurrence with calendars and skips applied. It has no occurrences while a calendar is missing. */
export function effectiveRecurrence(schedule: RecurringSchedule, id: string): Recurrence {
  return forecastRecurrence(schedule, id, calendars)
}
