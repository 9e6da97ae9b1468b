/**
 * Groups waiting runs into batches for a batch handler. While all batch slots are busy, the executor accepts no more
 * runs, because they could wait a long time. Each run in a batch gets its own outcome.
 */

import { inEmptyContext } from '../../adapters/system/async-context.ts'
import { trackRun } from '../../adapters/watchdog/current-run.ts'
import { CarillonError } from '../../errors.ts'
import { invalid } from '../../model/task/options/invalid-input.ts'
import type { Duration } from '../../model/task/options/options.ts'
import { NEVER } from '../../model/task/record.ts'
import { parseDuration } from '../../model/task/schedule/duration.ts'
import type { AbortReason } from '../../model/wire/worker-protocol.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import type { Middleware } from './handler-types.ts'
import { abortRun, completeAttempt, failAttempt } from './inline-executor.ts'
import { callThrough } from './middleware.ts'
import { type PayloadSchema, withValidatedPayload } from './payload-schema.ts'
import type { Executor, ExecutorHost, HandlerRun } from './run.ts'

/** Controls how runs are grouped for a batch handler. */
export interface BatchOptions {
  /** The maximum number of runs in a batch, from 1 to 1,000. */
  readonly max: number
  /**
   * How long to wait for a batch to fill, in milliseconds or as a string such as `'50ms'`, up to 1 minute.
   * @default 0
   */
  readonly wait?: Duration | undefined
}

export interface BatchConfig {
  readonly handler: (runs: readonly HandlerRun[]) => unknown
  readonly payload: PayloadSchema | undefined
  readonly max: number
  readonly waitMs: number
}

interface BatchParts {
  readonly clock: Pick<Clock, 'defer' | 'setTimer' | 'now'>
  /** Maximum number of concurrent batches. */
  readonly concurrency: number
  /** Called when the executor's `capacity` changes. */
  readonly onCapacityChanged: () => void
  readonly middleware: () => readonly Middleware[]
}

interface BatchOutcomes {
  complete(run: HandlerRun, result: unknown): void
  fail(run: HandlerRun, error: unknown): void
}

const BATCH_MAX = 1000
const WAIT_MS_MAX = 60_000
/** A batch starts this long before a run's deadline, because a timer can fire late. */
const DEADLINE_MARGIN_MS = 100
/** How long a batch waits for runs whose middleware has not called `next()` yet. */
const MIDDLEWARE_WAIT_MS = 100

/** Validates and normalizes the `batch` option. Throws INVALID. */
export function checkBatch(batch: number | BatchOptions): { readonly max: number; readonly waitMs: number } {
  const { max, wait = 0 } = typeof batch === 'number' ? { max: batch } : (batch ?? {})
  if (!Number.isSafeInteger(max) || max < 1 || max > BATCH_MAX)
    throw invalid('batch', batch, `a whole number from 1 to ${BATCH_MAX}, or { max, wait: '50ms' }`)
  const waitMs = wait === 0 ? 0 : parseDuration(wait, 'batch.wait')
  if (waitMs > WAIT_MS_MAX) throw invalid('batch.wait', wait, 'a duration up to 1 minute')
  return { max, waitMs }
}

export function createBatchConfig(
  batch: number | BatchOptions,
  {
    handler,
    payload,
  }: { readonly handler: (of: unknown) => unknown; readonly payload: PayloadSchema | undefined },
): BatchConfig {
  return { ...checkBatch(batch), handler, payload }
}

export class BatchExecutor implements Executor {
  readonly #config: BatchConfig
  readonly #parts: BatchParts
  #waiting: HandlerRun[] = []
  #host: ExecutorHost | undefined
  /** The sizes of the batches in flight. */
  readonly #activeBatches = new Set<{ readonly size: number }>()
  /** True if the start of the next batch has been scheduled. */
  #isStartScheduled = false
  /** The earliest start deadline of a waiting run, if the wait could exceed it. */
  #deadline: { readonly at: number; readonly timer: Timer } | undefined

  constructor(batches: BatchConfig, parts: BatchParts) {
    this.#config = batches
    this.#parts = parts
  }

  /** The number of runs that the executor can hold, including those in flight. */
  get capacity(): number {
    let capacity = (this.#parts.concurrency - this.#activeBatches.size) * this.#config.max
    for (const { size } of this.#activeBatches) capacity += size
    return capacity
  }

  start(run: HandlerRun, host: ExecutorHost): void {
    this.#host = host
    // The maximum number of batches is already running, because the last one started while this run was in transit.
    // Give the run back to the engine, since another process may have capacity.
    if (this.#activeBatches.size >= this.#parts.concurrency)
      return host.ended(run, 'unstarted', undefined, true)
    this.#waiting.push(run)
    this.#scheduleBatch()
    if (run.message.startBy !== undefined) this.#startBatchBefore(Number(run.message.startBy))
  }

  /** Ends the wait for a full batch early, because a waiting run must not start after `deadline`. */
  #startBatchBefore(deadline: number): void {
    const { clock } = this.#parts
    const waitMs = deadline - DEADLINE_MARGIN_MS - clock.now()
    if (
      waitMs >= this.#config.waitMs ||
      this.#config.waitMs === 0 ||
      deadline >= (this.#deadline?.at ?? NEVER)
    )
      return
    this.#deadline?.timer.cancel()
    const timer = clock.setTimer(Math.max(0, waitMs), () => {
      this.#deadline = undefined
      if (this.#waiting.some(({ message }) => message.startBy !== undefined)) this.#tryStartBatch()
    })
    this.#deadline = { at: deadline, timer }
  }

  release(): void {
    for (const run of this.#waiting.splice(0)) this.#host?.ended(run, 'unstarted', undefined, true)
  }

  abort(run: HandlerRun, reason: AbortReason): void {
    const at = this.#waiting.indexOf(run)
    if (at < 0) return abortRun(run, reason)
    this.#waiting.splice(at, 1)
    this.#host?.ended(run, 'unstarted', undefined, true)
  }

  #scheduleBatch(): void {
    const { max, waitMs } = this.#config
    if (this.#waiting.length === 0 || this.#activeBatches.size >= this.#parts.concurrency) return
    const isFull = this.#waiting.length >= max
    if (this.#isStartScheduled && !isFull) return
    this.#isStartScheduled = true
    const begin = (): void => {
      this.#isStartScheduled = false
      // Check again, because a full batch may have started in the meantime.
      this.#tryStartBatch()
    }
    // Defer even without a wait time, so that the other runs from the same message join the batch.
    if (isFull || waitMs === 0) this.#parts.clock.defer(begin)
    else this.#parts.clock.setTimer(waitMs, begin)
  }

  #tryStartBatch(): void {
    if (this.#waiting.length > 0 && this.#activeBatches.size < this.#parts.concurrency)
      void inEmptyContext(() => this.#executeBatch())
  }

  async #executeBatch(): Promise<void> {
    const { max } = this.#config
    const host = this.#host as ExecutorHost
    const taken = this.#waiting.splice(0, max)
    this.#deadline?.timer.cancel()
    this.#deadline = undefined
    for (const { message } of this.#waiting)
      if (message.startBy !== undefined) this.#startBatchBefore(Number(message.startBy))
    const batch = { size: taken.length }
    this.#activeBatches.add(batch)
    this.#parts.onCapacityChanged()
    for (const run of taken) {
      Object.assign(run, DISABLED_WORKFLOW_METHODS)
      host.started(run)
    }
    const middleware = this.#parts.middleware()
    const end: BatchOutcomes = {
      complete: (run, result) => completeAttempt(run, host, result, true),
      fail: (run, error) => failAttempt(run, host, error, true),
    }
    await (middleware.length === 0
      ? this.#callHandler(taken, end)
      : this.#callThrough(middleware, taken, end))
    this.#activeBatches.delete(batch)
    this.#parts.onCapacityChanged()
    this.#scheduleBatch()
  }

  async #callHandler(taken: readonly HandlerRun[], end: BatchOutcomes): Promise<void> {
    const { handler, payload } = this.#config
    const runs: HandlerRun[] = []
    for (const run of taken)
      try {
        if (payload !== undefined) await withValidatedPayload(payload, run)
        runs.push(run)
      } catch (error) {
        // An invalid payload fails only its own run.
        end.fail(run, error)
      }
    if (runs.length === 0) return
    try {
      const results = checkBatchResults(
        await inEmptyContext(() => trackRun(runs[0] as HandlerRun, () => handler(runs))),
        runs.length,
      )
      for (const [i, run] of runs.entries()) {
        const result = results[i]
        if (result instanceof Error) end.fail(run, result)
        else end.complete(run, result)
      }
    } catch (error) {
      for (const run of runs) end.fail(run, error)
    }
  }

  /**
   * Calls the middleware for each run, and the handler for the runs that reach `next()`. Late runs get another call,
   * because their middleware may be waiting for a lock that the earlier runs hold.
   */
  async #callThrough(
    middleware: readonly Middleware[],
    taken: readonly HandlerRun[],
    end: BatchOutcomes,
  ): Promise<void> {
    const expected = new Set(taken)
    const ready: HandlerRun[] = []
    const pending = new Map<HandlerRun, PromiseWithResolvers<unknown>>()
    const settleNext: BatchOutcomes = {
      complete: (run, result) => pending.get(run)?.resolve(result),
      fail: (run, error) => pending.get(run)?.reject(error),
    }
    let calls = Promise.resolve()
    let timer: Timer | undefined
    const flush = (): void => {
      timer?.cancel()
      timer = undefined
      calls = calls.then(() => this.#callHandler(ready.splice(0), settleNext))
    }
    const arrive = (run: HandlerRun): void => {
      if (!expected.delete(run)) return
      if (expected.size === 0) flush()
      else timer ??= this.#parts.clock.setTimer(MIDDLEWARE_WAIT_MS, flush)
    }
    const join = (run: HandlerRun): Promise<unknown> => {
      const outcome = Promise.withResolvers<unknown>()
      pending.set(run, outcome)
      ready.push(run)
      arrive(run)
      return outcome.promise
    }
    const attempt = async (run: HandlerRun): Promise<void> => {
      try {
        end.complete(run, await inEmptyContext(() => callThrough(middleware, join, run)))
      } catch (error) {
        end.fail(run, error)
      }
      arrive(run)
    }
    await Promise.all(taken.map(attempt))
  }
}

/** Batch handlers cannot use workflow methods, because suspended runs resume individually. */
const throwStepsUnsupported = (): never => {
  throw new CarillonError(
    'UNSUPPORTED',
    'A batch handler cannot use steps, sleeps, waits or child tasks. Remove the `batch` option from this handler.',
  )
}
const DISABLED_WORKFLOW_METHODS = {
  step: throwStepsUnsupported,
  each: throwStepsUnsupported,
  sleep: throwStepsUnsupported,
  sleepUntil: throwStepsUnsupported,
  waitFor: throwStepsUnsupported,
  all: throwStepsUnsupported,
  restart: throwStepsUnsupported,
}

function checkBatchResults(results: unknown, count: number): readonly unknown[] {
  if (results === undefined) return []
  if (Array.isArray(results) && results.length === count) return results
  const what = Array.isArray(results) ? `${results.length} results` : `a ${typeof results}`
  // Do not retry, because the handler has already done its work.
  const error = new CarillonError(
    'INVALID',
    `The batch handler received ${count} runs but returned ${what}. Return nothing, or an array with one result or Error per run.`,
    { field: 'result' },
  )
  throw Object.assign(error, { retryable: false })
}
