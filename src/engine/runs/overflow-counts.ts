/** Counts a tenant's tasks in the overflows of a handler (backlog-overflow.ts). The dispatcher counts the other tasks. */

import type { TaskStore } from '../store/task-store.ts'
import type { LiveRun } from './live-run.ts'
import type { Overflows } from './overflows.ts'

interface HandlerTenant {
  readonly name: string
  readonly tenant: string | undefined
}

interface OverflowCountsParts {
  readonly store: Pick<TaskStore<LiveRun>, 'writesBlockedBy'>
}

export class OverflowCounts {
  readonly #overflows: Overflows
  readonly #parts: OverflowCountsParts
  readonly #waiters = new Set<() => void>()
  #isStopped = false

  constructor(overflows: Overflows, parts: OverflowCountsParts) {
    this.#overflows = overflows
    this.#parts = parts
  }

  get isNeeded(): boolean {
    return !this.#overflows.isEmpty
  }

  /** Includes the stored tasks only during `withCountsOf`. */
  waitingOf(name: string, tenant: string): number {
    return this.isNeeded
      ? this.#overflows.ofHandler(name).reduce((sum, each) => sum + each.countOf(tenant), 0)
      : 0
  }

  /** Calls `use` while `waitingOf` counts all tasks of these tenants. If the store cannot write, the counts may be too low. */
  withCountsOf<T>(tenants: readonly HandlerTenant[], use: () => T | Promise<T>): T | Promise<T> {
    return this.isNeeded && tenants.length > 0 ? this.#holdCounts(tenants, use) : use()
  }

  /** Called at the end of each turn. Counts queue behind writes, but calls must be answered on a full disk too. */
  releaseBlockedCallers(): void {
    if (this.#waiters.size > 0 && this.#isBlocked) for (const resolve of this.#waiters) resolve()
  }

  stop(): void {
    this.#isStopped = true
    this.releaseBlockedCallers()
  }

  get #isBlocked(): boolean {
    return this.#isStopped || this.#parts.store.writesBlockedBy !== undefined
  }

  async #holdCounts<T>(tenants: readonly HandlerTenant[], use: () => T | Promise<T>): Promise<T> {
    if (this.#isBlocked) return use()
    const held = tenants.flatMap(({ name, tenant = '' }) =>
      this.#overflows.ofHandler(name).map(({ list }) => ({ list, hash: list.hashOf(tenant) })),
    )
    const reads = held.flatMap(({ list, hash }) => list.holdCount(hash) ?? [])
    try {
      if (reads.length > 0) await this.#unlessBlocked(Promise.all(reads))
      return await use()
    } finally {
      for (const { list, hash } of held) list.releaseCount(hash)
    }
  }

  async #unlessBlocked(read: Promise<unknown>): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    this.#waiters.add(resolve)
    await Promise.race([read, promise])
    this.#waiters.delete(resolve)
  }
}
