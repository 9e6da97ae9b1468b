/** Reports the runs of this node's tasks that have missed their `doneBy` deadline, or are forecast to miss it. */

import { isCarillonError } from '../../errors.ts'
import type { Definition } from '../../model/task/definition.ts'
import type { RunForecast } from '../../model/task/monitoring/run-forecast.ts'
import { deadlineOf, doneByText } from '../../model/task/policy/done-by.ts'
import type { Run } from '../../model/task/record.ts'
import { formatRoughDuration } from '../../model/task/schedule/duration.ts'
import { isDependencySchedule } from '../../model/task/schedule/when.ts'
import type { InternalCalls } from '../mesh/peers/internal-calls.ts'
import type { Forecaster, QueueCache } from '../requests/forecast/forecaster.ts'
import { alertTaskOf } from '../requests/results.ts'
import type { LiveRecord } from '../runs/live-run.ts'
import { DeadlineScan, type DeadlineScanParts } from './deadline-scan.ts'
import type { Incident } from './rules.ts'
import { StalledDependencies } from './stalled-dependencies.ts'

interface DeadlineParts extends DeadlineScanParts {
  readonly forecaster: Forecaster
  readonly calls: Pick<InternalCalls, 'ask'>
  readonly now: () => number
}

const TASKS_PER_CHECK = 1000
const INCIDENTS_MAX = 100
/** How long an incident is offered to the alerts, whose queue may be temporarily unwritable. */
const INCIDENT_TTL_MS = 300_000

export class DeadlineMonitor {
  readonly #parts: DeadlineParts
  readonly #scan: DeadlineScan
  readonly #incidents = new Map<string, Incident>()
  #checking: Promise<void> | undefined

  constructor(parts: DeadlineParts) {
    this.#parts = parts
    this.#scan = new DeadlineScan(parts)
    parts.tasks.onRunEnded = (definition, run) => this.#runEnded(definition, run)
  }

  get incidents(): Incident[] {
    const since = this.#parts.now() - INCIDENT_TTL_MS
    for (const [subject, { at = 0 }] of this.#incidents) if (at < since) this.#incidents.delete(subject)
    return [...this.#incidents.values()]
  }

  /** Updates `incidents`. Only one check runs at a time. */
  check(): Promise<void> {
    this.#checking ??= this.#checkDueTasks().finally(() => {
      this.#checking = undefined
    })
    return this.#checking
  }

  async #checkDueTasks(): Promise<void> {
    const { store, tasks, owns, now } = this.#parts
    await this.#scan.step().catch(ignoreUnavailable)
    const ids: string[] = []
    for (const [id, at] of tasks.checkAt) {
      // The scan finds the task again if this node becomes its owner.
      if (!owns(store.rangeOf(id))) {
        tasks.checkAt.delete(id)
        this.#scan.forget(store.rangeOf(id))
      } else if (at <= now() && ids.push(id) === TASKS_PER_CHECK) break
    }
    const cache: QueueCache = new Map()
    for (const id of ids) await this.#checkTask(id, cache).catch(ignoreUnavailable)
  }

  async #checkTask(id: string, cache: QueueCache): Promise<void> {
    const { store, tasks, forecaster, now } = this.#parts
    const [stored] = await store.loadStored([id])
    tasks.checkAt.delete(id)
    if (stored === undefined) return
    try {
      const record = store.visible(stored)
      if (record.definition.policy.doneBy === undefined || (record.paused && !record.hasOpenRun)) return
      tasks.checkAt.set(id, now())
      const forecast = await forecaster.estimate(record, undefined, cache)
      const { state, scheduledAt, doneBy, startsAt, endsAt } = forecast
      // A change to the task during the estimate has requested another check.
      const isChanged = tasks.checkAt.get(id) === 0
      if (state === 'none') return void (isChanged || tasks.checkAt.delete(id))
      if (scheduledAt === null) return await this.#checkDependencies(record)
      if (state === 'scheduled') return void (isChanged || tasks.checkAt.set(id, scheduledAt))
      this.#compare(record.definition, doneBy, endsAt ?? startsAt ?? 0, activityOf(forecast))
    } finally {
      store.release(stored)
    }
  }

  /** A `when` task has no run yet, so its deadline follows the scheduled time of the runs that it waits for. */
  async #checkDependencies({ id, definition }: LiveRecord): Promise<void> {
    const { calls, now } = this.#parts
    const { schedule } = definition
    const { task } = await calls.ask<'task'>({ method: 'task', id })
    const pending: Array<{ id: string; dueAt: number; endsAt: number }> = []
    const awaited = new Set(task?.waitsFor)
    for (const id of awaited) {
      const answer = await calls.ask<'forecast'>({ method: 'forecast', id }).catch(ignoreUnavailable)
      if (answer === undefined || answer.forecast.state === 'scheduled' || answer.forecast.state === 'none')
        continue
      const { scheduledAt, startsAt, endsAt } = answer.forecast
      if (scheduledAt !== null)
        pending.push({ id, dueAt: scheduledAt, endsAt: Math.max(now(), endsAt ?? startsAt ?? 0) })
      // The dependency waits for dependencies of its own.
      else
        for (const each of (await calls.ask<'task'>({ method: 'task', id })).task?.waitsFor ?? [])
          awaited.add(each)
    }
    const needsOne = isDependencySchedule(schedule) && schedule.when.any !== undefined
    const decisive = pending.sort((a, b) => a.endsAt - b.endsAt).at(needsOne ? 0 : -1)
    if (decisive === undefined) {
      const stalled = task && (await new StalledDependencies(calls, now()).find(task))
      // The dependency can still be scheduled or triggered, so only a deadline that has passed is reported.
      if (stalled)
        this.#compare(
          definition,
          deadlineOf(definition, stalled.dueAt),
          0,
          `is waiting for ${stalled.id}, which has no pending run`,
        )
      return
    }
    const { startedAt = 0, endedAt = 0 } = task?.lastSuccess ?? {}
    this.#compare(
      definition,
      deadlineOf(definition, decisive.dueAt),
      decisive.endsAt + endedAt - startedAt,
      `is waiting for ${decisive.id}`,
    )
  }

  #compare(definition: Definition, deadline: number | null, endsAt: number, activity: string): void {
    if (deadline === null) return
    if (this.#parts.now() > deadline) this.#report(definition, 'missed', activity)
    else if (endsAt > deadline)
      this.#report(
        definition,
        'is expected to miss',
        `${activity} and should finish about ${formatRoughDuration(endsAt - deadline)} late`,
      )
  }

  #runEnded(definition: Definition, { state, instant, endedAt }: Run): void {
    const lateMs = endedAt - (deadlineOf(definition, instant) ?? endedAt)
    if (state === 'completed' && lateMs > 0)
      this.#report(definition, 'missed', `finished ${formatRoughDuration(lateMs)} late`)
    else if (state === 'failed' || state === 'missed' || state === 'unknown')
      this.#report(definition, 'cannot meet', `ended as ${state}`)
  }

  #report(definition: Definition, verb: string, activity: string): void {
    const { id: task, name: handler, recurring } = definition
    const subject = `${recurring ? task : handler}/doneBy`
    if (!this.#incidents.has(subject) && this.incidents.length >= INCIDENTS_MAX) return
    const label = alertTaskOf(task, definition).label?.() ?? task
    const text = `${label} ${verb} its deadline of ${doneByText(definition)}: the run ${activity}`
    this.#incidents.set(subject, { kind: 'late', subject, label, handler, task, text, at: this.#parts.now() })
  }
}

function activityOf({ state, position }: RunForecast): string {
  return position === null ? `is still ${state}` : `is number ${position} in the queue`
}

/** A CarillonError means that a node or the store is unavailable. The next check tries again. */
function ignoreUnavailable(error: unknown): undefined {
  if (!isCarillonError(error)) throw error
}
