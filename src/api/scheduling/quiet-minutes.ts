/**
 * Implements `jitter: 'auto'` by choosing the least busy minute from a load forecast. The forecast requires listing all
 * tasks, so it is built only for tasks without a delay, cached briefly, and updated with each choice. A hash of the
 * task ID breaks ties, so concurrent processes also spread their tasks.
 */

import { isCarillonError } from '../../errors.ts'
import { inParallel } from '../../lib/in-parallel.ts'
import type { DefinitionInput } from '../../model/task/definition.ts'
import {
  AUTO_JITTER_MS_MAX,
  delayedBy,
  jitterWindowWithinCalendars,
  keepsAutoJitter,
  limitJitterToMinute,
} from '../../model/task/schedule/auto-jitter.ts'
import {
  type CalendarsByName,
  type CalendarView,
  indexCalendars,
} from '../../model/task/schedule/calendars/calendar.ts'
import {
  FORECAST_MINUTES,
  Forecast,
  type ForecastTask,
  MINUTE_MS,
} from '../../model/task/schedule/forecast.ts'
import { forecastRecurrence, stableJitter } from '../../model/task/schedule/recurrence.ts'
import { calendarsOf, type Schedule } from '../../model/task/schedule/schedule.ts'
import { isDependencySchedule } from '../../model/task/schedule/when.ts'
import type { TaskView } from '../../model/task/views.ts'
import { type SendOptions, unlessDeferred } from '../calls/calls.ts'

interface AutoJitterPlannerParts {
  readonly now: () => number
  task(id: string, call: SendOptions): Promise<TaskView | null>
  tasks(): AsyncIterable<TaskView>
  calendars(): Promise<readonly CalendarView[]>
}

type Recurring = Exclude<Schedule, { kind: 'at' }>

type JitteredTask = Pick<DefinitionInput, 'id' | 'name' | 'schedule' | 'madeAt' | 'isGenerated'>

interface TaskSnapshot {
  readonly at: number
  readonly tasks: ForecastTask[]
  calendars: CalendarsByName
  /** Cached forecasts, keyed by the number of FORECAST_STEP_MS periods since `at`. */
  readonly forecasts: Map<number, Forecast>
}

/** Maximum number of tasks that are read to forecast the load per minute. In a larger mesh, these serve as a sample. */
const SAMPLED_TASKS_MAX = 20_000
const SNAPSHOT_TTL_MS = 10_000
/**
 * The time between the starts of consecutive load forecasts. It is shorter than a forecast, so forecasts overlap and
 * every task's jitter window fits entirely within one of them.
 */
const FORECAST_STEP_MS = FORECAST_MINUTES * MINUTE_MS - AUTO_JITTER_MS_MAX - 2 * MINUTE_MS

export function hasAutoJitter({ schedule }: Pick<DefinitionInput, 'schedule'>): boolean {
  return schedule.kind !== 'at' && schedule.autoJitter !== undefined
}

export class AutoJitterPlanner {
  readonly #parts: AutoJitterPlannerParts
  #snapshot: Promise<TaskSnapshot> | undefined

  constructor(parts: AutoJitterPlannerParts) {
    this.#parts = parts
  }

  /** Returns the definitions with a delay assigned to each task that has automatic jitter. */
  async assignJitter<T extends JitteredTask>(inputs: readonly T[], call: SendOptions): Promise<T[]> {
    const placed = new Map<T, Recurring>()
    const jittered = inputs.filter(hasAutoJitter)
    await inParallel(jittered, async input => {
      // Even the lookup of a new ID shows whether a scheduler responds.
      const needsLookup = !input.isGenerated || call.mayDefer === true
      const task = needsLookup ? await unlessDeferred(this.#parts.task(input.id, call), call) : null
      const known = task?.schedule
      const schedule = input.schedule as Recurring
      if (task === undefined) placed.set(input, limitJitterToMinute(schedule, input.madeAt) as Recurring)
      else if (known !== undefined && known.kind !== 'at' && keepsAutoJitter(known, schedule))
        placed.set(input, { ...schedule, jitterMs: known.jitterMs, autoJitter: known.autoJitter })
    })
    const snapshot = placed.size < jittered.length ? await this.#getSnapshot() : undefined
    // Reload the calendars, because the application may have just set one.
    if (snapshot !== undefined && jittered.some(input => !placed.has(input) && hasCalendars(input)))
      snapshot.calendars = indexCalendars(await this.#parts.calendars())
    return inputs.map(input => {
      if (!hasAutoJitter(input)) return input
      return {
        ...input,
        schedule: placed.get(input) ?? this.#chooseQuietestMinute(input, snapshot as TaskSnapshot),
      }
    })
  }

  /** Returns a recent task snapshot. Concurrent calls share the load, so it takes no abort signal. */
  async #getSnapshot(): Promise<TaskSnapshot> {
    const before = this.#snapshot
    const snapshot = await before?.catch(() => undefined)
    if (snapshot !== undefined && Math.abs(this.#parts.now() - snapshot.at) < SNAPSHOT_TTL_MS) return snapshot
    if (this.#snapshot === before) this.#snapshot = this.#loadSnapshot()
    return this.#snapshot as Promise<TaskSnapshot>
  }

  async #loadSnapshot(): Promise<TaskSnapshot> {
    const tasks: ForecastTask[] = []
    try {
      for await (const { id, name, schedule, state, nextAt, occurrences } of this.#parts.tasks())
        if (tasks.push({ id, name, schedule, state, nextAt, occurrences }) >= SAMPLED_TASKS_MAX) break
    } catch (error) {
      // The tasks are only a sample, so unreachable ones can be left out.
      if (!isCarillonError(error, 'NOT_OWNER')) throw error
    }
    const calendars = indexCalendars(tasks.some(hasCalendars) ? await this.#parts.calendars() : [])
    return { at: this.#parts.now(), tasks, calendars, forecasts: new Map() }
  }

  #chooseQuietestMinute(
    { id, name, madeAt, schedule: given }: JitteredTask,
    snapshot: TaskSnapshot,
  ): Recurring {
    const wanted = given as Recurring
    const windowMs = jitterWindowWithinCalendars(wanted, snapshot.calendars, madeAt)
    const recurrence = forecastRecurrence({ ...wanted, jitterMs: undefined }, id, snapshot.calendars)
    const first = recurrence.next(Math.max(madeAt, snapshot.at))
    const minutes = Math.floor(windowMs / MINUTE_MS)
    if (first === undefined || minutes < 2) return delayedBy(wanted, id, stableJitter(id, windowMs))
    const forecast = forecastAt(snapshot, first)
    const loads = new Float64Array(minutes)
    for (let at: number | undefined = first; at !== undefined; at = recurrence.next(at)) {
      const from = Math.floor((at - forecast.from) / MINUTE_MS)
      if (from + minutes > FORECAST_MINUTES) break
      for (let i = 0; i < minutes; i++)
        loads[i] = (loads[i] as number) + (forecast.counts[from + i] as number)
    }
    const least = Math.min(...loads)
    const quiet = [...loads.keys()].filter(minute => loads[minute] === least)
    const minute = quiet[stableJitter(id, quiet.length)] as number
    // Spread tasks across the seconds too, because many tasks may share a minute.
    const second = stableJitter(`${id} second`, Math.floor((MINUTE_MS - (first % MINUTE_MS)) / 1000))
    const schedule = delayedBy(wanted, id, minute * MINUTE_MS + second * 1000)
    const nextAt = forecastRecurrence(schedule, id, snapshot.calendars).next(madeAt) ?? null
    const task = { id, name, schedule, state: 'scheduled', nextAt, occurrences: 0 } as const
    snapshot.tasks.push(task)
    for (const each of snapshot.forecasts.values()) addToForecast(each, task, snapshot.calendars)
    return schedule
  }
}

function hasCalendars({ schedule }: Pick<ForecastTask, 'schedule'>): boolean {
  return calendarsOf(schedule).length > 0
}

function forecastAt(snapshot: TaskSnapshot, at: number): Forecast {
  const { at: seenAt, tasks, forecasts } = snapshot
  const day = Math.floor((at - seenAt) / FORECAST_STEP_MS)
  let forecast = forecasts.get(day)
  if (forecast === undefined) {
    forecast = new Forecast(seenAt + day * FORECAST_STEP_MS, () => snapshot.calendars)
    for (const task of tasks) addToForecast(forecast, task, snapshot.calendars)
    forecasts.set(day, forecast)
  }
  return forecast
}

/** Adds a task to a forecast, ignoring occurrences before the forecast starts. */
function addToForecast(forecast: Forecast, task: ForecastTask, calendars: CalendarsByName): void {
  const { id, schedule, nextAt } = task
  if (nextAt === null || nextAt >= forecast.from) forecast.add(task)
  else if (schedule.kind !== 'at' && !isDependencySchedule(schedule))
    forecast.add({
      ...task,
      nextAt: forecastRecurrence(schedule, id, calendars).next(forecast.from - 1) ?? null,
    })
}
