/**
 * Applies the list in rules.ts. The rules are checked when a run is queued, and again when the run leaves its queue with
 * a worker and its permits. `explain` and `forecast` read the same list. The rules keep no state on a queued run.
 */

import { NEVER } from '../../../model/task/record.ts'
import type { Reason } from '../../../model/task/views.ts'
import type { GateDecision, RunGate } from '../../dispatch/due-run.ts'
import type { FeatureLifecycle } from '../lifecycle/feature-lifecycle.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import type { PendingStart, StartRule } from './rule.ts'
import { isUnrestricted } from './rules.ts'

/** A forecast checks a wait for closed periods at this interval, which is the resolution of calendars. */
const FORECAST_STEP_MS = 60_000
/** A longer wait is checked in larger steps. */
const FORECAST_STEPS_MAX = 200

export class StartRules implements RunGate<LiveRun> {
  readonly #lifecycle: FeatureLifecycle
  readonly #rules: readonly StartRule[]
  readonly #expiring: readonly StartRule[]
  readonly #blocking: readonly StartRule[]

  constructor(lifecycle: FeatureLifecycle, rules: readonly StartRule[]) {
    this.#lifecycle = lifecycle
    this.#rules = rules
    this.#expiring = rules.filter(({ expires }) => expires !== undefined)
    this.#blocking = rules.filter(({ blocks }) => blocks !== undefined)
  }

  /** Ends the task's runs that must never start. */
  endExpired(record: LiveRecord, now: number): void {
    if (record.runs.length === 0) return
    // Copy the list only if a run ends, because every task passes through here.
    let expired: Array<[LiveRun, string]> | undefined
    for (const run of record.runs) {
      const why = this.#whyExpired(run, now)
      if (why === undefined) continue
      expired ??= []
      expired.push([run, why])
    }
    if (expired === undefined) return
    for (const [run, why] of expired)
      if (!record.gone && record.isOpen(run)) this.#lifecycle.missedRuns.endUnstarted(run, 'missed', now, why)
  }

  /** Returns true if the run must wait outside its queue, and arranges its next check. */
  tryHold(run: LiveRun): boolean {
    const rule = isUnrestricted(run.record) ? undefined : this.#blockerOf(run)
    rule?.postpone?.(run)
    return rule !== undefined
  }

  /** Returns true if the run must not start now. */
  appliesTo(run: LiveRun): boolean {
    if (isUnrestricted(run.record)) return false
    return (this.#whyExpired(run, this.#lifecycle.context.now()) ?? this.#blockerOf(run)) !== undefined
  }

  /** Rejects the run. The lifecycle then processes the task again, which ends or holds the run. */
  enter(_run: LiveRun, answer: (decision: GateDecision) => void): void {
    answer(false)
  }

  leave(): void {}

  /** Explains why a due run cannot start at `at`. */
  reasonOf(run: LiveRun, at: number): Reason {
    for (const rule of this.#rules) {
      const reason = rule.reason?.(run, at)
      if (reason !== undefined) return reason
    }
    return {
      code: 'busy',
      text: `The run is due and is waiting for a free worker with the handler "${run.name}".`,
    }
  }

  /** Returns the first time from `from` on that all rules allow, or NEVER. */
  allowedAt(start: PendingStart, from: number): number {
    let at = from
    // The second pass lets the earlier rules see the delays of the later rules, and the third applies the deadlines.
    for (let pass = 0; pass < 3 && (pass === 0 || at > from); pass++)
      for (const rule of this.#rules) if (at < NEVER) at = rule.allowsAt?.(start, at) ?? at
    return at
  }

  /** Returns the start after `waitMs` in a queue, or NEVER. Assumes that the queue moves only while the run could start. */
  startAfter(start: PendingStart, from: number, waitMs: number): number {
    if (waitMs === NEVER) return NEVER
    const stepMs = FORECAST_STEP_MS * Math.ceil(waitMs / FORECAST_STEP_MS / FORECAST_STEPS_MAX)
    let at = this.allowedAt(start, from)
    for (let leftMs = Math.round(waitMs); leftMs > 0 && at < NEVER; ) {
      const ms = Math.min(leftMs, stepMs - (at % stepMs))
      leftMs -= ms
      at = this.allowedAt(start, at + ms)
    }
    return at
  }

  #whyExpired(run: LiveRun, now: number): string | undefined {
    for (const rule of this.#expiring) {
      const why = rule.expires?.(run, now, this.#causeOf)
      if (why !== undefined) return why
    }
    return undefined
  }

  #blockerOf(run: LiveRun): StartRule | undefined {
    for (const rule of this.#blocking) if (rule.blocks?.(run) === true) return rule
    return undefined
  }

  readonly #causeOf = (run: LiveRun): string => {
    for (const rule of this.#rules) {
      const cause = rule.cause?.(run, this.#lifecycle.context.now())
      if (cause !== undefined) return cause
    }
    return `no worker of handler "${run.name}" was free`
  }
}
