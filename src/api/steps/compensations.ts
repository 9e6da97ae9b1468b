/**
 * Runs a workflow's compensations in reverse order after a permanent failure or a cancellation, and records each one.
 * A compensation that cannot succeed now stays pending, and a cleanup task retries it (engine/runs/steps/clean-ups.ts).
 */

import { AsyncResource } from 'node:async_hooks'
import { utf8Of } from '../../lib/bytes.ts'
import { sleep } from '../../lib/time/try-again.ts'
import {
  NO_BODY,
  parseEntryBody,
  STEP_ENTRY_DEFAULTS,
  type StepEntry,
} from '../../model/task/steps/entries.ts'
import { NOTE, noteEntry, noteOf } from '../../model/task/steps/notes.ts'
import { UNDO_TRIES_MAX } from '../../model/task/steps/rollback.ts'
import { callKeyOf, isRepeatedInTime, isTimedOutResult } from '../../model/task/steps/timed-out.ts'
import type { WireError } from '../../model/wire/frame.ts'
import { errorText } from '../../model/wire/worker-protocol.ts'
import { isRetryable } from '../handlers/run-errors.ts'
import type { CancellationCleanup } from './clean-up.ts'
import type { ReplayGuard } from './replay-guard.ts'
import type { StepHistory } from './replayed-steps.ts'
import type { StepCalls } from './step-calls.ts'
import type { StepLog } from './step-log.ts'
import type { StepPlan, StepsAttempt, StepsHost } from './step-options.ts'
import { encodeStepError, stepError } from './step-values.ts'
import type { Waits } from './waits.ts'

type Undo = NonNullable<StepPlan['undo']>

interface CompletedStep {
  readonly key: string
  readonly order: number
  readonly undo: Undo
  readonly result: unknown
}

interface CompensationsParts {
  readonly host: Pick<StepsHost, 'now' | 'setTimer' | 'failed' | 'backOffAfter'>
  readonly attempt: StepsAttempt
  readonly log: StepLog
  readonly history: StepHistory
  readonly waits: Waits
  readonly calls: StepCalls
  readonly cleanUp: CancellationCleanup | undefined
  readonly guard: ReplayGuard | undefined
}

const RETRY_MS = 1000
const MISSING_UNDO_MESSAGE =
  'the handler did not call this step when the workflow resumed, so its undo function is unknown'

export class Compensations {
  readonly #parts: CompensationsParts
  #completed: CompletedStep[] = []
  /** The async context of the handler, which includes the stores that its middleware has set. */
  readonly #context = new AsyncResource('Carillon')
  /** True if an earlier attempt has failed as poison. */
  readonly #isPoison: boolean
  hasBegun = false

  constructor(parts: CompensationsParts) {
    this.#parts = parts
    const failure = parts.log.steps.get('failure', '')
    this.#isPoison =
      failure !== undefined && (parseEntryBody(failure.body) as WireError | undefined)?.name === 'SetAside'
  }

  /** Registers a step's compensation, unless it has already run. */
  add({ key, order, body }: StepEntry, undo: Undo): void {
    // With the `was` option, two calls can find the same timed-out result.
    if (callKeyOf(key) !== key && this.#completed.some(each => each.key === key)) return
    if (this.#parts.log.steps.get('undo', key) === undefined)
      this.#completed.push({ key, order, undo, result: parseEntryBody(body) })
  }

  /**
   * True if the run is rolled back as poison, and the replay has registered every compensation. The replay must then stop,
   * because the code after the last step may be what crashes the process.
   */
  get mayPrecedeCrash(): boolean {
    const { log, history } = this.#parts
    if (!this.#isPoison) return false
    const isRegistered = ({ key }: StepEntry): boolean => this.#completed.some(each => each.key === key)
    const timedOut = [...log.steps.values()].filter(isTimedOutResult)
    return !history.unreplayed.values().some(({ undo }) => undo) && timedOut.every(isRegistered)
  }

  /**
   * Starts compensation for a permanent failure, or resumes it if an earlier attempt recorded the failure. Returns
   * false if there is nothing to compensate.
   */
  begin(error: string | undefined): boolean {
    const { attempt, log, waits } = this.#parts
    if (this.hasBegun) return true
    const known = log.steps.get('failure', '')
    const why = known !== undefined ? utf8Of(known.body) : this.#completed.length > 0 ? error : undefined
    if (why === undefined) return false
    this.hasBegun = true
    waits.clear()
    attempt.whenIdle(() => void this.#context.runInAsyncScope(() => this.#compensateAll(why)))
    return true
  }

  /** Runs all compensations, then fails the run with the original error and any compensation errors. */
  async #compensateAll(error: string): Promise<void> {
    const { host, attempt, log, history, waits, cleanUp } = this.#parts
    // An `undo` function may have been registered with the result of a rival.
    if (this.#parts.guard?.isBlocking === true) return
    const { steps } = log
    if (!steps.isCompensating) {
      log.recordErrors()
      await this.#commit({ kind: 'failure', key: '' }, 'done', Buffer.from(error))
    } else if (log.hasUncommitted && this.#completed.length > 0) {
      // The stored failure may come from a node that was cut off, while the majority completed the run.
      await attempt.commit()
    }
    const timedOut = [...steps.values()].filter(isTimedOutResult)
    const repeated = new Set(timedOut.filter(entry => isRepeatedInTime(entry, steps)).map(({ key }) => key))
    this.#completed = this.#completed.filter(({ key }) => !repeated.has(key))
    const unreached = timedOut.filter(
      ({ key }) => !repeated.has(key) && !this.#completed.some(each => each.key === key),
    )
    const unregistered = [...history.unreplayed.values(), ...unreached].filter(
      ({ kind, key, undo }) => kind === 'step' && undo && steps.get('undo', key) === undefined,
    )
    if (cleanUp?.requestReplayIfNeeded(unregistered.length > 0) === true) return attempt.suspend()
    const hasAny = this.#completed.length > 0 || [...steps.values()].some(({ kind }) => kind === 'undo')
    if (cleanUp === undefined && !hasAny) {
      log.append(noteEntry(steps, NOTE.notUndone, true))
      log.flush()
    } else if (cleanUp === undefined) {
      const body = encodeStepError({
        name: 'CarillonError',
        code: 'STEPS_CHANGED',
        message: MISSING_UNDO_MESSAGE,
      })
      for (const { key } of unregistered) await this.#commit({ kind: 'undo', key }, 'failed', body)
    }
    if (this.#completed.length > 0 && noteOf(steps, NOTE.notUndone) === true) {
      // From here on, a manual retry must not rely on the results of the steps.
      log.append(noteEntry(steps, NOTE.notUndone, undefined))
      await attempt.commit()
    }
    const problems = unregistered.map(
      ({ key }) => `step "${key}" could not be undone: ${MISSING_UNDO_MESSAGE}`,
    )
    for (const each of this.#completed.sort((a, b) => b.order - a.order)) {
      // During a shutdown, suspend the run so that another process executes the remaining compensations. Stay here if a
      // compensation has failed, because its error would be lost, or if a pending wait would delay the resumption.
      const now = host.now()
      const canSuspend = problems.length === 0 && steps.wakeAt(now) <= now
      if (waits.handsOver && canSuspend) return attempt.suspend()
      const problem = await this.#compensateStep(each, canSuspend)
      if (problem !== undefined) problems.push(`step "${each.key}" could not be undone: ${problem}`)
    }
    if (attempt.hasEnded) return
    attempt.end()
    const { message, ...rest } = JSON.parse(error) as WireError
    const isPending = [...unregistered, ...this.#completed].some(
      ({ key }) => steps.get('undo', key) === undefined,
    )
    host.failed(
      errorText({ ...rest, message: [message, ...problems].join('; ') }),
      cleanUp !== undefined && isPending,
    )
  }

  /** Runs one compensation with retries. Returns the error message if it fails. */
  async #compensateStep(
    { key, undo, result }: CompletedStep,
    canSuspend: boolean,
  ): Promise<string | undefined> {
    const { host, attempt, calls, cleanUp } = this.#parts
    for (let tries = 1; !attempt.hasEnded; tries++) {
      const entry = { kind: 'undo', key, tries } as const
      try {
        await calls.call(`undo ${callKeyOf(key)}`, context => undo(result as never, context), tries, 0)
        await this.#commit(entry, 'done', NO_BODY)
        return undefined
      } catch (error) {
        const pauseMs = host.backOffAfter?.(error)
        if (pauseMs !== undefined) {
          // A long pause could outlast the task's timeout or a deploy, so the run waits in the paused queue instead.
          const suspends = canSuspend && pauseMs > RETRY_MS
          await sleep(host, suspends ? RETRY_MS : pauseMs)
          if (suspends && !attempt.hasEnded) attempt.suspend()
          tries--
          continue
        }
        if (tries < UNDO_TRIES_MAX && isRetryable(error)) {
          await sleep(host, RETRY_MS * tries)
          continue
        }
        const wire = stepError(error)
        // A recorded failure is final, so a cleanup leaves a retryable failure to its next attempt.
        if (cleanUp === undefined || !isRetryable(error))
          await this.#commit(entry, 'failed', encodeStepError(wire))
        return wire.message
      }
    }
    return undefined
  }

  /** Records an entry and resolves once it is committed. */
  #commit(entry: Pick<StepEntry, 'kind' | 'key'>, state: 'done' | 'failed', body: Uint8Array): Promise<void> {
    this.#parts.log.settle({ ...STEP_ENTRY_DEFAULTS, state: 'open', ...entry }, state, body)
    return this.#parts.attempt.commit()
  }
}
