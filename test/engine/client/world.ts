/**
 * Simulates runs on clients with production engines, proxies and workers in virtual time. Seeded faults occur one at a
 * time. The simulation only records observations for the invariant checker.
 */

import type { Worker as Thread } from 'node:worker_threads'
import { channelPair } from '../../../sim/channel.ts'
import type { SimulatedHost } from '../../../sim/network/host.ts'
import { SimulatedNetwork } from '../../../sim/network.ts'
import { SimulatedProcess } from '../../../sim/process.ts'
import { below, pickOf, SeededRandom } from '../../../sim/seeded-random.ts'
import { Trace } from '../../../sim/trace.ts'
import type { Run } from '../../../src/api/handlers/run.ts'
import { LocalClient } from '../../../src/api/local-client.ts'
import type { Client, Handlers } from '../../../src/api/types.ts'
import { ClientProxy } from '../../../src/engine/client/proxy.ts'
import { DEFAULT_CLIENT_OPTIONS } from '../../../src/engine/config.ts'
import { parseHandlerLimit } from '../../../src/model/task/controls/limits.ts'
import type { Guarantee } from '../../../src/model/task/policy/policy.ts'
import { type FixtureNode, MeshFixture } from '../mesh/fixture.ts'

export const LIMIT = 2
export const STEPS = 4
export const LINES = 3
const NEVER = Number.POSITIVE_INFINITY

/**
 * The topologies. `copies` is three nodes with three replicas, `once` is three nodes that share a database, and `lone`
 * is one node.
 */
export const SHAPES = ['copies', 'once', 'lone'] as const
export type Shape = (typeof SHAPES)[number]

/** Faults after which a client reconnects in time to keep its runs. */
export const NODE_FAULTS = ['close', 'kill', 'power-cut', 'cut'] as const
/** Faults that make a client lose its runs. */
export const CLIENT_FAULTS = ['client-killed', 'client-cut-off'] as const
export type Fault = (typeof NODE_FAULTS | typeof CLIENT_FAULTS)[number]

export interface Planned {
  readonly id: string
  readonly name: 'work' | 'limited' | 'stepped'
  readonly guarantee: Guarantee
  readonly ms: number
  /** The time at which `cancel` returned true. */
  cancelledAt: number
}

/** An invocation of a handler or step. */
export interface Entry {
  readonly task: string
  /** The step index, or undefined for a whole handler. */
  readonly step?: number
  readonly client: WorldClient
  readonly attempt: number
  readonly at: number
  endedAt: number
  abortedAt: number
  reason: string
}

export interface Struck {
  readonly fault: Fault
  readonly client: WorldClient | undefined
  readonly from: number
  until: number
}

export class WorldClient {
  readonly name: string
  readonly host: SimulatedHost
  readonly process: SimulatedProcess
  proxy!: ClientProxy
  api!: Client

  constructor(bed: MeshFixture, name: string) {
    this.name = name
    this.host = bed.switch.host(name)
    this.process = new SimulatedProcess(bed.clock, new Trace(bed.clock, {}))
  }

  async open(bed: MeshFixture, handlers: Handlers): Promise<void> {
    const { name, process } = this
    const { clock } = process
    const random = new SeededRandom(`${bed.seed} ${name}`)
    const network = new SimulatedNetwork(this.host, process, { self: name, listens: false })
    const join = bed.nodes.map(({ host }) => host.address)
    this.proxy = new ClientProxy({ clock, random, network }, DEFAULT_CLIENT_OPTIONS, join)
    await bed.done(this.proxy.start(10_000), 11_000)
    const [theirs, ours] = channelPair({ clock: bed.clock, random, latencyMs: () => 0 }, process, process)
    this.proxy.attach(theirs)
    const thread = { threadId: -1, once: () => undefined } as unknown as Thread
    const limits = new Map([['limited', parseHandlerLimit([{ concurrency: LIMIT }])]])
    this.api = new LocalClient(
      { channel: ours, random, clock, thread, died: new Promise<never>(() => undefined) },
      { worker: name, profile: 'balanced', concurrency: 100, limits, handlers },
    ) as unknown as Client
  }

  sleep(ms: number, signal?: AbortSignal): Promise<void> {
    return new Promise((resolve, reject) => {
      if (signal?.aborted === true) return reject(signal.reason)
      this.process.clock.setTimer(ms, resolve)
      signal?.addEventListener('abort', () => reject(signal.reason))
    })
  }
}

export class ClientWorld {
  readonly bed: MeshFixture
  readonly shape: Shape
  readonly clients: WorldClient[] = []
  readonly tasks: Planned[] = []
  readonly entries: Entry[] = []
  /** Tasks whose follow-up has run. */
  readonly followed = new Set<string>()
  readonly struck: Struck[] = []
  readonly #random: SeededRandom
  /** The client that makes API calls. It has no handlers and suffers no faults. */
  user!: WorldClient
  /** Counts handler starts and ends. */
  #events = 0

  constructor(seed: number, shape: Shape) {
    this.shape = shape
    this.#random = new SeededRandom(`client world ${seed}`)
    const once = shape === 'once' ? { replicas: 1, isAdoptable: true } : {}
    this.bed = new MeshFixture(shape === 'lone' ? 1 : 3, { seed: `${seed}`, routed: true, ...once })
  }

  async start(clients = 2): Promise<void> {
    const { bed } = this
    const [first, ...others] = bed.nodes as [FixtureNode, ...FixtureNode[]]
    await bed.done(first.start({}))
    for (const each of others) await bed.done(each.start({ join: [first.host.address] }))
    await bed.advance(5000)
    await bed.settled()
    this.user = new WorldClient(bed, 'user')
    await this.user.open(bed, {})
    for (let i = 0; i < clients; i++) await this.addClient()
  }

  async addClient(): Promise<WorldClient> {
    const client = new WorldClient(this.bed, `c${this.clients.length}`)
    this.clients.push(client)
    await client.open(this.bed, this.#handlers(client))
    return client
  }

  gatewayOf({ proxy }: WorldClient): FixtureNode | undefined {
    return this.bed.nodes.find(({ host }) => host.name === proxy.gateway)
  }

  /** Generates load, injects `count` faults and waits for all runs to finish. */
  async play(faults: readonly Fault[], count: number): Promise<void> {
    const { bed } = this
    let isOver = false
    const next = (): void => {
      if (isOver) return
      this.#scheduleSome()
      bed.clock.setTimer(this.#random.float() * 1500, next)
    }
    next()
    for (let i = 0; i < count; i++) {
      await bed.advance(3000 + this.#random.float() * 5000)
      // Aim the fault at a start or an outcome in transit.
      const events = this.#events
      await bed.clock.runUntil(() => this.#events > events, 5000)
      await bed.advance(pickOf(this.#random, [0, 0, 0.3, 1, 3, 100]))
      await this.strike(pickOf(this.#random, faults))
    }
    isOver = true
    await this.rest()
  }

  /** Waits until no handler has started or ended for longer than the longest run. */
  async rest(): Promise<void> {
    for (let events = -1; events !== this.#events; ) {
      events = this.#events
      await this.bed.advance(60_000)
    }
  }

  #scheduleSome(): void {
    const random = this.#random
    const name = pickOf(random, ['work', 'work', 'work', 'stepped', 'stepped', 'limited'] as const)
    const guarantee = pickOf(random, [
      'at-least-once',
      'at-least-once',
      'at-most-once',
      'exactly-once',
    ] as const)
    const ms = pickOf(random, name === 'limited' ? [3000, 12_000] : [0, 2, 300, 4000, 45_000])
    const task = this.schedule({ name, guarantee, ms })
    if (random.float() < 0.15) this.bed.clock.setTimer(500 + random.float() * ms, () => this.cancel(task))
  }

  schedule(planned: Pick<Planned, 'name' | 'guarantee' | 'ms'>): Planned {
    const task = { ...planned, id: `t${this.tasks.length}`, cancelledAt: NEVER }
    const { id, name, guarantee, ms } = task
    this.tasks.push(task)
    // Scheduling can fail while a node is down. The checker ignores such tasks.
    this.user.api.schedule({ id, name, guarantee, payload: ms }).catch(() => undefined)
    return task
  }

  cancel(task: Planned): void {
    this.user.api.cancel(task.id).then(
      isCancelled => {
        if (isCancelled) task.cancelledAt = this.bed.now
      },
      () => undefined,
    )
  }

  /** Injects a fault at node `at`, or at a random node by default. */
  async strike(fault: Fault, at?: FixtureNode): Promise<void> {
    const { bed } = this
    const random = this.#random
    const client = pickOf(
      random,
      this.clients.filter(({ process }) => !process.isDead),
    )
    const node = at ?? pickOf(random, bed.nodes)
    const struck: Struck = {
      fault,
      client: fault.startsWith('client') ? client : undefined,
      from: bed.now,
      until: NEVER,
    }
    this.struck.push(struck)
    if (fault === 'client-killed') {
      client.process.die(random.float() < 0.5)
      await this.addClient()
    } else if (fault === 'client-cut-off') await this.#cut(client, bed.nodes, 40_000)
    else if (fault === 'cut') {
      // With one node, the partition must end before that node gives up on the client.
      const gateway = this.gatewayOf(client) ?? node
      await this.#cut(client, [gateway], this.shape === 'lone' ? 8000 : 20_000)
    } else {
      if (fault === 'close') await node.stop(pickOf(random, [0, 2000, 10_000]))
      else node.crash({ powerCut: fault === 'power-cut' })
      // Without replicas, the node must return before clients abort their attempts.
      await bed.advance(below(random, this.shape === 'copies' ? 30_000 : 4000))
      await bed.restart(node)
      await bed.advance(2000)
    }
    await bed.settled()
    await bed.advance(8000)
    struck.until = bed.now
  }

  async #cut({ host }: WorldClient, nodes: readonly FixtureNode[], ms: number): Promise<void> {
    const heal = this.bed.switch.partition(
      [host],
      nodes.map(node => node.host),
    )
    await this.bed.advance(ms)
    heal()
  }

  #handlers(client: WorldClient): Handlers {
    const noted = async <T>(
      run: Run<number>,
      step: number | undefined,
      act: () => Promise<T>,
    ): Promise<T> => {
      const { taskId: task, attempt, signal } = run
      const entry: Entry = {
        task,
        client,
        attempt,
        at: this.bed.now,
        endedAt: NEVER,
        abortedAt: NEVER,
        reason: '',
        ...(step !== undefined && { step }),
      }
      this.entries.push(entry)
      this.#events++
      signal.addEventListener('abort', () =>
        Object.assign(entry, { abortedAt: this.bed.now, reason: signal.reason.message }),
      )
      try {
        return await act()
      } finally {
        entry.endedAt = this.bed.now
        this.#events++
      }
    }
    const work = (run: Run<number>): Promise<string> =>
      noted(run, undefined, async () => {
        for (let line = 0; line < LINES; line++) {
          run.log(`line ${line}`)
          if (run.payload > 0) await client.sleep(run.payload / LINES, run.signal)
        }
        run.schedule({ name: 'after', payload: run.taskId })
        return client.name
      })
    const stepped = async (run: Run<number>): Promise<string> => {
      for (let step = 0; step < STEPS; step++) {
        await run.step(`step ${step}`, () =>
          noted(run, step, () => client.sleep(run.payload / STEPS, run.signal)),
        )
        // The sleep suspends the handler, which is then replayed as the same attempt.
        if (step === 1) await run.sleep(2000)
      }
      return client.name
    }
    return {
      work,
      limited: work,
      stepped,
      after: (run: Run<string>) => void this.followed.add(run.payload),
    } as Handlers
  }
}
