/**
 * Detects the results that cannot reach their run, and passes them to the worker (workers/timed-out-reports.ts). The cause
 * is a timeout, or an attempt that no engine has resumed after a lost connection.
 */

import { AsyncResource } from 'node:async_hooks'
import { parseEntryBody, type StepEntry } from '../../model/task/steps/entries.ts'
import { stepDisplayName } from '../../model/task/steps/keys.ts'
import { timedOutKeyOf } from '../../model/task/steps/timed-out.ts'
import { encodeSteps } from '../../model/wire/steps.ts'
import { ABORT_TEXT } from '../../model/wire/worker-protocol.ts'
import type { StepLog } from './step-log.ts'
import type { StepsHost, TimedOutStep } from './step-options.ts'

type ResultsHost = Pick<StepsHost, 'signal' | 'now' | 'reportTimedOutStep'>
export type UndoCall = (result: unknown, tries: number) => Promise<unknown>

export class TimedOutResults {
  readonly #host: ResultsHost
  readonly #log: StepLog
  /** The async context of the handler, which includes the stores that its middleware has set. */
  readonly #context = new AsyncResource('Carillon')
  /** The engine discards these results if the attempt times out before they arrive. */
  readonly #uncommitted = new Map<string, readonly [StepEntry, UndoCall]>()
  /** The steps that need no further report. All tries of a step share one compensation. */
  readonly #handled = new Set<string>()
  /** Set once no further result of this attempt can reach the run. */
  #cause: TimedOutStep['cause'] | undefined

  constructor(host: ResultsHost, log: StepLog) {
    this.#host = host
    this.#log = log
  }

  get hasUnconfirmed(): boolean {
    return this.#cause === undefined && this.#uncommitted.size > 0
  }

  /** Called when a step with `undo` returns within its own timeout. */
  returned(entry: StepEntry, undo: UndoCall): void {
    if (this.#cause !== undefined) this.report(entry, undo)
    else this.#uncommitted.set(entry.key, [entry, undo])
  }

  committed(key: string): void {
    this.#uncommitted.delete(key)
    this.#handled.add(key)
  }

  onAborted(): void {
    if ((this.#host.signal.reason as Error | undefined)?.message === ABORT_TEXT.timeout)
      this.reportAll('timeout')
  }

  /** Reports the unconfirmed results, and every later result. */
  reportAll(cause: TimedOutStep['cause']): void {
    this.#cause ??= cause
    for (const [entry, undo] of this.#uncommitted.values()) this.report(entry, undo)
  }

  report(entry: StepEntry, undo: UndoCall): void {
    if (this.#handled.has(entry.key)) return
    this.#handled.add(entry.key)
    const now = this.#host.now()
    const { generation, nextOrder } = this.#log.steps
    const result: StepEntry = {
      ...entry,
      key: timedOutKeyOf(entry.key),
      state: 'done',
      order: nextOrder,
      at: now,
    }
    const entries = [this.#log.beginEntry(), result]
    this.#host.reportTimedOutStep?.({
      name: stepDisplayName(entry),
      cause: this.#cause ?? 'timeout',
      message: encodeSteps({ now, number: 0, generation, entries, children: [], tried: [] }),
      undo: tries => this.#context.runInAsyncScope(() => undo(parseEntryBody(entry.body), tries)),
    })
  }
}
