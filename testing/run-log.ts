/**
 * Records each handler invocation with its node and outcome, and tracks whether a handler is blocking virtual time.
 *
 * A handler is user code and may wait for real I/O. It blocks virtual time until it settles, except while it awaits the
 * mesh. Outcomes are reported in invocation order, so that a test does not depend on which handler finishes first in
 * real time.
 */

import { AsyncLocalStorage } from 'node:async_hooks'
import { awaitHandler } from '../src/adapters/system/call-stack.ts'
import { attachHandlerOptions, getHandlerMetadata } from '../src/api/handlers/define-handler.ts'
import type { Middleware } from '../src/api/handlers/handler-types.ts'
import { type HandlerRun, markHandled, type Run } from '../src/api/handlers/run.ts'
import { CallPromise } from '../src/api/steps/call-promise.ts'
import type { Handler } from '../src/api/types.ts'
import { RETRY_PERMIT } from '../src/lib/retry-permit.ts'
import type { RunFilter, TestRun } from './types.ts'

type Entry = { -readonly [Key in keyof TestRun]: TestRun[Key] }

interface Invocation {
  /** One entry per run. A batch handler has several. */
  readonly entries: readonly Entry[]
  /** The number of mesh calls that the handler is awaiting. */
  waiting: number
  /** Passes the outcome to the worker. Set once the handler has settled. */
  report: (() => void) | undefined
}

export class RunLog {
  /** Replaced at each start of a handler or a step. Retries are left out, so that `chaos()` does not hunt one run. */
  latestStart: { readonly node: number } | undefined
  readonly #now: () => number
  readonly #entries: Entry[] = []
  /** The invocations whose outcome has not been reported, in invocation order. */
  readonly #unreportedInvocations = new Set<Invocation>()
  /**
   * The workflow invocations whose runs are still on a worker. Steps and compensations can continue after the handler
   * has returned.
   */
  readonly #workflowInvocations = new Set<Invocation>()
  readonly #crashedInvocations = new WeakSet<Invocation>()
  readonly #currentInvocation = new AsyncLocalStorage<Invocation>()

  constructor(now: () => number) {
    this.#now = now
  }

  /**
   * Wraps a handler so that its invocations are recorded. With `takesBatches`, the handler receives an array of runs.
   */
  wrapHandler(node: number, handler: Handler, takesBatches = false): Handler {
    const known = getHandlerMetadata(handler)
    if (known?.handler !== undefined) {
      const { options, batches, handler: own } = known
      return attachHandlerOptions(
        options,
        this.wrapHandler(node, own, batches !== undefined) as (of: unknown) => unknown,
      ) as Handler
    }
    if (!takesBatches) {
      const one = (run: Run): unknown =>
        this.#invoke(
          node,
          [run],
          () => handler(run),
          result => [result],
        )
      // Preserve the handler's source text, which is inspected to find its step names.
      return Object.assign(one, { toString: () => String(handler) })
    }
    const many = (runs: readonly Run[]): unknown =>
      this.#invoke(
        node,
        runs,
        () => handler(runs as never),
        results => (Array.isArray(results) ? results : []),
      )
    return many as unknown as Handler
  }

  /** Wraps middleware, so that its own work blocks virtual time like the work of a handler. */
  wrapMiddleware(node: number, middleware: Middleware): Middleware {
    return async (run, next) => {
      const work: Invocation = { entries: [this.#entryOf(node, run)], waiting: 0, report: undefined }
      const waitForNext = (): Promise<unknown> => {
        work.waiting++
        const inner = next()
        void Promise.allSettled([inner]).then(() => work.waiting--)
        return inner
      }
      this.#unreportedInvocations.add(work)
      try {
        return await this.#currentInvocation.run(work, middleware, run, waitForNext)
      } finally {
        this.#unreportedInvocations.delete(work)
      }
    }
  }

  /** The first run whose handler is working in real time and therefore blocking virtual time. */
  get blockingRun(): TestRun | undefined {
    for (const { report, waiting, entries } of this.#unreportedInvocations)
      if (report === undefined && waiting === 0) return entries[0]
    return undefined
  }

  /** True while a handler is working in real time, or has settled and its outcome has not been reported. */
  get isBlocked(): boolean {
    for (const { report, waiting } of this.#unreportedInvocations)
      if (report !== undefined || waiting === 0) return true
    return false
  }

  /**
   * Reports the settled handlers to their workers in invocation order. Called when no handler is blocking virtual time.
   */
  report(): void {
    for (const invocation of this.#unreportedInvocations) {
      if (invocation.report === undefined) continue
      this.#unreportedInvocations.delete(invocation)
      invocation.report()
    }
  }

  /** True while any handler is in flight and could time out. */
  get isRunning(): boolean {
    return this.#unreportedInvocations.size > 0 || this.#workflowInvocations.size > 0
  }

  get isInsideHandler(): boolean {
    return this.#currentInvocation.getStore() !== undefined
  }

  /** Runs `act` outside the async context of the calling handler, if there is one. */
  runOutsideHandler<T>(act: () => T): T {
    return this.#currentInvocation.exit(act)
  }

  /** Marks the calling handler as waiting for the mesh, so that virtual time can advance until the promise settles. */
  awaitMesh<T>(promise: Promise<T>): Promise<T> {
    const invocation = this.#currentInvocation.getStore()
    if (invocation === undefined) return promise
    invocation.waiting++
    return promise.finally(() => invocation.waiting--)
  }

  /** Returns a function that reports whether the calling handler's node has since crashed. */
  createCrashCheck(): () => boolean {
    const invocation = this.#currentInvocation.getStore()
    return () => invocation !== undefined && this.#crashedInvocations.has(invocation)
  }

  /** Stops tracking all handlers, because the mesh is closing. */
  releaseAll(): void {
    this.#unreportedInvocations.clear()
    this.#workflowInvocations.clear()
  }

  /** Marks the invocations on a node as lost, because its process has ended. */
  markNodeLost(node: number): void {
    for (const invocation of [...this.#unreportedInvocations, ...this.#workflowInvocations]) {
      if (invocation.entries[0]?.node !== node) continue
      this.#crashedInvocations.add(invocation)
      this.#workflowInvocations.delete(invocation)
      this.#unreportedInvocations.delete(invocation)
      for (const entry of invocation.entries) this.#recordEnd(entry, 'lost')
    }
  }

  ran(filter: RunFilter): TestRun[] {
    const { handler, task, node, outcome } = filter
    return this.#entries
      .filter(
        entry =>
          (handler === undefined || entry.handler === handler) &&
          (task === undefined || entry.task === task) &&
          (node === undefined || entry.node === node) &&
          (outcome === undefined || entry.outcome === outcome),
      )
      .map(entry => ({ ...entry }))
  }

  /** Invokes a handler. `resultsOf` splits its return value into one result per run. */
  #invoke(
    node: number,
    runs: readonly Run[],
    call: () => unknown,
    resultsOf: (result: unknown) => readonly unknown[],
  ): unknown {
    const entries = runs.map(run => this.#recordStart(node, run))
    const invocation: Invocation = { entries, waiting: 0, report: undefined }
    for (const run of runs) this.#watchSteps(run as HandlerRun, invocation)
    const completed = (result: unknown): void => {
      const results = resultsOf(result)
      for (const [i, entry] of entries.entries())
        this.#recordEnd(entry, results[i] instanceof Error ? 'failed' : 'completed', results[i])
    }
    const failed = (error: unknown): void => {
      for (const entry of entries) this.#recordEnd(entry, 'failed', error)
    }
    // Register the invocation before calling the handler, because `run.restart()` can end the run synchronously.
    this.#unreportedInvocations.add(invocation)
    let result: unknown
    try {
      result = this.#currentInvocation.run(invocation, call)
    } catch (error) {
      this.#unreportedInvocations.delete(invocation)
      failed(error)
      throw error
    }
    if (!isThenable(result)) {
      this.#unreportedInvocations.delete(invocation)
      completed(result)
      return result
    }
    return new Promise((resolve, reject) => {
      const settle = (report: () => void): void => {
        // Runs of a node that crashed meanwhile are not reported.
        if (this.#unreportedInvocations.has(invocation)) invocation.report = report
      }
      void awaitHandler(
        result,
        value =>
          settle(() => {
            completed(value)
            resolve(value)
          }),
        (error: unknown) => {
          // A real worker learns of the failure before the parallel branches have made any progress.
          for (const run of runs as readonly HandlerRun[]) if (run.hasSteps) run.steps.markFailed()
          settle(() => {
            failed(error)
            reject(error)
          })
        },
      )
    })
  }

  #entryOf(node: number, run: Run): Entry {
    const at = this.#now()
    const { taskId: task, name, attempt, payload, scheduledAt, id } = run
    return {
      task,
      handler: name,
      node,
      id,
      attempt,
      payload,
      scheduledAt,
      ...(run.backfilled && { backfilled: true }),
      ...(Object.keys(run.meta).length > 0 && { meta: run.meta }),
      at,
      lateMs: at - scheduledAt,
      outcome: 'running',
      endedAt: null,
    }
  }

  #noteStart({ node, attempt }: Entry): void {
    if (attempt === 1) this.latestStart = { node }
  }

  #recordStart(node: number, run: Run): Entry {
    const entry = this.#entryOf(node, run)
    this.#entries.push(entry)
    this.#noteStart(entry)
    if (run.signal.aborted) this.#recordEnd(entry, 'aborted', run.signal.reason)
    run.signal.addEventListener('abort', () => this.#recordEnd(entry, 'aborted', run.signal.reason), {
      once: true,
    })
    return entry
  }

  /**
   * Wraps the run's workflow methods, so that virtual time can advance while the handler awaits them. A step's own
   * function blocks virtual time while it works, even after the handler has returned.
   */
  #watchSteps(run: HandlerRun, invocation: Invocation): void {
    const { step, sleep, sleepUntil, waitFor, all } = run
    const awaitCall = <T>(call: Promise<T>): Promise<T> => {
      if (!(call instanceof CallPromise)) return markHandled(this.awaitMesh(call))
      // The handler must get the promise itself, because Carillon observes how it is used.
      void markHandled(this.awaitMesh(call.source))
      return call
    }
    const works = new Set<Invocation>()
    const watched =
      <Args extends unknown[], Result>(fn: (...args: Args) => Result | PromiseLike<Result>) =>
      async (...args: Args): Promise<Result> => {
        const work: Invocation = { entries: invocation.entries, waiting: 0, report: undefined }
        works.add(work)
        this.#noteStart(work.entries[0] as Entry)
        this.#unreportedInvocations.add(work)
        try {
          return await this.#currentInvocation.run(work, fn, ...args)
        } finally {
          works.delete(work)
          this.#unreportedInvocations.delete(work)
        }
      }
    run.step = (name, fn, options) => {
      this.#workflowInvocations.add(invocation)
      const undo = typeof options?.undo === 'function' ? { ...options, undo: watched(options.undo) } : options
      return awaitCall(
        step.call(run, name, typeof fn === 'function' ? watched(fn) : fn, undo as never),
      ) as never
    }
    const each = run.each.bind(run)
    run.each = (name, fetchPage, options) => {
      this.#workflowInvocations.add(invocation)
      const items = each(name, typeof fetchPage === 'function' ? watched(fetchPage) : fetchPage, options)
      const { next } = items
      items.next = () => this.awaitMesh(next())
      return items
    }
    run.sleep = (duration, options) => awaitCall(sleep.call(run, duration, options))
    run.sleepUntil = (time, options) => awaitCall(sleepUntil.call(run, time, options))
    run.waitFor = (name, options) => awaitCall(waitFor.call(run, name, options))
    run.all = ((tasks: never, options: never) => awaitCall(all.call(run, tasks, options))) as never
    const retryPermit = run[RETRY_PERMIT]
    run[RETRY_PERMIT] = signal => this.awaitMesh(Promise.resolve(retryPermit.call(run, signal)))
    const { onEnd } = run
    run.onEnd = (kind, body) => {
      onEnd?.(kind, body)
      this.#workflowInvocations.delete(invocation)
      for (const work of works) this.#unreportedInvocations.delete(work)
      if (!this.#unreportedInvocations.delete(invocation)) return
      for (const entry of invocation.entries) this.#recordEnd(entry, 'waiting')
    }
  }

  #recordEnd(
    entry: Entry,
    outcome: 'completed' | 'failed' | 'waiting' | 'aborted' | 'lost',
    value?: unknown,
  ): void {
    if (entry.outcome !== 'running') return
    entry.outcome = outcome
    entry.endedAt = this.#now()
    if (outcome === 'completed' && value !== undefined) entry.result = value
    if (outcome === 'failed' || outcome === 'aborted') entry.error = value
  }
}

function isThenable(value: unknown): boolean {
  return (
    ((typeof value === 'object' && value !== null) || typeof value === 'function') &&
    typeof (value as { then?: unknown }).then === 'function'
  )
}
