/**
 * The keeper of limits: each limit has one, the node that owns the range of its key. It grants permits by pools (permit-pool.ts).
 *
 * Invariant: two keepers never grant permits of one limit at a time, also where the mesh is cut. So a keeper grants only
 * - while most of the nodes have answered it within ANSWERED_MS, and
 * - once it has owned the range for so long that an earlier keeper has lost that, and its leases are over. Meanwhile it hears from all nodes
 *   what they hold. The same after a cut has healed: the keeper may have owned the range on one side, and another on the other.
 * Of a mesh of two both go on alone: then either side has the whole limit.
 *
 * Starts count for the period of the rate, which may be longer than their node lives, or the keeper. So the keeper tells them to all nodes, and
 * whoever is the next begins with that copy.
 */

import type { LimitKey, PermitAsk, StartsCopy } from '../../model/wire/limits.ts'
import { PermitPool, type Told } from './permit-pool.ts'

/** How long a node may start runs by a permit without hearing from its keeper, ms. Less: more messages, and more waits where a node is slow. More: a limit waits longer when its keeper has died. */
export const LEASE_MS = 2000
export const ANSWERED_MS = 1000

/** Between two looks for copies whose period is over, ms. */
const SWEEP_MS = 10_000
/** Between two looks whether all runs are counted again, ms. */
const UNCOUNTED_MS = 100

interface KeeperParts {
  readonly now: () => number
  /** Since when this node owns the range of the limit, and no other did, monotonic ms; undefined: it does not. */
  readonly ownedSince: (key: LimitKey) => number | undefined
  /** Nobody else could hold permits. */
  readonly isAlone: () => boolean
  /** Why too few nodes answer; undefined: enough do. */
  readonly refusal: () => string | undefined
  readonly isLive: (node: string) => boolean
  readonly isUncounted: (handler: string) => boolean
}

export function keyText({ handler, tenant }: LimitKey): string {
  return tenant === undefined ? handler : `${handler}/${tenant}`
}

export class PermitKeeper {
  readonly #parts: KeeperParts
  readonly #pools = new Map<string, PermitPool>()
  /** Pools to look at, as somebody has said something. */
  readonly #due = new Set<PermitPool>()
  /** Starts that other keepers have told, or this one, by the key of the limit. */
  readonly #copies = new Map<string, { readonly copy: StartsCopy; readonly at: number }>()
  #sweptAt = Number.NEGATIVE_INFINITY
  /** Pools with starts that the other nodes have not been told. */
  readonly #news = new Set<PermitPool>()
  #number = 0
  /** When a pool has something to give out again, monotonic ms. */
  #nextAt = Number.POSITIVE_INFINITY

  constructor(parts: KeeperParts) {
    this.#parts = parts
  }

  get isIdle(): boolean {
    return this.#pools.size === 0
  }

  /** A node holds permits, or wants some. */
  isActive = false

  get nextAt(): number {
    return this.#nextAt
  }

  hear(node: string, ask: PermitAsk): void {
    const text = keyText(ask)
    let pool = this.#pools.get(text)
    if (pool === undefined) {
      const { handler, tenant } = ask
      pool = new PermitPool({ handler, ...(tenant === undefined ? {} : { tenant }) }, () => ++this.#number)
      this.#pools.set(text, pool)
      const known = this.#copies.get(text)
      const now = this.#parts.now()
      if (known !== undefined) pool.learn(agedCopy(known.copy, now - known.at), now)
    }
    pool.hear(node, ask, this.#parts.now())
    // A node that was started again must not inherit the permits of runs that go on without it.
    if (this.#parts.isUncounted(ask.handler)) pool.holdTo(node, ask.held)
    this.#lookForNews(pool)
    this.#due.add(pool)
    this.isActive = true
  }

  /** Other nodes answer again, or a permit is free that was not: all is given out anew. */
  lookAtAll(): void {
    for (const pool of this.#pools.values()) this.#due.add(pool)
  }

  /** These limits have another keeper now, or had one until now: what is known here of them is old. */
  drop(isMoved: (key: LimitKey) => boolean): void {
    for (const pool of this.#pools.values()) if (isMoved(pool.key)) this.#forget(pool)
  }

  #forget(pool: PermitPool): void {
    this.#pools.delete(keyText(pool.key))
    this.#due.delete(pool)
    this.#news.delete(pool)
  }

  /** There are starts that the other nodes have not been told. */
  get hasNews(): boolean {
    return this.#news.size > 0
  }

  /** What is new of the starts that this node counts. */
  takeCopies(): StartsCopy[] {
    const now = this.#parts.now()
    const copies = [...this.#news].flatMap(pool => pool.copy(now) ?? [])
    this.#news.clear()
    this.learn(copies)
    return copies
  }

  /** A shorter period is over before another node would count. */
  #lookForNews(pool: PermitPool): void {
    if (pool.hasNews && pool.periodMs > LEASE_MS + ANSWERED_MS) this.#news.add(pool)
  }

  /** All that is known here, for a node that is new. */
  allCopies(): StartsCopy[] {
    const now = this.#parts.now()
    this.#forgetOld(now)
    return Array.from(this.#copies.values(), ({ copy, at }) => agedCopy(copy, now - at))
  }

  learn(copies: readonly StartsCopy[]): void {
    const now = this.#parts.now()
    if (now >= this.#sweptAt + SWEEP_MS) this.#forgetOld(now)
    for (const copy of copies) {
      const text = keyText(copy)
      this.#pools.get(text)?.learn(copy, now)
      const known = this.#copies.get(text)
      const before = known === undefined ? [] : agedCopy(known.copy, now - known.at).starts
      // A new keeper may know less of a process that has died.
      const starts = new Map(before)
      for (const [process, ages] of copy.starts)
        if (countOf(ages) >= countOf(starts.get(process) ?? [])) starts.set(process, ages)
      this.#copies.set(text, { copy: { ...copy, starts: [...starts] }, at: now })
    }
  }

  #forgetOld(now: number): void {
    this.#sweptAt = now
    for (const [text, { copy, at }] of this.#copies) if (now >= at + copy.periodMs) this.#copies.delete(text)
  }

  /** The node has been started again: its permits are free once their lease is over. */
  ended(node: string): void {
    for (const pool of this.#pools.values()) pool.ended(node)
  }

  /** Forgets nodes that are gone, and limits that nobody uses. */
  sweep(): void {
    const { now, isLive } = this.#parts
    this.isActive = false
    for (const pool of this.#pools.values()) {
      if (pool.expire(now(), LEASE_MS, isLive)) this.#due.add(pool)
      this.#lookForNews(pool)
      if (pool.hasHolders) this.isActive = true
      else if (pool.isIdle(now())) this.#forget(pool)
    }
  }

  /** Gives out what can be given, and returns what there is to tell. */
  flush(): Told[] {
    const now = this.#parts.now()
    if (now >= this.#nextAt) this.lookAtAll()
    if (this.#due.size === 0) return []
    this.#nextAt = now >= this.#nextAt ? Number.POSITIVE_INFINITY : this.#nextAt
    const { refusal: refusalOf, ownedSince, isAlone } = this.#parts
    const apart = refusalOf()
    const told: Told[] = []
    for (const pool of this.#due) {
      const isOwn = isAlone() || ownedSince(pool.key) !== undefined
      const refusal = apart ?? (isOwn ? undefined : 'another node is taking over enforcement of the limit')
      const notYet = refusal === undefined ? this.#notYet(pool.key, now) : undefined
      if (refusal === undefined && notYet === undefined)
        this.#nextAt = Math.min(this.#nextAt, pool.balance(now) ?? Number.POSITIVE_INFINITY)
      // Who may not be the keeper lets no lease go on. A new keeper does, with what earlier ones have granted.
      for (const { node, grant } of pool.tell(refusal ?? notYet))
        told.push({ node, grant: refusal === undefined ? grant : { ...grant, at: -LEASE_MS } })
      if (pool.isIdle(now)) this.#forget(pool)
      // Its news stay: this node may be about to own the range, and is not told of these starts again.
      else if (!isOwn) this.#pools.delete(keyText(pool.key))
    }
    this.#due.clear()
    return told
  }

  #notYet(key: LimitKey, now: number): string | undefined {
    const { ownedSince, isAlone, isUncounted } = this.#parts
    if (isUncounted(key.handler)) {
      this.#nextAt = Math.min(this.#nextAt, now + UNCOUNTED_MS)
      return 'a node failed, and its runs may still occupy concurrency slots in a separate worker process'
    }
    if (isAlone()) return undefined
    const openAt = (ownedSince(key) ?? now) + LEASE_MS + ANSWERED_MS
    if (now >= openAt) return undefined
    this.#nextAt = Math.min(this.#nextAt, openAt)
    return "the previous limit coordinator's slots may still be in use"
  }
}

/** As of so long afterwards. */
function agedCopy(copy: StartsCopy, agoMs: number): StartsCopy {
  const starts = copy.starts.map(([process, ages]) => {
    const aged = ages.map(([age, count]) => [age + agoMs, count] as const)
    return [process, aged.filter(([age]) => age < copy.periodMs)] as const
  })
  return { ...copy, starts: starts.filter(([, ages]) => ages.length > 0) }
}

function countOf(ages: ReadonlyArray<readonly [number, number]>): number {
  return ages.reduce((sum, [, count]) => sum + count, 0)
}
