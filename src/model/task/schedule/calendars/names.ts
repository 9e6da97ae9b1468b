/** Validates the task options that refer to calendars, and checks that the named calendars exist. */

import { CarillonError } from '../../../../errors.ts'
import { nearest } from '../../../../lib/nearest.ts'
import { invalid } from '../../options/invalid-input.ts'
import { calendarsOf, type Recurring } from '../schedule.ts'
import type { CalendarsByName } from './calendar.ts'

interface TaskCalendarOptions {
  readonly except?: string | readonly string[] | undefined
  readonly only?: string | undefined
  readonly otherwise?: Recurring['otherwise'] | 'skip'
  readonly from?: string | undefined
}

/** Maximum number of calendars in `except`, which ensures that their names fit into a definition. */
export const EXCLUDED_CALENDARS_MAX = 5
export const CALENDAR_NAME = /^[A-Za-z0-9][\w.:-]{0,63}$/
export const CALENDAR_NAME_HINT =
  'a calendar name of 1 to 64 letters, digits, underscores, dots, colons or hyphens'

/** Converts a task's calendar options to their stored form. Throws INVALID, with `prefix` before the field name. */
export function parseCalendarOptions(
  { except, only, otherwise, from }: TaskCalendarOptions,
  prefix: string,
): Pick<Recurring, 'except' | 'only' | 'otherwise'> {
  const isName = (name: unknown): boolean => typeof name === 'string' && CALENDAR_NAME.test(name)
  const names = [...new Set([except === undefined ? [] : except].flat())].sort()
  if (!names.every(isName) || names.length > EXCLUDED_CALENDARS_MAX)
    throw invalid(
      `${prefix}except`,
      except,
      `${CALENDAR_NAME_HINT}, or an array of up to ${EXCLUDED_CALENDARS_MAX} names`,
    )
  if (only !== undefined && (!isName(only) || names.includes(only)))
    throw invalid(
      `${prefix}only`,
      only,
      isName(only) ? 'a calendar that is not also listed in except' : CALENDAR_NAME_HINT,
    )
  const invalidOtherwise = (allowed: string): CarillonError =>
    invalid(`${prefix}otherwise`, otherwise, allowed)
  if (![undefined, 'skip', 'next', 'previous'].includes(otherwise))
    throw invalidOtherwise("'skip', 'next' or 'previous'")
  if (otherwise !== undefined && except === undefined && only === undefined)
    throw invalidOtherwise('this option to be used only with a calendar in `except` or `only`')
  if (otherwise === 'previous' && from === 'completion')
    throw invalidOtherwise("'next' or 'skip'. With from: 'completion', a run cannot be moved earlier")
  const isMoved = otherwise !== undefined && otherwise !== 'skip' && (names.length > 0 || only !== undefined)
  return {
    ...(names.length > 0 && { except: names }),
    ...(only !== undefined && { only }),
    ...(isMoved && { otherwise }),
  }
}

/** Returns the first calendar name that the schedule uses but `calendars` does not contain. */
export function missingCalendar(schedule: Recurring, calendars: CalendarsByName): string | undefined {
  return calendarsOf(schedule).find(name => !calendars.has(name))
}

/** Throws INVALID if the schedule uses a calendar that does not exist. */
export function checkCalendars(schedule: Recurring, calendars: CalendarsByName): void {
  const name = missingCalendar(schedule, calendars)
  if (name === undefined) return
  const names = [...calendars.keys()].sort()
  const near = nearest(name, names)
  const known =
    names.length === 0 ? 'No calendars exist yet' : `Existing calendars: ${names.slice(0, 20).join(', ')}`
  const field = name === schedule.only ? 'only' : 'except'
  const hint =
    near === undefined
      ? `${known}. Create the calendar with \`carillon calendar set ${name}\` or calendars.set().`
      : `Did you mean "${near}"?`
  throw new CarillonError('INVALID', `${field} is "${name}", but no calendar has that name. ${hint}`, {
    field,
  })
}
