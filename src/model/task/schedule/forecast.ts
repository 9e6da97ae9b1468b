/**
 * Forecasts from the task schedules how many runs will start in each minute of the next 24 hours. A herd (as in
 * "thundering herd") is a minute with far more runs than usual, for example because many tasks are scheduled for 09:00.
 */

import type { TaskView } from '../views.ts'
import type { CalendarsByName } from './calendars/calendar.ts'
import { forecastRecurrence, stableJitter } from './recurrence.ts'
import type { Schedule } from './schedule.ts'
import { isDependencySchedule } from './when.ts'

export const MINUTE_MS = 60_000
export const FORECAST_MINUTES = 1440
/** A minute needs at least this many runs to count as a load spike (a "thundering herd"). */
const SPIKE_RUNS_MIN = 20
/** A minute counts as a load spike only if it has at least this multiple of the median runs per minute. */
const SPIKE_TO_MEDIAN_RATIO = 4
/** Maximum number of handlers that are counted separately. All further handlers share one array of counts. */
const TRACKED_HANDLERS_MAX = 500
export const OTHER_HANDLERS = 'other handlers'

type Recurring = Exclude<Schedule, { kind: 'at' }>

export type ForecastTask = Pick<TaskView, 'id' | 'name' | 'schedule' | 'state' | 'nextAt' | 'occurrences'>

export interface LoadSpike {
  readonly key: string
  /** The handler that contributes the most runs. */
  readonly name: string
  /** The start times of the affected minutes, earliest first. */
  readonly at: readonly number[]
  /** The number of runs in the busiest minute. `own` is how many of them belong to the handler `name`. */
  readonly count: number
  readonly own: number
}

export class Forecast {
  readonly from: number
  readonly counts = new Float64Array(FORECAST_MINUTES)
  readonly #countsByHandler = new Map<string, Float64Array>()
  /** Cached [minute, count] pairs per schedule, because many tasks share the same schedule. */
  readonly #countsBySchedule = new Map<string, readonly (readonly [number, number])[]>()
  readonly #calendars: () => CalendarsByName

  /** `calendars` is called while tasks are added, so it can return calendars that were loaded later. */
  constructor(now: number, calendars: () => CalendarsByName = () => new Map()) {
    this.#calendars = calendars
    this.from = Math.floor(now / MINUTE_MS) * MINUTE_MS
  }

  add(task: ForecastTask): void {
    const { name, nextAt, state } = task
    if (nextAt === null || state === 'paused') return
    const key =
      this.#countsByHandler.has(name) || this.#countsByHandler.size < TRACKED_HANDLERS_MAX
        ? name
        : OTHER_HANDLERS
    let own = this.#countsByHandler.get(key)
    if (own === undefined) {
      own = new Float64Array(FORECAST_MINUTES)
      this.#countsByHandler.set(key, own)
    }
    for (const [minute, count] of this.#runsPerMinuteOf(task, nextAt)) {
      own[minute] = (own[minute] as number) + count
      this.counts[minute] = (this.counts[minute] as number) + count
    }
  }

  get total(): number {
    return this.counts.reduce((sum, count) => sum + count, 0)
  }

  /** The median number of runs per minute. */
  get median(): number {
    return this.counts.toSorted()[FORECAST_MINUTES / 2] ?? 0
  }

  names(): readonly { readonly name: string; readonly total: number; readonly most: number }[] {
    return [...this.#countsByHandler]
      .map(([name, counts]) => ({
        name,
        total: counts.reduce((sum, count) => sum + count, 0),
        most: Math.max(...counts),
      }))
      .filter(({ total }) => total > 0)
      .sort((a, b) => b.total - a.total)
  }

  /**
   * Returns the load spikes ("thundering herds"), largest first. Minutes with the same main handler and a similar size
   * are grouped together.
   */
  herds(): readonly LoadSpike[] {
    const threshold = Math.max(SPIKE_RUNS_MIN, this.median * SPIKE_TO_MEDIAN_RATIO)
    const found = new Map<string, { name: string; at: number[]; count: number; own: number }>()
    for (const [minute, count] of this.counts.entries()) {
      if (count < threshold) continue
      let [name, own] = ['', 0]
      for (const [each, counts] of this.#countsByHandler)
        if ((counts[minute] as number) > own) [name, own] = [each, counts[minute] as number]
      const key = `${name} ${Math.round(Math.log2(count))}`
      const herd = found.get(key) ?? { name, at: [], count: 0, own: 0 }
      found.set(key, herd)
      herd.at.push(this.from + minute * MINUTE_MS)
      if (count > herd.count) [herd.count, herd.own] = [count, own]
    }
    return [...found].map(([key, herd]) => ({ key, ...herd })).sort((a, b) => b.count - a.count)
  }

  #runsPerMinuteOf(
    { id, schedule, occurrences }: ForecastTask,
    nextAt: number,
  ): readonly (readonly [number, number])[] {
    const first = Math.max(0, Math.floor((nextAt - this.from) / MINUTE_MS))
    if (first >= FORECAST_MINUTES || isDependencySchedule(schedule)) return []
    if (schedule.kind === 'at') return [[first, 1]]
    const isTaskSpecific = (schedule.jitterMs ?? 0) > 0 || schedule.max !== undefined
    const left = (schedule.max ?? Number.POSITIVE_INFINITY) - occurrences
    if (isTaskSpecific) return this.#countPerMinute(schedule, id, nextAt, left)
    const key = `${JSON.stringify(schedule)} ${nextAt}`
    const known = this.#countsBySchedule.get(key)
    if (known !== undefined) return known
    const counted = this.#countPerMinute(schedule, id, nextAt, left)
    this.#countsBySchedule.set(key, counted)
    return counted
  }

  /** Counts a schedule's runs per minute, starting with the task's stored next occurrence. */
  #countPerMinute(schedule: Recurring, id: string, nextAt: number, left: number): [number, number][] {
    const to = this.from + FORECAST_MINUTES * MINUTE_MS
    const minutes = new Map<number, number>()
    const put = (at: number, count: number): void => {
      const minute = Math.max(0, Math.floor((at - this.from) / MINUTE_MS))
      minutes.set(minute, (minutes.get(minute) ?? 0) + count)
    }
    if (schedule.kind === 'every' && (schedule.except ?? schedule.only ?? schedule.skips) === undefined) {
      const { everyMs, end = to } = schedule
      const last = Math.min(to, end + 1 + stableJitter(id, schedule.jitterMs ?? 0))
      for (let at = nextAt, i = 0; at < last && i < left; ) {
        // Count a whole minute arithmetically, because it may contain hundreds of occurrences.
        const border = Math.min(last, this.from + (Math.floor((at - this.from) / MINUTE_MS) + 1) * MINUTE_MS)
        const count = Math.min(left - i, Math.max(1, Math.ceil((border - at) / everyMs)))
        put(at, count)
        at += count * everyMs
        i += count
      }
      return [...minutes]
    }
    const recurrence = forecastRecurrence(schedule, id, this.#calendars())
    let at: number | undefined = nextAt
    for (let i = 0; at !== undefined && at < to && i < left; i++) {
      put(at, 1)
      at = recurrence.next(at)
    }
    return [...minutes]
  }
}

const JITTER_CHOICES_MS = [1, 5, 10, 15, 30, 60].map(minutes => minutes * MINUTE_MS)

/**
 * Suggests a jitter that flattens a load spike to about twice the median load. If the spike repeats, the jitter is
 * limited to half the time between repeats.
 */
export function suggestedJitterMs({ at, own }: LoadSpike, median: number): number {
  const apart = at.length < 2 ? 120 * MINUTE_MS : (at[1] as number) - (at[0] as number)
  const fitting = JITTER_CHOICES_MS.filter(ms => ms <= Math.max(MINUTE_MS, apart / 2))
  const enough = (own / Math.max(SPIKE_RUNS_MIN / 2, median)) * MINUTE_MS
  return fitting.find(ms => ms >= enough) ?? fitting.at(-1) ?? MINUTE_MS
}

/** Returns true for a recurring task without jitter that has an occurrence in the given minute. */
export function contributesToSpike(
  { schedule, nextAt, state, id }: TaskView,
  minute: number,
  calendars: CalendarsByName = new Map(),
): boolean {
  if (schedule.kind === 'at' || isDependencySchedule(schedule) || state === 'paused' || nextAt === null)
    return false
  if ((schedule.jitterMs ?? 0) > 0 || (schedule.kind === 'every' && schedule.from === 'completion'))
    return false
  const at = nextAt >= minute ? nextAt : forecastRecurrence(schedule, id, calendars).next(minute - 1)
  return at !== undefined && at >= minute && at < minute + MINUTE_MS
}
