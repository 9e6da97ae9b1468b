/**
 * EngineNode: the shipped engine over a simulated host and disk, one process after the other. Its views of the
 * mesh go into the history.
 */

import { DEFAULT_OPTIONS } from '../../src/engine/config.ts'
import { Engine } from '../../src/engine/engine.ts'
import type { RecordedEvent } from '../../src/engine/events/event-types.ts'
import { Mesh, type MeshOptions } from '../../src/engine/mesh/mesh.ts'
import type { RangeInspection } from '../../src/engine/mesh/ranges/ranges.ts'
import { PAST_RUNS_DEFAULTS } from '../../src/engine/store/history/options.ts'
import { isCarillonError } from '../../src/errors.ts'
import { fromLatin1 } from '../../src/lib/bytes.ts'
import { rangeOf } from '../../src/lib/hash.ts'
import type { Store } from '../../src/ports/store.ts'
import type { WorkerChannel } from '../../src/ports/worker-channel.ts'
import type { Membership } from '../../src/protocols/membership/membership.ts'
import type { RefusalCode } from '../../src/protocols/membership/messages.ts'
import type { MemberView, StoreId } from '../../src/protocols/membership/view.ts'
import { ChannelEnd, channelPair } from '../channel.ts'
import { ConnectionEnd } from '../network/connection.ts'
import type { SimulatedHost } from '../network/host.ts'
import { SimulatedNetwork } from '../network.ts'
import { SimulatedNode } from '../node.ts'
import { ProcessStore, SimulatedProcess, type StoreHook } from '../process.ts'
import type { SeededRandom } from '../seeded-random.ts'
import { diskLatency, SimulatedDisk, SimulatedStore } from '../simulated-store.ts'
import type { Trace } from '../trace.ts'
import type { VirtualClock } from '../virtual-clock.ts'
import { type Collections, collectionsOf } from './collections.ts'
import type { Held } from './gauges.ts'
import type { MeshHistory } from './history.ts'
import type { DiskImage, MeshNode } from './node.ts'
import { nodeClock } from './node-clock.ts'
import { type OldRule, zoneBefore } from './old-rules.ts'
import type { TaskNode } from './tasks/engine-link.ts'

interface NodePorts {
  readonly clock: VirtualClock
  readonly trace: Trace
  readonly history: MeshHistory
  readonly host: SimulatedHost
  readonly random: SeededRandom
  /** Wraps the store of an engine, for mutants. */
  readonly storeHook?: StoreHook | undefined
  /** The ends of runs are told, so that those of strict tasks can be judged. */
  readonly hasStrict: boolean
}

interface NodeEvents {
  /** Its process was started, ended, stopped or continued. */
  changed(node: EngineNode, isNewProcess: boolean): void
  viewChanged(node: EngineNode, view: MemberView): void
  /** Its engine accepts connections. */
  ready(node: EngineNode): void
  ended(node: EngineNode, powerCut: boolean): void
  paused(node: EngineNode, paused: boolean): void
  lagged(node: EngineNode, ms: number): void
}

/** The options of a start. Those of the first store differ: only they name the founding stores. */
type OptionsOfLife = (isFirstStore: boolean) => Partial<MeshOptions>

export const RANGES = 16

/** By default the history only samples the successes of a busy handler. The checkers need every run. */
const FULL_HISTORY = { ...PAST_RUNS_DEFAULTS, hourMax: Number.POSITIVE_INFINITY }
/** The operator starts a rolled back node again after this, under a new store id; ms. */
const RENEWAL_MS = 500
/** First letters of the keys whose values may get a flipped bit: blobs of the journal, and records. */
const ROTTING = ['j', 't']
/** A leaving node waits at most this long for the others to copy its records. */
const LEAVE_MS_MAX = 20_000
/** Disk latency grows in steps of this size (0.13 ms each), so slightly larger records do not change the order of events. */
const TRANSFER_BYTES = 65_536

export class EngineNode implements MeshNode, TaskNode {
  readonly number: number
  readonly name: string
  readonly host: SimulatedHost
  readonly #ports: NodePorts
  readonly #events: NodeEvents
  readonly #options: OptionsOfLife
  #disk: SimulatedDisk
  #disks = 1
  #lives = 0
  /** The number of channels that were opened to the current process. */
  #channels = { direct: 0, forwarding: 0 }
  #skewMs = 0
  #process: SimulatedProcess | undefined
  #engine: Engine | undefined
  #network: SimulatedNetwork | undefined
  #stopping: Promise<void> | undefined
  #isReady = false
  #isRetired = false
  /** Multiplies the latency of its disk. */
  #diskPace = 1
  /** The delay of all events of its process. */
  #lagMs = 0
  /** A sync of its disk was made to fail: the engine has to stop for it. */
  #mayFailSync = false
  /** A bit of its disk was flipped: the engine may find it out at any time, and has to stop for it. */
  #flipped: 'no' | 'yes' | 'repaired' = 'no'
  store: StoreId | undefined
  boot = 0
  wire = 1
  oldRule: OldRule | undefined

  constructor(number: number, ports: NodePorts, options: OptionsOfLife, events: NodeEvents) {
    this.number = number
    this.name = ports.host.name
    this.host = ports.host
    this.#ports = ports
    this.#options = options
    this.#events = events
    this.#disk = this.#emptyDisk()
  }

  get isUp(): boolean {
    return this.#isAlive && this.#stopping === undefined
  }

  get isPaused(): boolean {
    return this.#process?.isStopped === true
  }

  /** True while it stops in an orderly way, or leaves. */
  get isStopping(): boolean {
    return this.#isAlive && this.#stopping !== undefined
  }

  get isBusy(): boolean {
    return this.#lagMs > 0
  }

  get isRetired(): boolean {
    return this.#isRetired
  }

  get life(): number | undefined {
    return this.isUp && this.#isReady ? this.#lives : undefined
  }

  get membership(): Membership | undefined {
    return this.#engine?.mesh?.membership
  }

  get held(): Held {
    return { timers: this.#process?.clock.pending ?? 0, connections: [...(this.#network?.ends ?? [])].length }
  }

  /** The sizes of its collections, with its timers and connections; undefined without a running engine. */
  get collections(): Collections | undefined {
    if (this.life === undefined || this.#engine === undefined) return undefined
    return new Map([...collectionsOf(this.#engine, isBeyond), ...Object.entries(this.held)])
  }

  get #isAlive(): boolean {
    return this.#process !== undefined && !this.#process.isDead
  }

  start(): void {
    this.#start(false)
  }

  #start(repair: boolean): void {
    if (this.#isAlive || this.#isRetired) return
    const { clock, trace, host, random, storeHook = (plain: Store) => plain } = this.#ports
    this.#lives++
    this.#channels = { direct: 0, forwarding: 0 }
    const process = new SimulatedProcess(clock, trace, random.fork(`timers ${this.#lives}`))
    process.lag(this.#lagMs)
    this.#process = process
    this.#stopping = undefined
    this.#isReady = false
    const store = new ProcessStore(storeHook(new SimulatedStore(this.#disk)), process)
    const network = new SimulatedNetwork(host, process, { self: this.name, secret: wireName(this.wire) })
    this.#network = network
    const engine = new Engine(
      {
        clock: nodeClock(process.clock, this.#ports.clock, () => this.#skewMs),
        random: random.fork(`life ${this.#lives}`),
        store,
        network,
        Mesh,
        zones: tz => zoneBefore(tz, () => this.oldRule),
      },
      {
        store: { ...DEFAULT_OPTIONS.store, ranges: RANGES, repair, past: FULL_HISTORY },
        mesh: { ...DEFAULT_OPTIONS.mesh, ...this.#options(this.#disks === 1) },
      },
    )
    engine.events.subscribe({ read: event => this.#read(event), wantsRuns: this.#ports.hasStrict })
    this.#engine = engine
    trace.note(`${this.name} starts`)
    this.#events.changed(this, true)
    const failed = (error: unknown): void => this.#failed(process, error)
    engine.stopped.catch(failed)
    store
      .open()
      .then(() => engine.start())
      .then(() => this.#started(process), failed)
  }

  #started(process: SimulatedProcess): void {
    if (this.#process !== process || process.isDead) return
    this.#isReady = true
    this.#events.ready(this)
  }

  kill(): void {
    this.#end('is killed', false)
  }

  powerCut(isTorn = false): void {
    this.#end('loses its power', true, { isTorn })
  }

  stop(graceMs = 0): Promise<void> {
    return this.#stop('stops', graceMs)
  }

  leave(): Promise<void> {
    return this.#stop('leaves', 0, async mesh => {
      // A node that was never admitted has no mesh to leave.
      if (!mesh.membership.isAdmitted) return
      const { leave } = mesh as { readonly leave?: (limitMs: number) => Promise<void> }
      // With tasks it first waits until the others have all its records.
      await (leave === undefined ? mesh.membership.leave() : leave.call(mesh, LEAVE_MS_MAX))
    })
  }

  #stop(
    what: string,
    graceMs: number,
    before?: (mesh: NonNullable<Engine['mesh']>) => Promise<void>,
  ): Promise<void> {
    const [engine, process] = [this.#engine, this.#process]
    if (!this.isUp || engine?.mesh === undefined) {
      this.kill()
      return Promise.resolve()
    }
    const { mesh } = engine
    const { history } = this.#ports
    // A leaving node lets its runs end first.
    const endsMs = before === undefined ? graceMs : LEAVE_MS_MAX
    history.stops.push({ at: history.now, node: this.number, graceMs: endsMs })
    this.#ports.trace.note(`${this.name} ${what}`)
    this.#stopping = (async () => {
      await before?.(mesh)
      await engine.stop(graceMs)
      history.timersLeft += process?.clock.pending ?? 0
      this.#end('has stopped', false, { isOrderly: true })
    })()
    this.#events.changed(this, false)
    return this.#stopping
  }

  pause(paused: boolean): void {
    if (!this.#isAlive || this.isPaused === paused) return
    this.#process?.stop(paused)
    this.#stood(paused ? 'stands still' : 'goes on', paused)
  }

  suspend(suspended: boolean): void {
    if (!this.#isAlive || this.isPaused === suspended) return
    this.#process?.suspend(suspended)
    this.#stood(suspended ? 'is suspended' : 'wakes up', suspended)
  }

  #stood(how: string, paused: boolean): void {
    this.#ports.trace.note(`${this.name} ${how}`)
    this.#events.changed(this, false)
    this.#events.paused(this, paused)
  }

  lag(ms: number): void {
    if (ms === this.#lagMs) return
    this.#lagMs = ms
    this.#process?.lag(ms)
    this.#ports.trace.note(`${this.name} is ${ms > 0 ? `${ms.toFixed(0)} ms late` : 'in time'}`)
    this.#events.changed(this, false)
    this.#events.lagged(this, ms)
  }

  retire(isRetired: boolean): void {
    this.#isRetired = isRetired
  }

  async forget(store: StoreId): Promise<void> {
    await this.membership?.forget(store)
  }

  wipe(): void {
    this.#flipped = 'no'
    this.#disks++
    this.#disk = this.#emptyDisk()
    this.#ports.trace.note(`${this.name} has an empty disk`)
  }

  image(): DiskImage {
    const snapshot = this.#disk.snapshot()
    const entries = snapshot.ascending('', '\uffff', Number.POSITIVE_INFINITY)
    snapshot.close()
    return { entries }
  }

  restore({ entries }: DiskImage): void {
    this.#disks++
    this.#disk = this.#emptyDisk()
    const ops = entries.map(([key, value]) => ({ type: 'put' as const, key: fromLatin1(key), value }))
    this.#disk.carryOut([ops], true)
    this.#ports.trace.note(`${this.name} has an old disk`)
  }

  stepClock(ms: number): void {
    this.#skewMs += ms
    const { clock, history } = this.#ports
    history.tasks?.skews.push({ at: clock.monotonic(), node: this.number, ms: this.#skewMs })
  }

  /** Corrects the clock. */
  setClock(): void {
    if (this.#skewMs !== 0) this.stepClock(-this.#skewMs)
  }

  slowDisk(factor: number): void {
    this.#diskPace = factor
  }

  fillDisk(isFull: boolean): void {
    this.#disk.full(isFull)
  }

  flipBit(): boolean {
    const snapshot = this.#disk.snapshot()
    const entries = snapshot.ascending('', '\uffff', Number.POSITIVE_INFINITY)
    snapshot.close()
    const keys = entries.map(([key]) => key).filter(key => ROTTING.includes(key[0] as string))
    const key = keys[Math.floor(this.#ports.random.float() * keys.length)]
    if (key === undefined || !this.#disk.flipBit(fromLatin1(key))) return false
    this.#flipped = 'yes'
    this.#ports.trace.note(`${this.name} has a flipped bit under ${key[0]}`)
    return true
  }

  failSync(fails: boolean): void {
    this.#mayFailSync ||= fails
    this.#disk.failNextSync(fails)
  }

  // --- for clients and checkers

  /** `direct`: this node answers the calls itself, or refuses them; else it forwards them to the owner. */
  attach(process: SimulatedProcess, direct: boolean): WorkerChannel | undefined {
    const [engine, own] = [this.#engine, this.#process]
    if (this.life === undefined || engine === undefined || own === undefined) return undefined
    const { clock } = this.#ports
    const kind = direct ? 'direct' : 'forwarding'
    const random = this.#ports.random.fork(`${kind} channel ${this.#lives}.${++this.#channels[kind]}`)
    const [ours, theirs] = channelPair({ clock, random }, own, process)
    // The machine closes the connections of a killed process; a machine without power sends nothing.
    own.onDeath(powerCut => {
      if (!powerCut) ours.cut()
    })
    engine.attach(ours, { direct })
    return theirs
  }

  wallNow(): number {
    return this.#ports.clock.now() + this.#skewMs
  }

  ownerOf(id: string): number | undefined {
    const mesh = this.#engine?.mesh
    if (!this.isUp || mesh === undefined || !mesh.membership.isAdmitted) return undefined
    const owner = mesh.placement.owner(rangeOf(id, RANGES))?.node
    // Nodes are named n0, n1, ... (world.ts).
    return owner === undefined ? undefined : Number(owner.slice(1))
  }

  /** What an operator does once most of the disks that decide about strict tasks are lost. False: they are there, or others know more. */
  async recover(): Promise<boolean> {
    const missed = await this.#engine?.mesh?.ranges.recover().catch(() => undefined)
    return missed !== undefined
  }

  /** Undefined if its engine does not support it, or found a corrupt record. */
  async inspect(range: number): Promise<RangeInspection | undefined> {
    const [mesh, process] = [this.#engine?.mesh, this.#process]
    try {
      return await mesh?.ranges.inspect(range)
    } catch (error) {
      if (process !== undefined) this.#failed(process, error)
      return undefined
    }
  }

  #read(event: RecordedEvent): void {
    const { clock, history, trace } = this.#ports
    const node = this.number
    const at = history.now
    const store = this.store as StoreId
    switch (event.type) {
      case 'boot': {
        const { type: _, ...self } = event
        this.store = self.store
        this.boot = self.boot
        history.starts.push({ at: clock.monotonic(), node, ...self, disk: this.#disks })
        return
      }
      case 'view': {
        const { id, stores } = event.view
        const states = stores.map(each => `${each.node}.${each.boot}${each.state[0]}`).join(' ')
        trace.note(`${this.name} sees ${id.slice(0, 6)}: ${states}`)
        return this.#events.viewChanged(this, event.view)
      }
      case 'suspected':
        history.suspicions.push({ at, node, about: event.store })
        return
      case 'refuted':
      case 'hole':
        return history.count(event.type)
      case 'founded': {
        const { meshId } = event
        trace.note(`${this.name} belongs to ${meshId.slice(0, 6)}`)
        history.founded.push({ at, node, store, meshId })
        return
      }
      case 'refused': {
        const { code, line } = event
        trace.note(`${this.name} is refused: ${code}, ${line}`)
        history.refusals.push({ at, node, store, code: code as RefusalCode })
        return
      }
      case 'run': {
        const { id: runId, state, result } = event.run
        history.tasks?.accepted.push({ at, node, runId, state, result })
        return
      }
      case 'ownership':
        history.acting.push({ at, node, range: event.range, acts: event.owns })
    }
  }

  #end(how: string, powerCut: boolean, { isOrderly = false, isTorn = false } = {}): void {
    if (!this.#isAlive) return
    const { trace, history } = this.#ports
    trace.note(`${this.name} ${how}`)
    history.ends.push({ at: history.now, node: this.number, isOrderly })
    this.#process?.die(powerCut)
    this.#disk.crash({ powerCut, tear: isTorn ? SimulatedNode.mayTear : false })
    this.#stopping = undefined
    this.#isReady = false
    this.#events.changed(this, false)
    this.#events.ended(this, powerCut)
  }

  /** Starts the node again after a failure that the simulation caused. Any other failure of an engine is a fault. */
  #failed(process: SimulatedProcess, error: unknown): void {
    if (this.#process !== process || process.isDead) return
    const { clock, history } = this.#ports
    if (this.#mayFailSync && isCarillonError(error, 'STORE_FAILED')) {
      this.#mayFailSync = false
      return this.#end('died of a failed sync', false)
    }
    if (this.#flipped !== 'no' && isCarillonError(error, 'STORE_CORRUPT'))
      return this.#foundCorrupt(error.message)
    // A start needs a little space: without it, it fails, and is tried again.
    if (!this.#isReady && isCarillonError(error, 'STORE_FULL')) {
      history.count('starts without space')
      this.#end(`can't start: ${error.message}`, false)
      clock.setTimer(RENEWAL_MS, () => this.start())
      return
    }
    if (!isCarillonError(error, 'STORE_ROLLED_BACK')) {
      history.fault(`${this.name} failed: ${error instanceof Error ? error.stack : String(error)}`)
      return
    }
    history.refusals.push({
      at: history.now,
      node: this.number,
      store: this.store as StoreId,
      code: 'ROLLED_BACK',
    })
    this.#end(`went back: ${error.message}`, false)
    clock.setTimer(RENEWAL_MS, () => this.start())
  }

  /** The operator repairs the disk, and replaces it if that was not enough. */
  #foundCorrupt(why: string): void {
    const { clock, history } = this.#ports
    this.#end(`finds its disk broken: ${why}`, false)
    history.count('broken disks found out')
    const isRepaired = this.#flipped === 'repaired'
    if (isRepaired) this.wipe()
    else this.#flipped = 'repaired'
    clock.setTimer(RENEWAL_MS, () => this.#start(!isRepaired))
  }

  #emptyDisk(): SimulatedDisk {
    const { clock, random } = this.#ports
    return new SimulatedDisk(
      { clock, random: random.fork(`disk ${this.#disks}`) },
      {
        latencyMs: (call, bytes, chance) =>
          diskLatency(call, bytes - (bytes % TRANSFER_BYTES), chance) * this.#diskPace,
      },
    )
  }
}

/** The ports of an engine, and the simulation behind them. */
function isBeyond(each: object): boolean {
  return [ProcessStore, SimulatedNetwork, SimulatedProcess, ChannelEnd, ConnectionEnd].some(
    kind => each instanceof kind,
  )
}

/** The protocol name, which nodes compare first. */
function wireName(wire: number): string {
  return wire === 1 ? '' : `wire ${wire}`
}
