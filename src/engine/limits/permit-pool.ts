/**
 * The permits of one limit, at its keeper: how many each node holds, and who gets the next.
 *
 * Invariant: the permits that all nodes may believe to hold are never more than the limit. So a permit that is asked back counts until its
 * holder says that it has let go, and a grant counts from when it is sent.
 *
 * The same holds for the rate: starts that were granted, and handlers that have begun within the latest period, are together never more than
 * it allows. So however late a handler begins, no stretch of that length has more.
 *
 * Nodes that want more get them one by one, the one with the fewest first. Where there are fewer permits than nodes that want one, each keeps
 * its own for a turn.
 */

import { type Bound, type Rate, stricterBound } from '../../model/task/limits.ts'
import type { LimitKey, PermitAsk, PermitGrant, StartsCopy } from '../../model/wire/limits.ts'
import { RateWindow } from './rate-window.ts'

interface Holder {
  readonly node: string
  bound: Bound
  /** The most that it may hold, by all that it was told and has said. */
  granted: number
  /** What it was told last. */
  quota: number
  /** Grants that it may not have seen, oldest first. */
  unseen: Array<{ readonly n: number; readonly quota: number; readonly starts: number }>
  wants: number
  startsWanted: number
  /** Granted since it was told last. */
  starts: number
  /** Starts that it had and whose handlers had not begun, as it said last; undefined: its version does not tell, and a start counts when it is granted. */
  pending: number | undefined
  life: number | undefined
  heardAt: number
  /** `at` of its latest ask. */
  at: number
  servedAt: number
  startsServedAt: number
  /** There is something to tell it. */
  isDue: boolean
  /** Its process has ended: what lives under its name knows nothing of this. */
  hasEnded: boolean
}

/** How long a node keeps a permit that another one waits for, if neither has more than one over the other, ms. */
const TURN_MS = 200
/** A node that says nothing for so long holds nothing, whatever others think of it, ms. */
const SILENT_MS_MAX = 30_000

export interface Told {
  readonly node: string
  readonly grant: PermitGrant
}

export class PermitPool {
  readonly key: LimitKey
  readonly #nextNumber: () => number
  readonly #holders = new Map<string, Holder>()
  /** Starts within the latest period, by the process that has had them. */
  readonly #windows = new Map<string, RateWindow>()
  /** Some of them are new since the last copy. */
  hasNews = false
  /** The strictest that a node knows. */
  #bound: Bound = {}
  /** The latest that held: starts count on for its period while nobody states one, as when the only worker is started again. */
  #rate: Rate | undefined

  /** Numbers of grants are never used again, also after a holder was forgotten. */
  constructor(key: LimitKey, nextNumber: () => number) {
    this.key = key
    this.#nextNumber = nextNumber
  }

  /** Nothing is held, wanted or counted. */
  isIdle(now: number): boolean {
    if (this.#holders.size > 0) return false
    return this.#begun(now) === 0
  }

  /** Starts within the latest period. */
  #begun(now: number): number {
    const rate = this.#rate
    if (rate === undefined) return 0
    let begun = 0
    for (const [process, window] of this.#windows) {
      const count = window.count(now, rate)
      if (count === 0) this.#windows.delete(process)
      begun += count
    }
    return begun
  }

  #windowOf(process: string): RateWindow {
    let window = this.#windows.get(process)
    if (window === undefined) {
      window = new RateWindow()
      this.#windows.set(process, window)
    }
    return window
  }

  /** Starts count for so long, ms. */
  get periodMs(): number {
    return this.#rate?.periodMs ?? 0
  }

  get hasHolders(): boolean {
    return this.#holders.size > 0
  }

  get taken(): number {
    let taken = 0
    for (const { granted } of this.#holders.values()) taken += granted
    return taken
  }

  hear(node: string, ask: PermitAsk, now: number): void {
    const known = this.#holders.get(node)
    if (known !== undefined && known.life !== ask.life) this.#countPending(known, now)
    const holder: Holder = known ?? {
      ...{ node, bound: ask.bound, granted: 0, quota: ask.held, unseen: [], wants: 0, startsWanted: 0 },
      ...{
        starts: 0,
        pending: ask.pending,
        life: ask.life,
        heardAt: now,
        at: ask.at,
        servedAt: 0,
        startsServedAt: 0,
        isDue: true,
        hasEnded: false,
      },
    }
    this.#holders.set(node, holder)
    // What it has not seen yet counts as well: it may use any of these grants until it sees the next.
    holder.unseen = holder.unseen.filter(({ n }) => n > ask.seen)
    const most = holder.unseen.reduce((max, { quota }) => Math.max(max, quota), ask.held)
    const underWay = most - ask.held
    holder.granted = most
    if (holder.unseen.length === 0) holder.quota = Math.min(holder.quota, ask.held)
    holder.wants = Math.max(0, ask.wants - underWay)
    holder.startsWanted = Math.max(0, ask.starts - holder.unseen.reduce((sum, { starts }) => sum + starts, 0))
    holder.pending = ask.pending
    holder.life = ask.life
    holder.bound = ask.bound
    holder.heardAt = now
    holder.at = ask.at
    holder.isDue = true
    holder.hasEnded = false
    this.#lookAtBounds()
    const rate = ask.bound.rate ?? this.#rate
    if (rate !== undefined) this.#hearStarts(node, ask, rate, now)
  }

  /** The node is told no greater quota than this. */
  holdTo(node: string, quota: number): void {
    const holder = this.#holders.get(node)
    if (holder !== undefined) holder.quota = Math.min(holder.quota, quota)
  }

  #hearStarts(
    node: string,
    { life = 0, pending, back, recent, begun = [] }: PermitAsk,
    rate: Rate,
    now: number,
  ): void {
    const process = `${node}/${life}`
    // What it says to a new keeper is all that there is, also if this one knew of some.
    if (recent !== undefined && pending !== undefined) this.#windows.delete(process)
    if (recent === undefined && begun.length === 0 && back === 0) return
    const window = this.#windowOf(process)
    if (pending === undefined) window.remove(back)
    window.join(now, recent ?? begun, rate)
    this.hasNews = true
  }

  /** For the other nodes; undefined: there are none. */
  copy(now: number): StartsCopy | undefined {
    const rate = this.#rate
    this.hasNews = false
    if (rate === undefined || this.#begun(now) === 0) return undefined
    const starts = Array.from(this.#windows, ([process, window]) => [process, window.ages(now)] as const)
    return { ...this.key, periodMs: rate.periodMs, starts }
  }

  /** What another keeper knew. A process that lives says more of itself. */
  learn({ starts, periodMs }: StartsCopy, now: number): void {
    const rate = { max: 0, periodMs }
    this.#rate ??= rate
    for (const [process, ages] of starts) {
      const known = this.#windows.get(process)?.count(now, rate) ?? 0
      if (known >= ages.reduce((sum, [, count]) => sum + count, 0)) continue
      this.#windows.delete(process)
      this.#windowOf(process).join(now, ages, rate)
    }
  }

  /** Nobody will say what has become of its starts: their handlers may have begun just now. */
  #countPending(holder: Holder, now: number): void {
    const { node, life = 0 } = holder
    if (this.#rate !== undefined && pendingOf(holder) > 0) {
      this.#windowOf(`${node}/${life}`).add(now, pendingOf(holder), this.#rate)
      this.hasNews = true
    }
    holder.starts = 0
    holder.unseen = holder.unseen.map(each => ({ ...each, starts: 0 }))
  }

  /** The node has been started again. */
  ended(node: string): void {
    const holder = this.#holders.get(node)
    if (holder !== undefined) holder.hasEnded = true
  }

  /** Nodes that are dead or cut off hold nothing any more. True: somebody has lost permits. */
  expire(now: number, leaseMs: number, isLive: (node: string) => boolean): boolean {
    let hasLost = false
    for (const [node, holder] of this.#holders) {
      const { heardAt, granted, hasEnded } = holder
      const silentMs = now - heardAt
      const mayHold = isLive(node) && !hasEnded
      if (silentMs <= leaseMs || (mayHold && silentMs <= SILENT_MS_MAX)) continue
      this.#holders.delete(node)
      if (granted > 0) hasLost = true
      this.#countPending(holder, now)
    }
    this.#lookAtBounds()
    return hasLost
  }

  /** Gives out what is free. Returns when to do so again at the latest; undefined: when somebody says something. */
  balance(now: number): number | undefined {
    const { concurrency, rate } = this.#bound
    const turn = concurrency === undefined ? undefined : this.#balancePermits(now, concurrency)
    const start = rate === undefined ? undefined : this.#balanceStarts(now)
    return turn === undefined || start === undefined ? (turn ?? start) : Math.min(turn, start)
  }

  /** What there is to tell to each node. `why`: nothing is granted now, and no lease goes on. */
  tell(why?: string): Told[] {
    const told: Told[] = []
    const { taken } = this
    for (const holder of this.#holders.values()) {
      if (!holder.isDue) continue
      const { node, quota, starts, at } = holder
      holder.isDue = false
      const n = this.#nextNumber()
      holder.unseen.push({ n, quota, starts })
      holder.starts = 0
      told.push({
        node,
        grant: { ...this.key, n, quota, starts, at, taken, ...(why === undefined ? {} : { why }) },
      })
      if (holder.granted + quota + holder.wants + holder.startsWanted + pendingOf(holder) === 0)
        this.#holders.delete(node)
    }
    return told
  }

  #lookAtBounds(): void {
    let strictest: Bound | undefined
    for (const { bound } of this.#holders.values()) strictest = stricterBound(strictest, bound)
    if (strictest !== undefined) this.#bound = strictest
    this.#rate = this.#bound.rate ?? this.#rate
  }

  #balancePermits(now: number, max: number): number | undefined {
    const holders = [...this.#holders.values()]
    let free = max - this.taken
    for (; free > 0; ) {
      const next = poorest(holders)
      if (next === undefined) return undefined
      // One that it was to give back, and still has, it keeps.
      if (next.quota < next.granted) next.quota++
      else {
        next.quota++
        next.granted++
        free--
      }
      next.wants--
      next.servedAt = now
      next.isDue = true
    }
    this.#lower(holders, max)
    return this.#recall(holders, now)
  }

  /** A stricter limit holds than before. */
  #lower(holders: readonly Holder[], max: number): void {
    let told = holders.reduce((sum, { quota }) => sum + quota, 0)
    for (; told > max; told--) {
      const rich = richest(holders, ({ quota }) => quota)
      rich.quota--
      rich.isDue = true
    }
  }

  /** Asks permits back from nodes that have more than others that want some. */
  #recall(holders: readonly Holder[], now: number): number | undefined {
    const shares = new Map(holders.map(holder => [holder, holder.quota]))
    const shareOf = (holder: Holder): number => shares.get(holder) as number
    const poor = (): Holder | undefined =>
      holders
        .filter(holder => shareOf(holder) < holder.quota + holder.wants)
        .reduce<Holder | undefined>((a, b) => (a === undefined || shareOf(b) < shareOf(a) ? b : a), undefined)
    // What is on its way back already.
    let coming = holders.reduce((sum, { granted, quota }) => sum + Math.max(0, granted - quota), 0)
    const isComing = coming > 0
    for (; coming > 0; coming--) {
      const next = poor()
      if (next === undefined) return undefined
      shares.set(next, shareOf(next) + 1)
    }
    for (;;) {
      const next = poor()
      if (next === undefined) return undefined
      const rich = richest(holders, shareOf)
      const difference = shareOf(rich) - shareOf(next)
      if (difference < 1) return undefined
      if (difference === 1 && (isComing || now < rich.servedAt + TURN_MS))
        return Math.max(rich.servedAt + TURN_MS, now + 1)
      shares.set(rich, shareOf(rich) - 1)
      shares.set(next, shareOf(next) + 1)
      rich.quota--
      rich.isDue = true
      if (difference === 1) return undefined
    }
  }

  #balanceStarts(now: number): number | undefined {
    const { rate } = this.#bound
    if (rate === undefined) return undefined
    const waiting = [...this.#holders.values()]
      .filter(({ startsWanted }) => startsWanted > 0)
      .sort((a, b) => a.startsServedAt - b.startsServedAt)
    let free = rate.max - this.#begun(now)
    for (const holder of this.#holders.values()) free -= pendingOf(holder)
    for (const [i, holder] of waiting.entries()) {
      if (free <= 0) break
      const given = Math.min(holder.startsWanted, Math.ceil(free / (waiting.length - i)))
      holder.startsWanted -= given
      holder.starts += given
      holder.startsServedAt = now
      holder.isDue = true
      free -= given
      if (holder.pending === undefined) this.#windowOf(`${holder.node}/0`).add(now, given, rate)
    }
    if (waiting.every(({ startsWanted }) => startsWanted === 0)) return undefined
    // Nothing has begun: whoever has the starts says so when that changes.
    if (this.#windows.size === 0) return undefined
    return Math.max(now + 1, Math.min(...[...this.#windows.values()].map(window => window.nextFreeAt(rate))))
  }
}

/** Starts that were granted to a node, and whose handlers have not begun as far as is known. */
function pendingOf({ pending, starts, unseen }: Holder): number {
  return pending === undefined ? 0 : unseen.reduce((sum, each) => sum + each.starts, pending + starts)
}

/** Of those that want more the one with the fewest; of several the one that was served the longest ago. */
function poorest(holders: readonly Holder[]): Holder | undefined {
  let found: Holder | undefined
  for (const holder of holders) {
    if (holder.wants <= 0) continue
    const isPoorer =
      found === undefined ||
      holder.quota < found.quota ||
      (holder.quota === found.quota && holder.servedAt < found.servedAt)
    if (isPoorer) found = holder
  }
  return found
}

function richest(holders: readonly Holder[], of: (holder: Holder) => number): Holder {
  return holders.reduce((a, b) => (of(b) > of(a) || (of(b) === of(a) && b.servedAt < a.servedAt) ? b : a))
}
