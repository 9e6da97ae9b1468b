/** Starts and controls a mesh of child processes on loopback, for benchmarks. */

import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import type { QueueCounts } from '../src/model/task/controls/queues.ts'
import type { Guarantee } from '../src/model/task/policy/policy.ts'
import type { StatusView } from '../src/model/task/views.ts'
import { freePort } from '../test/support/free-port.ts'
import { builtProgram, packageEntry } from './built.ts'
import { freshDir, removeDir, sleep } from './measure.ts'
import type { LoadReport, Workload } from './scaling-load.ts'

export type Request =
  | {
      readonly do:
        | 'status'
        | 'handled'
        | 'late'
        | 'fires'
        | 'watch'
        | 'heard'
        | 'has-steps'
        | 'queues'
        | 'close'
    }
  | { readonly do: 'load'; readonly workload: Workload; readonly until: number }
  | { readonly do: 'load-report' }
  | { readonly do: 'backlog'; readonly count: number }
  | {
      readonly do: 'bulk'
      readonly count: number
      readonly guarantee?: Guarantee
      readonly name?: 'three' | 'forwarded' | 'result'
      readonly isLarge?: boolean
      /** Gives each task an ID, which every replica must look up. */
      readonly hasIds?: boolean
    }
  | {
      readonly do: 'callers'
      readonly count: number
      readonly parallel: number
      readonly guarantee?: Guarantee
    }
  | { readonly do: 'one-shots'; readonly count: number; readonly from: number; readonly overMs: number }
  | { readonly do: 'schedule'; readonly tasks: readonly object[] }

export interface Fire {
  readonly task: string
  /** Epoch ms. */
  readonly at: number
  readonly attempt: number
}

export interface Answer {
  readonly status?: StatusView
  readonly handled?: number
  /** CPU time since the process started. */
  readonly cpuUs?: number
  readonly rssBytes?: number
  readonly peakRssBytes?: number
  /** Open file descriptors on Linux. On other systems, the event loop's active resources. */
  readonly handles?: number
  /** Milliseconds. */
  readonly times?: readonly number[]
  readonly fires?: readonly Fire[]
  readonly counts?: QueueCounts & { readonly partial: boolean }
  readonly hasSteps?: boolean
  readonly load?: LoadReport
}

/** A `tuned` node has a high concurrency and the `local` network profile. */
export type NodeTuning = 'tuned' | 'default'

/** A folder for a CPU profile of each thread of each node. */
const PROFILE = process.env.BENCH_PROFILE
export const SOURCE = fileURLToPath(new URL('../src/index.ts', import.meta.url))
const CHILD = fileURLToPath(new URL('mesh-node.ts', import.meta.url))

export class MeshNode {
  readonly #isBuilt: boolean
  readonly #args: readonly string[]
  #child: ChildProcess | undefined
  #nextId = 1
  /** Pending requests by ID. ID 0 is the child's ready message. */
  readonly #asked = new Map<number, { resolve: (answer: Answer) => void; reject: (error: Error) => void }>()

  /**
   * `place` is a data directory or a database URL. An empty `address` makes the node standalone. `entry` is Carillon's
   * entry file, by default that of the built package.
   */
  constructor(
    place: string,
    address: string,
    peers: readonly string[],
    entry: string = packageEntry(),
    tuning: NodeTuning = 'tuned',
  ) {
    this.#isBuilt = !entry.endsWith('.ts')
    this.#args = [entry, tuning, place, address, ...peers]
  }

  get pid(): number {
    const pid = this.#child?.pid
    if (pid === undefined) throw new Error('the node does not run')
    return pid
  }

  async start(): Promise<void> {
    const execArgv = PROFILE === undefined ? [] : ['--cpu-prof', `--cpu-prof-dir=${PROFILE}`]
    const program = this.#isBuilt ? await builtProgram(CHILD) : CHILD
    const child = fork(program, this.#args, { serialization: 'advanced', execArgv })
    this.#child = child
    child.on('message', ({ id, error, ...answer }: Answer & { id: number; error?: string }) => {
      const asked = this.#asked.get(id)
      this.#asked.delete(id)
      if (error === undefined) asked?.resolve(answer)
      else asked?.reject(new Error(error))
    })
    child.once('exit', (code, signal) => {
      for (const { reject } of this.#asked.values()) reject(new Error(`a node has ended: ${code ?? signal}`))
      this.#asked.clear()
    })
    await new Promise<Answer>((resolve, reject) => this.#asked.set(0, { resolve, reject }))
  }

  async ask(request: Request): Promise<Answer> {
    const child = this.#child
    if (child === undefined) throw new Error('the node does not run')
    const id = this.#nextId++
    child.send({ ...request, id })
    return new Promise((resolve, reject) => this.#asked.set(id, { resolve, reject }))
  }

  async status(): Promise<StatusView> {
    return (await this.ask({ do: 'status' })).status as StatusView
  }

  /** Kills the process, or shuts it down gracefully if it must write a CPU profile. */
  async end(): Promise<void> {
    const child = this.#child
    if (PROFILE === undefined || child === undefined) return this.kill()
    this.#child = undefined
    child.send({ id: 0, do: 'close' })
    await once(child, 'message')
    child.disconnect()
    await once(child, 'exit')
  }

  async kill(): Promise<void> {
    const child = this.#child
    this.#child = undefined
    if (child === undefined) return
    child.kill('SIGKILL')
    await once(child, 'exit')
  }
}

function nodesAt(addresses: readonly string[], dir: string, entry?: string, tuning?: NodeTuning): MeshNode[] {
  return addresses.map(
    (address, i) => new MeshNode(join(dir, String(i)), address, addresses.toSpliced(i, 1), entry, tuning),
  )
}

export class BenchMesh {
  readonly #dir = freshDir()
  readonly nodes: readonly MeshNode[]

  private constructor(nodes: (dir: string) => readonly MeshNode[]) {
    this.nodes = nodes(this.#dir)
  }

  /** Starts a mesh whose nodes share one database. `listen` selects how they communicate. */
  static async over(store: string, listen: string, replicas = 3, size = 3): Promise<BenchMesh> {
    const mesh = new BenchMesh(() =>
      Array.from({ length: size }, () => new MeshNode(store, listen, [`${replicas}`])),
    )
    await Promise.all(mesh.nodes.map(node => node.start()))
    await mesh.settled(size)
    return mesh
  }

  /** One node without a network. */
  static async alone(entry?: string, store?: string): Promise<BenchMesh> {
    const mesh = new BenchMesh(dir => [new MeshNode(store ?? dir, '', [], entry)])
    await mesh.first.start()
    return mesh
  }

  static async start(size = 3, entry?: string, tuning?: NodeTuning): Promise<BenchMesh> {
    const addresses = await Promise.all(
      Array.from({ length: size }, async () => `127.0.0.1:${await freePort()}`),
    )
    const mesh = new BenchMesh(dir => nodesAt(addresses, dir, entry, tuning))
    await Promise.all(mesh.nodes.map(node => node.start()))
    await mesh.settled()
    return mesh
  }

  /** Starts a node at each address, after `fill` has created its data directory. */
  static async withData(
    addresses: readonly string[],
    entry: string,
    fill: (dataDir: string, i: number) => Promise<void>,
  ): Promise<BenchMesh> {
    const mesh = new BenchMesh(dir => nodesAt(addresses, dir, entry))
    for (const i of addresses.keys()) await fill(join(mesh.#dir, String(i)), i)
    await Promise.all(mesh.nodes.map(node => node.start()))
    await mesh.settled()
    return mesh
  }

  get first(): MeshNode {
    return this.nodes[0] as MeshNode
  }

  /** Resolves when all members are live and every range has an up-to-date owner. */
  async settled(size = 1): Promise<void> {
    for (;;) {
      const all = await this.statuses()
      const views = all.map(({ mesh }) => mesh)
      const owned = views.reduce((sum, mesh) => sum + (mesh?.ranges.owned ?? 0), 0)
      const isWhole = views.every(
        mesh =>
          mesh?.ranges.unsure === 0 &&
          mesh.stores.length >= size &&
          mesh.stores.every(({ state }) => state === 'live'),
      )
      if (isWhole && owned === views[0]?.ranges.of) return
      await sleep(50)
    }
  }

  /** Resolves when all nodes have joined and have copied their ranges. A node that starts slowly joins after the bootstrap. */
  async replicated(): Promise<void> {
    await this.settled(this.nodes.length)
    const isCopying = ({ mesh }: StatusView): boolean =>
      mesh?.ranges.copying !== 0 || mesh.ranges.belowReplicas > 0
    while ((await this.statuses()).some(isCopying)) await sleep(500)
  }

  /** Returns the status and resource use of each process. */
  all(): Promise<Answer[]> {
    return Promise.all(this.nodes.map(node => node.ask({ do: 'status' })))
  }

  statuses(): Promise<StatusView[]> {
    return Promise.all(this.nodes.map(node => node.status()))
  }

  async completed(): Promise<number> {
    return (await this.statuses()).reduce((sum, { counters }) => sum + counters.completed, 0)
  }

  /**
   * Returns a function that waits until `count` further runs have completed. It polls `status()` only after their
   * handlers have returned, because that call queries every node and would slow down the measured work.
   */
  async expect(count: number): Promise<() => Promise<void>> {
    const [handled, completed] = await Promise.all([this.#handled(), this.completed()])
    return async () => {
      while ((await this.#handled()) < handled + count) await sleep(5)
      while ((await this.completed()) < completed + count) await sleep(2)
    }
  }

  async #handled(): Promise<number> {
    const all = await Promise.all(this.nodes.map(node => node.ask({ do: 'handled' })))
    return all.reduce((sum, { handled = 0 }) => sum + handled, 0)
  }

  /** Returns the total CPU time of all processes, and the current memory use of each. */
  async use(): Promise<{ cpuUs: number; rssBytes: number[] }> {
    const all = await Promise.all(this.nodes.map(node => node.ask({ do: 'status' })))
    return {
      cpuUs: all.reduce((sum, { cpuUs = 0 }) => sum + cpuUs, 0),
      rssBytes: all.map(({ rssBytes = 0 }) => rssBytes),
    }
  }

  async stop(): Promise<void> {
    for (const node of this.nodes) await node.end()
    removeDir(this.#dir)
  }
}
