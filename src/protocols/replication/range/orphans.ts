/**
 * Changes that are known only from a copied record (trace 64). A copy that ends half way, since its source has lost its disk, may
 * leave a record with dots that no version vector covers, and no other store has these changes. A call that waits for copies of one,
 * mostly a repeated creation, would wait for ever.
 *
 * So an owner that is asked for a change outside of its version vector searches, after a while, for a record with that dot. If there is
 * one, the change counts as applied: that change alone, with missing predecessors as holes. No log has the change, so the other
 * stores copy the range to get it. If the source comes back, its copy fills the holes.
 *
 * A later generation of the task can replace that record before anybody asks. So the dots of copied records are also remembered in memory.
 *
 * A copy can also bring a request without its record. If an owner that has synchronized with a quorum finds no trace of the change, it
 * treats the change as lost, and executes the next retry of the request. This ends as soon as the change arrives. Strict requests are
 * never repeated, because the holder of an epoch has every committed change.
 */

import type { Dot } from '../../../model/task/versions.ts'
import { walkPages } from './range-copy.ts'
import type { Replica } from './replica.ts'

/** With more missing predecessors the change is left as it is. */
const HOLES_MAX = 256
/** Most changes searched for at once; further ones are searched for when they are asked for again. */
const WANTED_MAX = 64
/** Most dots of copied records that are remembered until the version vector covers them. */
const ADOPTED_MAX = 1024
/** Most lost changes that are remembered. Older ones are searched for again. */
const LOST_MAX = 1024
const PAGE = 256

export class Orphans {
  readonly #replica: Replica
  /** `since`: when a caller began to wait for it. */
  readonly #wanted = new Map<string, Dot & { readonly since: number }>()
  #adopted: Dot[] = []
  #lost: Dot[] = []
  #reads = false

  constructor(replica: Replica) {
    this.#replica = replica
  }

  get isBusy(): boolean {
    return this.#wanted.size > 0
  }

  isLost(dot: Dot): boolean {
    return has(this.#lost, dot) && !this.#replica.applied.covers(dot.actor, dot.n)
  }

  /** A caller waits for copies of this change. */
  wants({ actor, n }: Dot): void {
    const { applied, parts } = this.#replica
    if (applied.covers(actor, n) || this.#wanted.size >= WANTED_MAX) return
    const key = `${actor} ${n}`
    if (!this.#wanted.has(key)) this.#wanted.set(key, { actor, n, since: parts.host.clock.monotonic() })
  }

  /** A copy has brought a record with these dots. */
  adopted(dots: readonly Dot[]): void {
    for (const dot of dots) {
      const missing = dot.n - this.#replica.applied.of(dot.actor)
      if (missing > 0 && missing <= HOLES_MAX && this.#adopted.length < ADOPTED_MAX) this.#adopted.push(dot)
    }
  }

  tick(now: number): void {
    const { role, activeCopies, applied, parts } = this.#replica
    for (const [key, { actor, n }] of this.#wanted) if (applied.covers(actor, n)) this.#wanted.delete(key)
    if (this.#adopted.length > 0)
      this.#adopted = this.#adopted.filter(({ actor, n }) => !applied.covers(actor, n))
    if (role !== 'owner') {
      this.#wanted.clear()
      this.#lost.length = 0
    }
    // The end of an incoming copy may cover them.
    if (this.#wanted.size === 0 || this.#reads || activeCopies.isComing) return
    const late = [...this.#wanted.values()].filter(({ since }) => now - since >= parts.options.resendMs * 2)
    for (const dot of late.toSorted((a, b) => a.n - b.n)) if (has(this.#adopted, dot)) this.#claim(dot)
    if (late.length > 0) this.#look(late)
  }

  #look(dots: readonly Dot[]): void {
    const { range, generation, parts } = this.#replica
    this.#reads = true
    let missing = dots
    walkPages(parts.host.records, range, undefined, PAGE, (heads, isLast) => {
      const goesOn = generation === this.#replica.generation && this.#replica.role === 'owner'
      if (goesOn)
        for (const head of heads)
          for (const dot of head.dots) {
            if (!has(missing, dot)) continue
            this.#claim(dot)
            missing = missing.filter(each => !has([dot], each))
          }
      if (goesOn && !isLast) return true
      this.#reads = false
      if (goesOn) this.#giveUp(missing)
      for (const { actor, n } of dots) this.#wanted.delete(`${actor} ${n}`)
      parts.endTurn()
      return false
    })
  }

  #giveUp(dots: readonly Dot[]): void {
    const { applied, unsure, activeCopies } = this.#replica
    if (unsure || activeCopies.isComing) return
    const lost = dots.filter(({ actor, n }) => !applied.covers(actor, n))
    this.#lost = [...this.#lost, ...lost].slice(-LOST_MAX)
  }

  #claim({ actor, n }: Dot): void {
    const { applied, parts } = this.#replica
    if (applied.covers(actor, n) || n - applied.of(actor) > HOLES_MAX) return
    this.#replica.joined(applied.withAlone(actor, n), parts.host.clock.monotonic())
    parts.touch(this.#replica)
  }

  clear(): void {
    this.#lost = []
    this.#adopted = []
    this.#wanted.clear()
    this.#reads = false
  }
}

function has(dots: readonly Dot[], { actor, n }: Dot): boolean {
  return dots.some(each => each.actor === actor && each.n === n)
}
