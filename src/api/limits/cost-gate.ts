/**
 * Ensures that a run whose `cost` is a function has its rate tokens. Normally, the run's owner has taken them
 * (engine/dispatch/run-costs.ts). A run arrives without tokens if the function failed.
 * Such a run fails or takes its tokens here, before the attempt and its timeout start.
 */

import { CarillonError, isCarillonError } from '../../errors.ts'
import type { CallPermit } from '../../lib/retry-permit.ts'
import type { CostAnswer, CostQuery, LimitCosts } from '../../model/wire/limits.ts'
import { parseCosts } from '../../model/wire/run-costs.ts'
import { type AbortReason, errorText } from '../../model/wire/worker-protocol.ts'
import type { EngineCalls } from '../calls/calls.ts'
import type { Executor, ExecutorHost, HandlerRun } from '../handlers/run.ts'
import { serializeThrown } from '../handlers/run-errors.ts'
import type { Permits } from './permits.ts'

/** Computes the costs from a payload in JSON. Rejects with INVALID. */
export type CostsOf = (handler: string, payload: string) => Promise<LimitCosts>

export class CostGate implements Executor {
  readonly source: string
  readonly #executor: Executor
  readonly #permits: Permits
  readonly #costsOf: CostsOf
  readonly #waiting = new Map<HandlerRun, AbortController>()
  readonly #held = new WeakMap<HandlerRun, CallPermit | undefined>()

  constructor(executor: Executor, permits: Permits, costsOf: CostsOf) {
    this.source = executor.source ?? ''
    this.#executor = executor
    this.#permits = permits
    this.#costsOf = costsOf
  }

  start(run: HandlerRun, host: ExecutorHost): void {
    const { paidCosts } = run.message
    if (paidCosts === undefined) return void this.#takeTokens(run, host)
    this.#permits.costs.set(run, parseCosts(paidCosts) ?? [])
    this.#execute(run, host)
  }

  async #takeTokens(run: HandlerRun, host: ExecutorHost): Promise<void> {
    const wait = new AbortController()
    this.#waiting.set(run, wait)
    let permit: CallPermit | undefined
    try {
      const costs = await this.#costsOf(run.name, run.payloadText)
      permit = await this.#permits.forRun(run, run.message.handle, costs, wait.signal)
    } catch (error) {
      if (!isCarillonError(error, 'INVALID')) return host.ended(run, 'unstarted', undefined, true)
      host.started(run)
      return host.ended(run, 'fatal', errorText(serializeThrown(error)), true)
    } finally {
      this.#waiting.delete(run)
    }
    this.#held.set(run, permit)
    run.onEnd = () => permit?.release()
    if (wait.signal.aborted) return host.ended(run, 'unstarted', undefined, true)
    this.#execute(run, host)
  }

  #execute(run: HandlerRun, host: ExecutorHost): void {
    // A batch executor reports all its runs to one host, so the host must look the permit up.
    this.#executor.start(run, {
      started: each => {
        this.#held.get(each)?.begin()
        host.started(each)
      },
      ended: (...end) => host.ended(...end),
    })
  }

  release(): void {
    for (const wait of this.#waiting.values()) wait.abort()
    this.#executor.release?.()
  }

  abort(run: HandlerRun, reason: AbortReason): void {
    const wait = this.#waiting.get(run)
    if (wait === undefined) this.#executor.abort(run, reason)
    else wait.abort()
  }
}

/** Computes costs in a handler thread or process, by asking the application thread. */
export function remoteCosts(engineCalls: Pick<EngineCalls, 'call'>): CostsOf {
  return async (handler, payload) => {
    const { costs = [], error } = await engineCalls.call({ method: 'cost', handler, payload })
    if (error !== undefined) throw new CarillonError('INVALID', error, { field: 'limit.cost' })
    return costs
  }
}

/** Answers the queries of `remoteCosts` and `remoteBackoff` in the application thread. Rejects when the node closes. */
export async function serveCosts(
  engineCalls: Pick<EngineCalls, 'call'>,
  answerOf: (query: CostQuery) => Promise<Omit<CostAnswer, 'id'>>,
): Promise<never> {
  let query = await engineCalls.call({ method: 'next-cost' })
  for (;;) {
    const { id } = query
    const answer = await answerOf(query).then(
      fields => ({ id, ...fields }),
      (error: unknown) => ({ id, error: serializeThrown(error).message }),
    )
    query = await engineCalls.call({ method: 'next-cost', answer })
  }
}
