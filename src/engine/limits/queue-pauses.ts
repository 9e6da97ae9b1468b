/**
 * The pauses from `pauseQueue()`, indexed for dispatching. Unlike the pauses in pauses.ts, they hold neither the steps of
 * running handlers nor other handlers that share a limit.
 */

import {
  isActive,
  pauseOf,
  type QueueControl,
  type QueuePause,
} from '../../model/task/controls/queue-controls.ts'

export class QueuePauses {
  /** The active pauses by handler and tenant. */
  readonly #active = new Map<string, Map<string | null, QueuePause>>()
  /** The end of each active or past pause. The misfire policy and the lateness of runs depend on it. */
  readonly #ends = new Map<string, Map<string | null, number>>()

  get all(): QueuePause[] {
    return [...this.#active.values()].flatMap(byTenant => [...byTenant.values()])
  }

  get isEmpty(): boolean {
    return this.#active.size === 0
  }

  /** Replaces the pauses, and returns those that have begun or ended. */
  update(controls: readonly QueueControl[], now: number): { begun: QueuePause[]; ended: QueuePause[] } {
    const isMissing = ({ name, tenant }: QueuePause): boolean => this.exactly(name, tenant) === undefined
    const pauses = controls.filter(({ kind }) => kind === 'pause')
    const active = pauses.filter(each => isActive(each, now)).map(pauseOf)
    const before = this.all
    const begun = active.filter(isMissing)
    this.#active.clear()
    this.#ends.clear()
    for (const { name, tenant, until } of pauses)
      this.#ends.set(name, (this.#ends.get(name) ?? new Map()).set(tenant, until ?? Number.POSITIVE_INFINITY))
    for (const each of active)
      this.#active.set(each.name, (this.#active.get(each.name) ?? new Map()).set(each.tenant, each))
    return { begun, ended: before.filter(isMissing) }
  }

  /** Whether the handler or any of its tenants is paused. */
  has(name: string): boolean {
    return this.#active.size > 0 && this.#active.has(name)
  }

  exactly(name: string, tenant: string | null): QueuePause | undefined {
    return this.#active.get(name)?.get(tenant)
  }

  /** Returns the pause of the whole handler, or else that of the tenant. */
  covering(name: string, tenant: string | undefined): QueuePause | undefined {
    return this.isEmpty ? undefined : (this.exactly(name, null) ?? this.exactly(name, tenant ?? null))
  }

  /** Returns the end of the latest pause that covers the tenant, in epoch ms, or -Infinity. */
  endOf(name: string, tenant: string | undefined): number {
    const ends = this.#ends.size === 0 ? undefined : this.#ends.get(name)
    if (ends === undefined) return Number.NEGATIVE_INFINITY
    return Math.max(
      ends.get(null) ?? Number.NEGATIVE_INFINITY,
      ends.get(tenant ?? null) ?? Number.NEGATIVE_INFINITY,
    )
  }
}
