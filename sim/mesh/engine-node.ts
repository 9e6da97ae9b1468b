/**
 * A mesh node that runs successive incarnations of the real engine on a simulated host and disk, and records the
 * engine's events in the history.
 */

import { Engine } from '../../src/engine/engine.ts'
import type { RecordedEvent } from '../../src/engine/events/event-types.ts'
import { Mesh } from '../../src/engine/mesh/mesh.ts'
import type { MeshOptions } from '../../src/engine/mesh/mesh-contract.ts'
import type { RangeInspection } from '../../src/engine/mesh/ranges/range-inspection.ts'
import { RUN_HISTORY_DEFAULTS } from '../../src/engine/store/history/options.ts'
import { isCarillonError } from '../../src/errors.ts'
import { fromLatin1 } from '../../src/lib/bytes.ts'
import { rangeOf } from '../../src/lib/hash.ts'
import type { Store } from '../../src/ports/store.ts'
import type { WorkerChannel } from '../../src/ports/worker-channel.ts'
import type { Membership } from '../../src/protocols/membership/membership.ts'
import type { RejectionCode } from '../../src/protocols/membership/messages.ts'
import type { MemberView, StoreId } from '../../src/protocols/membership/view.ts'
import { ChannelEnd, channelPair } from '../channel.ts'
import { findWrongCounts } from '../count-scan.ts'
import { ConnectionEnd } from '../network/connection.ts'
import type { SimulatedHost } from '../network/host.ts'
import { SimulatedNetwork } from '../network.ts'
import { SimulatedNode } from '../node.ts'
import { ProcessStore, SimulatedProcess, type StoreHook } from '../process.ts'
import type { SeededRandom } from '../seeded-random.ts'
import { diskLatency, SimulatedDisk, SimulatedStore } from '../simulated-store.ts'
import type { Trace } from '../trace.ts'
import type { VirtualClock } from '../virtual-clock.ts'
import { type Capacities, engineOptionsWith } from './capacities.ts'
import { type CollectionSizes, measureCollections } from './collections.ts'
import type { ResourceUsage } from './gauges.ts'
import type { MeshHistory } from './history.ts'
import type { DiskImage, MeshNode } from './node.ts'
import { nodeClock } from './node-clock.ts'
import { type OutdatedZoneRule, outdatedZone } from './outdated-zones.ts'
import type { TaskNode } from './tasks/engine-link.ts'

interface NodePorts {
  readonly clock: VirtualClock
  readonly trace: Trace
  readonly history: MeshHistory
  readonly host: SimulatedHost
  readonly random: SeededRandom
  /** Wraps the engine's store, so that mutation tests can inject a storage bug. */
  readonly storeHook?: StoreHook | undefined
  /** Whether to subscribe to run events, which the checkers of strict tasks need. */
  readonly hasStrict: boolean
  readonly capacities: Capacities | undefined
}

interface NodeEvents {
  /** Called when the node's process starts, exits, pauses or resumes. */
  changed(node: EngineNode, isNewProcess: boolean): void
  viewChanged(node: EngineNode, view: MemberView): void
  /** Called when the engine begins to accept connections. */
  ready(node: EngineNode): void
  ended(node: EngineNode, powerCut: boolean): void
  paused(node: EngineNode, paused: boolean): void
  lagged(node: EngineNode, ms: number): void
}

/** Returns the mesh options for a start. A node takes part in the bootstrap only with its original disk. */
type StartOptionsFactory = (isFirstStore: boolean) => Partial<MeshOptions>

export const RANGES = 16

/**
 * Run history options that record every run, as the checkers require. By default, the successes of a busy handler are
 * only sampled.
 */
const FULL_HISTORY = { ...RUN_HISTORY_DEFAULTS, hourMax: Number.POSITIVE_INFINITY }
/** Delay before the simulated operator restarts a node that failed on a rolled-back, corrupt or full disk. */
const RESTART_DELAY_MS = 500
/** Key prefixes of the values in which a bit may be flipped: journal blobs and task records. */
const CORRUPTIBLE_PREFIXES = ['j', 't']
/** A leaving node waits at most this long for the others to copy its records. */
const LEAVE_MS_MAX = 20_000
/** Disk latency grows in steps of this size (0.13 ms each), so slightly larger records do not change the order of events. */
const DISK_LATENCY_STEP_BYTES = 65_536

export class EngineNode implements MeshNode, TaskNode {
  readonly number: number
  readonly name: string
  readonly host: SimulatedHost
  readonly #ports: NodePorts
  readonly #events: NodeEvents
  readonly #options: StartOptionsFactory
  #disk: SimulatedDisk
  #diskCount = 1
  #incarnationCount = 0
  /** The number of channels that were opened to the current process. */
  #channelCounts = { direct: 0, forwarding: 0 }
  #skewMs = 0
  #process: SimulatedProcess | undefined
  #engine: Engine | undefined
  #network: SimulatedNetwork | undefined
  #stopping: Promise<void> | undefined
  #isReady = false
  #isRetired = false
  /** Multiplier for disk latency. */
  #diskSlowdown = 1
  /** Delay that is added to all events of the process. */
  #lagMs = 0
  /** Whether an fsync failure was injected, so that the engine is expected to stop. */
  #mayFailSync = false
  /** Whether a bit on the disk was flipped. The engine may detect that at any time, and must then stop. */
  #bitFlipState: 'no' | 'yes' | 'repaired' = 'no'
  store: StoreId | undefined
  boot = 0
  wire = 1
  oldRule: OutdatedZoneRule | undefined
  readonly holds = new Set<() => boolean>()

  constructor(number: number, ports: NodePorts, options: StartOptionsFactory, events: NodeEvents) {
    this.number = number
    this.name = ports.host.name
    this.host = ports.host
    this.#ports = ports
    this.#options = options
    this.#events = events
    this.#disk = this.#createEmptyDisk()
  }

  get isUp(): boolean {
    return this.#isAlive && this.#stopping === undefined
  }

  get isPaused(): boolean {
    return this.#process?.isStopped === true
  }

  /** Whether the node is shutting down gracefully or leaving the mesh. */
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
    return this.isUp && this.#isReady ? this.#incarnationCount : undefined
  }

  get membership(): Membership | undefined {
    return this.#engine?.mesh?.membership
  }

  /** The names of the nodes of which this engine needs a majority. A change of the voters has two sets. */
  get voterSets(): ReadonlyArray<readonly string[]> {
    return this.#engine?.mesh?.ranges.primacy.electorates ?? []
  }

  /** The engine's task store, once it has been replayed. */
  get taskStore(): Engine['storage']['store'] | undefined {
    return this.#engine?.mesh === undefined ? undefined : this.#engine.storage.store
  }

  get hasQuarantinedRuns(): boolean {
    return this.isUp && this.#engine?.execution.recovery.quarantine.isEmpty === false
  }

  get held(): ResourceUsage {
    return { timers: this.#process?.clock.pending ?? 0, connections: [...(this.#network?.ends ?? [])].length }
  }

  /** The engine's collection sizes, timer count and connection count, or undefined if it is not running. */
  get collections(): CollectionSizes | undefined {
    if (this.life === undefined || this.#engine === undefined) return undefined
    return new Map([...measureCollections(this.#engine, isSimulatorObject), ...Object.entries(this.held)])
  }

  get #isAlive(): boolean {
    return this.#process !== undefined && !this.#process.isDead
  }

  start(): void {
    if (![...this.holds].some(applies => applies())) this.#start(false)
  }

  #start(repair: boolean): void {
    if (this.#isAlive || this.#isRetired) return
    const { clock, trace, host, random, storeHook = (plain: Store) => plain } = this.#ports
    this.#incarnationCount++
    this.#channelCounts = { direct: 0, forwarding: 0 }
    const process = new SimulatedProcess(clock, trace, random.fork(`timers ${this.#incarnationCount}`))
    process.lag(this.#lagMs)
    this.#process = process
    this.#stopping = undefined
    this.#isReady = false
    const store = new ProcessStore(storeHook(new SimulatedStore(this.#disk)), process)
    const network = new SimulatedNetwork(host, process, {
      self: this.name,
      secret: secretForWireVersion(this.wire),
    })
    this.#network = network
    const options = engineOptionsWith(this.#ports.capacities)
    const engine = new Engine(
      {
        clock: nodeClock(process.clock, this.#ports.clock, () => this.#skewMs),
        random: random.fork(`life ${this.#incarnationCount}`),
        store,
        network,
        Mesh,
        zones: tz => outdatedZone(tz, () => this.oldRule),
      },
      {
        ...options,
        store: { ...options.store, ranges: RANGES, repair, past: FULL_HISTORY },
        mesh: { ...options.mesh, ...this.#options(this.#diskCount === 1) },
      },
    )
    engine.events.subscribe({ read: event => this.#recordEvent(event), wantsRuns: this.#ports.hasStrict })
    this.#engine = engine
    trace.note(`${this.name} starts`)
    this.#events.changed(this, true)
    const failed = (error: unknown): void => this.#onEngineFailure(process, error)
    engine.stopped.catch(failed)
    store
      .open()
      .then(() => engine.start())
      .then(() => this.#onStarted(process), failed)
  }

  #onStarted(process: SimulatedProcess): void {
    if (this.#process !== process || process.isDead) return
    this.#isReady = true
    this.checkCounts()
    this.#events.ready(this)
  }

  kill(): void {
    this.#terminateProcess('is killed', false)
  }

  powerCut(isTorn = false): void {
    this.#terminateProcess('loses its power', true, { isTorn })
  }

  stop(graceMs = 0): Promise<void> {
    return this.#stop('stops', graceMs)
  }

  leave(): Promise<void> {
    return this.#stop('leaves', 0, async mesh => {
      // A node that was never admitted has no mesh to leave.
      if (!mesh.membership.isAdmitted) return

      // A node with tasks first waits until its peers have copied all its records.
      await mesh.departure.leave(LEAVE_MS_MAX)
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
    // A leaving node lets its running attempts finish first.
    const endsMs = before === undefined ? graceMs : LEAVE_MS_MAX
    history.stops.push({ at: history.now, node: this.number, graceMs: endsMs })
    this.#ports.trace.note(`${this.name} ${what}`)
    this.#stopping = (async () => {
      await before?.(mesh)
      await engine.stop(graceMs)
      history.timersLeft += process?.clock.pending ?? 0
      this.#terminateProcess('has stopped', false, { isOrderly: true })
    })()
    this.#events.changed(this, false)
    return this.#stopping
  }

  pause(paused: boolean): void {
    if (!this.#isAlive || this.isPaused === paused) return
    this.#process?.stop(paused)
    this.#onPauseChanged(paused ? 'stands still' : 'goes on', paused)
  }

  suspend(suspended: boolean): void {
    if (!this.#isAlive || this.isPaused === suspended) return
    this.#process?.suspend(suspended)
    this.#onPauseChanged(suspended ? 'is suspended' : 'wakes up', suspended)
  }

  #onPauseChanged(how: string, paused: boolean): void {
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
    this.#bitFlipState = 'no'
    this.#diskCount++
    this.#disk = this.#createEmptyDisk()
    this.#ports.trace.note(`${this.name} has an empty disk`)
  }

  image(): DiskImage {
    const snapshot = this.#disk.snapshot()
    const entries = snapshot.ascending('', '\uffff', Number.POSITIVE_INFINITY)
    snapshot.close()
    return { entries }
  }

  restore({ entries }: DiskImage): void {
    this.#diskCount++
    this.#disk = this.#createEmptyDisk()
    const ops = entries.map(([key, value]) => ({ type: 'put' as const, key: fromLatin1(key), value }))
    this.#disk.carryOut([ops], true)
    this.#ports.trace.note(`${this.name} has an old disk`)
  }

  stepClock(ms: number): void {
    this.#skewMs += ms
    const { clock, history } = this.#ports
    history.tasks?.skews.push({ at: clock.monotonic(), node: this.number, ms: this.#skewMs })
  }

  /** Resets the wall clock to the true time. */
  resetClock(): void {
    if (this.#skewMs !== 0) this.stepClock(-this.#skewMs)
  }

  slowDisk(factor: number): void {
    this.#diskSlowdown = factor
  }

  fillDisk(isFull: boolean): void {
    this.#disk.full(isFull)
  }

  flipBit(): boolean {
    const snapshot = this.#disk.snapshot()
    const entries = snapshot.ascending('', '\uffff', Number.POSITIVE_INFINITY)
    snapshot.close()
    const keys = entries.map(([key]) => key).filter(key => CORRUPTIBLE_PREFIXES.includes(key[0] as string))
    const key = keys[Math.floor(this.#ports.random.float() * keys.length)]
    if (key === undefined || !this.#disk.flipBit(fromLatin1(key))) return false
    this.#bitFlipState = 'yes'
    this.#ports.trace.note(`${this.name} has a flipped bit under ${key[0]}`)
    return true
  }

  failSync(fails: boolean): void {
    this.#mayFailSync ||= fails
    this.#disk.failNextSync(fails)
  }

  // --- for clients and checkers

  /**
   * Opens a channel to the engine. With `direct`, the node executes or rejects calls itself instead of forwarding them
   * to the owner.
   */
  attach(process: SimulatedProcess, direct: boolean): WorkerChannel | undefined {
    const [engine, own] = [this.#engine, this.#process]
    if (this.life === undefined || engine === undefined || own === undefined) return undefined
    const { clock } = this.#ports
    const kind = direct ? 'direct' : 'forwarding'
    const random = this.#ports.random.fork(
      `${kind} channel ${this.#incarnationCount}.${++this.#channelCounts[kind]}`,
    )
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

  /**
   * Runs the operator's recovery command after most Raft voters have lost their disks. Returns false if it is
   * unnecessary, or if another node has newer data.
   */
  async recover(): Promise<boolean> {
    const missed = await this.#engine?.mesh?.ranges.voters.recover().catch(() => [])
    return missed !== undefined && missed.length > 0
  }

  /** Returns this node's state of a range, or undefined if there is no engine or the read fails. */
  async inspect(range: number): Promise<RangeInspection | undefined> {
    const [mesh, process] = [this.#engine?.mesh, this.#process]
    try {
      return await mesh?.ranges.inspect(range)
    } catch (error) {
      if (process !== undefined) this.#onEngineFailure(process, error)
      return undefined
    }
  }

  /** Compares the engine's task counts with a full scan, and records the differences. */
  checkCounts(): void {
    const { history } = this.#ports
    if (history.tasks === undefined || !this.#isReady || this.#engine?.state !== 'running') return
    for (const text of findWrongCounts(this.#engine, this.#disk) ?? [])
      history.wrongCounts.push({ at: history.now, node: this.number, text })
  }

  #recordEvent(event: RecordedEvent): void {
    const { clock, history, trace } = this.#ports
    const node = this.number
    const at = history.now
    const store = this.store as StoreId
    switch (event.type) {
      case 'boot': {
        const { type: _, ...self } = event
        this.store = self.store
        this.boot = self.boot
        history.starts.push({ at: clock.monotonic(), node, ...self, disk: this.#diskCount })
        return
      }
      case 'view': {
        const { id, stores } = event.view
        const states = stores.map(each => `${each.node}.${each.boot}${each.state[0]}`).join(' ')
        trace.note(`${this.name} sees ${id.slice(0, 6)}: ${states}`)
        this.checkCounts()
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
        // No fault lets an old disk form a majority, so only a bug can fork the Raft log.
        if (code === 'HISTORY_DIFFERS') return history.fault(`${this.name} failed: ${line}`)
        trace.note(`${this.name} is refused: ${code}, ${line}`)
        history.rejections.push({ at, node, store, code: code as RejectionCode })
        return
      }
      case 'run': {
        const { id: runId, state, result } = event.run
        history.tasks?.accepted.push({ at, node, runId, state, result })
        return
      }
      case 'ownership':
        history.ownershipChanges.push({ at, node, range: event.range, acts: event.owns })
    }
  }

  #terminateProcess(how: string, powerCut: boolean, { isOrderly = false, isTorn = false } = {}): void {
    if (!this.#isAlive) return
    const { trace, history } = this.#ports
    this.checkCounts()
    trace.note(`${this.name} ${how}`)
    history.ends.push({ at: history.now, node: this.number, isOrderly })
    this.#process?.die(powerCut)
    this.#disk.crash({ powerCut, tear: isTorn ? SimulatedNode.allowsTornWrite : false })
    this.#stopping = undefined
    this.#isReady = false
    this.#events.changed(this, false)
    this.#events.ended(this, powerCut)
  }

  /** Handles an engine failure. Failures from injected faults lead to a restart, and all others are violations. */
  #onEngineFailure(process: SimulatedProcess, error: unknown): void {
    if (this.#process !== process || process.isDead) return
    const { clock, history } = this.#ports
    if (this.#mayFailSync && isCarillonError(error, 'STORE_FAILED')) {
      this.#mayFailSync = false
      history.count('syncs failed')
      return this.#terminateProcess('died of a failed sync', false)
    }
    if (this.#bitFlipState !== 'no' && isCarillonError(error, 'STORE_CORRUPT'))
      return this.#onCorruption(error.message)
    // Startup needs some disk space, so retry until there is some.
    if (!this.#isReady && isCarillonError(error, 'STORE_FULL')) {
      history.count('starts without space')
      this.#terminateProcess(`can't start: ${error.message}`, false)
      clock.setTimer(RESTART_DELAY_MS, () => this.start())
      return
    }
    if (!isCarillonError(error, 'STORE_ROLLED_BACK')) {
      history.fault(`${this.name} failed: ${error instanceof Error ? error.stack : String(error)}`)
      return
    }
    history.rejections.push({
      at: history.now,
      node: this.number,
      store: this.store as StoreId,
      code: 'ROLLED_BACK',
    })
    this.#terminateProcess(`went back: ${error.message}`, false)
    clock.setTimer(RESTART_DELAY_MS, () => this.start())
  }

  /** Restarts the node in repair mode, as an operator would. Wipes the disk if it was already repaired once. */
  #onCorruption(why: string): void {
    const { clock, history } = this.#ports
    this.#terminateProcess(`finds its disk broken: ${why}`, false)
    history.count('broken disks found out')
    const isRepaired = this.#bitFlipState === 'repaired'
    if (isRepaired) this.wipe()
    else this.#bitFlipState = 'repaired'
    clock.setTimer(RESTART_DELAY_MS, () => this.#start(!isRepaired))
  }

  #createEmptyDisk(): SimulatedDisk {
    const { clock, random } = this.#ports
    return new SimulatedDisk(
      { clock, random: random.fork(`disk ${this.#diskCount}`) },
      {
        latencyMs: (call, bytes, stream) =>
          diskLatency(call, bytes - (bytes % DISK_LATENCY_STEP_BYTES), stream) * this.#diskSlowdown,
      },
    )
  }
}

/** Whether the object belongs to the simulator instead of the engine. */
function isSimulatorObject(each: object): boolean {
  return [ProcessStore, SimulatedNetwork, SimulatedProcess, ChannelEnd, ConnectionEnd].some(
    kind => each instanceof kind,
  )
}

/** Returns the network secret for a wire version, so that nodes with different versions reject each other. */
function secretForWireVersion(wire: number): string {
  return wire === 1 ? '' : `wire ${wire}`
}
