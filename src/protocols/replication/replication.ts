/**
 * Replication of all ranges on one store. It has a RangeReplica for each range whose list has the store, or of which anything is
 * stored here; it passes messages and ticks on, and collects the results of a turn: one sync for all, and after it all answers.
 * It delivers follow-ups to other ranges (follow-up-delivery.ts).
 */

import { invariant } from '../../errors.ts'
import { wholeSecondWithin } from '../../lib/earliest-timer.ts'
import { RecentMap } from '../../lib/fast-maps.ts'
import type { Dot } from '../../model/task/versions.ts'
import { type Acknowledged, isChangeReplicated, type RequiredCopies } from './acknowledgements.ts'
import { BatchWriter } from './change-batch.ts'
import { FollowUpDelivery } from './follow-up-delivery.ts'
import type { ReplicationMessage } from './messages.ts'
import type { ReplicationOptions } from './options.ts'
import { RangeReplica } from './range/range-replica.ts'
import type { Parts, Replica } from './range/replica.ts'
import type { FollowUp, RangeState, ReplicaHost, ReplicationView } from './replica-host.ts'
import { SyncSummaries } from './sync-summary.ts'
import { TickSchedule } from './tick-schedule.ts'

interface ReplicationStart {
  readonly self: string
  readonly ranges: number
  /** A random number, so that an answer to an earlier process is none to this one. */
  readonly firstNumber: number
  /** From disk. Ranges with records and without a state were being deleted, or copied. */
  readonly states: ReadonlyMap<number, RangeState>
  readonly withRecords: ReadonlySet<number>
  /** The store has a disk. */
  readonly durable: boolean
  /** The store is a founder: its lists begin with nothing to copy. */
  readonly isFounder: boolean
}

/** A tick later than this shows that the process was asleep. */
const LATE_TICK_MS = 200

export class Replication {
  readonly #host: ReplicaHost
  readonly #start: ReplicationStart
  readonly #parts: Parts
  readonly #replicas = new RecentMap<number, RangeReplica>()
  readonly #touched = new Set<Replica>()
  /** It is among the touched ones, and awake: changes of a range come in runs. */
  #lastTouched: Replica | undefined
  readonly #schedule = new TickSchedule<Replica>()
  readonly #followUpDelivery: FollowUpDelivery
  #view: ReplicationView | undefined
  #number: number
  #isLeaving = false
  /** This node's clock is wrong. */
  #isAside = false
  readonly #syncSummaries: SyncSummaries
  #overdueCheckAt = Number.NEGATIVE_INFINITY
  #nextTickAt: number
  /** The sum of what ticks were late beyond LATE_TICK_MS. */
  #lateMs = 0
  #wokeAt = Number.NEGATIVE_INFINITY

  constructor(host: ReplicaHost, options: ReplicationOptions, start: ReplicationStart) {
    this.#host = host
    this.#start = start
    this.#number = start.firstNumber
    this.#nextTickAt = host.clock.monotonic()
    this.#parts = {
      self: start.self,
      host,
      options,
      durable: start.durable,
      batches: new BatchWriter(),
      startedAt: host.clock.monotonic(),
      awakeMs: () => Math.min(host.clock.monotonic(), this.#nextTickAt + LATE_TICK_MS) - this.#lateMs,
      wokeAt: () => this.#wokeAt,
      isLeaving: () => this.#isLeaving || this.#isAside,
      view: () => {
        invariant(this.#view !== undefined, 'a view comes before everything else')
        return this.#view
      },
      nextNumber: () => ++this.#number,
      touch: replica => {
        if (replica === this.#lastTouched) return
        this.#lastTouched = replica
        this.#touched.add(replica)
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

  /** The state of each saved range; the same objects while unchanged. */
  *states(): Generator<[number, RangeState]> {
    for (const [range, replica] of this.#replicas) {
      const state = replica.saved.now()
      if (state !== undefined) yield [range, state]
    }
  }

  /** The owner of a range by this store's view. */
  owner(range: number): string | undefined {
    const known = this.#replicas.get(range)
    if (known !== undefined) return known.owner()
    const view = this.view
    return view.list(range).find(store => view.isLive(store))
  }

  ownedBy(store: string): number[] {
    if (this.#view === undefined) return []
    return Array.from({ length: this.#start.ranges }, (_, range) => range).filter(
      range => this.owner(range) === store,
    )
  }

  viewChanged(view: ReplicationView): void {
    const before = this.#view
    const isFirst = before === undefined
    this.#view = view
    const now = this.#host.clock.monotonic()
    const { self, ranges, states, withRecords, isFounder } = this.#start
    for (let range = 0; range < ranges; range++) {
      let replica = this.#replicas.get(range)
      if (replica === undefined) {
        const isListed = view.list(range).includes(self)
        const isHeld = isFirst && (states.has(range) || withRecords.has(range))
        if (!isListed && !isHeld) continue
        replica = this.#make(range, isFirst, before)
        if (isFirst && isFounder && !states.has(range)) {
          replica.ready = true
          replica.knowsAllLists = true
        }
      }
      replica.viewChanged(now)
    }
  }

  /**
   * `before`: the previous view. Its list may have acknowledged changes that this store, which had nothing of the range, does not
   * know of.
   */
  #make(range: number, fromDisk: boolean, before: ReplicationView | undefined): RangeReplica {
    const { states, withRecords } = this.#start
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
    if (!(range < this.#start.ranges)) return
    if (message.type === 'relay' || message.type === 'relayed') return this.#followUpDelivery.receive(message)
    if (message.type === 'sync-summary') return this.#syncSummaries.receive(from, message)
    let replica = this.#replicas.get(range)
    if (replica === undefined) {
      // Changes and copies are accepted from any member; a question gets an answer even if nothing is stored here.
      replica = this.#make(range, false, this.#view)
      replica.viewChanged(this.#host.clock.monotonic())
    }
    replica.receive(from, message, this.#host.clock.monotonic())
  }

  /** Changes of the range that `write` makes reach each peer all together, or not at all. */
  together(range: number, write: () => void): void {
    this.writerOf(range).log.together(write)
  }

  holdDeliveries(except: ReadonlySet<string>): () => void {
    return this.#followUpDelivery.hold(except)
  }

  /** Delivers follow-ups whose completion has its copies. */
  deliverFollowUps(followUps: readonly FollowUp[]): void {
    for (const each of followUps) {
      const source = this.#replicas.get(each.source)
      if (source?.isOpen === true && source.holds) this.#followUpDelivery.send(each, source)
    }
  }

  /** Calls back once, when the change has its copies. Returns a function that stops waiting. */
  acknowledge(range: number, dot: Dot, copies: RequiredCopies, done: Acknowledged): () => void {
    // The range may have gone from here since the caller first waited: nobody tells this store of its copies any more.
    return this.#replicas.get(range)?.acknowledge(dot, copies, done) ?? (() => undefined)
  }

  /** Takes the changes that the host journals. */
  writerOf(range: number): RangeReplica {
    const replica = this.#replicas.get(range)
    if (replica === undefined) invariant(false, `range ${range} is held here`)
    return replica
  }

  /** Everything that this process wrote has its copies, as far as stores are live for it: the process may exit. */
  get isReplicated(): boolean {
    return [...this.#replicas.values()].every(replica => {
      if (!replica.takesEnds) return true
      return isChangeReplicated(replica, replica.acks, { actor: replica.actor, n: replica.nextN - 1 })
    })
  }

  /**
   * Hands over every range that this store owns, and takes none over from now on. True while handovers are under way: to be
   * called until it is false.
   */
  handOver(): boolean {
    const now = this.#host.clock.monotonic()
    if (!this.#isLeaving) {
      this.#isLeaving = true
      for (const replica of this.#replicas.values())
        if (replica.role === 'replica') replica.digestExchange.sendDigests()
    }
    let open = false
    for (const replica of this.#replicas.values()) {
      if (replica.role !== 'owner') continue
      if (replica.handover.isSealed || replica.handover.begin(now)) open = true
    }
    this.flush()
    return open
  }

  /**
   * This node's clock is wrong, or right again. While it is wrong, other stores own its ranges: each is handed over, and this
   * store is passed over like one that is leaving. It remains owner where no other store is ready.
   */
  stepDown(isAside: boolean): void {
    if (this.#isAside === isAside) return
    this.#isAside = isAside
    const now = this.#host.clock.monotonic()
    for (const replica of this.#replicas.values()) {
      if (!isAside && !this.#isLeaving) replica.handedOver = false
      if (replica.role === 'replica') replica.digestExchange.sendDigests()
      if (replica.role !== 'owner') replica.settle(now)
    }
    this.#giveAway(now)
  }

  #giveAway(now: number): void {
    if (!this.#isAside) return
    for (const replica of this.#replicas.values())
      if (replica.role === 'owner' && !replica.handover.isSealed && replica.handover.begin(now))
        this.#parts.touch(replica)
  }

  /** Activates every owned range anew: it asks the other stores before it goes on. */
  revalidateOwnership(): void {
    // Stores that were away may be back, and own ranges.
    if (this.#view === undefined || this.#view.roster().length === 1) return
    const now = this.#host.clock.monotonic()
    for (const replica of this.#replicas.values()) replica.reactivate(now)
  }

  /** When `tick` is due, monotonic ms; `awake` announces an earlier time. */
  get nextTickAt(): number {
    return this.#nextTickAt
  }

  /**
   * To be called before any other event. After a long sleep of this process other stores may own its ranges, so it starts no run
   * and accepts no call before it has asked them.
   */
  noticeSleep(): void {
    const now = this.#host.clock.monotonic()
    const lateMs = now - this.#nextTickAt - LATE_TICK_MS
    if (lateMs < this.#parts.options.asleepMs) return
    this.#lateMs += lateMs
    this.#nextTickAt = now
    this.#wokeAt = now
    this.revalidateOwnership()
  }

  /** Does what is due; a late call shows that the process was asleep. */
  tick(): void {
    const now = this.#host.clock.monotonic()
    const { tickMs, overdueMs } = this.#parts.options
    this.noticeSleep()
    this.#lateMs += Math.max(0, now - this.#nextTickAt - LATE_TICK_MS)
    this.#nextTickAt = now + tickMs
    if (this.#view === undefined) return
    this.#schedule.tick(now, replica => {
      const nextAt = replica.tick(now)
      this.#lastTouched = undefined
      this.#forget(replica)
      return nextAt
    })
    if (now >= this.#overdueCheckAt) {
      this.#overdueCheckAt = wholeSecondWithin(overdueMs / 2, now)
      for (const replica of this.#replicas.values())
        if (replica.role === 'replica' && replica.holds) replica.outgoing.askAboutOverdue()
    }
    this.#giveAway(now)
    this.#followUpDelivery.tick(this.#replicas.values(), now)
    this.#syncSummaries.tick(now)
    this.flush()
    const dueAt = Math.min(this.#schedule.nextAt, this.#followUpDelivery.nextAt, this.#syncSummaries.nextAt)
    this.#nextTickAt = Math.max(now + tickMs, Math.min(dueAt, this.#overdueCheckAt))
  }

  #wake(replica: Replica): void {
    replica.quietUntil = Number.NEGATIVE_INFINITY
    // The tick for one that is awake is set already.
    if (!this.#schedule.wake(replica)) return
    const at = this.#host.clock.monotonic() + this.#parts.options.tickMs
    if (at >= this.#nextTickAt) return
    this.#nextTickAt = at
    this.#host.awake()
  }

  /** Removes the replica of a range of which nothing is stored or under way. */
  #forget(replica: Replica): void {
    if (replica.role !== 'none' || replica.holds || replica.isReceiving) return
    if (this.#replicas.get(replica.range) === replica) this.#replicas.delete(replica.range)
    this.#schedule.delete(replica)
  }

  /** Ends a turn. */
  flush(): void {
    // Lazy writes wait for others to be written with.
    if (this.#touched.size === 0 || this.#host.records.isLazy) return
    const now = this.#host.clock.monotonic()
    const done = [...this.#touched].map(replica => replica.flush(now))
    this.#touched.clear()
    this.#lastTouched = undefined
    this.#host.records.afterSync(() => {
      for (const each of done) each()
      this.flush()
    })
  }
}
