/**
 * Runs a workflow's compensations in reverse order after a permanent failure or a cancellation, and records each one.
 */

import { utf8Of } from '../../lib/bytes.ts'
import { sleep } from '../../lib/try-again.ts'
import { NO_BODY, STEP_ENTRY, type StepEntry, valueIn } from '../../model/task/steps/entries.ts'
import { NOTE, noted } from '../../model/task/steps/notes.ts'
import type { WireError } from '../../model/wire/frame.ts'
import { errorText } from '../../model/wire/worker-protocol.ts'
import { isRetryable } from '../handlers/run-errors.ts'
import type { CleanUp } from './clean-up.ts'
import type { KeptSteps } from './replayed-steps.ts'
import type { StepCalls } from './step-calls.ts'
import type { StepLog } from './step-log.ts'
import type { StepPlan, StepsAttempt, StepsHost } from './step-options.ts'
import { errorBody, stepError } from './step-values.ts'
import type { Waits } from './waits.ts'

type Undo = NonNullable<StepPlan['undo']>

interface Done {
  readonly key: string
  readonly order: number
  readonly undo: Undo
  readonly result: unknown
}

interface UndoParts {
  readonly host: Pick<StepsHost, 'now' | 'setTimer' | 'failed'>
  readonly attempt: StepsAttempt
  readonly log: StepLog
  readonly kept: KeptSteps
  readonly waits: Waits
  readonly calls: StepCalls
  readonly cleanUp: CleanUp | undefined
}

const TRIES = 3
const RETRY_MS = 1000
const UNTOLD = 'the handler did not call this step when the workflow resumed, so its undo function is unknown'

export class UndoSteps {
  readonly #parts: UndoParts
  readonly #done: Done[] = []
  hasBegun = false

  constructor(parts: UndoParts) {
    this.#parts = parts
  }

  /** Registers a step's compensation, unless it has already run. */
  add({ key, order, body }: StepEntry, undo: Undo): void {
    if (this.#parts.log.steps.get('undo', key) === undefined)
      this.#done.push({ key, order, undo, result: valueIn(body) })
  }

  /**
   * Starts compensation for a permanent failure, or resumes it if an earlier attempt recorded the failure. Returns
   * false if there is nothing to compensate.
   */
  begin(error: string | undefined): boolean {
    const { attempt, log, waits } = this.#parts
    if (this.hasBegun) return true
    const known = log.steps.get('failure', '')
    const why = known !== undefined ? utf8Of(known.body) : this.#done.length > 0 ? error : undefined
    if (why === undefined) return false
    this.hasBegun = true
    waits.clear()
    attempt.whenIdle(() => void this.#undoAll(why))
    return true
  }

  /** Runs all compensations, then fails the run with the original error and any compensation errors. */
  async #undoAll(error: string): Promise<void> {
    const { host, attempt, log, kept, waits, cleanUp } = this.#parts
    const { steps } = log
    if (!steps.isUndone) {
      log.keepErrors()
      await this.#keep({ kind: 'failure', key: '' }, 'done', Buffer.from(error))
    }
    const untold = kept.leftOver
      .values()
      .filter(({ kind, key, undo }) => kind === 'step' && undo && steps.get('undo', key) === undefined)
    if (cleanUp?.entersAgain(untold.length > 0) === true) return attempt.leave()
    const hasAny = this.#done.length > 0 || [...steps.values()].some(({ kind }) => kind === 'undo')
    if (cleanUp === undefined && !hasAny) {
      log.take(noted(steps, NOTE.notUndone, true))
      log.say()
    } else {
      const body = errorBody({ name: 'CarillonError', code: 'STEPS_CHANGED', message: UNTOLD })
      for (const { key } of untold) await this.#keep({ kind: 'undo', key }, 'failed', body)
    }
    const problems = untold.map(({ key }) => `step "${key}" could not be undone: ${UNTOLD}`)
    for (const each of this.#done.sort((a, b) => b.order - a.order)) {
      // Hand over only without compensation errors, which would be lost, and without an open wait, which would delay
      // the next process.
      const now = host.now()
      if (waits.handsOver && problems.length === 0 && steps.wakeAt(now) <= now) return attempt.leave()
      const problem = await this.#undoOne(each)
      if (problem !== undefined) problems.push(`step "${each.key}" could not be undone: ${problem}`)
    }
    if (attempt.hasEnded) return
    attempt.end()
    const { message, ...rest } = JSON.parse(error) as WireError
    host.failed(errorText({ ...rest, message: [message, ...problems].join('; ') }))
  }

  /** Runs one compensation with retries. Returns the error message if it fails. */
  async #undoOne({ key, undo, result }: Done): Promise<string | undefined> {
    const { host, attempt, calls } = this.#parts
    for (let tries = 1; !attempt.hasEnded; tries++) {
      const entry = { kind: 'undo', key, tries } as const
      try {
        await calls.call(`undo ${key}`, context => undo(result as never, context), tries, 0)
        await this.#keep(entry, 'done', NO_BODY)
        return undefined
      } catch (error) {
        if (tries < TRIES && isRetryable(error)) {
          await sleep(host, RETRY_MS * tries)
          continue
        }
        const wire = stepError(error)
        await this.#keep(entry, 'failed', errorBody(wire))
        return wire.message
      }
    }
    return undefined
  }

  /** Records an entry and resolves once it is committed. */
  #keep(entry: Pick<StepEntry, 'kind' | 'key'>, state: 'done' | 'failed', body: Uint8Array): Promise<void> {
    this.#parts.log.settle({ ...STEP_ENTRY, state: 'open', ...entry }, state, body)
    return this.#parts.attempt.keep()
  }
}
