/**
 * Detector: finds members that no longer answer. SWIM's probing (direct, then through other members), with Lifeguard's
 * suspicion and local health. It has no timers and no await: the coordinator calls `beat` often, and reports the frames that
 * arrive.
 *
 * Invariants
 * - D1 A suspicion makes a member `away` only if this node has heard nothing of it since the suspicion began here. One-way
 *   loss would break this (its answers arrive, ours do not, or other members hear nothing): so any frame from the member
 *   withdraws this node's confirmation, and a suspicion that runs out over a member that was heard is dropped.
 * - D2 Time in which this node did not listen counts against no member: a late beat moves every deadline, and raises local
 *   health before any member is suspected. After a sleep every suspicion ends, and a new one takes its full time, as the
 *   members may be back. Otherwise a node whose network comes up late would take itself for the only one left, and run the
 *   tasks of the others.
 * - D3 A member is away only after this node has probed it in vain, more than once and through others: a refutation may be
 *   lost on its way to this node alone, and in a partition it queues behind the news about all other suspects.
 * - D4 A suspicion of an older (boot, incarnation) than the record's has no effect.
 */

import type { Random } from '../../ports/random.ts'
import { Suspicion } from './suspicion.ts'
import { stretched, type Timings } from './timings.ts'
import type { MemberRecord, StoreId } from './view.ts'

/** Further confirmations change nothing. */
const CONFIRMATIONS_MAX = 16
/** Extra probes of suspects: so many times in a probe interval, and so many suspects at a time. */
const EXTRA_PROBES = 4
const EXTRA_PROBED_MAX = 3
/** In the last probe intervals of a suspicion the member is also probed if only other members suspect it. */
const LAST_INTERVALS = 2
/** Rounds of indirect probes before a member may be away. */
const INDIRECT_ROUNDS_MIN = 3
/**
 * A beat that is this late means that the machine slept, ms. At most `asleepMs` of the replication, after which a node asks
 * the others before it acts.
 */
const ASLEEP_MS = 3000

/** Calls of the detector, made inside its methods. */
export interface DetectorActions {
  /** The record of a store in the roster. */
  record(store: StoreId): MemberRecord | undefined
  /** Live members, this one included. */
  liveCount(): number
  /** Live members other than the store: they can probe it for this node. */
  helpers(store: StoreId): readonly StoreId[]
  ping(store: StoreId, seq: number): void
  pingThrough(helper: StoreId, store: StoreId, seq: number): void
  nack(asker: string, seq: number): void
  ackIndirectly(asker: string, seq: number): void
  /** This node suspects the member itself: to be spread. */
  confirmed(record: MemberRecord): void
  /** The suspicion ran out without an answer: the member has failed. */
  failed(record: MemberRecord): void
  /** A suspicion ended, and the member lives. */
  cleared(store: StoreId): void
}

interface Probe {
  readonly store: StoreId
  startedAt: number
  ackBy: number
  failBy: number
  helpers: number
  nacks: number
  indirect: boolean
  /** An extra probe of a suspect: no answer to it means nothing new. */
  readonly isExtra: boolean
}

/** A probe on behalf of another node, the asker. */
interface IndirectProbe {
  readonly asker: string
  readonly seq: number
  nackAt: number
  giveUpAt: number
  nacked: boolean
}

interface DetectorOptions {
  readonly self: StoreId
  readonly timings: Timings
  /** Probes on behalf of other nodes at one time; further requests are dropped. */
  readonly indirectProbesMax: number
  /** The least time between two probes while nobody is suspected, ms. Default: none. */
  readonly restMs?: (() => number) | undefined
}

export class Detector {
  readonly #options: DetectorOptions
  readonly #random: Random
  readonly #actions: DetectorActions
  readonly #health: LocalHealth
  readonly #order: ProbeOrder<StoreId>
  readonly #probes = new Map<number, Probe>()
  readonly #indirectProbes = new Map<number, IndirectProbe>()
  readonly #suspicions = new Map<StoreId, Suspicion>()
  readonly #heardAt = new Map<StoreId, number>()
  #seq = 0
  #nextProbeAt: number
  #nextExtraAt = 0

  constructor(ports: { random: Random }, options: DetectorOptions, actions: DetectorActions, now: number) {
    this.#options = options
    this.#random = ports.random
    this.#actions = actions
    this.#health = new LocalHealth(options.timings.healthMax)
    this.#order = new ProbeOrder(ports.random)
    // Nodes that start together must not probe in step.
    this.#nextProbeAt = now + ports.random.float() * options.timings.probeMs
  }

  get health(): number {
    return this.#health.score
  }

  isSuspect(store: StoreId): boolean {
    return this.#suspicions.has(store)
  }

  get suspects(): IterableIterator<StoreId> {
    return this.#suspicions.keys()
  }

  /** The record of a member is new or has changed. */
  changed(record: MemberRecord): void {
    if (record.store === this.#options.self) return
    if (record.state === 'live') this.#order.add(record.store)
    else this.#order.remove(record.store)
    const suspicion = this.#suspicions.get(record.store)
    if (suspicion === undefined) return
    const outlived =
      record.boot > suspicion.boot ||
      (record.boot === suspicion.boot && record.incarnation > suspicion.incarnation)
    if (record.state !== 'live' || outlived) this.#clearSuspicion(record.store)
  }

  removed(store: StoreId): void {
    this.#order.remove(store)
    this.#heardAt.delete(store)
    if (this.#suspicions.has(store)) this.#clearSuspicion(store)
  }

  /** Any frame came straight from the store. */
  markAlive(store: StoreId, now: number): void {
    this.#heardAt.set(store, now)
    const suspicion = this.#suspicions.get(store)
    if (suspicion?.withdraw(this.#options.self) === true) this.#clearSuspicion(store)
  }

  /** Another member suspects the store. True if that is a new confirmation. */
  suspected(store: StoreId, boot: number, incarnation: number, voter: StoreId, now: number): boolean {
    const record = this.#actions.record(store)
    if (record === undefined || record.state !== 'live') return false
    if (record.boot !== boot || record.incarnation !== incarnation) return false
    return this.#suspicion(record, now).confirm(voter, CONFIRMATIONS_MAX)
  }

  /** This node had to refute a suspicion. */
  refuted(): void {
    this.#health.refuted()
  }

  /** An answer to a probe, direct or through a helper: the store lives either way. */
  answered(seq: number, now: number): void {
    const probeFor = this.#indirectProbes.get(seq)
    if (probeFor !== undefined) {
      this.#indirectProbes.delete(seq)
      this.#actions.ackIndirectly(probeFor.asker, probeFor.seq)
      return
    }
    const probe = this.#probes.get(seq)
    if (probe === undefined) return
    this.#probes.delete(seq)
    this.#health.answered()
    this.markAlive(probe.store, now)
  }

  nacked(seq: number): void {
    const probe = this.#probes.get(seq)
    if (probe !== undefined) probe.nacks = Math.min(probe.helpers, probe.nacks + 1)
  }

  /** Probes the store on behalf of another node. */
  probeFor(asker: string, seq: number, store: StoreId, now: number): void {
    if (this.#indirectProbes.size >= this.#options.indirectProbesMax) return
    const { ackMs } = this.#options.timings
    const own = this.#nextSeq()
    this.#indirectProbes.set(own, {
      asker,
      seq,
      nackAt: now + ackMs * 0.8,
      giveUpAt: now + ackMs * 4,
      nacked: false,
    })
    this.#actions.ping(store, own)
  }

  /** A probe or a suspicion is under way. */
  get isWaiting(): boolean {
    return this.#probes.size > 0 || this.#suspicions.size > 0 || this.#indirectProbes.size > 0
  }

  /** When the next member is probed. */
  get nextProbeAt(): number {
    return this.#nextProbeAt
  }

  /** To be called every `beatMs` while `isWaiting`, otherwise when a probe is due; `lateMs`: by how much this call is late. */
  beat(now: number, lateMs: number): void {
    const { timings } = this.#options
    if (lateMs > timings.lateMsMax) {
      this.#health.late(lateMs / timings.ackMs)
      if (lateMs < ASLEEP_MS) this.#postpone(lateMs)
      else this.#forgetProbes()
    }
    this.#beatIndirectProbes(now)
    for (const [seq, probe] of this.#probes) {
      if (now >= probe.failBy) this.#fail(seq, probe, now)
      else if (now >= probe.ackBy && !probe.indirect) this.#askOthers(seq, probe)
    }
    if (now >= this.#nextProbeAt) this.#probeNext(now)
    if (now >= this.#nextExtraAt) this.#probeSuspects(now)
    for (const [store, suspicion] of this.#suspicions) this.#judge(store, suspicion, now)
  }

  #probeNext(now: number): void {
    const { timings } = this.#options
    const interval = stretched(timings.probeMs, this.#health.score)
    const restMs = this.#suspicions.size === 0 ? (this.#options.restMs?.() ?? 0) : 0
    this.#nextProbeAt = now + Math.max(interval, restMs)
    const store = this.#order.next()
    if (store === undefined) return
    const seq = this.#nextSeq()
    this.#probes.set(seq, {
      store,
      startedAt: now,
      ackBy: now + stretched(timings.ackMs, this.#health.score),
      failBy: now + interval,
      helpers: 0,
      nacks: 0,
      indirect: false,
      isExtra: false,
    })
    this.#actions.ping(store, seq)
  }

  #askOthers(seq: number, probe: Probe): void {
    probe.indirect = true
    const helpers = this.#helpersFor(probe.store)
    probe.helpers = helpers.length
    for (const helper of helpers) this.#actions.pingThrough(helper, probe.store, seq)
  }

  /**
   * Helpers that may reach the store come first: those that do not suspect it, are no suspects, and were not asked before.
   * So where a partition splits the mesh, the few members that reach both sides are found.
   */
  #helpersFor(store: StoreId): StoreId[] {
    const { indirectProbeCount } = this.#options.timings
    const suspicion = this.#suspicions.get(store)
    const all = this.#actions.helpers(store)
    const likely = all.filter(helper => !this.#suspicions.has(helper) && suspicion?.mayHelp(helper) !== false)
    const chosen = sample(likely, indirectProbeCount, this.#random)
    const others = chosen.length < indirectProbeCount ? all.filter(helper => !chosen.includes(helper)) : []
    chosen.push(...sample(others, indirectProbeCount - chosen.length, this.#random))
    for (const helper of chosen) suspicion?.addHelper(helper)
    return chosen
  }

  #fail(seq: number, probe: Probe, now: number): void {
    this.#probes.delete(seq)
    if (probe.isExtra) return
    this.#health.probeFailed(probe.helpers, probe.helpers - probe.nacks)
    const record = this.#actions.record(probe.store)
    if (record === undefined || record.state !== 'live') return
    // It did not answer the probe, but it sent something: a lost packet, no failure.
    if ((this.#heardAt.get(probe.store) ?? -Infinity) >= probe.startedAt) return
    if (this.#suspicion(record, now).confirmOwn(this.#options.self, now)) this.#actions.confirmed(record)
  }

  /**
   * Probes the members that this node suspects, and those whose suspicion ends soon: any answer ends it, and the probe tells
   * them of it.
   */
  #probeSuspects(now: number): void {
    const { timings } = this.#options
    this.#nextExtraAt = now + timings.probeMs / EXTRA_PROBES
    const soon = now + LAST_INTERVALS * timings.probeMs
    const asked: [StoreId, Suspicion][] = []
    for (const [store, suspicion] of this.#suspicions) {
      if (suspicion.isOwn || this.#endsAt(suspicion, now) <= soon) asked.push([store, suspicion])
    }
    for (const [store, suspicion] of sample(asked, EXTRA_PROBED_MAX, this.#random)) {
      this.#actions.ping(store, this.#nextSeq())
      // If only this node is cut off from the member, and loses packets to the helpers as well, then its own probes prove
      // nothing. With few helpers each lost packet costs an answer: they are asked throughout the suspicion.
      const areFew = this.#actions.helpers(store).length < timings.indirectProbeCount
      if (!areFew && this.#endsAt(suspicion, now) > soon) continue
      suspicion.askedThrough(now)
      this.#askThroughOthers(store, now)
    }
  }

  #askThroughOthers(store: StoreId, now: number): void {
    const { probeMs } = this.#options.timings
    const seq = this.#nextSeq()
    const probe: Probe = {
      store,
      startedAt: now,
      ackBy: now,
      failBy: now + 2 * probeMs,
      helpers: 0,
      nacks: 0,
      indirect: false,
      isExtra: true,
    }
    this.#probes.set(seq, probe)
    this.#askOthers(seq, probe)
  }

  #judge(store: StoreId, suspicion: Suspicion, now: number): void {
    if (now < this.#endsAt(suspicion, now)) return
    const record = this.#actions.record(store)
    const heard = (this.#heardAt.get(store) ?? -Infinity) >= suspicion.startedAt
    const hasAsked = suspicion.hadAnswers(INDIRECT_ROUNDS_MIN, now, this.#options.timings.ackMs)
    if (record !== undefined && !heard && !hasAsked) return
    this.#suspicions.delete(store)
    if (record === undefined || heard) this.#actions.cleared(store)
    else this.#actions.failed(record)
  }

  #endsAt(suspicion: Suspicion, now: number): number {
    return suspicion.endsAt(now, this.#actions.liveCount(), this.#options.timings)
  }

  #beatIndirectProbes(now: number): void {
    for (const [seq, probeFor] of this.#indirectProbes) {
      if (now >= probeFor.nackAt && !probeFor.nacked) {
        probeFor.nacked = true
        this.#actions.nack(probeFor.asker, probeFor.seq)
      }
      if (now >= probeFor.giveUpAt) this.#indirectProbes.delete(seq)
    }
  }

  #suspicion(record: MemberRecord, now: number): Suspicion {
    const { boot, incarnation } = record
    const found = this.#suspicions.get(record.store)
    if (found !== undefined && found.boot === boot && found.incarnation === incarnation) return found
    const suspicion = new Suspicion({ boot, incarnation, startedAt: now })
    this.#suspicions.set(record.store, suspicion)
    return suspicion
  }

  #clearSuspicion(store: StoreId): void {
    this.#suspicions.delete(store)
    this.#actions.cleared(store)
  }

  /** After a sleep, answers to earlier probes may be lost. */
  #forgetProbes(): void {
    this.#probes.clear()
    this.#indirectProbes.clear()
    for (const store of [...this.#suspicions.keys()]) this.#clearSuspicion(store)
  }

  #postpone(ms: number): void {
    for (const probe of this.#probes.values()) {
      probe.ackBy += ms
      probe.failBy += ms
    }
    for (const suspicion of this.#suspicions.values()) suspicion.postpone(ms)
    for (const probeFor of this.#indirectProbes.values()) {
      probeFor.nackAt += ms
      probeFor.giveUpAt += ms
    }
  }

  #nextSeq(): number {
    this.#seq = (this.#seq + 1) % Number.MAX_SAFE_INTEGER
    return this.#seq
  }
}

// --- LocalHealth: how badly this node itself seems to be doing, from 0 (well) to `max` (Lifeguard's local health multiplier). A
// node that gets few answers, whose timers are late, or that has to refute suspicions is likely to be at fault itself: its
// probes wait longer before they fail.

export class LocalHealth {
  readonly #max: number
  #score = 0

  constructor(max: number) {
    this.#max = max
  }

  get score(): number {
    return this.#score
  }

  /** A probe was answered in time. */
  answered(): void {
    this.#add(-1)
  }

  /** A probe failed, and `silentHelpers` of the helpers sent neither an answer nor a nack. */
  probeFailed(helpers: number, silentHelpers: number): void {
    this.#add(helpers === 0 ? 1 : silentHelpers)
  }

  /** Another member suspected this node. */
  refuted(): void {
    this.#add(1)
  }

  /** A timer was late, by `times` times the time that an answer may take. */
  late(times: number): void {
    this.#add(Math.max(1, Math.floor(times)))
  }

  #add(points: number): void {
    this.#score = Math.min(this.#max, Math.max(0, this.#score + points))
  }
}

// --- ProbeOrder: the member to probe next. Members are shuffled and then taken in turn (SWIM, section 4.3): each comes once a
// round, so a failed one is certainly probed within two rounds. A new member gets a random place in the round.

export class ProbeOrder<T> {
  readonly #random: Random
  #order: T[] = []
  #next = 0

  constructor(random: Random) {
    this.#random = random
  }

  add(member: T): void {
    if (this.#order.includes(member)) return
    const at = Math.floor(this.#random.float() * (this.#order.length + 1))
    this.#order.splice(at, 0, member)
    if (at < this.#next) this.#next++
  }

  remove(member: T): void {
    const at = this.#order.indexOf(member)
    if (at === -1) return
    this.#order.splice(at, 1)
    if (at < this.#next) this.#next--
  }

  /** The next member of the round; undefined if there are none. */
  next(): T | undefined {
    if (this.#order.length === 0) return undefined
    if (this.#next >= this.#order.length) {
      shuffle(this.#order, this.#random)
      this.#next = 0
    }
    return this.#order[this.#next++]
  }
}

/** Shuffles in place (Fisher and Yates). */
function shuffle<T>(items: T[], random: Random): T[] {
  for (let i = items.length - 1; i > 0; i--) {
    const j = Math.floor(random.float() * (i + 1))
    const swap = items[i] as T
    items[i] = items[j] as T
    items[j] = swap
  }
  return items
}

/** Up to `count` distinct items, in random order. */
export function sample<T>(items: readonly T[], count: number, random: Random): T[] {
  const pool = items.slice()
  const chosen: T[] = []
  while (chosen.length < count && pool.length > 0) {
    const at = Math.floor(random.float() * pool.length)
    chosen.push(pool[at] as T)
    pool[at] = pool[pool.length - 1] as T
    pool.pop()
  }
  return chosen
}
