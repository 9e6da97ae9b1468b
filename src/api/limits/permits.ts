/** Takes permits for single calls from the engine (engine/limits/call-permits.ts). */

import { AsyncLocalStorage } from 'node:async_hooks'
import type { CallPermit } from '../../lib/retry-permit.ts'
import type { CallFields, CallRequest, Method } from '../../model/wire/calls.ts'
import type { LimitCosts } from '../../model/wire/limits.ts'
import { requestedPauseMs } from './rate-limit-error.ts'

/** The limit of a step or call. */
export interface CallLimit {
  readonly name: string
  readonly cost: number
  /** Overrides the tenant of the calling run. */
  readonly tenant?: string
}

interface LimitedRun {
  readonly name: string
  readonly tenant: string | undefined
  readonly startedAt: number
  readonly attemptSignal: AbortSignal
  readonly hasEnded: boolean
}

interface PermitsParts {
  readonly engineCalls: {
    call<M extends Method>(request: CallRequest<M>, signal?: AbortSignal): Promise<unknown>
  }
  readonly now: () => number
  /** Returns false if the handler is known to have no limit. */
  readonly mayHaveLimit: (handler: string) => boolean
}

/** A step that starts this soon after its handler uses the permit of the run. */
const PREPAID_MS = 25

interface ActiveCall {
  readonly owner: Permits
  readonly limit: CallLimit
  readonly parent: ActiveCall | undefined
  hasEnded: boolean
}

/** The innermost `withLimit()` call of the current async context. */
const activeCall = new AsyncLocalStorage<ActiveCall>()
/** The run of the current async context, if its handler has a limit. A thread or process calls through its own client. */
const activeRun = new AsyncLocalStorage<LimitedRun>()

/** Wraps a handler that has a limit, so that its `withLimit()` calls can reuse the run's concurrency slots. */
export function sharingSlots<R extends LimitedRun>(handle: (run: R) => unknown): (run: R) => unknown {
  return run => activeRun.run(run, handle, run)
}

export class Permits {
  readonly #parts: PermitsParts
  /** The computed costs of each run, which its retried requests also pay. */
  readonly costs = new WeakMap<LimitedRun, LimitCosts>()
  readonly #runsWithUsedPermit = new WeakSet<LimitedRun>()
  readonly #handOver = new AbortController()
  /** The limit of each RateLimitError that has passed through `withLimit()`. */
  readonly pausedLimits = new WeakMap<object, CallLimit>()
  #lastId = 0

  constructor(parts: PermitsParts) {
    this.#parts = parts
  }

  /** The limit of the enclosing `withLimit()` call, if any. */
  get currentLimit(): CallLimit | undefined {
    const call = activeCall.getStore()
    return call?.owner === this && !call.hasEnded ? call.limit : undefined
  }

  /**
   * Calls `fn` while holding a permit of the limit. The call reuses the concurrency slot of an enclosing run, step or call.
   * Callers that hold all slots would otherwise wait forever for a second one.
   */
  async withLimit<T>(
    { name, cost }: CallLimit,
    tenant: string | undefined,
    fn: () => T | Promise<T>,
    signal: AbortSignal | undefined,
    stepLimit?: CallLimit,
  ): Promise<T> {
    const outer = activeCall.getStore()
    // A loop that starts each call from the previous one must not keep all of them in memory.
    const parent = outer?.hasEnded === true ? undefined : outer
    const within = activeRun.getStore()
    const handler = within?.hasEnded === false ? within.name : undefined
    const hasSlot = stepLimit?.name === name || this.#isWithinCall(parent, name)
    const permit = await this.#take({ name, tenant, handler, hasSlot, costs: [[name, cost]] }, signal)
    const call = { owner: this, limit: { name, cost, tenant: tenant ?? '' }, parent, hasEnded: false }
    try {
      permit?.begin()
      return await activeCall.run(call, fn)
    } catch (error) {
      const forMs = requestedPauseMs(error)
      if (forMs !== undefined) {
        this.pausedLimits.set(Object(error), call.limit)
        void this.backOff({ name, forMs, tenant: call.limit.tenant })
      }
      throw error
    } finally {
      call.hasEnded = true
      permit?.release()
    }
  }

  #isWithinCall(innermost: ActiveCall | undefined, name: string): boolean {
    for (let call = innermost; call !== undefined && !call.hasEnded; call = call.parent)
      if (call.owner === this && call.limit.name === name) return true
    return false
  }

  /** Pauses limits in the whole mesh. Never rejects, because the next rate limit error repeats a lost report. */
  async backOff(request: CallFields<'back-off'>): Promise<void> {
    await this.#parts.engineCalls.call({ method: 'back-off', ...request }).catch(() => undefined)
  }

  /** Ends the pauses of a limit in the whole mesh. */
  async endPause(name: string, signal: AbortSignal | undefined): Promise<void> {
    await this.#parts.engineCalls.call({ method: 'end-pause', name }, signal)
  }

  /** Takes the permit that starts a run whose cost is a function. */
  forRun(
    run: LimitedRun,
    handle: number,
    costs: LimitCosts,
    signal: AbortSignal,
  ): Promise<CallPermit | undefined> {
    this.costs.set(run, costs)
    return this.#take({ ...this.#requestOf(run, undefined), hasSlot: true, startsRun: handle }, signal)
  }

  /** Takes rate tokens for a repeated request, from the step's limit or else from the handler's limits. */
  forRetry(
    run: LimitedRun,
    limit: CallLimit | undefined,
    signal: AbortSignal,
  ): Promise<CallPermit | undefined> {
    return this.#take({ ...this.#requestOf(run, limit), hasSlot: true }, signal)
  }

  /**
   * Takes the permit for an attempt of a step, or returns undefined if no limit applies. `isFirst` is false if this
   * invocation of the handler has already tried the step. Rejects with ABORTED after an abort or `interruptSteps`.
   */
  forStep(
    run: LimitedRun,
    limit: CallLimit | undefined,
    isFirst: boolean,
  ): Promise<CallPermit | undefined> | undefined {
    const { now, mayHaveLimit } = this.#parts
    if (limit === undefined && !mayHaveLimit(run.name)) return undefined
    const isPrepaid =
      isFirst && !this.#runsWithUsedPermit.has(run) && Math.abs(now() - run.startedAt) < PREPAID_MS
    this.#runsWithUsedPermit.add(run)
    const { signal } = this.#handOver
    return this.#take(
      { ...this.#requestOf(run, limit), isPrepaid },
      AbortSignal.any([run.attemptSignal, ...(signal.aborted ? [] : [signal])]),
    )
  }

  /** Ends the current waits of all steps, so that their runs can move to another process. */
  interruptSteps(): void {
    this.#handOver.abort()
  }

  #requestOf(run: LimitedRun, limit: CallLimit | undefined): PermitRequest {
    const costs: LimitCosts | undefined =
      limit === undefined ? this.costs.get(run) : [[limit.name, limit.cost]]
    return { name: limit?.name, handler: run.name, tenant: limit?.tenant ?? run.tenant, costs }
  }

  async #take(request: PermitRequest, signal: AbortSignal | undefined): Promise<CallPermit | undefined> {
    const { engineCalls } = this.#parts
    const permit = ++this.#lastId
    // A report fails only if the session has ended, which releases the permit too.
    const report = (state: CallFields<'end-permit'>['state']): void =>
      void engineCalls.call({ method: 'end-permit', permit, state }).catch(() => undefined)
    try {
      await engineCalls.call({ method: 'take-permit', permit, ...request }, signal)
    } catch (cause) {
      if (signal?.aborted === true) report('unused')
      throw cause
    }
    let hasBegun = false
    return {
      begin() {
        hasBegun = true
        report('begun')
      },
      release: () => report(hasBegun ? 'ended' : 'unused'),
    }
  }
}

type PermitRequest = Omit<CallFields<'take-permit'>, 'permit'>
