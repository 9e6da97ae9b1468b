/** A node with its own simulated disk, which survives restarts. The node is standalone, or a member of a mesh. */

import { createApiNode } from '../sim/api-node.ts'
import { SimulatedNetwork } from '../sim/network.ts'
import { ProcessStore } from '../sim/process.ts'
import { SimulatedDisk, SimulatedStore } from '../sim/simulated-store.ts'
import type { BaseClient } from '../src/api/base-client.ts'
import type { EngineOptions } from '../src/engine/config.ts'
import { Engine } from '../src/engine/engine.ts'
import { Mesh } from '../src/engine/mesh/mesh.ts'
import { applyChanges } from '../src/model/task/options/changes.ts'
import type { Store } from '../src/ports/store.ts'
import {
  IDLE_AFTER_MS,
  type Incarnation,
  type ProcessPorts,
  TestProcess,
  testEngineOptions,
} from './test-process.ts'
import { SETTLE_MS } from './timers.ts'

interface NodeMesh {
  options(): Pick<EngineOptions['mesh'], 'join' | 'expect' | 'replicas' | 'partitions'>
  /** Returns the number of running nodes that this node can reach, including itself. */
  reachable(): number
}

export class SimulatedNode extends TestProcess {
  readonly #mesh: NodeMesh
  #diskCount = 0
  #disk: SimulatedDisk
  #engine: Engine | undefined

  constructor(number: number, ports: ProcessPorts, mesh: NodeMesh) {
    super(number, ports)
    this.#mesh = mesh
    this.#disk = this.#emptyDisk()
  }

  get engine(): Engine | undefined {
    return this.#engine
  }

  get isReady(): boolean {
    return this.#engine?.notReadyReason === undefined && (this.#engine?.mesh?.ranges.copying ?? 0) === 0
  }

  /** Infinity while a state change is pending, such as an unreachable member that will be declared gone. */
  override get idleAfterMs(): number {
    if (!this.isUp || this.host === undefined) return IDLE_AFTER_MS
    const mesh = this.#engine?.mesh
    if (mesh?.membership.isAdmitted !== true) return Number.POSITIVE_INFINITY
    const { stores } = mesh.status()
    if (stores.some(({ state, suspect }) => state === 'away' || suspect)) return Number.POSITIVE_INFINITY
    // The node may not have detected a crash or partition yet.
    if (stores.filter(({ state }) => state === 'live').length !== this.#mesh.reachable())
      return Number.POSITIVE_INFINITY
    if (mesh.ranges.watched > 0) return Number.POSITIVE_INFINITY
    const { unsure, waiting } = mesh.ranges.status()
    // Wait longer while ranges are being acquired or copied. The wait must be finite, because an isolated node may
    // never confirm that it owns its ranges.
    return unsure > 0 || waiting > 0 || mesh.ranges.copying > 0 ? SETTLE_MS : IDLE_AFTER_MS
  }

  wipe(): void {
    this.#disk = this.#emptyDisk()
  }

  override kill(powerCut: boolean): void {
    if (!this.isUp) return
    super.kill(powerCut)
    this.#disk.crash({ powerCut })
  }

  protected async boot({ options, ...incarnation }: Incarnation): Promise<BaseClient> {
    const { process, random } = incarnation
    const { host } = this
    const store = this.#observeWrites(new ProcessStore(new SimulatedStore(this.#disk), process))
    const network = host && new SimulatedNetwork(host, process, { self: host.name })
    const defaults = testEngineOptions()
    const engine = new Engine(
      { clock: this.backgroundClockOf(process), random, store, network, Mesh, applyChanges },
      { ...defaults, mesh: { ...defaults.mesh, ...this.#mesh.options() } },
    )
    // Skipping idle time causes `clock-jump` events, so they do not count as activity.
    engine.events.subscribe({ read: ({ type }) => type === 'clock-jump' || this.ports.onActivity() })
    this.#engine = engine
    engine.stopped.then(
      () => this.exit(process),
      (error: unknown) => {
        if (!process.isDead) this.#disk.crash({ powerCut: false })
        this.exit(process, error)
      },
    )
    await store.open()
    await engine.start()
    await engine.loaded
    return createApiNode({ ...incarnation, engine, virtualClock: this.ports.clock }, options)
  }

  #observeWrites(store: Store): Store {
    const write = store.write.bind(store)
    store.write = (ops, options) => {
      this.ports.onActivity()
      return write(ops, options)
    }
    return store
  }

  #emptyDisk(): SimulatedDisk {
    const { clock, random } = this.ports
    return new SimulatedDisk(
      { clock, random: random.fork(`disk ${this.#diskCount++}`) },
      { latencyMs: () => 0 },
    )
  }
}
