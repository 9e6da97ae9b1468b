/**
 * Applies `only` and `except` to one-off tasks, and to the delayed runs and retries of recurring tasks. No such attempt is dispatched at a
 * time that the task's calendars exclude, or while one of them is unavailable. start-rules/ decides when the check happens.
 *
 * A postponed run is stored like a pending retry, and `retryAt` is the time of its next check. The run therefore keeps its
 * ID and its FIFO position, survives a failover, and does not look overdue to other replicas.
 */

import { iso } from '../../../lib/text.ts'
import type { TaskCalendars } from '../../../model/task/policy/policy.ts'
import { NEVER } from '../../../model/task/record.ts'
import { calendarsOfTask } from '../../../model/task/schedule/calendars/task-calendars.ts'
import { postponeRun, requeue } from '../../../model/task/transitions.ts'
import type { Reason, RunView } from '../../../model/task/views.ts'
import type { FeatureLifecycle } from '../lifecycle/feature-lifecycle.ts'
import { type LiveRecord, type LiveRun, startDeadlineOf } from '../live-run.ts'
import { waitsForCalendar, withCalendarMark } from './postponed-retries.ts'
import type { TaskCalendarRules } from './schedule-exceptions.ts'

/** The longest interval between checks of a postponed run. Each check costs a write. */
const RECHECK_MS = 3_600_000
/** The interval while a calendar is unavailable. It is short enough to sustain the alert about a missing calendar. */
const UNAVAILABLE_RECHECK_MS = 30_000
/** Maximum tasks that react immediately when the calendars are loaded or changed. A search finds the others (calendar-edits.ts). */
const WATCHED_TASKS_MAX = 10_000
const MINUTE_MS = 60_000

export class QuietHours {
  readonly #lifecycle: FeatureLifecycle
  /** The IDs of the tasks that this node postponed most recently. */
  readonly #watched = new Set<string>()
  #isListening = false

  constructor(lifecycle: FeatureLifecycle) {
    this.#lifecycle = lifecycle
  }

  /** Returns true if the run must not start now. */
  blocks(run: LiveRun): boolean {
    if (calendarsOfRun(run) === undefined) return false
    const now = Math.floor(this.#lifecycle.context.now())
    return this.#opensAt(run, now) !== now
  }

  /** Postpones a queued run that must not start now. */
  postpone(run: LiveRun): void {
    const calendars = calendarsOfRun(run)
    const { context, writer, exceptions } = this.#lifecycle
    const { record } = run
    const now = Math.floor(context.now())
    const opensAt = this.#opensAt(run, now)
    const missing = calendars && exceptions.missingIn(calendars)
    if (missing !== undefined) exceptions.calendars.missing(missing, record.id)
    const checkAt = Math.min(opensAt ?? now + UNAVAILABLE_RECHECK_MS, now + RECHECK_MS, startDeadlineOf(run))
    run.body = withCalendarMark(run)
    writer.journal(record, postponeRun(run, checkAt))
    this.#watch(record.id)
  }

  /** Requeues the task's postponed runs whose check is due, or that may start sooner than expected. */
  release(record: LiveRecord, now: number): void {
    for (const run of record.runs) {
      if (!waitsForCalendar(run) || run.place !== 'idle' || !record.isOpen(run)) continue
      if (run.retryAt > now && (this.#opensAt(run, Math.floor(now)) ?? NEVER) >= run.retryAt) {
        this.#watch(record.id)
        continue
      }
      this.#watched.delete(record.id)
      requeue(run)
    }
  }

  #opensAt(run: LiveRun, now: number): number | undefined {
    const calendars = calendarsOfRun(run)
    if (calendars === undefined || isPunctualOccurrence(run, now)) return now
    return run.record.paused ? NEVER : this.#lifecycle.exceptions.opensAt(calendars, now)
  }

  #watch(id: string): void {
    const { context, exceptions } = this.#lifecycle
    this.#watched.add(id)
    const [oldest] = this.#watched.size > WATCHED_TASKS_MAX ? this.#watched : []
    if (oldest !== undefined) this.#watched.delete(oldest)
    if (this.#isListening) return
    this.#isListening = true
    exceptions.calendars.whenKnown(() => void this.#recheckWatched().catch(context.failed))
  }

  async #recheckWatched(): Promise<void> {
    const { store, requestTurnEnd } = this.#lifecycle.context
    this.#isListening = false
    // After a failed read, each task is still checked at its stored time.
    const records = await store.loadForEngine([...this.#watched]).catch(() => [])
    for (const record of records) {
      if (record === undefined || store.peek(record.id) !== record) continue
      this.#lifecycle.settle(record)
      store.release(record)
    }
    requestTurnEnd()
  }
}

/** Replaces the stored `retryAt`, which can be the time of the next check, with the next allowed time if that is known. */
export function withAllowedRetryTime(
  rules: TaskCalendarRules,
  calendars: TaskCalendars | undefined,
  run: RunView,
): RunView {
  if (calendars === undefined || run.retryAt === null || run.manual) return run
  const retryAt = rules.opensAt(calendars, Math.floor(run.retryAt)) ?? NEVER
  return retryAt > run.retryAt && retryAt < NEVER ? { ...run, retryAt } : run
}

/** Returns the calendars that restrict the run. Triggered runs, resumed attempts and compensation are not restricted. */
export function calendarsOfRun(run: LiveRun): TaskCalendars | undefined {
  const { definition } = run.record
  const calendars = calendarsOfTask(definition)
  if (calendars === undefined || run.manual || definition.extras?.cleansUp !== undefined) return undefined
  const isContinuing = run.steps !== undefined && (run.steps.attemptStartedAt > 0 || run.steps.isCompensating)
  return isContinuing ? undefined : calendars
}

/** The schedule has already applied the calendars to the minute of an occurrence. */
export function isPunctualOccurrence({ record, attempt, instant }: LiveRun, now: number): boolean {
  const isSameMinute = Math.floor(now / MINUTE_MS) <= Math.floor(instant / MINUTE_MS)
  return isSameMinute && attempt === 0 && record.definition.policy.calendars === undefined
}

/** Explains why no attempt can start at `at`. Returns undefined if the calendars allow that time. */
export function quietHoursReason(
  rules: TaskCalendarRules,
  calendars: TaskCalendars,
  at: number,
): Reason | undefined {
  const opensAt = rules.opensAt(calendars, at)
  if (opensAt === at) return undefined
  if (opensAt === undefined) return rules.unavailableReason(calendars)
  const next =
    opensAt === NEVER
      ? 'The calendars allow no time in the next ten years. Change the calendars, or cancel the task'
      : `The next allowed time is ${iso(opensAt)}`
  const why = rules.ofOneOff(calendars)?.exclusionAt(at)?.text
  return { code: 'calendar', text: `The run cannot start at ${iso(at)}, because ${why}. ${next}.` }
}
