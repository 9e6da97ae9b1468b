/**
 * Combines the declarations of all workers into one limit per name, and applies the rates that were set at run time. A
 * limit without a name has the name of its handler.
 */

import {
  type HandlerLimit,
  LIMITS_WITHOUT_HANDLER,
  type LimitUse,
  type RateOverride,
  strictestValues,
  usesOf,
} from '../../model/task/limits.ts'

export interface NamedLimit extends HandlerLimit {
  readonly handlers: readonly string[]
  /** True if a declaration gives the name explicitly. */
  readonly isShared: boolean
  readonly override: RateOverride | undefined
}

export class LimitTable {
  /** The declaration of each handler. */
  readonly declared = new Map<string, HandlerLimit>()
  /** The effective limits by name. */
  readonly limits = new Map<string, NamedLimit>()
  readonly #uses = new Map<string, ReadonlyArray<LimitUse & { readonly name: string }>>()
  #overrides: ReadonlyMap<string, RateOverride> = new Map()

  /** Sets or clears a handler's declaration. Returns the names of the affected limits. */
  declare(handler: string, limit: HandlerLimit | undefined): readonly string[] {
    const before = this.declared.get(handler)
    if (before === limit || JSON.stringify(before) === JSON.stringify(limit)) return []
    const usesBefore = this.usesOf(handler)
    if (limit === undefined) {
      this.declared.delete(handler)
      this.#uses.delete(handler)
    } else {
      this.declared.set(handler, limit)
      this.#uses.set(handler, usesOf(handler, limit))
    }
    return this.#update([...usesBefore, ...this.usesOf(handler)].map(({ name }) => name))
  }

  /** Replaces the overrides. Returns the names of the affected limits. */
  override(overrides: ReadonlyMap<string, RateOverride>): readonly string[] {
    const names = [...this.#overrides.keys(), ...overrides.keys()]
    this.#overrides = overrides
    return this.#update(names)
  }

  /** Removes the overrides that have expired at the epoch time `now`. Returns the names of the affected limits. */
  expire(now: number): readonly string[] {
    if (this.#overrides.size === 0) return []
    const valid = [...this.#overrides].filter(([, { until }]) => until === null || until > now)
    return valid.length === this.#overrides.size ? [] : this.override(new Map(valid))
  }

  /** Returns the limits that a handler uses, sorted by name. */
  usesOf(handler: string): ReadonlyArray<LimitUse & { readonly name: string }> {
    return this.#uses.get(handler) ?? []
  }

  #update(names: readonly string[]): readonly string[] {
    for (const name of new Set(names)) {
      const users = [...this.#uses].flatMap(([handler, uses]) =>
        uses.filter(use => use.name === name).map(use => ({ ...use, handler })),
      )
      const declared = strictestValues(users)
      const override = this.#overrides.get(name)
      // An override replaces the overall rate, unless the limit's only rate is per tenant.
      const scope = declared.all?.rate === undefined && declared.tenant?.rate !== undefined ? 'tenant' : 'all'
      const handlers = users.map(({ handler }) => handler).sort()
      if (users.length === 0) this.limits.delete(name)
      else
        this.limits.set(name, {
          ...declared,
          ...(override && { [scope]: { ...declared[scope], rate: override.rate } }),
          handlers: handlers.filter(handler => handler !== LIMITS_WITHOUT_HANDLER),
          isShared: handlers.some(handler =>
            this.declared.get(handler)?.uses?.some(use => use.name === name),
          ),
          override,
        })
    }
    return names
  }
}
