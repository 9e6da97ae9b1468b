/**
 * Implements `jitter: 'auto'` by choosing the least busy minute from a load forecast. The forecast requires listing all
 * tasks, so it is built only for tasks without a delay, cached briefly, and updated with each choice. A hash of the
 * task ID breaks ties, so concurrent processes also spread their tasks.
 */

import { inParallel } from '../../lib/in-parallel.ts'
import type { DefinitionInput } from '../../model/task/definition.ts'
import { delayedBy, staysPut, WINDOW_MS_MAX, windowWithin } from '../../model/task/schedule/auto-jitter.ts'
import {
  byName,
  type CalendarsByName,
  type CalendarView,
} from '../../model/task/schedule/calendars/calendar.ts'
import { Forecast, type Foreseen, MINUTE_MS, MINUTES } from '../../model/task/schedule/forecast.ts'
import { foreseenRecurrence, stableJitter } from '../../model/task/schedule/recurrence.ts'
import { calendarsOf, type Schedule } from '../../model/task/schedule/schedule.ts'
import type { TaskView } from '../../model/task/views.ts'
import { isWhen } from '../../model/task/when.ts'

interface QuietMinutesParts {
  readonly now: () => number
  task(id: string, signal: AbortSignal | undefined): Promise<TaskView | null>
  tasks(): AsyncIterable<TaskView>
  calendars(): Promise<readonly CalendarView[]>
}

type Recurring = Exclude<Schedule, { kind: 'at' }>

interface Seen {
  readonly at: number
  readonly tasks: Foreseen[]
  calendars: CalendarsByName
  /** Cached forecasts, keyed by the number of FORECAST_STEP_MS periods since `at`. */
  readonly forecasts: Map<number, Forecast>
}

/** If the mesh has more tasks, the forecast uses this many as a sample. */
const TASKS_MAX = 20_000
const FRESH_MS = 10_000
/** Consecutive forecasts overlap, so that every jitter window fits within one forecast. */
const STEP_MS = MINUTES * MINUTE_MS - WINDOW_MS_MAX - 2 * MINUTE_MS

export function hasAutoJitter({ schedule }: Pick<DefinitionInput, 'schedule'>): boolean {
  return schedule.kind !== 'at' && schedule.autoJitter !== undefined
}

export class QuietMinutes {
  readonly #parts: QuietMinutesParts
  #seen: Promise<Seen> | undefined

  constructor(parts: QuietMinutesParts) {
    this.#parts = parts
  }

  /** Returns the definitions with a delay assigned to each task that has automatic jitter. */
  async place(
    inputs: readonly DefinitionInput[],
    signal: AbortSignal | undefined,
  ): Promise<DefinitionInput[]> {
    const placed = new Map<DefinitionInput, Recurring>()
    const wanting = inputs.filter(hasAutoJitter)
    await inParallel(wanting, async input => {
      const known = input.isGenerated ? undefined : (await this.#parts.task(input.id, signal))?.schedule
      const schedule = input.schedule as Recurring
      if (known !== undefined && known.kind !== 'at' && staysPut(known, schedule))
        placed.set(input, { ...schedule, jitterMs: known.jitterMs, autoJitter: known.autoJitter })
    })
    const seen = placed.size < wanting.length ? await this.#look() : undefined
    // Reload the calendars, because the application may have just set one.
    if (seen !== undefined && wanting.some(input => !placed.has(input) && hasCalendars(input)))
      seen.calendars = byName(await this.#parts.calendars())
    return inputs.map(input => {
      if (!hasAutoJitter(input)) return input
      return { ...input, schedule: placed.get(input) ?? this.#choose(input, seen as Seen) }
    })
  }

  /** Returns a recent task snapshot. Concurrent calls share the load, so it takes no abort signal. */
  async #look(): Promise<Seen> {
    const before = this.#seen
    const seen = await before?.catch(() => undefined)
    if (seen !== undefined && Math.abs(this.#parts.now() - seen.at) < FRESH_MS) return seen
    if (this.#seen === before) this.#seen = this.#read()
    return this.#seen as Promise<Seen>
  }

  async #read(): Promise<Seen> {
    const tasks: Foreseen[] = []
    for await (const { id, name, schedule, state, nextAt, occurrences } of this.#parts.tasks())
      if (tasks.push({ id, name, schedule, state, nextAt, occurrences }) >= TASKS_MAX) break
    const calendars = byName(tasks.some(hasCalendars) ? await this.#parts.calendars() : [])
    return { at: this.#parts.now(), tasks, calendars, forecasts: new Map() }
  }

  #choose({ id, name, madeAt, schedule: given }: DefinitionInput, seen: Seen): Recurring {
    const wanted = given as Recurring
    const windowMs = windowWithin(wanted, seen.calendars, madeAt)
    const recurrence = foreseenRecurrence({ ...wanted, jitterMs: undefined }, id, seen.calendars)
    const first = recurrence.next(Math.max(madeAt, seen.at))
    const minutes = Math.floor(windowMs / MINUTE_MS)
    if (first === undefined || minutes < 2) return delayedBy(wanted, id, stableJitter(id, windowMs))
    const forecast = forecastAt(seen, first)
    const loads = new Float64Array(minutes)
    for (let at: number | undefined = first; at !== undefined; at = recurrence.next(at)) {
      const from = Math.floor((at - forecast.from) / MINUTE_MS)
      if (from + minutes > MINUTES) break
      for (let i = 0; i < minutes; i++)
        loads[i] = (loads[i] as number) + (forecast.counts[from + i] as number)
    }
    const least = Math.min(...loads)
    const quiet = [...loads.keys()].filter(minute => loads[minute] === least)
    const minute = quiet[stableJitter(id, quiet.length)] as number
    // Spread tasks across the seconds too, because many tasks may share a minute.
    const second = stableJitter(`${id} second`, Math.floor((MINUTE_MS - (first % MINUTE_MS)) / 1000))
    const schedule = delayedBy(wanted, id, minute * MINUTE_MS + second * 1000)
    const nextAt = foreseenRecurrence(schedule, id, seen.calendars).next(madeAt) ?? null
    const task = { id, name, schedule, state: 'scheduled', nextAt, occurrences: 0 } as const
    seen.tasks.push(task)
    for (const each of seen.forecasts.values()) addFrom(each, task, seen.calendars)
    return schedule
  }
}

function hasCalendars({ schedule }: Pick<Foreseen, 'schedule'>): boolean {
  return calendarsOf(schedule).length > 0
}

function forecastAt(seen: Seen, at: number): Forecast {
  const { at: seenAt, tasks, forecasts } = seen
  const day = Math.floor((at - seenAt) / STEP_MS)
  let forecast = forecasts.get(day)
  if (forecast === undefined) {
    forecast = new Forecast(seenAt + day * STEP_MS, () => seen.calendars)
    for (const task of tasks) addFrom(forecast, task, seen.calendars)
    forecasts.set(day, forecast)
  }
  return forecast
}

/** Adds a task to a forecast, ignoring occurrences before the forecast starts. */
function addFrom(forecast: Forecast, task: Foreseen, calendars: CalendarsByName): void {
  const { id, schedule, nextAt } = task
  if (nextAt === null || nextAt >= forecast.from) forecast.add(task)
  else if (schedule.kind !== 'at' && !isWhen(schedule))
    forecast.add({
      ...task,
      nextAt: foreseenRecurrence(schedule, id, calendars).next(forecast.from - 1) ?? null,
    })
}
