/** A mesh fixture that runs production engines and the public API in virtual time, on a simulated network and disks. */

import type { Worker as Thread } from 'node:worker_threads'
import { expect } from 'vitest'
import { channelPair } from '../../../sim/channel.ts'
import type { SimulatedHost } from '../../../sim/network/host.ts'
import { SimulatedSwitch } from '../../../sim/network/switch.ts'
import { SimulatedNetwork } from '../../../sim/network.ts'
import { ProcessStore, SimulatedProcess } from '../../../sim/process.ts'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import { SimulatedDisk, SimulatedStore } from '../../../sim/simulated-store.ts'
import { Trace } from '../../../sim/trace.ts'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { MemoryStore } from '../../../src/adapters/stores/memory-store.ts'
import type { Run } from '../../../src/api/handlers/run.ts'
import { LocalNode } from '../../../src/api/local-node.ts'
import type { Handler, Node } from '../../../src/api/types.ts'
import { DEFAULT_OPTIONS } from '../../../src/engine/config.ts'
import { Engine } from '../../../src/engine/engine.ts'
import { Mesh } from '../../../src/engine/mesh/mesh.ts'
import type { MeshOptions } from '../../../src/engine/mesh/mesh-contract.ts'
import { isCarillonError } from '../../../src/errors.ts'
import { rangeOf } from '../../../src/lib/hash.ts'
import type { Store } from '../../../src/ports/store.ts'
import { settledWithin } from '../../support/settled.ts'

export const BEGAN_AT = Date.UTC(2025, 0, 1)
export const RANGES = 16

/** A handler invocation. Times are milliseconds since BEGAN_AT. */
export interface Entered {
  readonly node: number
  readonly task: string
  readonly at: number
  readonly scheduledAt: number
  readonly attempt: number
  readonly key: string
}

interface BedHandler {
  readonly act: (run: Run, node: FixtureNode) => unknown
  readonly at: readonly number[] | undefined
}

export interface MeshFixtureOptions {
  /** How long finished records are retained while some replica has not received them. */
  readonly endedKeepMs?: number
  readonly seed?: string
  readonly replicas?: number
  /** Whether other nodes can open the store of a failed node. */
  readonly isAdoptable?: boolean
  readonly partitions?: 'available'
  readonly forgetAfterMs?: number
  readonly segmentChangesMax?: number
  readonly history?: Partial<typeof DEFAULT_OPTIONS.store.history>
  readonly engine?: Partial<typeof DEFAULT_OPTIONS>
  /** Whether nodes forward calls to the owner, as in production. Otherwise non-owners reject calls. */
  readonly routed?: boolean
  /** The indexes of nodes that use an in-memory store. */
  readonly inMemory?: readonly number[]
  /** Wraps each engine's store, for example to inject faults. */
  readonly through?: (store: Store) => Store
  readonly startMirror?: Engine['ports']['startMirror']
  /** Node names, by node index. */
  readonly names?: readonly string[]
}

export class FixtureNode {
  readonly #bed: MeshFixture
  readonly number: number
  readonly host: SimulatedHost
  disk: SimulatedDisk
  #process: SimulatedProcess | undefined
  #lives = 0
  engine!: Engine
  network!: SimulatedNetwork
  api!: Node
  isUp = false
  diskLatencyMs = 0.2

  constructor(bed: MeshFixture, number: number, host: SimulatedHost) {
    this.#bed = bed
    this.number = number
    this.host = host
    this.disk = this.#emptyDisk()
  }

  #emptyDisk(): SimulatedDisk {
    const { clock, seed } = this.#bed
    const random = new SeededRandom(`${seed} disk ${this.number} ${this.#lives}`)
    return new SimulatedDisk({ clock, random }, { latencyMs: () => this.diskLatencyMs })
  }

  wipe(): void {
    expect(this.isUp).toBe(false)
    this.disk = this.#emptyDisk()
  }

  /** Makes writes fail while `isFull` is true. */
  fillDisk(isFull: boolean): void {
    this.disk.full(isFull)
  }

  get store(): string {
    return this.engine.mesh?.status().stores.find(({ node }) => node === this.host.name)?.store ?? ''
  }

  start(mesh: Partial<MeshOptions>): Promise<void> {
    const { clock, seed, options } = this.#bed
    this.#lives++
    const process = new SimulatedProcess(clock, new Trace(clock, {}))
    this.#process = process
    const random = new SeededRandom(`${seed} node ${this.number} life ${this.#lives}`)
    const isInMemory = this.#bed.options.inMemory?.includes(this.number) === true
    const store = new ProcessStore(isInMemory ? new MemoryStore() : new SimulatedStore(this.disk), process)
    const network = new SimulatedNetwork(this.host, process, { self: this.host.name })
    this.network = network
    const { journal } = DEFAULT_OPTIONS.store
    const { segmentChangesMax = journal.segmentChangesMax, replicas = 3, isAdoptable } = options
    const { endedKeepMs = DEFAULT_OPTIONS.store.endedKeepMs } = options
    const name = options.names?.[this.number]
    this.engine = new Engine(
      {
        clock: process.clock,
        random,
        store: options.through?.(store) ?? store,
        network,
        Mesh,
        startMirror: options.startMirror,
      },
      {
        ...options.engine,
        name,
        store: {
          ...DEFAULT_OPTIONS.store,
          history: { ...DEFAULT_OPTIONS.store.history, ...options.history },
          ...{ endedKeepMs, ranges: RANGES, journal: { ...journal, segmentChangesMax } },
        },
        mesh: {
          ...DEFAULT_OPTIONS.mesh,
          replicas,
          isAdoptable,
          partitions: options.partitions,
          forgetAfterMs: options.forgetAfterMs,
          ...mesh,
        },
      },
    )
    this.engine.stopped.catch((error: unknown) => this.#bed.failures.push(error))
    this.engine.events.subscribe({
      read: event => {
        if (event.type === 'refused' && event.code === 'HISTORY_DIFFERS') this.#bed.failures.push(event)
      },
      wantsRuns: false,
    })
    this.isUp = true
    return store
      .open()
      .then(() => this.engine.start())
      .then(() => {
        this.api = this.#attach(
          process,
          random,
          `${name === undefined ? '' : `${name}/`}w${this.number}`,
          this.#bed.handlersOf(this),
        ).api
      })
  }

  /** Attaches an additional worker. Returns a function that disconnects it. */
  addWorker(name: string, handlers: Record<string, Handler>): () => void {
    const random = new SeededRandom(`${this.#bed.seed} worker ${name}`)
    return this.#attach(this.#process as SimulatedProcess, random, name, handlers).disconnect
  }

  #attach(
    process: SimulatedProcess,
    random: SeededRandom,
    worker: string,
    handlers: Record<string, Handler>,
  ): { api: Node; disconnect: () => void } {
    const frames = {
      clock: this.#bed.clock,
      random: { float: () => 0, bytes: (n: number) => new Uint8Array(n) },
    }
    const [theirs, ours] = channelPair(frames, process, process)
    this.engine.attach(theirs, { direct: this.#bed.options.routed !== true })
    const api = new LocalNode(
      {
        channel: ours,
        random,
        clock: process.clock,
        thread: { threadId: -1, once: () => undefined } as unknown as Thread,
        died: new Promise<never>(() => undefined),
      },
      {
        worker,
        profile: 'balanced',
        concurrency: 100,
        handlers,
      },
      { isAlone: this.#bed.options.routed !== true },
    ) as unknown as Node
    return { api, disconnect: () => ours.close() }
  }

  sleep(ms: number): Promise<void> {
    return new Promise(resolve => this.#process?.clock.setTimer(ms, resolve))
  }

  /** Suspends or resumes the process. */
  pause(isPaused: boolean): void {
    this.#process?.stop(isPaused)
  }

  crash(options: { powerCut?: boolean } = {}): void {
    this.isUp = false
    this.#process?.die(options.powerCut === true)
    this.disk.crash(options)
  }

  async stop(graceMs = 0): Promise<void> {
    await this.#bed.done(this.engine.stop(graceMs), 20_000 + graceMs)
    this.isUp = false
    this.#process?.die(false)
  }
}

export class MeshFixture {
  readonly clock = new VirtualClock({ wallMs: BEGAN_AT })
  readonly seed: string
  readonly options: MeshFixtureOptions
  readonly switch: SimulatedSwitch
  readonly nodes: FixtureNode[] = []
  readonly entered: Entered[] = []
  readonly failures: unknown[] = []
  readonly #handlers = new Map<string, BedHandler>()

  constructor(size: number, options: MeshFixtureOptions = {}) {
    this.options = options
    this.seed = options.seed ?? 'mesh'
    this.switch = new SimulatedSwitch(
      { clock: this.clock, random: new SeededRandom(`${this.seed} switch`) },
      {},
    )
    for (let i = 0; i < size; i++) this.add()
  }

  add(): FixtureNode {
    const number = this.nodes.length
    const node = new FixtureNode(this, number, this.switch.host(`n${number}`))
    this.nodes.push(node)
    return node
  }

  get now(): number {
    return this.clock.now() - BEGAN_AT
  }

  /** Registers a handler on all nodes, or only on those listed in `at`. */
  handle(name: string, act: BedHandler['act'] = () => undefined, at?: readonly number[]): void {
    this.#handlers.set(name, { act, at })
  }

  handlersOf(node: FixtureNode): Record<string, Handler> {
    const handlers: Record<string, Handler> = {}
    for (const [name, { act, at }] of this.#handlers) {
      if (at?.includes(node.number) === false) continue
      handlers[name] = run => {
        this.entered.push({
          node: node.number,
          task: run.taskId,
          at: this.now,
          scheduledAt: run.scheduledAt - BEGAN_AT,
          attempt: run.attempt,
          key: run.idempotencyKey,
        })
        return act(run, node)
      }
    }
    return handlers
  }

  /** Bootstraps the mesh and waits until each range has an owner. */
  async found(): Promise<void> {
    const join = this.nodes.map(({ host }) => host.address)
    for (const node of this.nodes) await this.done(node.start({ join, expect: this.nodes.length }), 5000)
    await this.settled()
  }

  async restart(node: FixtureNode): Promise<void> {
    await this.done(node.start({ join: this.nodes.map(({ host }) => host.address) }), 5000)
  }

  /** Waits until each range has exactly one owner, and that owner knows that it has all acknowledged changes. */
  async settled(limitMs = 60_000): Promise<void> {
    const isSettled = (): boolean => {
      for (let range = 0; range < RANGES; range++) if (this.actingFor(range).length !== 1) return false
      return this.up.every(node => (node.engine.mesh?.ranges.status().unsure ?? 0) === 0)
    }
    await this.clock.runUntil(() => isSettled() || this.failures.length > 0, limitMs)
    expect(this.failures).toEqual([])
    expect(isSettled(), 'each range has one owner').toBe(true)
  }

  get up(): FixtureNode[] {
    return this.nodes.filter(({ isUp }) => isUp)
  }

  /** Partitions these nodes from the others in both directions. */
  isolate(...nodes: FixtureNode[]): void {
    const others = this.nodes.filter(node => !nodes.includes(node))
    this.switch.partition(
      nodes.map(({ host }) => host),
      others.map(({ host }) => host),
    )
  }

  actingFor(range: number): FixtureNode[] {
    return this.up.filter(node => node.engine.mesh?.ranges.owners.owns(range) === true)
  }

  ownerOf(id: string): FixtureNode {
    const [owner] = this.actingFor(rangeOf(id, RANGES))
    expect(owner, `somebody acts for ${id}`).toBeDefined()
    return owner as FixtureNode
  }

  /** Tries the call on each node until one accepts it. */
  async call<T>(act: (node: Node) => Promise<T>, limitMs = 20_000): Promise<T> {
    const until = this.now + limitMs
    for (;;) {
      for (const { api } of this.up) {
        try {
          return await this.done(act(api), 10_000)
        } catch (error) {
          if (!isCarillonError(error, 'NOT_OWNER')) throw error
        }
      }
      expect(this.now, 'somebody takes the call').toBeLessThan(until)
      await this.advance(50)
    }
  }

  async advance(ms: number): Promise<void> {
    await this.clock.advanceBy(ms)
    expect(this.failures).toEqual([])
  }

  done<T>(promise: Promise<T>, limitMs = 5000): Promise<T> {
    return settledWithin(this.clock, promise, limitMs, () => ` (${this.failures.join()})`)
  }

  /** Returns the records of a range as text, by node index. */
  async recordsOf(range: number): Promise<Map<number, string>> {
    const texts = new Map<number, string>()
    for (const node of this.up) {
      const tasks = node.engine.mesh?.ranges
      if (tasks === undefined) continue
      const { isListed, records } = await this.done(tasks.inspect(range))
      if (isListed || records.size > 0) texts.set(node.number, [...records.values()].sort().join('\n'))
    }
    return texts
  }

  /** Asserts that each range has the expected number of replicas and that they are equal. */
  async expectConverged(replicas = this.options.replicas ?? 3): Promise<void> {
    for (let range = 0; range < RANGES; range++) {
      const texts = await this.recordsOf(range)
      expect(texts.size, `copies of range ${range}`).toBe(Math.min(replicas, this.up.length))
      expect(new Set(texts.values()).size, `range ${range} is equal on ${[...texts.keys()]}`).toBe(1)
    }
  }

  async stop(): Promise<void> {
    for (const node of this.up) await node.stop()
  }
}
