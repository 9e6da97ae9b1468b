/**
 * Implements `node.calendars`. Calendars are stored in a mesh-wide setting. The calendar parser is loaded on demand.
 */

import { CarillonError } from '../../errors.ts'
import { invalid } from '../../model/task/options/invalid-input.ts'
import {
  type Calendar,
  type CalendarView,
  calendarView,
} from '../../model/task/schedule/calendars/calendar.ts'
import { CALENDAR_NAME, CALENDAR_NAME_HINT } from '../../model/task/schedule/calendars/names.ts'
import type { CalendarOptions } from '../../model/task/schedule/calendars/options.ts'
import type { ParsedCalendar } from '../../model/task/schedule/calendars/read.ts'
import type { CalendarResult } from '../../model/task/schedule/calendars/report.ts'
import { calendarsOf } from '../../model/task/schedule/schedule.ts'
import { FINAL_TASK_STATES } from '../../model/task/states.ts'
import type { TaskView } from '../../model/task/views.ts'
import type { Calendars, CallOptions, TasksFilter } from '../contracts/common-calls.ts'
import type { SharedSettings } from './settings.ts'

interface CalendarCallsParts {
  readonly settings: SharedSettings
  readonly tasks: (filter: TasksFilter) => AsyncIterable<TaskView>
  readonly now: () => number
}

/** Maximum number of task IDs listed in the error for removing a calendar that is in use. */
const LISTED_TASKS_MAX = 5

export class CalendarCalls implements Calendars {
  readonly #parts: CalendarCallsParts

  constructor(parts: CalendarCallsParts) {
    this.#parts = parts
  }

  async list(options?: CallOptions): Promise<readonly CalendarView[]> {
    const entries = await this.#parts.settings.read('calendars', options)
    return [...entries]
      .map(([name, { value }]) => calendarView(name, value as Calendar))
      .sort((a, b) => (a.name < b.name ? -1 : 1))
  }

  /** The test kit passes `parse`, so that the parser is not loaded in virtual time. */
  async set(
    name: string,
    calendar: CalendarOptions,
    options?: CallOptions,
    parse?: (calendar: CalendarOptions, now: number) => ParsedCalendar,
  ): Promise<CalendarResult> {
    const read = parse ?? (await import('../../model/task/schedule/calendars/read.ts')).readCalendar
    const { report, ...value } = read(calendar, this.#parts.now())
    const { settings } = this.#parts
    checkCalendarName(name)
    // Skip the write if nothing changed, because applications typically set their calendars on every start.
    const known = (await settings.read('calendars', options)).get(name)
    if (JSON.stringify(known?.value) !== JSON.stringify(value))
      await settings.update('calendars', name, () => value, options)
    return { ...calendarView(name, value), ...(report !== undefined && { report }) }
  }

  /**
   * Removes a calendar unless a task uses it. If a task that uses it is created during the removal, that task waits
   * until the calendar exists again (see engine/runs/schedules/schedule-exceptions.ts).
   */
  async remove(name: string, options?: CallOptions): Promise<boolean> {
    const { settings, tasks } = this.#parts
    checkCalendarName(name)
    if (!(await settings.read('calendars', options)).has(name)) return false
    const users: string[] = []
    for await (const { id, schedule, policy, state } of tasks({ signal: options?.signal })) {
      if (FINAL_TASK_STATES.includes(state) || !calendarsOf(policy.calendars ?? schedule).includes(name))
        continue
      if (users.push(id) > LISTED_TASKS_MAX) break
    }
    if (users.length > 0) {
      const named = `${users.slice(0, LISTED_TASKS_MAX).sort().join(', ')}${users.length > LISTED_TASKS_MAX ? ' and more' : ''}`
      throw new CarillonError(
        'CONFLICT',
        `Cannot remove calendar "${name}", because it is in use by ${named}. Reschedule those tasks without the calendar, or cancel them.`,
      )
    }
    await settings.update('calendars', name, () => null, options)
    return true
  }
}

function checkCalendarName(name: unknown): void {
  if (typeof name !== 'string' || !CALENDAR_NAME.test(name)) throw invalid('name', name, CALENDAR_NAME_HINT)
}
