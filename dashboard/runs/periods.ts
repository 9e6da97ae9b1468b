/** The selectable periods of the Runs view. Each starts on the hour, because run counts are stored per hour. */

const HOUR_MS = 3_600_000
const NIGHT_START_HOUR = 18
const NIGHT_END_HOUR = 8

export const PERIODS = [
  // The start is rounded down to the hour, so "Last hour" can cover almost two hours. It has no `words`, which makes
  // the heading show the actual start time.
  { id: 'hour', title: 'Last hour', words: undefined },
  { id: 'night', title: 'Last night', words: 'Last night' },
  { id: 'day', title: '24 hours', words: 'In the last 24 hours' },
  { id: 'week', title: '7 days', words: 'In the last 7 days' },
] as const

export interface Period {
  readonly since: number
  /** Undefined if the period extends to now. */
  readonly until: number | undefined
}

/**
 * "Last night" lasts from 18:00 yesterday to 08:00 today in the browser's time zone. Before 08:00, it extends to now.
 */
export function periodOf(id: string, now: number): Period {
  if (id !== 'night') {
    const hours = id === 'hour' ? 1 : id === 'week' ? 7 * 24 : 24
    return { since: Math.floor(now / HOUR_MS - hours) * HOUR_MS, until: undefined }
  }
  const [evening, morning] = [new Date(now), new Date(now)]
  morning.setHours(NIGHT_END_HOUR, 0, 0, 0)
  // Even after 18:00, "last night" starts on the previous day.
  evening.setDate(evening.getDate() - 1)
  evening.setHours(NIGHT_START_HOUR, 0, 0, 0)
  return { since: evening.getTime(), until: morning.getTime() < now ? morning.getTime() : undefined }
}
