/** The periods that people ask about, by their names in the URL. They begin with an hour, as runs are counted by the hour. */

const HOUR_MS = 3_600_000
const EVENING = 18
const MORNING = 8

export const PERIODS = [
  // It begins up to an hour earlier, and is told by when.
  { id: 'hour', title: 'Last hour', words: undefined },
  { id: 'night', title: 'Last night', words: 'Last night' },
  { id: 'day', title: '24 hours', words: 'In the last 24 hours' },
  { id: 'week', title: '7 days', words: 'In the last 7 days' },
] as const

export interface Period {
  readonly since: number
  /** Undefined: now. */
  readonly until: number | undefined
}

/** Last night is from six in the evening to eight in the morning, where the browser is; it goes on until then. */
export function periodOf(id: string, now: number): Period {
  if (id !== 'night') {
    const hours = id === 'hour' ? 1 : id === 'week' ? 7 * 24 : 24
    return { since: Math.floor(now / HOUR_MS - hours) * HOUR_MS, until: undefined }
  }
  const [evening, morning] = [new Date(now), new Date(now)]
  morning.setHours(MORNING, 0, 0, 0)
  // After six in the evening the last night is still the one before.
  evening.setDate(evening.getDate() - 1)
  evening.setHours(EVENING, 0, 0, 0)
  return { since: evening.getTime(), until: morning.getTime() < now ? morning.getTime() : undefined }
}
