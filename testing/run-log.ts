/**
 * RunLog: records which handlers were entered on which node and how they ended, and whether virtual time has to stand still
 * for one.
 *
 * A handler is the user's code, and may wait for real things: a file, a server of the test. Until it settles it holds
 * virtual time, unless it waits for something of the mesh. Handlers are reported in the order of their entry, so that a run
 * does not depend on which one the machine finishes first.
 */

import { AsyncLocalStorage } from 'node:async_hooks'
import { defined, definedIn } from '../src/api/handlers/define-handler.ts'
import type { HandlerRun, Run } from '../src/api/handlers/run.ts'
import type { Handler } from '../src/api/types.ts'
import type { RunFilter, TestRun } from './types.ts'

type Entry = { -readonly [Key in keyof TestRun]: TestRun[Key] }

interface Invocation {
  /** Several if the handler takes several runs at once. */
  readonly entries: readonly Entry[]
  /** The number of calls to the mesh that it awaits. */
  waiting: number
  /** Set once it has settled: reports to the worker. */
  report: (() => void) | undefined
}

export class RunLog {
  readonly #now: () => number
  readonly #entries: Entry[] = []
  /** Unreported handlers, in the order of entry. */
  readonly #open = new Set<Invocation>()
  /** Those whose runs are with their workers: steps may go on, or be undone, after a handler has ended. */
  readonly #withSteps = new Set<Invocation>()
  readonly #lost = new WeakSet<Invocation>()
  readonly #current = new AsyncLocalStorage<Invocation>()

  constructor(now: () => number) {
    this.#now = now
  }

  /** Wraps the handler of a node for its worker; `takesBatches`: it gets an array of runs. */
  recorded(node: number, handler: Handler, takesBatches = false): Handler {
    const known = definedIn(handler)
    if (known?.handler !== undefined) {
      const { options, batches, handler: own } = known
      return defined(
        options,
        this.recorded(node, own, batches !== undefined) as (of: unknown) => unknown,
      ) as Handler
    }
    if (!takesBatches) {
      const one = (run: Run): unknown =>
        this.#enter(
          node,
          [run],
          () => handler(run),
          result => [result],
        )
      // Its text says which steps are to come.
      return Object.assign(one, { toString: () => String(handler) })
    }
    const many = (runs: readonly Run[]): unknown =>
      this.#enter(
        node,
        runs,
        () => handler(runs as never),
        results => (Array.isArray(results) ? results : []),
      )
    return many as unknown as Handler
  }

  /** A handler that works in real time: virtual time stands still for it. */
  get holder(): TestRun | undefined {
    for (const { report, waiting, entries } of this.#open)
      if (report === undefined && waiting === 0) return entries[0]
    return undefined
  }

  /** Handlers have settled and are not reported yet. */
  get isReady(): boolean {
    for (const { report } of this.#open) if (report !== undefined) return true
    return false
  }

  /** Reports all settled handlers to their workers, in the order of entry; called when no handler holds virtual time. */
  report(): void {
    for (const invocation of this.#open) {
      if (invocation.report === undefined) continue
      this.#open.delete(invocation)
      invocation.report()
    }
  }

  /** Handlers are under way, and their timeouts run. */
  get isRunning(): boolean {
    return this.#open.size > 0 || this.#withSteps.size > 0
  }

  /** Whether the caller is a handler. */
  get isInside(): boolean {
    return this.#current.getStore() !== undefined
  }

  /** Work that `act` begins belongs to no handler, even if one called. */
  outside<T>(act: () => T): T {
    return this.#current.exit(act)
  }

  /** A handler that calls this waits for the mesh until the promise settles. */
  waits<T>(promise: Promise<T>): Promise<T> {
    const invocation = this.#current.getStore()
    if (invocation === undefined) return promise
    invocation.waiting++
    return promise.finally(() => invocation.waiting--)
  }

  /** Tells later whether the caller is a handler whose node has crashed since. */
  lostOfCaller(): () => boolean {
    const invocation = this.#current.getStore()
    return () => invocation !== undefined && this.#lost.has(invocation)
  }

  /** Releases all handlers, as no result is needed any more. */
  letGo(): void {
    this.#open.clear()
    this.#withSteps.clear()
  }

  /** The node's process is gone, with its handlers. */
  lost(node: number): void {
    for (const invocation of [...this.#open, ...this.#withSteps]) {
      if (invocation.entries[0]?.node !== node) continue
      this.#lost.add(invocation)
      this.#withSteps.delete(invocation)
      this.#open.delete(invocation)
      for (const entry of invocation.entries) this.#end(entry, 'lost')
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

  /** `resultsOf` says what each run has of what `call` gives. */
  #enter(
    node: number,
    runs: readonly Run[],
    call: () => unknown,
    resultsOf: (result: unknown) => readonly unknown[],
  ): unknown {
    const entries = runs.map(run => this.#entered(node, run))
    const invocation: Invocation = { entries, waiting: 0, report: undefined }
    for (const run of runs) this.#watchSteps(run as HandlerRun, invocation)
    const completed = (result: unknown): void => {
      const results = resultsOf(result)
      for (const [i, entry] of entries.entries())
        this.#end(entry, results[i] instanceof Error ? 'failed' : 'completed', results[i])
    }
    const failed = (error: unknown): void => {
      for (const entry of entries) this.#end(entry, 'failed', error)
    }
    // The run can end during the call, if the handler calls run.restart() before its first await.
    this.#open.add(invocation)
    let result: unknown
    try {
      result = this.#current.run(invocation, call)
    } catch (error) {
      this.#open.delete(invocation)
      failed(error)
      throw error
    }
    if (!isThenable(result)) {
      this.#open.delete(invocation)
      completed(result)
      return result
    }
    return new Promise((resolve, reject) => {
      const settle = (report: () => void): void => {
        // Runs of a node that crashed meanwhile are not reported.
        if (this.#open.has(invocation)) invocation.report = report
      }
      Promise.resolve(result).then(
        value =>
          settle(() => {
            completed(value)
            resolve(value)
          }),
        (error: unknown) =>
          settle(() => {
            failed(error)
            reject(error)
          }),
      )
    })
  }

  #entered(node: number, run: Run): Entry {
    const at = this.#now()
    const { taskId: task, name, attempt, payload, scheduledAt, idempotencyKey: id } = run
    const entry: Entry = {
      task,
      handler: name,
      node,
      id,
      attempt,
      payload,
      scheduledAt,
      ...(run.backfilled && { backfilled: true }),
      at,
      lateMs: at - scheduledAt,
      outcome: 'running',
      endedAt: null,
    }
    this.#entries.push(entry)
    if (run.signal.aborted) this.#end(entry, 'aborted', run.signal.reason)
    run.signal.addEventListener('abort', () => this.#end(entry, 'aborted', run.signal.reason), { once: true })
    return entry
  }

  /** While a handler awaits a step it waits for the mesh. The step's own work holds time as a handler does, also once that has ended. */
  #watchSteps(run: HandlerRun, invocation: Invocation): void {
    const { step, sleep, sleepUntil, waitFor, all } = run
    const works = new Set<Invocation>()
    const watched =
      <Args extends unknown[]>(fn: (...args: Args) => unknown) =>
      async (...args: Args): Promise<unknown> => {
        const work: Invocation = { entries: invocation.entries, waiting: 0, report: undefined }
        works.add(work)
        this.#open.add(work)
        try {
          return await this.#current.run(work, fn, ...args)
        } finally {
          works.delete(work)
          this.#open.delete(work)
        }
      }
    run.step = (name, fn, options) => {
      this.#withSteps.add(invocation)
      const undo = typeof options?.undo === 'function' ? { ...options, undo: watched(options.undo) } : options
      return this.waits(
        step.call(run, name, typeof fn === 'function' ? watched(fn) : fn, undo as never),
      ) as never
    }
    run.sleep = (duration, options) => this.waits(sleep.call(run, duration, options))
    run.sleepUntil = (time, options) => this.waits(sleepUntil.call(run, time, options))
    run.waitFor = (name, options) => this.waits(waitFor.call(run, name, options))
    run.all = ((tasks: never, options: never) => this.waits(all.call(run, tasks, options))) as never
    run.onEnd = () => {
      this.#withSteps.delete(invocation)
      for (const work of works) this.#open.delete(work)
      if (!this.#open.delete(invocation)) return
      for (const entry of invocation.entries) this.#end(entry, 'waiting')
    }
  }

  #end(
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
