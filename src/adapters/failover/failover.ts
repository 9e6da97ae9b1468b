/**
 * Decides when this node takes over the database slot of a stopped node. This applies to meshes that store a single
 * replica of each range in a shared database. The slot is opened in a second engine (failover-engine.ts), so other
 * nodes see the same member restart.
 *
 * Every write carries its holder's epoch, so only the newest holder of a slot can write
 * (adapters/stores/databases/slots.ts). A node that is wrongly considered dead loses its slot, but no task is lost. To
 * keep that rare, a slot is taken only if it was released, its holder has exited, or its holder is silent both in the
 * database and on the network. If nodes communicate through the database, the whole lease must expire, unless the
 * holder's database sessions have closed (disconnected-holders.ts).
 *
 * A database that recovers with older data may show a slot as abandoned although a newer holder is alive. That holder
 * needs time to rewrite the lost changes (adapters/stores/databases/lease.ts), so takeover is delayed when a slot's
 * epoch decreases.
 *
 * The node with the fewest slots tries first. A starting instance can request a slot from a failover engine
 * (adapters/stores/databases/slot-search.ts), which then shuts down gracefully.
 */

import { isCarillonError } from '../../errors.ts'
import { type NamedNode, nodeText } from '../../lib/text.ts'
import type { MemberView, ViewMember } from '../../protocols/membership/view.ts'
import { DATABASE } from '../network/addresses.ts'
import type { SharedDatabase } from '../stores/databases/shared-database.ts'
import { type HeldSlot, hasHolderExited, type KnownSlot, RENEWAL_LATE_MS } from '../stores/databases/slots.ts'
import { type SlotHolder, thisProcess } from '../system/process-identity.ts'
import { DisconnectedHolders } from './disconnected-holders.ts'
import { EpochRollbacks } from './epoch-rollbacks.ts'
import { OverdueCalls, type SentCall } from './overdue-calls.ts'

export interface FailoverTarget {
  readonly known: KnownSlot
  /** The member whose data the slot contains. */
  readonly member: ViewMember
}

/** A handle to a running failover engine. */
export interface SlotEngine {
  /** Resolves after the engine has stopped and released its slot. The value is false if the engine failed. */
  readonly ended: Promise<boolean>
  /** Stops the engine after a grace period for running attempts. */
  stop(): Promise<unknown>
}

interface FailoverParts {
  readonly shared: Pick<SharedDatabase, 'slot' | 'slots' | 'watchSlots' | 'isSteady' | 'connectedSince'>
  /** Returns undefined while this node is shutting down and must not take slots. */
  readonly view: () => MemberView | undefined
  readonly log: (line: string) => void
  /** Adds the node name to a member, if the name is known. */
  readonly named?: (member: ViewMember) => NamedNode
  /** Acquires the slot and starts its engine. Rejects if another node acquires the slot first. */
  readonly start: (target: FailoverTarget) => Promise<SlotEngine>
}

/**
 * Slot state normally arrives with each lease renewal. A node that has just disconnected is likely to release its slot
 * soon, so slots are polled at this interval for a short time.
 */
const FAST_POLL_INTERVAL_MS = 20
const FAST_POLL_DURATION_MS = 1500
/**
 * Takeover delay after startup, so that instances that start together can claim their own slots. A longer delay would
 * make a lone instance wait longer before it can serve calls.
 */
const STARTUP_DELAY_MS = 1000
/**
 * Nodes are ranked by the number of slots that they hold. Each rank waits this much longer before a takeover, so the
 * least loaded node tries first.
 */
const TAKEOVER_DELAY_PER_RANK_MS = 100
/** The delay is shorter for a disconnected holder, because calls have already waited for its grace period. */
const DISCONNECTED_DELAY_PER_RANK_MS = 25
/** Time reserved for an instance to acquire a slot that it has requested. */
const HANDOVER_GRACE_MS = 1000
/** Delay before retrying a slot that failed to open or whose engine failed. */
const RETRY_DELAY_MS = 2000

export class Failover {
  readonly #parts: FailoverParts
  readonly #self = thisProcess()
  readonly #engines = new Map<number, SlotEngine>()
  /** For each abandoned slot, its epoch and the time at which it was first seen abandoned. */
  readonly #abandonedSlots = new Map<number, { readonly epoch: string; readonly since: number }>()
  /** The earliest time of the next takeover attempt, by slot. */
  readonly #retryAt = new Map<number, number>()
  readonly #rollbacks = new EpochRollbacks()
  /**
   * For each slot, the lease token from when its member was last seen live. A matching token shows that this node has
   * been in contact with the slot's current holder.
   */
  readonly #lastLiveTokens = new Map<number, string | undefined>()
  readonly #disconnectedHolders = new DisconnectedHolders()
  readonly #overdueCalls = new OverdueCalls(() => this.#schedulePoll(0))
  /** Whether the latest listing showed the state of any holder's sessions. */
  #seesSessions = false
  /** When each member became unreachable, by member ID. */
  #unreachableSince = new Map<string, number>()
  /** The first slot listing that this node received. */
  #initialSlots: readonly KnownSlot[] | undefined
  /** The last logged takeover error, used to suppress repeats. */
  #lastLoggedError = ''
  #timer: NodeJS.Timeout | undefined
  #takeoverInProgress: Promise<void> | undefined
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
    this.#unreachableSince = new Map(
      away.map(({ store }) => [store, this.#unreachableSince.get(store) ?? now]),
    )
    this.#unwatch ??= this.#parts.shared.watchSlots((slots, queriedAt) => this.#checkSlots(slots, queriedAt))
    this.#schedulePoll(0)
  }

  /** Checks the slots early if the node does not answer the call, because its sessions may have closed. */
  callForwarded(node: string, call: SentCall): void {
    if (this.#seesSessions) this.#overdueCalls.sent(node, call)
  }

  /** Stops all failover engines and releases their slots. */
  async stop(): Promise<void> {
    this.#isStopped = true
    clearTimeout(this.#timer)
    this.#unwatch?.()
    await this.#takeoverInProgress
    await Promise.all([...this.#engines.values()].map(each => each.stop()))
  }

  #schedulePoll(ms: number): void {
    clearTimeout(this.#timer)
    if (this.#isStopped) return
    const poll = (): void => {
      const queriedAt = performance.now()
      this.#parts.shared.slots().then(
        slots => this.#checkSlots(slots, queriedAt),
        // The database is unreachable. The next successful lease renewal reports the slots.
        () => undefined,
      )
    }
    this.#timer = setTimeout(poll, ms).unref()
  }

  #checkSlots(slots: readonly KnownSlot[], queriedAt: number): void {
    if (this.#isStopped) return
    const stores = this.#parts.view()?.stores ?? []
    const now = performance.now()
    const rank = takeoverRankOf(this.#self, slots)
    const { connectedSince } = this.#parts.shared
    this.#seesSessions = slots.some(({ isDisconnected }) => isDisconnected !== undefined)
    let pollMs = Number.POSITIVE_INFINITY
    for (const known of slots) {
      const { slot, held } = known
      this.#rollbacks.observe(known, queriedAt)
      const engine = this.#engines.get(slot)
      if (held?.holder.isAskedFor === true) void engine?.stop()
      const graceMs = this.#disconnectedHolders.graceLeftMs(known, queriedAt, connectedSince)
      const member = stores.find(({ store }) => store === known.store)
      if (member === undefined || engine !== undefined || slot === this.#parts.shared.slot) continue
      if (graceMs > 0) pollMs = Math.min(pollMs, Math.ceil(graceMs))
      const rankMs = rank * (graceMs === 0 ? DISCONNECTED_DELAY_PER_RANK_MS : TAKEOVER_DELAY_PER_RANK_MS)
      const at = this.#earliestTakeoverAt({ known, member }, now, graceMs === 0) + rankMs
      const awaySince = this.#unreachableSince.get(member.store) ?? Number.NEGATIVE_INFINITY
      // Once the slot has a new holder, polling would only compete with that holder's startup.
      const isOldHolder = held !== undefined && held.token === (this.#lastLiveTokens.get(slot) ?? held.token)
      const mayBeReleased = isOldHolder && now - awaySince < FAST_POLL_DURATION_MS
      if (at <= now) this.#startTakeover({ known, member })
      else pollMs = Math.min(pollMs, mayBeReleased ? FAST_POLL_INTERVAL_MS : at - now)
    }
    this.#initialSlots ??= slots
    if (pollMs < Number.POSITIVE_INFINITY) this.#schedulePoll(pollMs)
  }

  /** Returns the earliest time at which any node may take over the slot, or Infinity if the slot is still in use. */
  #earliestTakeoverAt({ known, member }: FailoverTarget, now: number, staysDisconnected: boolean): number {
    const { slot, epoch, held, isAwaited } = known
    // Treat the member as gone if its lease has expired and was never renewed since this node started. Failure
    // detection would be slow here, because this node has never contacted the member.
    const wasGone =
      held?.isOver === true &&
      this.#initialSlots?.find(each => each.slot === slot)?.held?.until === held.until
    if (member.state === 'live') this.#lastLiveTokens.set(slot, held?.token)
    const seen = {
      isAway: wasGone || member.state !== 'live',
      wasSeenLive: this.#lastLiveTokens.get(slot) === held?.token,
      staysDisconnected,
    }
    if (!isSlotAbandoned(held, { ...seen, isSteady: this.#parts.shared.isSteady })) {
      this.#abandonedSlots.delete(slot)
      return Number.POSITIVE_INFINITY
    }
    const before = this.#abandonedSlots.get(slot)
    const since =
      before?.epoch === epoch ? before.since : now + (this.#initialSlots === undefined ? STARTUP_DELAY_MS : 0)
    this.#abandonedSlots.set(slot, { epoch, since })
    return Math.max(
      since + (isAwaited === true ? HANDOVER_GRACE_MS : 0),
      this.#retryAt.get(slot) ?? 0,
      this.#rollbacks.reservedUntil(slot),
    )
  }

  /** Starts one takeover at a time, because each takeover can change which node has the fewest slots. */
  #startTakeover(target: FailoverTarget): void {
    this.#takeoverInProgress ??= this.#failOver(target).finally(() => {
      this.#takeoverInProgress = undefined
      this.#schedulePoll(FAST_POLL_INTERVAL_MS)
    })
  }

  async #failOver(target: FailoverTarget): Promise<void> {
    const { slot, held } = target.known
    const node = nodeText(this.#parts.named?.(target.member) ?? target.member)
    const deferRetry = (): void => void this.#retryAt.set(slot, performance.now() + RETRY_DELAY_MS)
    try {
      const engine = await this.#parts.start(target)
      this.#engines.set(slot, engine)
      void engine.ended.then(stoppedCleanly => {
        this.#engines.delete(slot)
        if (!stoppedCleanly) deferRetry()
      })
      // Do not log graceful shutdowns, which happen on every deploy.
      if (held !== undefined)
        this.#parts.log(
          `Node ${node} stopped without a graceful shutdown. This process is taking over its tasks.`,
        )
    } catch (error) {
      // Another node acquired the slot first.
      if (isCarillonError(error, 'STORE_LOCKED') || this.#isStopped) return
      deferRetry()
      const why = error instanceof Error ? error.message : String(error)
      if (this.#lastLoggedError === why) return
      this.#lastLoggedError = why
      this.#parts.log(
        `The tasks of the stopped node ${node} are waiting, because this process cannot take them over: ${why}`,
      )
    }
  }
}

interface HolderLiveness {
  /** Whether the database has been reachable for long enough to trust lease expiry. */
  readonly isSteady: boolean
  /** Whether membership considers the slot's member unreachable. */
  readonly isAway: boolean
  /** Whether the member was ever live under this holder. If not, the holder may just be slow to connect. */
  readonly wasSeenLive: boolean
  /** Whether the holder's database sessions closed, and it has not reconnected within the grace period. */
  readonly staysDisconnected?: boolean
}

/** Returns whether the slot has no active holder, based on the lease, membership and local processes. */
export function isSlotAbandoned(
  held: HeldSlot | undefined,
  { isSteady, isAway, wasSeenLive, staysDisconnected = false }: HolderLiveness,
): boolean {
  if (held === undefined || hasHolderExited(held)) return true
  const [address] = held.addresses ?? []
  const usesTcp = address !== undefined && !address.startsWith(`${DATABASE}:`)
  if (staysDisconnected && (isAway || !usesTcp)) return true
  // No holder could renew its lease while the database was unreachable.
  if (!isSteady) return false
  // A starting node has no address yet and may renew late while it loads its code, so wait for the lease to expire.
  if (!usesTcp) return held.isOver
  return isAway && (held.isOver || (wasSeenLive && held.silentMs >= RENEWAL_LATE_MS))
}

/**
 * Returns this process's position when live processes are sorted by slot count. The lowest slot number breaks ties. A
 * process that has only failover engines left is shutting down, so it is not ranked.
 */
export function takeoverRankOf(
  self: Pick<SlotHolder, 'machine' | 'pid'>,
  slots: readonly KnownSlot[],
): number {
  const keyOf = ({ machine, pid }: Pick<SlotHolder, 'machine' | 'pid'>): string => `${machine} ${pid}`
  const counts = new Map<string, number>()
  const running = new Set<string>()
  for (const { held, isDisconnected } of slots) {
    if (held === undefined || held.isOver || isDisconnected === true || hasHolderExited(held)) continue
    const key = keyOf(held.holder)
    counts.set(key, (counts.get(key) ?? 0) + 1)
    if (held.holder.isStandIn !== true) running.add(key)
  }
  const order = [...counts].sort(([, a], [, b]) => a - b).flatMap(([key]) => (running.has(key) ? key : []))
  return Math.max(0, order.indexOf(keyOf(self)))
}
