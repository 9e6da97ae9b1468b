/**
 * Failover: in a mesh that keeps each range once, in a database, another node takes the slot of one that is gone, and goes on as
 * that one, in a second engine (failover-engine.ts). To the others it is the same member, started again.
 *
 * The rule: of two engines in one slot only the later one writes, as each write names the epoch of its holder (adapters/stores/databases/slots.ts). So a
 * node that was held for dead by mistake loses its slot, and no task is lost. That should be rare all the same: a slot is taken only if it was released,
 * its holder has ended, or is silent both in the database and to the other nodes. Where nodes talk through the database that is one silence, and has
 * to last for a whole lease.
 *
 * A server that comes back as an older copy may show a slot as left whose next holder lives, and has to write again what the copy lacks
 * (adapters/stores/databases/lease.ts). So a slot whose epoch has gone back is left alone for a while.
 *
 * Of several nodes the one with the fewest slots comes first. An instance that looks for a slot asks for one that was taken so
 * (adapters/stores/databases/slot-search.ts): its engine ends in order, and the instance goes on.
 */

import { isCarillonError } from '../../errors.ts'
import { type NamedNode, nodeText } from '../../lib/text.ts'
import type { MemberView, ViewStore } from '../../protocols/membership/view.ts'
import { DATABASE } from '../network/addresses.ts'
import type { SharedDatabase } from '../stores/databases/shared-database.ts'
import { type HeldSlot, isOfEnded, type KnownSlot, LEASE_MS, SILENT_MS } from '../stores/databases/slots.ts'
import { type Holder, thisProcess } from '../system/process-identity.ts'

export interface FailoverTarget {
  readonly known: KnownSlot
  /** The member whose slot it is. */
  readonly member: ViewStore
}

/** An engine in the slot of a node that is gone. */
export interface SlotEngine {
  /** Resolves once it has stopped, and its slot is released: to false if it has failed. */
  readonly ended: Promise<boolean>
  /** Lets what runs end, for a while. */
  stop(): Promise<unknown>
}

interface FailoverParts {
  readonly shared: Pick<SharedDatabase, 'slot' | 'slots' | 'watchSlots' | 'isSteady'>
  /** Undefined: this node is about to end, and takes no slot. */
  readonly view: () => MemberView | undefined
  readonly log: (line: string) => void
  /** The member with the name of its node, if that is known. */
  readonly named?: (member: ViewStore) => NamedNode
  /** Takes the slot, and starts its engine. Rejects if another node was faster. */
  readonly start: (target: FailoverTarget) => Promise<SlotEngine>
}

/** Each renewal of the lease shows the slots. A node that has just gone releases its slot in a moment: for a while they are looked at more often. */
const LOOK_MS = 20
const LOOKS_MS = 1500
/** Instances that start together take their slots themselves. More: one that comes alone takes calls later. */
const START_MS = 1000
/** The next node takes a slot so much later, if the first one does not. */
const RANK_MS = 100
/** An instance that has asked for a slot takes it before this time is over. */
const AWAITED_MS = 1000
/** After a slot could not be opened, or its engine has failed. */
const AGAIN_MS = 2000
/** A holder that an older copy does not know may have to wait for the lease of the one before. */
const OLDER_COPY_MS = 2 * LEASE_MS

export class Failover {
  readonly #parts: FailoverParts
  readonly #self = thisProcess()
  readonly #engines = new Map<number, SlotEngine>()
  /** By slot, while nobody writes there: since when that is known, under which epoch. */
  readonly #left = new Map<number, { readonly epoch: string; readonly since: number }>()
  /** By slot: not tried again before. */
  readonly #againAt = new Map<number, number>()
  /** By slot: the latest that was seen, and when. */
  readonly #epochs = new Map<number, { readonly epoch: bigint; readonly at: number }>()
  /** By slot: the token of its holder, when its store was live last. */
  readonly #heard = new Map<number, string | undefined>()
  /** By store. */
  #awaySince = new Map<string, number>()
  /** The slots as this node found them. */
  #first: readonly KnownSlot[] | undefined
  /** Why the last slot was not taken, so that it is told once. */
  #told = ''
  #timer: NodeJS.Timeout | undefined
  #starting: Promise<void> | undefined
  #unwatch: (() => void) | undefined
  #isStopped = false

  constructor(parts: FailoverParts) {
    this.#parts = parts
    this.viewChanged()
  }

  viewChanged(): void {
    const { isKeptOnce, stores = [] } = this.#parts.view() ?? {}
    if (isKeptOnce !== true || this.#isStopped) return
    const now = performance.now()
    const away = stores.filter(({ state }) => state !== 'live')
    this.#awaySince = new Map(away.map(({ store }) => [store, this.#awaySince.get(store) ?? now]))
    this.#unwatch ??= this.#parts.shared.watchSlots((slots, askedAt) => this.#judge(slots, askedAt))
    this.#lookAfter(0)
  }

  /** Releases all slots. */
  async stop(): Promise<void> {
    this.#isStopped = true
    clearTimeout(this.#timer)
    this.#unwatch?.()
    await this.#starting
    await Promise.all([...this.#engines.values()].map(each => each.stop()))
  }

  #lookAfter(ms: number): void {
    clearTimeout(this.#timer)
    if (this.#isStopped) return
    const look = (): void => {
      const askedAt = performance.now()
      this.#parts.shared.slots().then(
        slots => this.#judge(slots, askedAt),
        // The database is away: the next renewal shows them.
        () => undefined,
      )
    }
    this.#timer = setTimeout(look, ms).unref()
  }

  #judge(slots: readonly KnownSlot[], askedAt: number): void {
    if (this.#isStopped) return
    const stores = this.#parts.view()?.stores ?? []
    const now = performance.now()
    const rankMs = rankOf(this.#self, slots) * RANK_MS
    let lookMs = Number.POSITIVE_INFINITY
    for (const known of slots) {
      const { slot, held } = known
      this.#noteEpoch(known, askedAt)
      const engine = this.#engines.get(slot)
      if (held?.holder.isAskedFor === true) void engine?.stop()
      const member = stores.find(({ store }) => store === known.store)
      if (member === undefined || engine !== undefined || slot === this.#parts.shared.slot) continue
      const at = this.#freeAt({ known, member }, now) + rankMs
      const awaySince = this.#awaySince.get(member.store) ?? Number.NEGATIVE_INFINITY
      if (at <= now) this.#begin({ known, member })
      else lookMs = Math.min(lookMs, held !== undefined && now - awaySince < LOOKS_MS ? LOOK_MS : at - now)
    }
    this.#first ??= slots
    if (lookMs < Number.POSITIVE_INFINITY) this.#lookAfter(lookMs)
  }

  #noteEpoch({ slot, epoch }: KnownSlot, askedAt: number): void {
    const now = performance.now()
    const before = this.#epochs.get(slot)
    if (before !== undefined && BigInt(epoch) < before.epoch) {
      // Two looks may have overtaken each other.
      if (askedAt < before.at) return
      this.#againAt.set(slot, now + OLDER_COPY_MS)
    }
    if (before?.epoch !== BigInt(epoch)) this.#epochs.set(slot, { epoch: BigInt(epoch), at: now })
  }

  /** From when on the first node may take the slot; Infinity: it is not left. */
  #freeAt({ known, member }: FailoverTarget, now: number): number {
    const { slot, epoch, held, isAwaited } = known
    // Membership takes long to give up a member that this node has never heard.
    const wasGone =
      held?.isOver === true && this.#first?.find(each => each.slot === slot)?.held?.until === held.until
    if (member.state === 'live') this.#heard.set(slot, held?.token)
    const seen = {
      isAway: wasGone || member.state !== 'live',
      wasHeard: this.#heard.get(slot) === held?.token,
    }
    if (!isLeft(held, { ...seen, isSteady: this.#parts.shared.isSteady })) {
      this.#left.delete(slot)
      return Number.POSITIVE_INFINITY
    }
    const before = this.#left.get(slot)
    const since = before?.epoch === epoch ? before.since : now + (this.#first === undefined ? START_MS : 0)
    this.#left.set(slot, { epoch, since })
    return Math.max(since + (isAwaited === true ? AWAITED_MS : 0), this.#againAt.get(slot) ?? 0)
  }

  /** One at a time: after it another node may have fewer. */
  #begin(target: FailoverTarget): void {
    this.#starting ??= this.#failOver(target).finally(() => {
      this.#starting = undefined
      this.#lookAfter(LOOK_MS)
    })
  }

  async #failOver(target: FailoverTarget): Promise<void> {
    const { slot, held } = target.known
    const node = nodeText(this.#parts.named?.(target.member) ?? target.member)
    const notSoon = (): void => void this.#againAt.set(slot, performance.now() + AGAIN_MS)
    try {
      const engine = await this.#parts.start(target)
      this.#engines.set(slot, engine)
      void engine.ended.then(isInOrder => {
        this.#engines.delete(slot)
        if (!isInOrder) notSoon()
      })
      // One that has closed is no news: each deploy does that.
      if (held !== undefined)
        this.#parts.log(
          `Node ${node} stopped without a graceful shutdown. This process is taking over its tasks.`,
        )
    } catch (error) {
      // Another node was faster.
      if (isCarillonError(error, 'STORE_LOCKED') || this.#isStopped) return
      notSoon()
      const why = error instanceof Error ? error.message : String(error)
      if (this.#told === why) return
      this.#told = why
      this.#parts.log(
        `The tasks of the stopped node ${node} are waiting, because this process cannot take them over: ${why}`,
      )
    }
  }
}

interface Seen {
  /** The database has answered this node for a while. */
  readonly isSteady: boolean
  /** Membership holds the slot's store for away. */
  readonly isAway: boolean
  /** It was live under this holder: else that one may only be slow to connect. */
  readonly wasHeard: boolean
}

/** Whether nobody writes in the slot any more, as far as the database and this machine can tell. */
export function isLeft(held: HeldSlot | undefined, { isSteady, isAway, wasHeard }: Seen): boolean {
  if (held === undefined || isOfEnded(held)) return true
  // While the database was away nobody could renew a lease.
  if (!isSteady) return false
  const [address] = held.addresses ?? []
  // A node that starts has no address yet, and may be late with its lease while it loads its code.
  if (address === undefined || address.startsWith(`${DATABASE}:`)) return held.isOver
  return isAway && (held.isOver || (wasHeard && held.silentMs >= SILENT_MS))
}

/** How many living processes have fewer slots than this one; of as many, the one with the lowest slot comes first. */
export function rankOf(self: Pick<Holder, 'machine' | 'pid'>, slots: readonly KnownSlot[]): number {
  const keyOf = ({ machine, pid }: Pick<Holder, 'machine' | 'pid'>): string => `${machine} ${pid}`
  const counts = new Map<string, number>()
  for (const { held } of slots)
    if (held !== undefined && !held.isOver && !isOfEnded(held))
      counts.set(keyOf(held.holder), (counts.get(keyOf(held.holder)) ?? 0) + 1)
  const order = [...counts].sort(([, a], [, b]) => a - b).map(([key]) => key)
  return Math.max(0, order.indexOf(keyOf(self)))
}
