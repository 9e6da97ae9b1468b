/** The explorer's simulated members, with their disks, clocks, network and membership. */

import { rangeOf } from '../../src/lib/hash.ts'
import { Actors } from '../../src/model/task/versions.ts'
import type { ReplicationMessage } from '../../src/protocols/replication/messages.ts'
import { REPLICATION_DEFAULTS, type ReplicationOptions } from '../../src/protocols/replication/options.ts'
import { SeededRandom } from '../seeded-random.ts'
import { Agenda } from './agenda.ts'
import { Disk, type Entry } from './disk.ts'
import type { WorldOptions } from './environment.ts'
import type { InjectedBugs } from './flaws.ts'
import { History } from './history.ts'
import { LossyNetwork } from './network.ts'
import { Process, type ProcessEnvironment, type SimulatedMember } from './process.ts'
import { MemberTable } from './view.ts'

const START_EPOCH_MS = 1_700_000_000_000
/** Maximum clock skew of a member. */
const SKEW_MS = 200
const TICK_MS = 60
const LIVENESS_CHECK_INTERVAL_MS = 150
const DECLARE_AWAY_AFTER_MS = 900
const DECLARE_GONE_AFTER_MS = 2500

/** Protocol timeouts and limits, scaled down to fit a simulation of a few seconds. */
const SCALED_REPLICATION_OPTIONS: ReplicationOptions = {
  ...REPLICATION_DEFAULTS,
  log: { changesMax: 40, bytesMax: 64 * 1024 },
  copy: { chunkRecordsMax: 2, chunkBytesMax: 4096, retryMs: 200, patienceMs: 2000 },
  unsureAfterMs: 600,
  unsureWhenActsMs: 6000,
  unsureWhenNewMs: 12_000,
  unsureAfterStartMs: 1500,
  askMs: 100,
  resendMs: 200,
  digestMs: 400,
  // The periodic comparisons of idle replicas never run within a simulation, because correctness must not depend on
  // them.
  digestIdleMs: 60_000,
  treeMs: 30 * 60_000,
  overdueMs: 700,
  sealMs: 600,
  goneRetireMs: 1e9,
}

export class Cluster implements ProcessEnvironment {
  readonly options: WorldOptions
  readonly flaws: InjectedBugs
  readonly agenda = new Agenda()
  readonly random: SeededRandom
  readonly actors = new Actors([])
  readonly history = new History()
  readonly network: LossyNetwork
  readonly protocol: ReplicationOptions = { ...SCALED_REPLICATION_OPTIONS }
  readonly sites = new Map<string, SimulatedMember>()
  readonly #changeBytesByDot = new Map<string, Uint8Array>()
  readonly #startIds = new Map<string, Uint8Array>()
  #memberCount = 0

  constructor(options: WorldOptions, flaws: InjectedBugs = {}) {
    this.options = options
    this.flaws = flaws
    this.random = new SeededRandom(`replication ${options.seed}`)
    this.network = new LossyNetwork(this)
  }

  /** Whether finished runs are deleted once all replicas have them. Odd seeds enable this. */
  get prunes(): boolean {
    return this.options.seed % 2 === 1
  }

  get wall(): number {
    return START_EPOCH_MS + this.agenda.now
  }

  /** Converts any member's wall-clock reading to the earliest virtual time at which it can have been taken. */
  agendaAt(wall: number): number {
    return wall - START_EPOCH_MS - SKEW_MS
  }

  isMemoryOnly(store: string): boolean {
    return this.options.memoryOnly?.includes(store) === true
  }

  rangeOf(id: string): number {
    return rangeOf(id, this.options.ranges)
  }

  process(store: string): Process | undefined {
    return this.sites.get(store)?.process
  }

  int(below: number): number {
    return Math.floor(this.random.float() * below)
  }

  pick<T>(list: readonly T[]): T | undefined {
    return list[this.int(list.length)]
  }

  runningMembers(): SimulatedMember[] {
    return [...this.sites.values()].filter(site => site.process?.isUp === true)
  }

  // --- members

  /** Starts the initial members, which all know each other. */
  begin(): void {
    const initialMembers: SimulatedMember[] = []
    for (let i = 0; i < this.options.stores; i++)
      initialMembers.push(this.#createMember(this.nextMemberId(), true, new MemberTable()))
    for (const a of initialMembers) {
      for (const { disk } of initialMembers)
        a.table.join({ store: disk.store, boot: 1, incarnation: 0, state: 'live', at: 0 })
    }
    for (const site of initialMembers) this.start(site)
    this.#repeatEvery(LIVENESS_CHECK_INTERVAL_MS, () => this.#checkLivenessAndGossip())
  }

  #repeatEvery(ms: number, run: () => void): void {
    this.agenda.after(ms, () => {
      run()
      this.#repeatEvery(ms, run)
    })
  }

  nextMemberId(): string {
    this.#memberCount++
    return `s${this.#memberCount}`
  }

  #createMember(
    store: string,
    isFounder: boolean,
    table: MemberTable,
    entries: Entry[] = [],
  ): SimulatedMember {
    const site: SimulatedMember = {
      disk: new Disk(store, entries),
      table,
      skewMs: this.int(2 * SKEW_MS) - SKEW_MS,
      isFounder,
      process: undefined,
      lastContactAt: new Map(),
      slowUntil: 0,
    }
    this.sites.set(store, site)
    return site
  }

  /** Adds a new member, which joins through the existing member `by`. */
  admit(by: SimulatedMember, entries: Entry[] = []): SimulatedMember {
    const table = new MemberTable()
    table.exchange(by.table)
    const site = this.#createMember(this.nextMemberId(), false, table, entries)
    this.start(site)
    return site
  }

  start(site: SimulatedMember): void {
    const { disk, table, isFounder, skewMs } = site
    const process = new Process(this, disk, skewMs, isFounder)
    site.process = process
    const now = this.agenda.now
    const before = table.members.get(disk.store)
    table.join({
      store: disk.store,
      boot: disk.boot,
      incarnation: (before?.incarnation ?? -1) + 1,
      state: 'live',
      at: now,
    })
    for (const store of table.members.keys()) site.lastContactAt.set(store, now)
    process.viewChanged(table.view(this.options.replicas, this.flaws.countsLive))
    this.#tick(process, this.random.float() * TICK_MS)
  }

  #tick(process: Process, afterMs: number): void {
    this.agenda.after(afterMs, () => {
      if (!process.isUp) return
      process.tick()
      this.#tick(process, TICK_MS)
    })
  }

  crash(site: SimulatedMember): void {
    const { process, disk } = site
    if (process === undefined || !process.isUp) return
    process.crash(this.int(disk.entries.length - disk.synced + 1))
    if (this.flaws.losesBoot === true) disk.boot--
    site.process = undefined
  }

  syncMs(store: string): number {
    const site = this.sites.get(store)
    const isSlow = site !== undefined && this.agenda.now < site.slowUntil
    return isSlow ? 50 + 400 * this.random.float() : 0.2 + 2 * this.random.float()
  }

  /** Draws a read latency, where 0 means synchronous. In a third of the seeds, all reads are synchronous. */
  readMs(store: string): number {
    if (this.options.seed % 3 === 0 || this.random.float() < 0.3) return 0
    const site = this.sites.get(store)
    const isSlow = (site !== undefined && this.agenda.now < site.slowUntil) || this.random.float() < 0.1
    return isSlow ? 20 + 300 * this.random.float() : 0.1 + 5 * this.random.float() ** 3
  }

  mintActor(disk: Disk): number {
    const key = `${disk.store} ${disk.boot}`
    const known = this.flaws.repeatsActor === true ? this.#startIds.get(key) : undefined
    const startId = known ?? this.random.bytes(8)
    this.#startIds.set(key, startId)
    return this.actors.learn(startId)
  }

  // --- membership

  #checkLivenessAndGossip(): void {
    const { now } = this.agenda
    const at = this.wall
    for (const site of this.runningMembers()) {
      let hasChanged = false
      for (const other of this.runningMembers()) {
        if (other === site || !this.#canCommunicate(site, other)) continue
        site.lastContactAt.set(other.disk.store, now)
        if (this.random.float() < 0.5 && site.table.exchange(other.table)) hasChanged = true
      }
      for (const member of [...site.table.members.values()]) {
        const silent = now - (site.lastContactAt.get(member.store) ?? now)
        if (member.store === site.disk.store) continue
        if (silent > DECLARE_AWAY_AFTER_MS && member.state === 'live')
          hasChanged = site.table.join({ ...member, state: 'away', at }) || hasChanged
        else if (member.state === 'away' && silent > DECLARE_GONE_AFTER_MS)
          hasChanged = site.table.join({ ...member, state: 'gone', at }) || hasChanged
      }
      if (hasChanged) this.#publishView(site)
    }
  }

  #canCommunicate(a: SimulatedMember, b: SimulatedMember): boolean {
    const { network } = this
    const isOpen = (from: string, to: string): boolean =>
      !network.isCut(from, to) && !network.isClogged(from, to)
    return isOpen(a.disk.store, b.disk.store) && isOpen(b.disk.store, a.disk.store)
  }

  /**
   * Passes the new membership view to the process. If the view lists this member as unreachable, the member first marks
   * itself as live again.
   */
  #publishView(site: SimulatedMember): void {
    const { process, table, disk } = site
    const own = table.members.get(disk.store)
    if (own !== undefined && own.state !== 'live')
      table.join({ ...own, incarnation: own.incarnation + 1, state: 'live' })
    if (process?.isUp === true) process.viewChanged(table.view(this.options.replicas, this.flaws.countsLive))
  }

  exchangeViews(a: string, b: string): void {
    const [from, to] = [this.sites.get(a), this.sites.get(b)]
    this.agenda.after(2, () => {
      if (from?.process?.isUp !== true || to?.process?.isUp !== true || !this.#canCommunicate(from, to))
        return
      if (from.table.exchange(to.table)) this.#publishView(from)
      if (to.table.exchange(from.table)) this.#publishView(to)
    })
  }

  remove(store: string): void {
    for (const site of this.runningMembers()) {
      if (site.table.removed.has(store)) continue
      site.table.removed.add(store)
      this.#publishView(site)
    }
  }

  // --- invariants

  /** Invariant A1: a dot (actor and sequence number) never identifies two different changes. */
  checkDot(range: number, actor: number, n: number, bytes: Uint8Array): void {
    const key = `${range} ${actor} ${n}`
    const before = this.#changeBytesByDot.get(key)
    if (before === undefined) this.#changeBytesByDot.set(key, bytes)
    else if (before !== bytes && Buffer.compare(before, bytes) !== 0)
      this.history.violations.push(
        `A1: two changes have the dot ${this.actors.nameOf(actor)} ${n} of range ${range}`,
      )
  }

  /** Debugging hook that is called for every sent message. */
  onSend: (from: string, to: string, message: ReplicationMessage) => void = () => {}
}
