/** Estimates when the runs of this node's tasks start and end. All work is done on demand. */

import { parseRunId, toTaskId } from '../../../model/task/ids/ids.ts'
import { queueText, type RunForecast } from '../../../model/task/monitoring/run-forecast.ts'
import { deadlineOf } from '../../../model/task/policy/done-by.ts'
import { NEVER } from '../../../model/task/record.ts'
import { isDependencySchedule } from '../../../model/task/schedule/when.ts'
import type { Explanation } from '../../../model/task/views.ts'
import type { FreezeCalls, MeshCalls } from '../../../model/wire/calls/mesh-calls.ts'
import type { QueueLoad } from '../../../model/wire/queue-load.ts'
import { isCreatedEarly, type LiveRecord, type LiveRun } from '../../runs/live-run.ts'
import type { TaskCalendarRules } from '../../runs/schedules/schedule-exceptions.ts'
import type { StartRules } from '../../runs/start-rules/start-rules.ts'
import type { TaskStore } from '../../store/task-store.ts'
import { hasCalendars } from '../controls/calendars.ts'
import type { Explainer } from '../explain/explainer.ts'
import { type RunDurations, remainingMs } from '../queries/run-durations.ts'
import { localQueues, type QueueParts } from './local-queues.ts'
import { QueueModel } from './queue-model.ts'

interface ForecasterParts {
  readonly store: TaskStore<LiveRun>
  readonly queues: QueueParts
  readonly durations: RunDurations
  readonly explainer: Explainer
  readonly exceptions: TaskCalendarRules
  readonly startRules: StartRules
  readonly freeze: Pick<FreezeCalls, 'view'>
  readonly mesh: () => MeshCalls | undefined
  readonly now: () => number
}

type QueueLookup = (record: LiveRecord, run: LiveRun | undefined) => Promise<Partial<RunForecast>>
/** The simulated queues by handler. Estimates that share this cache need only one simulation per handler. */
export type QueueCache = Map<string, QueueLookup>

const PEER_TIMEOUT_MS = 1000
/** The reason codes of runs that wait in a queue. */
const QUEUE_CODES: ReadonlySet<string> = new Set(['busy', 'limit', 'order', 'not-reached'])
const NO_FORECAST: Omit<RunForecast, 'task'> = {
  state: 'none',
  scheduledAt: null,
  position: null,
  startsAt: null,
  endsAt: null,
  blockedBy: null,
  doneBy: null,
  isPartial: false,
}

export class Forecaster {
  readonly #parts: ForecasterParts

  constructor(parts: ForecasterParts) {
    this.#parts = parts
  }

  /** Rejects with NOT_FOUND if the task has neither a record nor any history. */
  async forecast(id: string): Promise<RunForecast> {
    const forecast = await this.#load(toTaskId(id), parseRunId(id)?.instant)
    if (forecast.state === 'scheduled' || forecast.state === 'running') return forecast
    const { name, reasons } = await this.#parts.explainer.explain(id, forecast.scheduledAt ?? undefined)
    if (forecast.state === 'none') return forecast
    const [reason = null] = reasons
    if (reason?.code !== 'not-reached' || forecast.position === null)
      return { ...forecast, blockedBy: reason }
    // The queue is full, so the task has no run yet for the explainer to describe.
    const limit = this.#parts.queues.limits.blockedReason(name, undefined)
    const text = `The run is due and ${limit ?? 'is waiting for room in the queue'}.`
    return { ...forecast, blockedBy: { code: limit === undefined ? 'busy' : 'limit', text } }
  }

  /** Explains an occurrence, and with `withForecast` adds the position and the estimated start of a queued run. */
  async explain(id: string, given: number | undefined, withForecast: boolean): Promise<Explanation> {
    const explanation = await this.#parts.explainer.explain(id, given)
    const { task, at, reasons } = explanation
    if (!withForecast || !reasons.some(({ code }) => QUEUE_CODES.has(code))) return explanation
    const forecast = await this.#load(task, at ?? undefined)
    if (forecast.position === null) return explanation
    return {
      ...explanation,
      reasons: [...reasons, { code: 'forecast', text: queueText(forecast, this.#parts.now()) }],
    }
  }

  async #load(task: string, at: number | undefined): Promise<RunForecast> {
    const { store } = this.#parts
    const [record] = await store.loadStored([task])
    if (record === undefined) return { task, ...NO_FORECAST }
    return this.estimate(store.visible(record), at).finally(() => store.release(record))
  }

  /** Forecasts the run at `at`, without `blockedBy`. The default is the oldest unfinished run, or else the next run. */
  async estimate(record: LiveRecord, at?: number, cache: QueueCache = new Map()): Promise<RunForecast> {
    const { durations, exceptions, now } = this.#parts
    const { id: task, definition } = record
    if (hasCalendars(definition)) await exceptions.loadCalendars()
    const sorted = (await durations.ofTask(record, now())).toSorted((a, b) => a - b)
    const run = record.runs.find(
      each => record.isOpen(each) && !isCreatedEarly(each) && each.instant === (at ?? each.instant),
    )
    if (run === undefined && isDependencySchedule(definition.schedule))
      return { task, ...NO_FORECAST, state: record.nextAt === NEVER || at !== undefined ? 'none' : 'waiting' }
    const scheduledAt =
      run?.instant ?? (definition.hasExtendedSchedule ? exceptions.nextRunAt(record) : record.nextAt)
    if (scheduledAt === NEVER || scheduledAt !== (at ?? scheduledAt)) return { task, ...NO_FORECAST }
    const start = await this.#startOf(record, run, scheduledAt, cache)
    const { startsAt = null } = start
    const leftMs = startsAt === null ? undefined : remainingMs(sorted, Math.max(0, now() - startsAt))
    return {
      task,
      ...NO_FORECAST,
      state: 'waiting',
      ...start,
      scheduledAt,
      endsAt: leftMs === undefined ? null : Math.round(Math.max(now(), startsAt ?? 0) + leftMs),
      doneBy: deadlineOf(definition, scheduledAt),
    }
  }

  async #startOf(
    record: LiveRecord,
    run: LiveRun | undefined,
    scheduledAt: number,
    cache: QueueCache,
  ): Promise<Partial<RunForecast>> {
    const { startRules, queues, freeze } = this.#parts
    const { name } = record.definition
    const now = Math.floor(this.#parts.now())
    if (run?.state === 'running') return { state: 'running', startsAt: Math.round(run.startedAt) }
    if (run?.state === 'waiting' || (record.paused && (run === undefined || record.isPausable(run))))
      return {}
    const dueAt = Math.ceil(Math.max(now, run?.state === 'retrying' ? run.retryAt : scheduledAt))
    const start = { record, run, scheduledAt }
    if (dueAt > now || run?.state === 'retrying')
      return {
        state: scheduledAt > now ? 'scheduled' : 'waiting',
        startsAt: timeOrNull(startRules.allowedAt(start, dueAt)),
      }
    const lookup = cache.get(name) ?? (await this.#simulate(name))
    cache.set(name, lookup)
    // The run may have started while the other nodes were being queried.
    if (run?.place === 'sent') return { state: 'running', startsAt: Math.round(run.startedAt) }
    const queued = await lookup(record, run)
    // The model knows only the freezes and pauses that stop a whole queue.
    const movesAt = Math.ceil(Math.max(now + queues.limits.pausedForMs(name), freeze.view?.until ?? 0))
    const waitMs = movesAt === NEVER ? NEVER : Math.max(0, (queued.startsAt ?? NEVER) - movesAt)
    return { ...queued, startsAt: timeOrNull(startRules.startAfter(start, movesAt, waitMs)) }
  }

  async #simulate(handler: string): Promise<QueueLookup> {
    const { queues, mesh, freeze } = this.#parts
    const { limits } = queues
    const sharing = limits.namesOf(handler).flatMap(name => limits.table.limits.get(name)?.handlers ?? [])
    const handlers = [...new Set([handler, ...sharing])]
    const peers = mesh()?.others.live ?? []
    const remote = await mesh()?.others.askAll(peers, { method: 'queue-load', handlers }, PEER_TIMEOUT_MS)
    const others = [...(remote?.responses.values() ?? [])]
    const durations = await this.#durationsOf(handlers)
    const now = this.#parts.now()
    const { load, placeOf } = localQueues(queues, handlers, mesh()?.others.self ?? '', now)
    // Sort by node, so that all nodes break ties in the same way.
    const loads = [{ ...load, durations }, ...others].sort((a, b) => (a.node < b.node ? -1 : 1))
    const model = new QueueModel(loads, limits, (freeze.view?.until ?? now) - now)
    const isPartial = others.length < peers.length || loads.some(each => each.isPartial)
    return async (record, run) => {
      const place = await placeOf(record, run)
      if (place === undefined) return {}
      const { position, waitMs } = model.estimate(place)
      return { position, startsAt: timeOrNull(now + waitMs), isPartial }
    }
  }

  /** Answers another node's `queue-load` call. */
  async ownLoad(handlers: readonly string[]): Promise<QueueLoad> {
    const { queues, mesh, now } = this.#parts
    const durations = await this.#durationsOf(handlers)
    return { ...localQueues(queues, handlers, mesh()?.others.self ?? '', now()).load, durations }
  }

  #durationsOf(handlers: readonly string[]): Promise<QueueLoad['durations']> {
    const { durations, now } = this.#parts
    return Promise.all(handlers.map(async name => [name, await durations.ofHandler(name, now())] as const))
  }
}

function timeOrNull(at: number): number | null {
  return Number.isFinite(at) ? Math.round(at) : null
}
