/** One process of a lifecycle simulation, from its start to its exit. It runs the real engine, API and worker. */

import type { LocalNode } from '../../src/api/local-node.ts'
import type { Handlers } from '../../src/api/types.ts'
import type { EngineOptions } from '../../src/engine/config.ts'
import { Engine } from '../../src/engine/engine.ts'
import { Mesh } from '../../src/engine/mesh/mesh.ts'
import { CarillonError } from '../../src/errors.ts'
import { createApiNode } from '../api-node.ts'
import type { SimulatedHost } from '../network/host.ts'
import { SimulatedNetwork } from '../network.ts'
import { ProcessStore, SimulatedProcess, type StoreHook } from '../process.ts'
import type { SeededRandom } from '../seeded-random.ts'
import { type SimulatedDisk, SimulatedStore } from '../simulated-store.ts'
import type { Trace } from '../trace.ts'
import type { VirtualClock } from '../virtual-clock.ts'

interface NodeProcessPorts {
  readonly clock: VirtualClock
  readonly random: SeededRandom
  readonly trace: Trace
  readonly disk: SimulatedDisk
  readonly storeHook: StoreHook | undefined
  /** The CPU time that each event of the process takes. */
  readonly eventMs: number
  /** Undefined for a standalone node. */
  readonly host: SimulatedHost | undefined
}

export class NodeProcess {
  /** Resolves when the process has ended, with the error that stopped its engine, if any. */
  readonly exited: Promise<unknown>
  readonly #ports: NodeProcessPorts
  readonly #process: SimulatedProcess
  readonly #store: ProcessStore
  readonly #engine: Engine
  readonly #crashed = Promise.withResolvers<never>()

  constructor(ports: NodeProcessPorts, options: EngineOptions) {
    const { clock, random, trace, disk, host, storeHook = store => store } = ports
    const process = new SimulatedProcess(clock, trace)
    process.chargePerEvent(ports.eventMs)
    const network = host && new SimulatedNetwork(host, process, { self: host.name })
    this.#ports = ports
    this.#process = process
    this.#store = new ProcessStore(storeHook(new SimulatedStore(disk)), process)
    this.#engine = new Engine({ clock: process.clock, random, store: this.#store, network, Mesh }, options)
    this.exited = Promise.race([
      this.#crashed.promise.catch(() => undefined),
      this.#engine.stopped.then(
        () => process.die(),
        (error: unknown) => error,
      ),
    ])
  }

  get isUp(): boolean {
    return !this.#process.isDead
  }

  async start(worker: string, handlers: Handlers): Promise<LocalNode> {
    const { clock: virtualClock, random } = this.#ports
    const [engine, process] = [this.#engine, this.#process]
    await this.#store.open()
    await engine.start()
    return createApiNode(
      { engine, process, random, virtualClock, clock: process.clock, died: this.#crashed.promise },
      { worker, handlers, profile: 'balanced', concurrency: 100 },
    )
  }

  kill(powerCut: boolean): void {
    this.#process.die(powerCut)
    this.#ports.disk.crash({ powerCut })
    this.#crashed.reject(new CarillonError('ENGINE_STOPPED', 'The simulated process has crashed.'))
  }

  timeSkipped(ms: number): void {
    this.#engine.timeSkipped(ms)
  }

  /** Returns the part of this node's status that would make an operator wait before removing a machine, if any. */
  unstableReason(liveCount: number): string | undefined {
    const { mesh } = this.#engine
    if (mesh === undefined) return undefined
    const { stores, ranges } = mesh.status()
    const states = stores.map(({ state, suspect }) => (suspect ? 'away' : state))
    if (states.includes('away') || states.filter(state => state === 'live').length !== liveCount)
      return `members ${states.join(', ')}`
    // Two live nodes cannot replace the replicas of a third member.
    const missing = liveCount < Math.min(stores.length, 3) ? 0 : ranges.belowReplicas
    return missing + ranges.copying > 0 ? `ranges ${JSON.stringify(ranges)}` : undefined
  }
}
