/** Another scheduler's schedule as Carillon task options, for error hints. */

import { isCarillonError } from '../../../../errors.ts'
import { consecutiveGroups, type ScheduleFields, toScheduleOptions } from './times.ts'

export interface TranslatedSchedule {
  readonly tz?: string | undefined
  readonly cron?: string | undefined
  readonly rrule?: string | undefined
  readonly every?: string | undefined
  readonly at?: string | undefined
  readonly start?: string | undefined
  readonly end?: string | undefined
  readonly max?: number | undefined
  readonly jitter?: string | undefined
}

/** The equivalent Carillon options, or a suggested workaround if the options cannot express the schedule. */
export type Translation = TranslatedSchedule | { readonly instead: string }

/** Returns undefined if `parse` rejects its input. */
export function tryParse<T>(parse: () => T): T | undefined {
  try {
    return parse()
  } catch (error) {
    if (isCarillonError(error, 'INVALID')) return undefined
    throw error
  }
}

/** Converts everything but the time zone. If `hasTz` is true, `start` and `end` are written as local times. */
export function translateTimes(times: ScheduleFields, hasTz: boolean): Translation {
  const { cron, rrule } = toScheduleOptions(times)
  const { years } = times
  if (cron === undefined)
    return { instead: `no cron pattern can express this schedule. Use rrule, like '${rrule}'` }
  if (years === undefined) return { cron }
  if (consecutiveGroups(years).length > 1)
    return {
      instead: `cron patterns have no year field. Create one task per year, with cron: '${cron}' and the options \`start\` and \`end\``,
    }
  const offset = hasTz ? '' : 'Z'
  return {
    cron,
    start: `${years[0]}-01-01T00:00:00${offset}`,
    end: `${years.at(-1)}-12-31T23:59:59${offset}`,
  }
}
