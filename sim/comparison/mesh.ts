/** The standalone node and the mesh of a comparison. Both store their tasks in data directories. */

import type { Node } from '../../src/api/types.ts'
import { DEFAULT_OPTIONS, type EngineOptions } from '../../src/engine/config.ts'
import type { Random } from '../../src/ports/random.ts'
import { drawEngineOptions, withMemoryBudget } from '../lifecycle/engine-options.ts'
import { Fleet, type LifecyclePorts, type Machine } from '../lifecycle/fleet.ts'
import { pickOf } from '../seeded-random.ts'
import type { CallOptions, Deployment, Target } from './deployment.ts'
import { createHandlers, LONG_HANDLER } from './handlers.ts'
import type { Observations } from './observations.ts'

const MACHINES_MIN = 3
const MACHINES_MAX = 7

export class Standalone implements Target {
  readonly #fleet: Fleet

  constructor(ports: LifecyclePorts, seen: Observations) {
    this.#fleet = createFleet(ports, 'standalone', DEFAULT_OPTIONS, seen)
  }

  start(): Promise<void> {
    return this.#fleet.add()
  }

  call<T>(act: (node: Node) => Promise<T>): Promise<T> {
    return act(this.#fleet.pickNode() as unknown as Node)
  }

  async stop(): Promise<void> {
    for (const machine of this.#fleet.machines) await this.#fleet.stop(machine, 'close')
  }
}

/** No operation stops the first machine. */
export class MeshDeployment implements Deployment {
  readonly name = 'mesh'
  readonly hasDowntime = false
  readonly programMs = 60_000
  readonly random: Random
  readonly #fleet: Fleet

  constructor(ports: LifecyclePorts, seen: Observations) {
    const random = ports.random.fork('operations')
    const drawn = drawEngineOptions(random)
    // The history keeps its production caps, because they apply per node.
    const { history, past } = DEFAULT_OPTIONS.store
    const ranges = pickOf(random, [4, 8, 8, 16, 16, 16, 16, 32, 32, 256])
    this.random = random
    const engine = { ...drawn, store: { ...drawn.store, history, past, ranges } }
    const hasTinyBudget = random.float() < 0.5
    this.#fleet = createFleet(ports, 'mesh', hasTinyBudget ? withMemoryBudget(engine, 2 ** 20) : engine, seen)
    this.#fleet.isMesh = true
    this.#fleet.eventMs = pickOf(random, [0, 0.1, 1])
  }

  get size(): string {
    return `${this.#fleet.machines.length}`
  }

  async start(): Promise<void> {
    for (let count = pickOf(this.random, [3, 3, 3, 4, 5]); count > 0; count--) await this.#fleet.add()
    await this.#fleet.stabilize()
  }

  call<T>(act: (node: Node) => Promise<T>, options?: CallOptions): Promise<T> {
    const node = options?.hasManyRequests === true ? this.#fleet.machines[0]?.api : this.#fleet.pickNode()
    return act(node as unknown as Node)
  }

  readonly operations: Deployment['operations'] = {
    'a restart': () => this.#restart(pickOf(this.random, this.#stoppable)),
    'a rolling deploy': async () => {
      for (const machine of this.#stoppable) await this.#restart(machine)
    },
    'a join': () => this.#join(pickOf(this.random, [1, 1, 2, 3])),
    'a replacement': async () => {
      const count = pickOf(this.random, [1, 1, 2, 3])
      await this.#join(count)
      await this.#drain(count)
    },
    'a drain': () => this.#drain(pickOf(this.random, [1, 3])),
  }

  get #stoppable(): Machine[] {
    return this.#fleet.machines.slice(1)
  }

  async #restart(machine: Machine): Promise<void> {
    await this.#fleet.stop(machine, 'close')
    await this.#fleet.start(machine)
  }

  async #join(count: number): Promise<void> {
    const length = Math.min(count, MACHINES_MAX - this.#fleet.machines.length)
    await Promise.all(Array.from({ length }, () => this.#fleet.add()))
  }

  async #drain(count: number): Promise<void> {
    const fleet = this.#fleet
    const leaving = new Set(Array.from({ length: count }, () => pickOf(this.random, this.#stoppable)))
    const machines = [...leaving].slice(0, fleet.machines.length - MACHINES_MIN)
    await Promise.all(machines.map(machine => fleet.stop(machine, 'drain')))
    for (const machine of machines) fleet.discard(machine)
  }
}

function createFleet(ports: LifecyclePorts, name: string, engine: EngineOptions, seen: Observations): Fleet {
  const handlers = createHandlers(seen, ms => ports.history.sleep(ms))
  const { [LONG_HANDLER]: _, ...others } = handlers
  const fleet: Fleet = new Fleet({ ...ports, random: ports.random.fork(name) }, engine, machine =>
    machine === fleet.machines[0] ? handlers : others,
  )
  return fleet
}
