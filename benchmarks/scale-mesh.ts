/**
 * The simulated mesh for the scale and restarts benchmarks. Each node runs the real engine with default options and an application
 * thread, in virtual time.
 */

import { channelPair } from '../sim/channel.ts'
import type { SimulatedHost } from '../sim/network/host.ts'
import { SimulatedSwitch } from '../sim/network/switch.ts'
import { SimulatedNetwork } from '../sim/network.ts'
import { ProcessStore, SimulatedProcess } from '../sim/process.ts'
import { SeededRandom } from '../sim/seeded-random.ts'
import { SimulatedDisk, SimulatedStore } from '../sim/simulated-store.ts'
import { VirtualClock } from '../sim/virtual-clock.ts'
import type { BaseClientParts } from '../src/api/base-client.ts'
import { LocalNode } from '../src/api/local-node.ts'
import type { Node } from '../src/api/types.ts'
import { DEFAULT_OPTIONS } from '../src/engine/config.ts'
import { Engine } from '../src/engine/engine.ts'
import { Mesh } from '../src/engine/mesh/mesh.ts'
import type { StoreOp } from '../src/ports/store.ts'
import { EXPECTED_MEMBERS_MAX } from '../src/protocols/membership/member-codec.ts'
import { Unhashed } from './membership-mesh.ts'

/** A node's counters since its start. */
export interface Work {
  runs: number
  frames: number
  sentBytes: number
  writes: number
  writtenBytes: number
}

const SYNC_MS = 0.5
const CALL_MS = 0.05
/** Long enough for all members to synchronize. */
const QUIET_MS = 5000

export class ScaleMesh {
  readonly clock = new VirtualClock({ loopEvery: 1000 })
  readonly random = new SeededRandom(1)
  readonly nodes: readonly ScaleNode[]

  private constructor(size: number, nameOf: (i: number) => string) {
    const network = new SimulatedSwitch({ clock: this.clock, random: this.random.fork('switch') })
    this.nodes = Array.from({ length: size }, (_, i) => new ScaleNode(this, network.host(nameOf(i))))
  }

  /** Bootstraps a mesh. Nodes beyond the limit for a new mesh join it afterwards. */
  static async founded(size: number, nameOf = (i: number): string => `node-${i}`): Promise<ScaleMesh> {
    const mesh = new ScaleMesh(size, nameOf)
    const founders = mesh.nodes.slice(0, EXPECTED_MEMBERS_MAX).map(({ host }) => host.address)
    for (const nodes of [mesh.nodes.slice(0, EXPECTED_MEMBERS_MAX), mesh.nodes.slice(EXPECTED_MEMBERS_MAX)])
      await mesh.finish(Promise.all(nodes.map(node => node.start(founders))))
    const owned = (): number => mesh.nodes.reduce((sum, node) => sum + node.owned, 0)
    for (
      let i = 0;
      owned() !== DEFAULT_OPTIONS.store.ranges || !mesh.nodes.every(node => node.hasJoined);
      i++
    ) {
      if (i === 600) throw new Error(`a mesh of ${size} was not founded in ten minutes`)
      await mesh.clock.advanceBy(1000)
    }
    await mesh.clock.advanceBy(QUIET_MS)
    return mesh
  }

  /** Advances virtual time until the promise settles. */
  async finish(work: Promise<unknown>): Promise<void> {
    let isOver = false
    const over = (): void => {
      isOver = true
    }
    work.then(over, over)
    if (!(await this.clock.runUntil(() => isOver, 600_000))) throw new Error('the mesh has not answered')
    await work
  }
}

export class ScaleNode {
  readonly host: SimulatedHost
  readonly #mesh: ScaleMesh
  readonly #counts = { runs: 0, writes: 0, writtenBytes: 0 }
  #engine: Engine | undefined
  #process: SimulatedProcess | undefined
  #starts = 0
  readonly disk: SimulatedDisk
  api!: Node

  constructor(mesh: ScaleMesh, host: SimulatedHost) {
    this.#mesh = mesh
    this.host = host
    const ports = { clock: mesh.clock, random: mesh.random.fork(host.name) }
    this.disk = new SimulatedDisk(ports, { latencyMs: call => (call === 'sync' ? SYNC_MS : CALL_MS) })
  }

  get owned(): number {
    return this.#engine?.mesh?.ranges.status().acting ?? 0
  }

  get hasJoined(): boolean {
    const ranges = this.#engine?.mesh?.ranges
    return ranges !== undefined && this.owned > 0 && ranges.copying === 0
  }

  get work(): Work {
    const channels = Object.values(this.host.traffic.channels)
    return {
      ...this.#counts,
      frames: channels.reduce((sum, { sentFrames }) => sum + sentFrames, 0),
      sentBytes: channels.reduce((sum, { sentBytes }) => sum + sentBytes, 0),
    }
  }

  async start(join: readonly string[]): Promise<void> {
    const { host } = this
    const random = this.#mesh.random.fork(`${host.name} ${this.#starts++}`)
    const ports = { clock: this.#mesh.clock, random }
    const process = new SimulatedProcess(ports.clock, new Unhashed(ports.clock, {}))
    const { clock } = process
    this.#process = process
    const store = new ProcessStore(new SimulatedStore(this.disk), process)
    const write = store.write.bind(store)
    store.write = (ops, options) => {
      this.#wrote(ops)
      return write(ops, options)
    }
    const network = new SimulatedNetwork(host, process, { self: host.name })
    const mesh = { ...DEFAULT_OPTIONS.mesh, join, expect: join.length }
    const engine = new Engine({ clock, random: random.fork('engine'), store, network, Mesh }, { mesh })
    this.#engine = engine
    await store.open()
    await engine.start()
    const [theirs, channel] = channelPair({ ...ports, latencyMs: () => CALL_MS }, process, process)
    engine.attach(theirs)
    const thread = { threadId: -1, once: () => undefined } as unknown as BaseClientParts['thread']
    const handlers = { work: () => void this.#counts.runs++ }
    this.api = new LocalNode(
      { channel, random: random.fork('front'), clock, thread, died: new Promise<never>(() => undefined) },
      { worker: host.name, profile: 'balanced', concurrency: 2000, handlers },
      { isAlone: false },
    ) as unknown as Node
  }

  async stop(): Promise<void> {
    await this.#engine?.stop(0)
    this.#process?.die(false)
  }

  #wrote(ops: readonly StoreOp[]): void {
    this.#counts.writes++
    for (const op of ops)
      this.#counts.writtenBytes += op.key.length + (op.type === 'put' ? op.value.length : 0)
  }
}
