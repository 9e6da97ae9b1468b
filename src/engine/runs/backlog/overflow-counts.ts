/** Counts a tenant's tasks in the overflows of a handler (backlog-overflow.ts). The dispatcher counts the other tasks. */

import { handlerOf } from '../../../model/task/policy/policy-text.ts'
import type { ByteString } from '../../store/sorted-lists.ts'
import type { TaskStore } from '../../store/task-store.ts'
import type { LiveRun } from '../live-run.ts'
import type { Overflow } from './backlog-overflow.ts'
import type { OverflowList } from './overflow-list.ts'
import type { Overflows } from './overflows.ts'

export interface HandlerTenant {
  readonly name: string
  readonly tenant: string | undefined
}

interface OverflowCountsParts {
  readonly store: Pick<TaskStore<LiveRun>, 'writesBlockedBy'>
}

/** A count that stays exact until it is released. */
type HeldCount = readonly [list: OverflowList, hash: ByteString]

/** The number of counts that one call of `track` reads. More reads would delay the backlog's other I/O. */
const TRACK_READS_MAX = 1024

export class OverflowCounts {
  readonly #overflows: Overflows
  readonly #parts: OverflowCountsParts
  readonly #waiters = new Set<() => void>()
  /** For each pending call of `withCountsOf`, the function that holds its counts in an overflow. */
  readonly #holders = new Set<(overflow: Overflow) => void>()
  #tracked: HeldCount[] = []
  #isStopped = false

  constructor(overflows: Overflows, parts: OverflowCountsParts) {
    this.#overflows = overflows
    this.#parts = parts
  }

  get isNeeded(): boolean {
    return !this.#overflows.isEmpty
  }

  /** Includes the stored tasks only during `withCountsOf`, or after `track`. */
  waitingOf(name: string, tenant: string): number {
    return this.isNeeded
      ? this.#overflows.ofHandler(name).reduce((sum, each) => sum + each.countOf(tenant), 0)
      : 0
  }

  /** Calls `use` while `waitingOf` counts all tasks of these tenants. If the store cannot write, the counts may be too low. */
  async withCountsOf<T>(tenants: readonly HandlerTenant[], use: () => T | Promise<T>): Promise<T> {
    if (this.#isBlocked) return use()
    const held: HeldCount[] = []
    const reads: Array<Promise<void>> = []
    const hold = ({ name: queue, list }: Overflow): void => {
      for (const { name, tenant = '' } of tenants) {
        if (name !== handlerOf(queue)) continue
        const hash = list.hashOf(tenant)
        const read = list.holdCount(hash)
        held.push([list, hash])
        if (read !== undefined) reads.push(read)
      }
    }
    this.#overflows.all.forEach(hold)
    this.#holders.add(hold)
    try {
      if (reads.length > 0) await this.#unlessBlocked(reads)
      return await use()
    } finally {
      this.#holders.delete(hold)
      release(held)
    }
  }

  /** Keeps the counts of these tenants exact until the next call. Returns a promise if counts must be read. */
  track(tenants: readonly HandlerTenant[]): Promise<void> | undefined {
    if (this.#isBlocked) return undefined
    const earlier = this.#tracked
    const reads: Array<Promise<void>> = []
    this.#tracked = []
    for (const overflow of this.#overflows.all) {
      const [handler, list] = [handlerOf(overflow.name), overflow.list]
      for (const { name, tenant = '' } of tenants) {
        if (name !== handler || !overflow.mayHold(tenant)) continue
        const hash = list.hashOf(tenant)
        if (reads.length >= TRACK_READS_MAX && !list.hasCount(hash)) continue
        const read = list.holdCount(hash)
        this.#tracked.push([list, hash])
        if (read !== undefined) reads.push(read)
      }
    }
    release(earlier)
    return reads.length > 0 ? this.#unlessBlocked(reads) : undefined
  }

  /** Call this while the overflow is still empty. Its counts are then exact without a read. */
  created(overflow: Overflow): void {
    for (const hold of this.#holders) hold(overflow)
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

  async #unlessBlocked(reads: ReadonlyArray<Promise<void>>): Promise<void> {
    const { promise, resolve } = Promise.withResolvers<void>()
    this.#waiters.add(resolve)
    await Promise.race([Promise.all(reads), promise])
    this.#waiters.delete(resolve)
  }
}

function release(held: readonly HeldCount[]): void {
  for (const [list, hash] of held) list.releaseCount(hash)
}
