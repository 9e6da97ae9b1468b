/**
 * `mesh.forgetAfter`: stores that are gone are forgotten without an operator, where disks die with their processes.
 *
 * Invariant: such a forget loses no acknowledged change that the live stores could have heard of, and W stays as it is. So it needs, from
 * every live store and under one view, that each range has a sure owner and R ready copies; and R live stores, which are most of the roster.
 * Of the two sides of a cut only the larger one forgets, as two that forgot each other would stay apart.
 *
 * Hazard: stores that were only cut off may have acknowledged changes among themselves. These come back with the next start of such a store,
 * and never if its disk goes before.
 */

import { sleep } from '../../lib/try-again.ts'
import type { MeshView } from '../../model/task/views.ts'
import type { Clock } from '../../ports/clock.ts'
import type { MemberView, StoreId } from '../../protocols/membership/view.ts'

/** How often the others are asked while a store is overdue, ms. */
const LOOK_MS = 10_000

/** What a live store says of its mesh. */
export type Witness = Pick<MeshView, 'view' | 'ranges' | 'strict' | 'draining'>

interface ForgettingParts {
  readonly clock: Clock
  readonly view: () => MemberView
  /** Of this store, and of the others that answer. */
  readonly witnesses: () => Promise<readonly Witness[]>
  readonly forget: (store: StoreId) => Promise<void>
  readonly failed: (error: unknown) => void
}

export class Forgetting {
  readonly #parts: ForgettingParts
  readonly #afterMs: number
  readonly #stopped = new AbortController()
  /** Since when this process has seen each store gone, without a break. */
  #goneSince = new Map<StoreId, number>()
  #isWatching = false

  constructor(parts: ForgettingParts, afterMs: number) {
    this.#parts = parts
    this.#afterMs = afterMs
  }

  viewChanged({ stores }: MemberView): void {
    const now = this.#parts.clock.monotonic()
    const gone = stores.filter(({ state }) => state === 'gone')
    this.#goneSince = new Map(gone.map(({ store }) => [store, this.#goneSince.get(store) ?? now]))
    if (gone.length === 0 || this.#isWatching) return
    this.#isWatching = true
    this.#watch().catch(error => this.#stopped.signal.aborted || this.#parts.failed(error))
  }

  stop(): void {
    this.#stopped.abort()
  }

  async #watch(): Promise<void> {
    const { clock, view, witnesses, forget } = this.#parts
    const { signal } = this.#stopped
    while (this.#goneSince.size > 0 && !signal.aborted) {
      await sleep(clock, LOOK_MS, signal)
      if (signal.aborted || this.#overdue() === undefined) continue
      const said = await witnesses()
      // One for each look: the others have to speak of the view without it.
      const store = this.#overdue()
      if (store !== undefined && !signal.aborted && isWhole(view(), said)) await forget(store)
    }
    this.#isWatching = false
  }

  /** The same store at each node that finds it overdue. */
  #overdue(): StoreId | undefined {
    const before = this.#parts.clock.monotonic() - this.#afterMs
    return [...this.#goneSince].find(([, since]) => since <= before)?.[0]
  }
}

/** True if the mesh needs none of its stores that are gone. */
export function isWhole({ id, stores, replicas, ranges }: MemberView, said: readonly Witness[]): boolean {
  const live = stores.filter(({ state }) => state === 'live').length
  if (live < replicas || live * 2 <= stores.length || said.length !== live) return false
  const isCalm = ({ view, ranges: { unsure, belowReplicas, copying }, strict, draining }: Witness): boolean =>
    view === id && unsure + belowReplicas + copying === 0 && draining === null && !strict?.missed.length
  return said.every(isCalm) && said.reduce((sum, each) => sum + each.ranges.owned, 0) === ranges
}
