/**
 * Combines the declarations of all workers into one limit per name, and applies the values that were set at run time. A
 * limit without a name has the name of its handler.
 *
 * A coordinator counts one rate per name. Each further rate therefore becomes a limit with a name such as `mail:1s`.
 */

import {
  type HandlerLimit,
  LIMITS_WITHOUT_HANDLER,
  type LimitUse,
  type LimitValues,
  periodText,
  type RateOverride,
  strictestValues,
  usesOf,
} from '../../model/task/controls/limits.ts'
import type { QueueControl } from '../../model/task/controls/queue-controls.ts'
import { changeAt } from '../../model/task/controls/temporary-changes.ts'

export interface NamedLimit extends HandlerLimit {
  readonly handlers: readonly string[]
  /** True if a declaration gives the name explicitly. */
  readonly isShared: boolean
  readonly override: RateOverride | undefined
  /** The concurrency that was set at run time for all tenants, and the part of the limit that it replaces. */
  readonly concurrencyChange?: { readonly scope: 'all' | 'tenant'; readonly until: number | null } | undefined
  /** The tenants whose concurrency was set at run time. Their `bound` replaces `tenant`. */
  readonly tenants?: ReadonlyMap<string, { readonly bound: LimitValues; readonly until: number | null }>
  /** True if the limit exists only because a concurrency was set at run time. */
  readonly isUndeclared?: true
  /** The limit whose `otherRates` this limit enforces. */
  readonly partOf?: string
}

export class LimitTable {
  /** The declaration of each handler. */
  readonly declared = new Map<string, HandlerLimit>()
  /** The effective limits by name. */
  readonly limits = new Map<string, NamedLimit>()
  readonly #uses = new Map<string, ReadonlyArray<LimitUse & { readonly name: string }>>()
  /** The names of the limits that enforce each limit's further rates. */
  readonly #partsOf = new Map<string, readonly string[]>()
  #overrides: ReadonlyMap<string, RateOverride> = new Map()
  #concurrencies: ReadonlyMap<string, readonly QueueControl[]> = new Map()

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

  /** Replaces the concurrency changes. Returns the names of the affected limits. */
  overrideConcurrency(controls: readonly QueueControl[]): readonly string[] {
    const [before, after] = [this.#concurrencies, Map.groupBy(controls, ({ name }) => name)]
    this.#concurrencies = after
    const names = [...new Set([...before.keys(), ...after.keys()])]
    return this.#update(
      names.filter(name => JSON.stringify(before.get(name)) !== JSON.stringify(after.get(name))),
    )
  }

  /** Whether any limit applies to the handler. */
  has(handler: string): boolean {
    return (this.declared.size > 0 && this.declared.has(handler)) || this.#hasUndeclaredLimit(handler)
  }

  #hasUndeclaredLimit(handler: string): boolean {
    return this.#concurrencies.size > 0 && this.limits.get(handler)?.isUndeclared === true
  }

  /** Returns the values of a limit for one tenant, or without `tenant` the values that all tenants share. */
  boundOf(name: string, tenant: string | undefined): LimitValues | undefined {
    const limit = this.limits.get(name)
    return tenant === undefined ? limit?.all : (limit?.tenants?.get(tenant)?.bound ?? limit?.tenant)
  }

  /** Ends the overrides that have expired at the epoch time `now`. Returns the names of the affected limits. */
  expire(now: number): readonly string[] {
    if (this.#overrides.size === 0) return []
    const current = new Map<string, RateOverride>()
    for (const [name, override] of this.#overrides) {
      const change = changeAt(override, now)
      if (change !== undefined) current.set(name, change)
    }
    return [...this.#overrides].every(([name, each]) => current.get(name) === each)
      ? []
      : this.override(current)
  }

  /** Returns the limits that a handler uses, sorted by name. */
  usesOf(handler: string): ReadonlyArray<LimitUse & { readonly name: string }> {
    const uses = this.#uses.get(handler) ?? []
    if (!this.#hasUndeclaredLimit(handler)) return uses
    return [...uses, { name: handler, lookahead: uses[0]?.lookahead }].sort((a, b) =>
      a.name < b.name ? -1 : 1,
    )
  }

  /** Repeats each item for the further rates of its limit. */
  withOtherRates<Item extends { readonly name: string }>(items: readonly Item[]): readonly Item[] {
    if (this.#partsOf.size === 0) return items
    return items.flatMap(item => [
      item,
      ...(this.#partsOf.get(item.name) ?? []).map(name => ({ ...item, name })),
    ])
  }

  /**
   * Whether the limits describe a quota that each tenant has separately. Beside an overall rate, a concurrency limit per
   * tenant only divides one quota.
   */
  isPerTenant(names: readonly string[]): boolean {
    const { all, tenant } = strictestValues(names.flatMap(name => this.limits.get(name) ?? []))
    return tenant?.rate !== undefined || (tenant?.concurrency !== undefined && all?.rate === undefined)
  }

  #update(names: readonly string[]): readonly string[] {
    const wholes = new Set(names.map(name => this.limits.get(name)?.partOf ?? name))
    return [...wholes].flatMap(name => {
      const before = [name, ...(this.#partsOf.get(name) ?? [])]
      for (const each of before) this.limits.delete(each)
      this.#partsOf.delete(name)
      this.#combine(name)
      return [...before, ...(this.#partsOf.get(name) ?? [])]
    })
  }

  #combine(name: string): void {
    const users = [...this.#uses].flatMap(([handler, uses]) =>
      uses.filter(use => use.name === name).map(use => ({ ...use, handler })),
    )
    if (users.length === 0) {
      const limit = { handlers: [name], isShared: false, isUndeclared: true, override: undefined } as const
      if (this.#concurrencies.has(name)) this.limits.set(name, this.#withConcurrency(name, limit))
      return
    }
    const declared = strictestValues(users)
    const handlers = users.map(({ handler }) => handler).sort()
    const common = {
      handlers: handlers.filter(handler => handler !== LIMITS_WITHOUT_HANDLER),
      isShared: handlers.some(handler => this.declared.get(handler)?.uses?.some(use => use.name === name)),
    }
    this.#set(name, { ...declared, ...common })
    const parts = new Map<string, HandlerLimit>()
    for (const scope of ['all', 'tenant'] as const)
      for (const rate of declared[scope]?.otherRates ?? []) {
        const part = `${name}:${periodText(rate)}`
        parts.set(part, { ...parts.get(part), [scope]: { rate } })
      }
    for (const [part, limit] of parts) this.#set(part, { ...limit, ...common, partOf: name })
    if (parts.size > 0) this.#partsOf.set(name, [...parts.keys()])
  }

  #set(name: string, declared: Omit<NamedLimit, 'override'>): void {
    const override = this.#overrides.get(name)
    // An override replaces the overall rate, unless the limit's only rate is per tenant.
    const scope = declared.all?.rate === undefined && declared.tenant?.rate !== undefined ? 'tenant' : 'all'
    const changed = override && { [scope]: { ...declared[scope], rate: override.rate } }
    this.limits.set(name, this.#withConcurrency(name, { ...declared, ...changed, override }))
  }

  #withConcurrency(name: string, limit: NamedLimit): NamedLimit {
    const controls = this.#concurrencies.get(name)
    if (controls === undefined) return limit
    const tenants = new Map<string, { bound: LimitValues; until: number | null }>()
    for (const { tenant, concurrency, until } of controls)
      if (tenant !== null) tenants.set(tenant, { bound: { ...limit.tenant, concurrency }, until })
    const { concurrency, until = null } = controls.find(({ tenant }) => tenant === null) ?? {}
    if (concurrency === undefined) return { ...limit, tenants }
    const scope =
      limit.all?.concurrency === undefined && limit.tenant?.concurrency !== undefined ? 'tenant' : 'all'
    return {
      ...limit,
      tenants,
      [scope]: { ...limit[scope], concurrency },
      concurrencyChange: { scope, until },
    }
  }
}
