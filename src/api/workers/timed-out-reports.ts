/**
 * Reports the steps that have completed after a timeout, or in an abandoned attempt, to their tasks' owners
 * (engine/runs/steps/timed-out-steps.ts). If the run's rollback is over, this worker undoes the step. Every step that the worker gives up causes a warning.
 */

import { TaskCallSequencer } from '../../engine/requests/call-order.ts'
import { isCarillonError } from '../../errors.ts'
import { printable } from '../../lib/text.ts'
import { backoffMs, sleep } from '../../lib/time/try-again.ts'
import { CLEANUP_RETRY } from '../../model/task/steps/rollback.ts'
import type { TimedOutVerdict } from '../../model/task/steps/timed-out.ts'
import { ENDED_ATTEMPT_RETENTION_MS } from '../../model/wire/worker-protocol.ts'
import type { Clock } from '../../ports/clock.ts'
import type { Random } from '../../ports/random.ts'
import type { EngineCalls } from '../calls/calls.ts'
import type { HandlerRun } from '../handlers/run.ts'
import { isRetryable, serializeThrown } from '../handlers/run-errors.ts'
import type { TimedOutStep } from '../steps/step-options.ts'

interface ReportParts {
  readonly calls: Pick<EngineCalls, 'call'>
  readonly clock: Pick<Clock, 'monotonic' | 'setTimer'>
  readonly random: Pick<Random, 'float'>
}

interface PendingReport {
  readonly run: HandlerRun
  readonly step: TimedOutStep
  readonly ended: AbortController
}

const PENDING_MAX = 1000
const PENDING_BYTES_MAX = 32 * 1024 * 1024
const REPORT_BACKOFF = { firstMs: 250, maxMs: CLEANUP_RETRY.maxDelayMs }
/** A new owner may not know the run yet, so `unknown` is final only after this many tries, or about a minute. */
const UNKNOWN_TRIES_MAX = 9
/** A dedicated worker is killed without notice, so a report that is pending after this time causes a warning. */
const SILENT_MS = 2000
const CLOSED_CAUSE = 'The worker has closed.'

export class TimedOutReports {
  readonly #parts: ReportParts
  readonly #pending = new Set<PendingReport>()
  /** The owner accepts one report per task at a time. */
  readonly #order = new TaskCallSequencer()
  /** The ended attempts whose last steps may be lost in transit, by handle, oldest first. */
  readonly #ended = new Map<number, { readonly run: HandlerRun; readonly at: number }>()
  #bytes = 0
  #isClosed = false

  constructor(parts: ReportParts) {
    this.#parts = parts
  }

  add(run: HandlerRun, step: TimedOutStep): void {
    const report = { run, step, ended: new AbortController() }
    this.#pending.add(report)
    this.#bytes += step.message.length
    if (this.#isClosed) this.#end(report, CLOSED_CAUSE)
    else if (this.#pending.size > PENDING_MAX || this.#bytes > PENDING_BYTES_MAX)
      this.#end(report, 'Too many such steps are pending.')
    else void this.#deliver(report).then(problem => this.#end(report, problem))
  }

  /** Retains an attempt that has ended before the commit of a step, in case its connection turns out to be lost. */
  retainEnded(run: HandlerRun): void {
    const now = this.#parts.clock.monotonic()
    for (const [handle, { at }] of this.#ended) {
      if (now - at < ENDED_ATTEMPT_RETENTION_MS) break
      this.#ended.delete(handle)
    }
    this.#ended.delete(run.message.handle)
    this.#ended.set(run.message.handle, { run, at: now })
  }

  takeEnded(handle: number): HandlerRun | undefined {
    const run = this.#ended.get(handle)?.run
    this.#ended.delete(handle)
    return run
  }

  close(): void {
    this.#isClosed = true
    for (const report of this.#pending) this.#end(report, CLOSED_CAUSE)
  }

  #end(report: PendingReport, problem: string | undefined): void {
    if (!this.#pending.delete(report)) return
    const { step, ended } = report
    this.#bytes -= step.message.length
    ended.abort()
    if (problem !== undefined)
      warn(
        report,
        `It may not be undone. If the run is rolled back, undo the step manually. Cause: ${problem}`,
      )
  }

  /** Tries for about a day, like a cleanup task. Resolves to the cause of a failure. */
  async #deliver(report: PendingReport): Promise<string | undefined> {
    const { clock, random } = this.#parts
    const { signal } = report.ended
    const token = Math.floor(random.float() * Number.MAX_SAFE_INTEGER)
    let verdict: TimedOutVerdict = 'wait'
    let problem = "The task's owner has not accepted the step."
    void sleep(clock, SILENT_MS, signal).then(() => {
      if (signal.aborted) return
      warn(
        report,
        `Its compensation is still pending. If this worker stops, check whether the step must be undone manually. Cause: ${problem}`,
      )
    })
    for (let tries = 1, undoTries = 0; tries <= CLEANUP_RETRY.max && !signal.aborted; tries++) {
      try {
        if (verdict !== 'undo') verdict = await this.#ask(report, token)
        if (verdict === 'undo' && undoTries === 0) problem = 'The undo function has not returned.'
        if (verdict === 'undo') await report.step.undo(++undoTries)
        if (verdict === 'undo' || verdict === 'done') return undefined
        if (verdict === 'unknown' && tries >= UNKNOWN_TRIES_MAX)
          return "The run's outcome is no longer known."
      } catch (error) {
        problem = serializeThrown(error).message
        if (verdict === 'undo' ? !isRetryable(error) : isCarillonError(error, 'CLOSED')) break
      }
      await sleep(clock, backoffMs(REPORT_BACKOFF, tries - 1), signal)
    }
    return problem
  }

  async #ask({ run, step }: PendingReport, token: number): Promise<TimedOutVerdict> {
    const { taskId: id, life, firstLife, scheduledAt: instant, fence, isOnce = false } = run.message
    const steps = Buffer.from(step.message).toString('base64')
    const fields = { id, life, firstLife, instant, name: run.name, strict: fence !== undefined, steps, token }
    return (
      await this.#order.change([{ id }], () =>
        this.#parts.calls.call({ method: 'timed-out-step', ...fields, isOnce }),
      )
    ).verdict
  }
}

/** Uses a process warning, because a client or a dedicated worker has no log. */
function warn({ run, step }: PendingReport, text: string): void {
  const when = step.cause === 'timeout' ? 'after a timeout' : 'after the connection to its node was lost'
  const line = `Step "${step.name}" of run ${run.id} completed ${when}. ${text}`
  process.emitWarning(printable(line), 'CarillonWarning')
}
