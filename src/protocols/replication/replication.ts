/**
 * Manages replication for all ranges on one member. It has a RangeReplica for every range that the member replicates or
 * still stores, and routes messages and ticks to them. At the end of each turn, all ranges share one sync and then send
 * their responses. It also delivers follow-ups to other ranges (follow-up-delivery.ts).
 */

import { InvariantError, invariant } from '../../errors.ts'
import { LastLookupCachingMap } from '../../lib/collections/fast-maps.ts'
import { wholeSecondWithin } from '../../lib/time/earliest-timer.ts'
import type { Dot } from '../../model/task/versions.ts'
import { type AckCallback, type AckLevel, isChangeReplicated } from './acknowledgements.ts'
import { BatchWriter } from './change-batch.ts'
import { FollowUpDelivery } from './follow-up-delivery.ts'
import type { ReplicationMessage } from './messages.ts'
import type { ReplicationOptions } from './options.ts'
import { CopySlots } from './range/copy-slots.ts'
import { PollPacer } from './range/poll-pacer.ts'
import { RangeReplica } from './range/range-replica.ts'
import type { Replica, ReplicaParts } from './range/replica.ts'
import { ResendBudget } from './range/resend-budget.ts'
import type { FollowUp, RangeState, ReplicaHost, ReplicationView } from './replica-host.ts'
import { SyncSummaries } from './sync-summary.ts'
import { TickSchedule } from './tick-schedule.ts'

interface ReplicationInitialState {
  readonly self: string
  readonly ranges: number
  /**
   * The random first value for numbering queries and copies, so that responses meant for an earlier process are
   * ignored.
   */
  readonly firstNumber: number
  /** The persisted range states. A range with records but no state was being deleted or copied. */
  readonly states: ReadonlyMap<number, RangeState>
  readonly withRecords: ReadonlySet<number>
  /** The ranges whose persisted copies descend from a confirmed owner. */
  readonly inherited?: ReadonlySet<number>
  /** True if this member has persistent storage. */
  readonly durable: boolean
  /** True if this member helped to bootstrap the mesh, so its initial ranges have no data to copy. */
  readonly isFounder: boolean
}

/** A tick that is later than this indicates that the process was paused. */
const LATE_TICK_MS = 200

export class Replication {
  readonly #host: ReplicaHost
  readonly #initialState: ReplicationInitialState
  readonly #parts: ReplicaParts
  readonly #replicas = new LastLookupCachingMap<number, RangeReplica>()
  readonly #replicasToFlush = new Set<Replica>()
  /**
   * The most recently touched replica. Consecutive changes usually go to the same range, so this saves set operations.
   */
  #lastTouched: Replica | undefined
  readonly #schedule = new TickSchedule<Replica>()
  readonly #followUpDelivery: FollowUpDelivery
  #view: ReplicationView | undefined
  #lastExchangeNumber: number
  #isLeaving = false
  #isStopping = false
  /** True while this node avoids ownership because its clock is wrong. */
  #hasClockSkew = false
  readonly #syncSummaries: SyncSummaries
  #overdueCheckAt = Number.NEGATIVE_INFINITY
  #nextTickAt: number
  /** Total pause time, measured as the ticks' lateness beyond LATE_TICK_MS. */
  #totalPauseMs = 0
  #mayBeRejoining = false
  #resumedAt = Number.NEGATIVE_INFINITY

  constructor(host: ReplicaHost, options: ReplicationOptions, start: ReplicationInitialState) {
    this.#host = host
    this.#initialState = start
    this.#lastExchangeNumber = start.firstNumber
    this.#nextTickAt = host.clock.monotonic()
    this.#parts = {
      self: start.self,
      host,
      options,
      durable: start.durable,
      batches: new BatchWriter(),
      resendBudget: new ResendBudget(),
      pollPacer: new PollPacer(),
      copySlots: new CopySlots(options.copy.concurrency),
      startedAt: host.clock.monotonic(),
      awakeMs: () => Math.min(host.clock.monotonic(), this.#nextTickAt + LATE_TICK_MS) - this.#totalPauseMs,
      resumedAt: () => this.#resumedAt,
      isLeaving: () => this.#isLeaving || this.#hasClockSkew,
      view: () => {
        invariant(this.#view !== undefined, 'replication was used before the first membership view arrived')
        return this.#view
      },
      nextNumber: () => ++this.#lastExchangeNumber,
      touch: replica => {
        if (replica === this.#lastTouched) return
        this.#lastTouched = replica
        this.#replicasToFlush.add(replica)
        this.#wake(replica)
      },
      wake: replica => this.#wake(replica),
      endTurn: () => this.flush(),
    }
    this.#syncSummaries = new SyncSummaries(this.#parts, () => this.#replicas.values())
    this.#followUpDelivery = new FollowUpDelivery(host, start.self, options.resendMs, range =>
      this.replica(range),
    )
  }

  get view(): ReplicationView {
    return this.#parts.view()
  }

  replica(range: number): RangeReplica | undefined {
    return this.#replicas.get(range)
  }

  replicas(): IterableIterator<RangeReplica> {
    return this.#replicas.values()
  }

  /** Iterates over the state of each persisted range. A state keeps its object identity until it changes. */
  *states(): Generator<[number, RangeState]> {
    for (const [range, replica] of this.#replicas) {
      const state = replica.saved.current()
      if (state !== undefined) yield [range, state]
    }
  }

  /** Returns the range's owner according to this member's view. */
  owner(range: number): string | undefined {
    const known = this.#replicas.get(range)
    if (known !== undefined) return known.owner()
    const view = this.view
    return view.list(range).find(store => view.isLive(store))
  }

  ownedBy(store: string): number[] {
    if (this.#view === undefined) return []
    return Array.from({ length: this.#initialState.ranges }, (_, range) => range).filter(
      range => this.owner(range) === store,
    )
  }

  viewChanged(view: ReplicationView): void {
    const before = this.#view
    const isFirst = before === undefined
    this.#view = view
    this.#parts.pollPacer.viewChanged(view.roster())
    const now = this.#host.clock.monotonic()
    const { self, ranges, states, withRecords, inherited, isFounder } = this.#initialState
    for (let range = 0; range < ranges; range++) {
      let replica = this.#replicas.get(range)
      if (replica === undefined) {
        const isListed = view.list(range).includes(self)
        const isHeld = isFirst && (states.has(range) || withRecords.has(range))
        if (!isListed && !isHeld) continue
        replica = this.#createReplica(range, isFirst, before)
        if (isFirst && replica.ready && inherited?.has(range) === true)
          replica.activation.inheritedVector = replica.applied
        if (isFirst && isFounder && !states.has(range)) {
          replica.ready = true
          replica.knowsAllLists = true
          replica.activation.inheritedVector = replica.applied
        }
      }
      replica.viewChanged(now)
    }
  }

  /**
   * Creates a replica. The replica set of the previous view (`before`) is recorded, because it may have acknowledged
   * changes that this member lacks.
   */
  #createReplica(range: number, fromDisk: boolean, before: ReplicationView | undefined): RangeReplica {
    const { states, withRecords } = this.#initialState
    const state = fromDisk ? states.get(range) : undefined
    const replica = new RangeReplica(this.#parts, range, state, fromDisk && withRecords.has(range))
    if (!fromDisk && before !== undefined) {
      replica.list = [...before.list(range)]
      replica.quorum = before.quorum
    }
    this.#replicas.set(range, replica)
    return replica
  }

  receive(from: string, message: ReplicationMessage): void {
    if (this.#view === undefined) return
    const { range } = message
    if (!(range < this.#initialState.ranges)) return
    if (message.type === 'deliver' || message.type === 'delivered')
      return this.#followUpDelivery.receive(message)
    if (message.type === 'sync-summary') return this.#syncSummaries.receive(from, message)
    // A quorum need not include this member, so nothing else slows the sender down. The sender retransmits the changes.
    if (message.type === 'append' && this.#host.records.isOverloaded()) return
    let replica = this.#replicas.get(range)
    if (replica === undefined) {
      // Create the replica on demand. Changes and copies are accepted from any member, and queries need a response even
      // if nothing is stored.
      replica = this.#createReplica(range, false, this.#view)
      replica.viewChanged(this.#host.clock.monotonic())
    }
    replica.receive(from, message, this.#host.clock.monotonic())
  }

  /** Call this for each frame on the `bulk` channel, even if it holds only part of a message. */
  bulkFrameArrived(from: string): void {
    this.#parts.copySlots.frameArrived(from, this.#host.clock.monotonic())
  }

  /** Replicates the changes that `write` makes to the range atomically: each peer receives all of them or none. */
  together(range: number, write: () => void): void {
    this.writerOf(range).log.together(write)
  }

  holdDeliveries(except: ReadonlySet<string>): () => void {
    return this.#followUpDelivery.hold(except)
  }

  /** Delivers follow-ups. The completion of the run that created them must already be replicated. */
  deliverFollowUps(followUps: readonly FollowUp[]): void {
    for (const each of followUps) {
      const source = this.#replicas.get(each.source)
      if (source?.isOpen === true && source.hasData) this.#followUpDelivery.send(each, source)
    }
  }

  /**
   * Calls `done` once, when the change reaches the given acknowledgement level. Returns a function that cancels the
   * wait.
   */
  acknowledge(range: number, dot: Dot, copies: AckLevel, done: AckCallback): () => void {
    // The range may have been deleted here since the caller first waited. No confirmation will arrive in that case.
    return this.#replicas.get(range)?.acknowledge(dot, copies, done) ?? (() => undefined)
  }

  /** Returns the replica to which the host reports its journaled changes. */
  writerOf(range: number): RangeReplica {
    const replica = this.#replicas.get(range)
    if (replica === undefined)
      throw new InvariantError(`range ${range} was changed on a member that has no replica of it`)
    return replica
  }

  /** True if all of this process's writes are replicated as far as live members allow, so it may exit. */
  get isReplicated(): boolean {
    return [...this.#replicas.values()].every(replica => {
      if (!replica.acceptsOutcomes) return true
      return isChangeReplicated(replica, replica.acks, { actor: replica.actor, n: replica.nextN - 1 })
    })
  }

  /**
   * Hands over all owned ranges and stops taking over others. Returns true while handovers are in progress. Call it
   * repeatedly until it returns false. This member keeps or accepts the ranges for which `staysEligible` returns true. At
   * most `sealedMax` handovers run concurrently.
   */
  handOver(
    staysEligible: (replica: RangeReplica) => boolean = () => false,
    sealedMax = Number.POSITIVE_INFINITY,
  ): boolean {
    const now = this.#host.clock.monotonic()
    const unwanted: RangeReplica[] = []
    for (const replica of this.#replicas.values()) {
      const stays = !this.#hasClockSkew && staysEligible(replica)
      replica.stayEligible(stays, now)
      if (!stays) unwanted.push(replica)
    }
    if (!this.#isLeaving) {
      this.#isLeaving = true
      for (const replica of unwanted) if (replica.role === 'replica') replica.digestExchange.sendDigests()
    }
    let sealed = unwanted.filter(({ handover }) => handover.isSealed).length
    for (const replica of unwanted) if (sealed < sealedMax && replica.handover.begin(now)) sealed++
    this.flush()
    return sealed > 0
  }

  /**
   * Sets whether this node's clock is wrong. While it is, the member hands over its ranges and is skipped as an owner,
   * like a leaving member. It keeps ranges that have no other ready replica.
   */
  stepDown(hasClockSkew: boolean): void {
    if (this.#hasClockSkew === hasClockSkew) return
    this.#hasClockSkew = hasClockSkew
    const now = this.#host.clock.monotonic()
    for (const replica of this.#replicas.values()) {
      if (!hasClockSkew && !this.#isLeaving) replica.handedOver = false
      if (replica.role === 'replica') replica.digestExchange.sendDigests()
      if (replica.role !== 'owner') replica.updateRole(now)
    }
    this.#handOverIfUnfit(now)
  }

  /** Hands over the remaining ranges as soon as they have a successor, because this member starts no more runs. */
  keepHandingOver(): void {
    this.#isStopping = true
  }

  #handOverIfUnfit(now: number): void {
    if (!this.#hasClockSkew && !this.#isStopping) return
    for (const replica of this.#replicas.values())
      if (replica.role === 'owner' && !replica.handover.isSealed && replica.handover.begin(now))
        this.#parts.touch(replica)
  }

  /** Repeats activation for every owned range, so that it queries its peers before continuing. */
  revalidateOwnership(): void {
    // Skip only if the roster has no other member. Members last seen as `away` may have returned and taken over ranges.
    if (this.#view === undefined || this.#view.roster().length === 1) return
    const now = this.#host.clock.monotonic()
    for (const replica of this.#replicas.values()) replica.reactivate(now)
  }

  /** Catches up with the changes that other members made while this node was cut off from the majority. */
  rejoin(): void {
    const now = this.#host.clock.monotonic()
    for (const replica of this.#replicas.values()) if (replica.acceptsOutcomes) replica.rejoin.begin(now)
    this.#mayBeRejoining = true
  }

  /** True while any replica is catching up after `rejoin`. */
  get isRejoining(): boolean {
    this.#mayBeRejoining &&= this.#replicas.values().some(({ rejoin }) => rejoin.isPending)
    return this.#mayBeRejoining
  }

  /** The total time for which this process was suspended, or too busy to process its events. */
  get pausedMs(): number {
    return this.#totalPauseMs + Math.max(0, this.#host.clock.monotonic() - this.#nextTickAt - LATE_TICK_MS)
  }

  /** When `tick` is next due, in monotonic ms. The host's `awake` is called if this moves earlier. */
  get nextTickAt(): number {
    return this.#nextTickAt
  }

  /**
   * Call this before handling any event. After a long suspension, other members may own this member's ranges, so it
   * must query them before starting runs or accepting calls.
   */
  detectSuspension(): void {
    const now = this.#host.clock.monotonic()
    const lateMs = now - this.#nextTickAt - LATE_TICK_MS
    if (lateMs < this.#parts.options.asleepMs) return
    this.#totalPauseMs += lateMs
    this.#nextTickAt = now
    this.#resumedAt = now
    this.revalidateOwnership()
  }

  /** Performs the work that is due. A late call counts as a pause of the process. */
  tick(): void {
    const now = this.#host.clock.monotonic()
    const { pollPacer, options } = this.#parts
    const { tickMs, overdueMs } = options
    this.detectSuspension()
    const lateMs = now - this.#nextTickAt
    this.#totalPauseMs += Math.max(0, lateMs - LATE_TICK_MS)
    this.#nextTickAt = now + tickMs
    if (this.#view === undefined) return
    this.#schedule.tick(now, replica => {
      const nextAt = replica.tick(now)
      this.#lastTouched = undefined
      this.#removeIfUnused(replica)
      return nextAt
    })
    pollPacer.tick(now, lateMs)
    if (now >= this.#overdueCheckAt) {
      this.#overdueCheckAt = wholeSecondWithin(overdueMs / 2, now)
      for (const replica of this.#replicas.values())
        if (replica.role === 'replica' && replica.hasData) replica.outgoing.askAboutOverdue()
    }
    this.#handOverIfUnfit(now)
    this.#followUpDelivery.tick(this.#replicas.values(), now)
    this.#syncSummaries.tick(now)
    this.flush()
    const dueAt = Math.min(this.#schedule.nextAt, this.#followUpDelivery.nextAt, this.#syncSummaries.nextAt)
    if (!pollPacer.isBusy) this.#nextTickAt = Math.max(now + tickMs, Math.min(dueAt, this.#overdueCheckAt))
  }

  #wake(replica: Replica): void {
    replica.quietUntil = Number.NEGATIVE_INFINITY
    // If the replica was already awake, a tick is already scheduled.
    if (!this.#schedule.wake(replica)) return
    const at = this.#host.clock.monotonic() + this.#parts.options.tickMs
    if (at >= this.#nextTickAt) return
    this.#nextTickAt = at
    this.#host.awake()
  }

  /** Removes the replica if it has no stored data and no work in progress. */
  #removeIfUnused(replica: Replica): void {
    if (replica.role !== 'none' || replica.hasData || replica.isReceiving) return
    if (this.#replicas.get(replica.range) === replica) this.#replicas.delete(replica.range)
    this.#schedule.delete(replica)
  }

  /** Ends a turn by sending new changes and requesting one sync for all touched ranges. */
  flush(): void {
    // Do not force a sync for writes that no caller awaits. They are batched with later writes.
    if (this.#replicasToFlush.size === 0 || this.#host.records.isLazy) return
    const now = this.#host.clock.monotonic()
    const done = [...this.#replicasToFlush].map(replica => replica.flush(now))
    this.#replicasToFlush.clear()
    this.#lastTouched = undefined
    this.#host.records.afterSync(() => {
      for (const each of done) each()
      this.flush()
    })
  }
}
