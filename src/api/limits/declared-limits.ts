/** The limits that this process declares. Resolves references to them by name, and calls their `cost` functions. */

import { CarillonError } from '../../errors.ts'
import {
  checkCost,
  type HandlerLimit,
  type LimitUse,
  limitOfUses,
  parseHandlerLimit,
  strictestValues,
  unknownLimitError,
  usesOf,
} from '../../model/task/controls/limits.ts'
import type { LimitCosts } from '../../model/wire/limits.ts'
import { getHandlerMetadata } from '../handlers/define-handler.ts'
import { getHandlerPlacement } from '../handlers/handler-at.ts'

/** How many runs of a handler and tenant an owner sends ahead if it cannot learn their costs (cost-gate.ts). */
const LOOKAHEAD_RUNS = 4

export class DeclaredLimits {
  /** The entries of the `limits` option. */
  readonly #entries: ReadonlyMap<string, HandlerLimit>
  readonly #handlers = new Map<string, HandlerLimit | undefined>()
  /** The names that handlers and `withLimit()` have used. */
  readonly usedNames = new Set<string>()

  /** The initial `handlers` may refer to each other's limits in any order. Throws INVALID. */
  constructor(entries: ReadonlyMap<string, HandlerLimit> = new Map(), handlers: object = {}) {
    this.#entries = entries
    const options = Object.entries(handlers).map(
      ([name, handler]) =>
        [name, (getHandlerPlacement(handler) ?? getHandlerMetadata(handler))?.options.limit] as const,
    )
    for (const [name, given] of options) this.#handlers.set(name, this.#parse(name, given))
    for (const [name, given] of options) this.declare(name, given)
  }

  /** The entries of the `limits` option that may be misspelled handler names. */
  get unused(): string[] {
    return this.#entriesWithoutHandler
      .filter(
        ([key, { uses }]) => !this.usedNames.has(key) && uses?.some(({ name }) => name === key) !== true,
      )
      .map(([key]) => key)
  }

  /** The combined entries of the `limits` option that belong to no handler. */
  get withoutHandler(): HandlerLimit | undefined {
    const uses = this.#entriesWithoutHandler.flatMap(([key, limit]) => usesOf(key, limit))
    return uses.length === 0 ? undefined : { uses }
  }

  get #entriesWithoutHandler(): Array<[string, HandlerLimit]> {
    return [...this.#entries].filter(([key]) => !this.#handlers.has(key))
  }

  has(handler: string): boolean {
    return this.#handlers.get(handler) !== undefined
  }

  hasCostFunction(handler: string): boolean {
    return this.#handlers.get(handler)?.uses?.some(({ costOf }) => costOf !== undefined) === true
  }

  #parse(handler: string, given: unknown): HandlerLimit | undefined {
    return given === undefined ? this.#entries.get(handler) : parseHandlerLimit(given, 'limit', handler)
  }

  /** Records a handler's `limit` option, and returns the limit to send to the engine. Throws INVALID. */
  declare(handler: string, given: unknown, batchSize = 1): HandlerLimit | undefined {
    let limit = this.#parse(handler, given)
    if (limit?.uses !== undefined) {
      const uses = limit.uses.map(use => this.#resolve(handler, use))
      const lookahead = Math.max(LOOKAHEAD_RUNS, batchSize)
      // The worker takes the tokens of all limits together. Holding some while waiting for others could deadlock.
      const isComputed = uses.some(({ costOf }) => costOf !== undefined)
      limit = limitOfUses(isComputed ? uses.map(use => ({ ...use, lookahead })) : uses)
    }
    this.#handlers.set(handler, limit)
    return limit
  }

  /** Calls the handler's `cost` functions. Throws INVALID for the option `field`. */
  costsOf(handler: string, payload: unknown, field = 'limit.cost'): LimitCosts {
    return (this.#handlers.get(handler)?.uses ?? []).flatMap(use => {
      const { name = handler, costOf } = use
      if (costOf === undefined) return []
      let cost: unknown
      try {
        cost = costOf(payload)
      } catch (cause) {
        const why = `The cost function of handler "${handler}" failed: ${String(cause)}. Fix the payload or the function.`
        throw new CarillonError('INVALID', why, { cause, field })
      }
      return [[name, checkCost(cost, name, use, field)] as const]
    })
  }

  /** Completes a limit that has only a name, and checks its cost. */
  #resolve(handler: string, use: LimitUse): LimitUse {
    const { name = handler, cost, costOf } = use
    const known = [...this.#entriesWithoutHandler, ...this.#handlers]
      .flatMap(([key, limit]) => (limit === undefined ? [] : usesOf(key, limit)))
      .filter(hasValues)
    const resolved = hasValues(use)
      ? use
      : { ...use, ...strictestValues(known.filter(each => each.name === name)) }
    if (!hasValues(resolved))
      throw unknownLimitError(
        'limit.name',
        name,
        known.map(each => each.name),
      )
    if (cost !== undefined || costOf !== undefined) checkCost(cost ?? 1, name, resolved, 'limit.cost')
    this.usedNames.add(name)
    return resolved
  }
}

function hasValues({ all, tenant }: LimitUse): boolean {
  return all !== undefined || tenant !== undefined
}
