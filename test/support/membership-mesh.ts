/** Runs only the membership protocol, on simulated hosts whose disks survive restarts. */

import type { SimulatedHost } from '../../sim/network/host.ts'
import { SimulatedSwitch, type SwitchOptions } from '../../sim/network/switch.ts'
import { SimulatedNetwork } from '../../sim/network.ts'
import { ProcessStore, SimulatedProcess } from '../../sim/process.ts'
import { SeededRandom } from '../../sim/seeded-random.ts'
import { SimulatedDisk, SimulatedStore } from '../../sim/simulated-store.ts'
import { Trace } from '../../sim/trace.ts'
import { VirtualClock } from '../../sim/virtual-clock.ts'
import { registerBoot } from '../../src/engine/store/meta.ts'
import { hexOf } from '../../src/lib/bytes.ts'
import type { StoreOp } from '../../src/ports/store.ts'
import { Membership } from '../../src/protocols/membership/membership.ts'
import type { RejectionCode } from '../../src/protocols/membership/messages.ts'
import { DEFAULT_MEMBERSHIP_OPTIONS, type MembershipOptions } from '../../src/protocols/membership/options.ts'
import type { MemberState, MemberView, StoreId } from '../../src/protocols/membership/view.ts'

export class MemberFixture {
  readonly name: string
  readonly host: SimulatedHost
  readonly mesh: MembershipFixture
  disk: SimulatedDisk
  options: Partial<MembershipOptions>
  process: SimulatedProcess | undefined
  network: SimulatedNetwork | undefined
  membership: Membership | undefined
  store: StoreId = '' as StoreId
  boot = 0
  /** The last synced journal sequence number. Disk images include it. */
  journal = 0
  views: MemberView[] = []
  suspected: StoreId[] = []
  founded: string[] = []
  refused: RejectionCode[] = []
  rolledBack: string[] = []
  failures: unknown[] = []

  constructor(mesh: MembershipFixture, name: string, options: Partial<MembershipOptions>, host = name) {
    this.mesh = mesh
    this.name = name
    this.host = mesh.switch.host(host)
    this.options = options
    this.disk = mesh.disk()
  }

  get isUp(): boolean {
    return this.process !== undefined && !this.process.isDead
  }

  get it(): Membership {
    if (this.membership === undefined) throw new Error(`${this.name} was not started`)
    return this.membership
  }

  /** Returns the state of the other member in this member's view. */
  sees(other: MemberFixture): MemberState | undefined {
    return this.it.view.stores.find(store => store.store === other.store)?.state
  }

  /** With `renew`, the store takes a new id and keeps its data. */
  start({ renew = false } = {}): void {
    const { mesh } = this
    const process = new SimulatedProcess(mesh.clock, mesh.trace)
    const random = mesh.random.fork(`${this.host.name}/${this.boot}`)
    const network = new SimulatedNetwork(this.host, process, { self: this.name })
    this.process = process
    this.network = network
    this.membership = undefined
    const store = new ProcessStore(new SimulatedStore(this.disk), process)
    const life = async () => {
      await store.open()
      const identity = await registerBoot({ store, random }, { ranges: 16, renew })
      this.store = identity.meta.store as StoreId
      this.boot = identity.meta.boot
      const membership = new Membership(
        { clock: process.clock, random, network, store },
        { ...DEFAULT_MEMBERSHIP_OPTIONS, ranges: 16, ...this.options },
        {
          node: this.name,
          store: this.store,
          boot: this.boot,
          startId: hexOf(identity.actor.startId),
          journalSeq: () => this.journal,
        },
        {
          viewChanged: view => this.views.push(view),
          suspected: store => this.suspected.push(store),
          refuted: () => {},
          founded: ({ meshId }) => this.founded.push(meshId),
          refused: code => this.refused.push(code),
          rolledBack: line => this.rolledBack.push(line),
          failed: error => this.failures.push(error),
        },
      )
      this.membership = membership
      await network.start(membership.events)
      await membership.start()
    }
    life().catch((error: unknown) => this.failures.push(error))
  }

  /** Kills the process, and also its machine if `powerCut` is set. */
  crash(powerCut = false): void {
    this.process?.die(powerCut)
    this.disk.crash({ powerCut })
  }

  async stop(): Promise<void> {
    const { process, membership, network } = this
    if (process === undefined) return
    await this.mesh.carryOut(
      (async () => {
        await membership?.stop()
        await network?.stop()
      })(),
    )
    process.die()
    this.disk.crash({ powerCut: false })
  }

  wipe(): void {
    this.disk = this.mesh.disk()
    this.journal = 0
  }

  /** Returns a disk image that can be restored later. The process must be stopped. */
  image(): { readonly ops: StoreOp[]; readonly journal: number } {
    const snapshot = this.disk.snapshot()
    const ops = snapshot
      .ascending('', '\uffff', Number.POSITIVE_INFINITY)
      .map(([key, value]): StoreOp => ({ type: 'put', key: Buffer.from(key, 'latin1'), value }))
    snapshot.close()
    return { ops, journal: this.journal }
  }

  restore(image: { readonly ops: StoreOp[]; readonly journal: number }): void {
    this.disk = this.mesh.disk()
    this.disk.carryOut([image.ops], true)
    this.journal = image.journal
  }
}

export class MembershipFixture {
  readonly clock = new VirtualClock()
  readonly trace = new Trace(this.clock, {})
  readonly random: SeededRandom
  readonly switch: SimulatedSwitch
  readonly members: MemberFixture[] = []

  constructor(seed: number | string, options: SwitchOptions = {}) {
    this.random = new SeededRandom(seed)
    this.switch = new SimulatedSwitch({ clock: this.clock, random: this.random.fork('switch') }, options)
  }

  disk(): SimulatedDisk {
    return new SimulatedDisk({ clock: this.clock, random: this.random.fork(`disk ${this.members.length}`) })
  }

  add(options: Partial<MembershipOptions> = {}): MemberFixture {
    const member = new MemberFixture(this, `n${String(this.members.length).padStart(3, '0')}`, options)
    this.members.push(member)
    return member
  }

  /** Starts one member that bootstraps the mesh and others that join it. */
  async mesh(count: number, options: Partial<MembershipOptions> = {}): Promise<MemberFixture[]> {
    const first = this.add(options)
    first.start()
    for (let i = 1; i < count; i++) this.add({ ...options, join: [first.host.address] }).start()
    await this.until(() => this.agreed(), 60_000)
    return this.members
  }

  get up(): MemberFixture[] {
    return this.members.filter(member => member.isUp)
  }

  /** Whether all running members share a view in which exactly those members are live. */
  agreed(): boolean {
    const up = this.up
    const id = up[0]?.membership?.viewId
    return up.every(({ membership }) => {
      if (membership === undefined || !membership.isAdmitted || membership.viewId !== id) return false
      const live = membership.view.stores.filter(store => store.state === 'live').map(store => store.store)
      return live.length === up.length && up.every(({ store }) => live.includes(store))
    })
  }

  /** Advances time until the condition holds, and returns the elapsed ms. Throws after `limitMs`. */
  async until(condition: () => boolean, limitMs: number): Promise<number> {
    const start = this.clock.monotonic()
    let nextAt = start
    const met = await this.clock.runUntil(() => {
      if (this.clock.monotonic() < nextAt) return false
      nextAt = this.clock.monotonic() + 5
      return condition()
    }, limitMs)
    this.check()
    if (!met) throw new Error(`not within ${limitMs} ms: ${this.report()}`)
    return this.clock.monotonic() - start
  }

  async run(ms: number): Promise<void> {
    await this.clock.advanceBy(ms)
    this.check()
  }

  /** Advances time until the promise settles. */
  async carryOut<T>(promise: Promise<T>): Promise<T> {
    let settled = false
    promise.then(
      () => {
        settled = true
      },
      () => {
        settled = true
      },
    )
    await this.clock.runUntil(() => settled, 60_000)
    return promise
  }

  check(): void {
    for (const { failures, name } of this.members) {
      if (failures.length > 0) throw new Error(`${name} failed`, { cause: failures[0] })
    }
  }

  report(): string {
    return this.members
      .map(({ name, membership, isUp, refused }) => {
        const states = membership?.view.stores.map(({ node, state }) => `${node}=${state}`).join(' ')
        const id = membership?.viewId.slice(0, 4)
        return `${name} ${isUp ? 'up' : 'down'} ${membership?.isAdmitted} ${id} [${states?.slice(0, 300)}] ${refused}`
      })
      .join('\n')
  }
}
