/**
 * Failure detector: SWIM's direct and indirect probes, with Lifeguard's suspicion timeouts and local health. It is
 * synchronous and has no timers. `Membership` calls `tick` frequently and reports incoming frames.
 *
 * Invariants
 * - D1 A suspect becomes `away` only if this node has received nothing from it since the suspicion began here. To
 *   tolerate one-way packet loss, any frame from the suspect withdraws this node's confirmation, and the suspicion then
 *   expires without effect.
 * - D2 Local pauses do not count against peers. A late tick worsens local health and extends every deadline before any
 *   member is suspected. After a suspension, all suspicions are cleared and must run their full time again. Otherwise,
 *   a node whose network resumes late would consider itself the only survivor and run the other members' tasks.
 * - D3 A member becomes `away` only after this node has repeatedly failed to reach it, including through other members.
 *   A refutation may be lost on its way to this node, or be queued behind other gossip during a partition.
 * - D4 A suspicion about an older boot or incarnation than the member's record is ignored.
 */

import type { Random } from '../../ports/random.ts'
import { Suspicion } from './suspicion.ts'
import { scaleByHealth, type Timings } from './timings.ts'
import type { MemberRecord, StoreId } from './view.ts'

/** Sequence numbers follow the clock, so that an ack shows its own age. No node sends this many pings per millisecond. */
const SEQS_PER_MS = 100

/** Maximum confirmations tracked per suspicion. More would not shorten its timeout. */
const CONFIRMATIONS_MAX = 16
/** Rounds of extra probes per probe interval, and the maximum number of suspects probed per round. */
const SUSPECT_PROBE_ROUNDS_PER_INTERVAL = 4
const SUSPECTS_PER_ROUND_MAX = 3
/**
 * In the last this many probe intervals before a suspicion expires, this node pings the suspect itself, even if only
 * other members suspect it.
 */
const FINAL_PROBE_INTERVALS = 2
/** Rounds of indirect probes required before a member can be marked `away`. */
const INDIRECT_ROUNDS_MIN = 3
/**
 * A tick that is this late indicates a suspension. It must not exceed replication's `asleepMs`, after which a node
 * activates its ranges again.
 */
const SUSPENSION_THRESHOLD_MS = 3000

/** Callbacks that the detector invokes synchronously. */
export interface DetectorActions {
  /** Returns the member's roster record. */
  record(store: StoreId): MemberRecord | undefined
  /** Returns the number of live members, including this one. */
  liveCount(): number
  /** Returns the live members that could probe `store` on this node's behalf. */
  helpers(store: StoreId): readonly StoreId[]
  ping(store: StoreId, seq: number): void
  pingThrough(helper: StoreId, store: StoreId, seq: number): void
  nack(asker: string, seq: number): void
  ackIndirectly(asker: string, seq: number): void
  /** Called when this node itself suspects the member. The suspicion must be gossiped. */
  confirmed(record: MemberRecord): void
  /** Called when a suspicion times out, so the member is considered failed. */
  failed(record: MemberRecord): void
  /** Called when a suspicion ends without this node declaring a failure. */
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
  /**
   * True for an additional ping of a member that is already suspected. If it times out, neither the suspicion nor the
   * local health score changes.
   */
  readonly isExtra: boolean
}

/** A probe on behalf of another node (`asker`). */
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
  /** Maximum concurrent probes on behalf of other nodes. Further requests are dropped. */
  readonly indirectProbesMax: number
  /** Returns the minimum time between probes while no member is suspected. There is no minimum by default. */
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
  readonly #lastFrameAt = new Map<StoreId, number>()
  #seq = 0
  #nextProbeAt: number
  #nextSuspectProbeAt = 0

  constructor(ports: { random: Random }, options: DetectorOptions, actions: DetectorActions, now: number) {
    this.#options = options
    this.#random = ports.random
    this.#actions = actions
    this.#health = new LocalHealth(options.timings.healthMax)
    this.#order = new ProbeOrder(ports.random)
    // Add jitter, so nodes that start together do not probe in lockstep.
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

  /** Call when a member's record is added or changed. */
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
    this.#lastFrameAt.delete(store)
    if (this.#suspicions.has(store)) this.#clearSuspicion(store)
  }

  /** Records that a frame arrived directly from the member. */
  markAlive(store: StoreId, now: number): void {
    this.#lastFrameAt.set(store, now)
    const suspicion = this.#suspicions.get(store)
    if (suspicion?.withdraw(this.#options.self) === true) this.#clearSuspicion(store)
  }

  hasReceivedSince(store: StoreId, since: number): boolean {
    return (this.#lastFrameAt.get(store) ?? -Infinity) >= since
  }

  /** Records that `voter` suspects the member. Returns true if this is a new confirmation. */
  suspected(store: StoreId, boot: number, incarnation: number, voter: StoreId, now: number): boolean {
    const record = this.#actions.record(store)
    if (record === undefined || record.state !== 'live') return false
    if (record.boot !== boot || record.incarnation !== incarnation) return false
    return this.#getOrCreateSuspicion(record, now).confirm(voter, CONFIRMATIONS_MAX)
  }

  /** Records that this node had to refute a suspicion, which worsens its local health. */
  refuted(): void {
    this.#health.refuted()
  }

  /** Handles the acknowledgement of a direct or indirect probe. */
  onAck(seq: number, now: number): void {
    const probeFor = this.#indirectProbes.get(seq)
    if (probeFor !== undefined) {
      this.#indirectProbes.delete(seq)
      this.#actions.ackIndirectly(probeFor.asker, probeFor.seq)
      return
    }
    const probe = this.#probes.get(seq)
    if (probe === undefined) return
    this.#probes.delete(seq)
    this.#health.onAck()
    this.markAlive(probe.store, now)
  }

  nacked(seq: number): void {
    const probe = this.#probes.get(seq)
    if (probe !== undefined) probe.nacks = Math.min(probe.helpers, probe.nacks + 1)
  }

  /** Requests a frame from the member. A missing response raises no suspicion. */
  ping(store: StoreId, now: number): void {
    this.#actions.ping(store, this.#nextSeq(now))
  }

  /** Probes a member on behalf of another node. */
  probeFor(asker: string, seq: number, store: StoreId, now: number): void {
    if (this.#indirectProbes.size >= this.#options.indirectProbesMax) return
    const { ackMs } = this.#options.timings
    const own = this.#nextSeq(now)
    this.#indirectProbes.set(own, {
      asker,
      seq,
      nackAt: now + ackMs * 0.8,
      giveUpAt: now + ackMs * 4,
      nacked: false,
    })
    this.#actions.ping(store, own)
  }

  /** True while any probe or suspicion is pending. */
  get isWaiting(): boolean {
    return this.#probes.size > 0 || this.#suspicions.size > 0 || this.#indirectProbes.size > 0
  }

  /** When the next member is probed. */
  get nextProbeAt(): number {
    return this.#nextProbeAt
  }

  /** Call every `tickIntervalMs` while `isWaiting`, and otherwise when a probe is due. `lateMs` is how late this call is. */
  tick(now: number, lateMs: number): void {
    const { timings } = this.#options
    if (lateMs > timings.lateMsMax) {
      this.#health.late(lateMs / timings.ackMs)
      if (lateMs < SUSPENSION_THRESHOLD_MS) this.#extendDeadlines(lateMs)
      else this.#forgetProbes()
    }
    this.#tickIndirectProbes(now)
    for (const [seq, probe] of this.#probes) {
      if (now >= probe.failBy) this.#onProbeTimeout(seq, probe, now)
      else if (now >= probe.ackBy && !probe.indirect) this.#probeIndirectly(seq, probe)
    }
    if (now >= this.#nextProbeAt) this.#probeNext(now)
    if (now >= this.#nextSuspectProbeAt) this.#probeSuspects(now)
    for (const [store, suspicion] of this.#suspicions) this.#expireSuspicion(store, suspicion, now)
  }

  #probeNext(now: number): void {
    const { timings } = this.#options
    const interval = scaleByHealth(timings.probeMs, this.#health.score)
    const restMs = this.#suspicions.size === 0 ? (this.#options.restMs?.() ?? 0) : 0
    this.#nextProbeAt = now + Math.max(interval, restMs)
    const store = this.#order.next()
    if (store === undefined) return
    const seq = this.#nextSeq(now)
    this.#probes.set(seq, {
      store,
      startedAt: now,
      ackBy: now + scaleByHealth(timings.ackMs, this.#health.score),
      failBy: now + interval,
      helpers: 0,
      nacks: 0,
      indirect: false,
      isExtra: false,
    })
    this.#actions.ping(store, seq)
  }

  #probeIndirectly(seq: number, probe: Probe): void {
    probe.indirect = true
    const helpers = this.#chooseIndirectProbers(probe.store)
    probe.helpers = helpers.length
    for (const helper of helpers) this.#actions.pingThrough(helper, probe.store, seq)
  }

  /**
   * Chooses members for an indirect probe. It prefers members that are neither accusers nor suspects and have not been
   * asked yet. In a partial partition, this finds the few members that reach both sides.
   */
  #chooseIndirectProbers(store: StoreId): StoreId[] {
    const { indirectProbeCount } = this.#options.timings
    const suspicion = this.#suspicions.get(store)
    const all = this.#actions.helpers(store)
    const likely = all.filter(
      helper => !this.#suspicions.has(helper) && suspicion?.isUsefulProber(helper) !== false,
    )
    const chosen = sample(likely, indirectProbeCount, this.#random)
    const others = chosen.length < indirectProbeCount ? all.filter(helper => !chosen.includes(helper)) : []
    chosen.push(...sample(others, indirectProbeCount - chosen.length, this.#random))
    for (const helper of chosen) suspicion?.addHelper(helper)
    return chosen
  }

  #onProbeTimeout(seq: number, probe: Probe, now: number): void {
    this.#probes.delete(seq)
    if (probe.isExtra) return
    this.#health.probeFailed(probe.helpers, probe.helpers - probe.nacks)
    const record = this.#actions.record(probe.store)
    if (record === undefined || record.state !== 'live') return
    // The member sent another frame during the probe, so the missing acknowledgement was only packet loss.
    if (this.hasReceivedSince(probe.store, probe.startedAt)) return
    if (this.#getOrCreateSuspicion(record, now).confirmOwn(this.#options.self, now))
      this.#actions.confirmed(record)
  }

  /**
   * Probes this node's own suspects, and suspects that are about to time out. The probe carries the suspicion, so the
   * member can refute it.
   */
  #probeSuspects(now: number): void {
    const { timings } = this.#options
    this.#nextSuspectProbeAt = now + timings.probeMs / SUSPECT_PROBE_ROUNDS_PER_INTERVAL
    const soon = now + FINAL_PROBE_INTERVALS * timings.probeMs
    const asked: [StoreId, Suspicion][] = []
    for (const [store, suspicion] of this.#suspicions) {
      if (suspicion.isOwn || this.#suspicionDeadline(suspicion, now) <= soon) asked.push([store, suspicion])
    }
    for (const [store, suspicion] of sample(asked, SUSPECTS_PER_ROUND_MAX, this.#random)) {
      this.ping(store, now)
      // Direct probes prove nothing if only this node's link to the suspect is down. With few helpers, packet loss can
      // easily defeat an indirect probe, so repeat it throughout the suspicion.
      const areFew = this.#actions.helpers(store).length < timings.indirectProbeCount
      if (!areFew && this.#suspicionDeadline(suspicion, now) > soon) continue
      suspicion.recordIndirectProbe(now)
      this.#startExtraProbe(store, now)
    }
  }

  #startExtraProbe(store: StoreId, now: number): void {
    const { probeMs } = this.#options.timings
    const seq = this.#nextSeq(now)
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
    this.#probeIndirectly(seq, probe)
  }

  #expireSuspicion(store: StoreId, suspicion: Suspicion, now: number): void {
    if (now < this.#suspicionDeadline(suspicion, now)) return
    const record = this.#actions.record(store)
    const hadContact = this.hasReceivedSince(store, suspicion.startedAt)
    const hasAsked = suspicion.hasProbedIndirectly(INDIRECT_ROUNDS_MIN, now, this.#options.timings.ackMs)
    if (record !== undefined && !hadContact && !hasAsked) return
    this.#suspicions.delete(store)
    if (record === undefined || hadContact) this.#actions.cleared(store)
    else this.#actions.failed(record)
  }

  #suspicionDeadline(suspicion: Suspicion, now: number): number {
    return suspicion.endsAt(now, this.#actions.liveCount(), this.#options.timings)
  }

  #tickIndirectProbes(now: number): void {
    for (const [seq, probeFor] of this.#indirectProbes) {
      if (now >= probeFor.nackAt && !probeFor.nacked) {
        probeFor.nacked = true
        this.#actions.nack(probeFor.asker, probeFor.seq)
      }
      if (now >= probeFor.giveUpAt) this.#indirectProbes.delete(seq)
    }
  }

  #getOrCreateSuspicion(record: MemberRecord, now: number): Suspicion {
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

  /** Discards all probes and suspicions after a suspension, because responses may have been lost. */
  #forgetProbes(): void {
    this.#probes.clear()
    this.#indirectProbes.clear()
    for (const store of [...this.#suspicions.keys()]) this.#clearSuspicion(store)
  }

  #extendDeadlines(ms: number): void {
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

  #nextSeq(now: number): number {
    this.#seq = Math.max(this.#seq + 1, Math.floor(now * SEQS_PER_MS))
    return this.#seq
  }
}

/** Returns the monotonic time of the ping that an ack with this sequence number answers. */
export function pingTimeOf(seq: number): number {
  return seq / SEQS_PER_MS
}

// --- Lifeguard's local health multiplier, from 0 (healthy) to `max`. Missing responses, late timers and refutations
// suggest that this node is at fault, so its probes get longer timeouts.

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
  onAck(): void {
    this.#add(-1)
  }

  /**
   * Worsens the local health score after a failed probe. `silentHelpers` counts the members that were asked to probe
   * indirectly and did not respond at all, which suggests a local fault.
   */
  probeFailed(helpers: number, silentHelpers: number): void {
    this.#add(helpers === 0 ? 1 : silentHelpers)
  }

  /** Another member suspected this node. */
  refuted(): void {
    this.#add(1)
  }

  /** A timer fired late. `times` is the delay as a multiple of the probe timeout. */
  late(times: number): void {
    this.#add(Math.max(1, Math.floor(times)))
  }

  #add(points: number): void {
    this.#score = Math.min(this.#max, Math.max(0, this.#score + points))
  }
}

// --- Round-robin probing in shuffled order (SWIM, section 4.3). Each member is probed once per round, so a failure is
// found within two rounds. A new member is inserted at a random position.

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
