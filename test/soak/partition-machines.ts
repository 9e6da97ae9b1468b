/** Controls the node processes of the partition soak test: starts, queries and suspends them, and reads their disks. */

import type { ChildProcess } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, mkdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import type { TaskOptions } from '../../src/index.ts'
import type { MeshView } from '../../src/model/task/views.ts'
import { type Family, type Loss, Switch } from '../support/namespaces.ts'
import { listStore, type StoreListing } from '../support/store-listing.ts'
import type { Scenario } from './partition-scenarios.ts'

export type Planned = Pick<TaskOptions, 'at' | 'every' | 'start' | 'end' | 'misfire' | 'guarantee'> & {
  readonly id: string
}

/** Asks a node to schedule `task`, or to close if `isLast` is set. Otherwise, asks for its view of the mesh. */
export interface Request {
  readonly number: number
  readonly isLast?: true
  readonly task?: Pick<TaskOptions, 'id' | 'at' | 'every' | 'anchor' | 'start' | 'end' | 'guarantee'> & {
    readonly id: string
  }
}

export interface Answer {
  /** The request number. 0 announces that the node has started. */
  readonly number: number
  /** The error code, if the call was rejected. */
  readonly code?: string
  readonly mesh?: MeshView | undefined
}

const CHILD = fileURLToPath(new URL('./mesh-partitions-child.ts', import.meta.url))
/** Long enough for ten concurrent starts on a busy machine. */
const START_MS_MAX = 240_000
const END_MS_MAX = 60_000
/** A running node rejects a call within 5 to 15 s, but a suspended node never responds. */
const ASK_MS_MAX = 20_000

export class Machines {
  readonly story: string
  readonly #count: number
  readonly #founders: number
  readonly #dir: string
  readonly #network: string
  readonly #switch: Switch
  readonly #children: ChildProcess[] = []
  readonly #started = new Set<number>()
  readonly #waiting = new Map<number, (answer: Answer) => void>()
  #asked = 0
  #isOver = false

  constructor(dir: string, { machines, founders, network }: Scenario, family: Family) {
    this.#count = machines
    this.#founders = founders
    this.#network = network
    this.#dir = dir
    this.story = join(dir, 'story')
    mkdirSync(dir, { recursive: true })
    this.#switch = new Switch(family)
  }

  /** The indexes of the machines that have been started. */
  get all(): number[] {
    return [...this.#children.keys()]
  }

  /** Resolves when these nodes have started; they may still have to find each other. */
  async start(count: number): Promise<void> {
    const from = this.#children.length
    await Promise.all(Array.from({ length: count }, (_, i) => this.#start(from + i)))
  }

  /** Shuts a node down gracefully and restarts it after `awayMs`. */
  async restart(machine: number, awayMs: number): Promise<void> {
    const child = this.#children[machine] as ChildProcess
    child.removeAllListeners('exit')
    this.#started.delete(machine)
    const ended = once(child, 'exit')
    child.send({ number: ++this.#asked, isLast: true } satisfies Request)
    await within(END_MS_MAX, ended, `node ${machine} has not closed`)
    await new Promise(resolve => setTimeout(resolve, awayMs))
    await this.#start(machine)
  }

  async #start(machine: number): Promise<void> {
    // A joining node must not bootstrap its own mesh, however long it takes to reach the others.
    const founders = machine < this.#founders ? this.#founders : 0
    const others = Array.from({ length: this.#count }, (_, i) => i).filter(other => other !== machine)
    const addresses = [machine, ...others].map(each => this.#switch.address(each))
    const args = [this.#data(machine), this.story, `${machine}`, this.#network, `${founders}`, ...addresses]
    const starting = this.#switch.start(machine, CHILD, args)
    const child = starting.child
    this.#children[machine] = child
    await starting.placed
    child.once('exit', (code, signal) => {
      if (!this.#isOver) fail(`node ${machine} ended (${code ?? signal})`)
    })
    const started = Promise.withResolvers<void>()
    child.on('message', (answer: Answer) => {
      if (answer.number === 0) started.resolve()
      this.#waiting.get(answer.number)?.(answer)
    })
    await within(START_MS_MAX, started.promise, `node ${machine} has not started`)
    this.#started.add(machine)
  }

  /** Resolves with undefined if the node does not respond in time. */
  ask(machine: number, task?: Planned): Promise<Answer | undefined> {
    const number = ++this.#asked
    const { promise, resolve } = Promise.withResolvers<Answer | undefined>()
    const tooLate = setTimeout(() => resolve(undefined), ASK_MS_MAX)
    this.#waiting.set(number, resolve)
    const child = this.#children[machine]
    // Do not queue a call for a restarting node, because it would be executed late.
    if (child?.connected === true && this.#started.has(machine))
      child.send(task === undefined ? { number } : { number, task })
    else resolve(undefined)
    return promise.finally(() => {
      clearTimeout(tooLate)
      this.#waiting.delete(number)
    })
  }

  /** Replaces the loss rules. Returns the number of frames that the previous rules dropped. */
  lose(losses: readonly Loss[]): number {
    return this.#switch.lose(losses)
  }

  stop(machine: number): void {
    this.#children[machine]?.kill('SIGSTOP')
  }

  goOn(machine: number): void {
    this.#children[machine]?.kill('SIGCONT')
  }

  /** Returns a snapshot of all disks. The nodes are suspended while their data is copied. */
  async listings(): Promise<StoreListing[]> {
    const copy = join(this.#dir, 'copy')
    for (const machine of this.all) this.stop(machine)
    try {
      for (const machine of this.all)
        cpSync(join(this.#data(machine)), join(copy, `${machine}`), { recursive: true })
    } finally {
      for (const machine of this.all) this.goOn(machine)
    }
    const found: StoreListing[] = []
    for (const machine of this.all) found.push(await listStore(join(copy, `${machine}`)))
    rmSync(copy, { recursive: true, force: true })
    return found
  }

  kill(): void {
    this.#isOver = true
    for (const child of this.#children) child?.kill('SIGKILL')
  }

  #data(machine: number): string {
    return join(this.#dir, `${machine}`)
  }
}

/** Throws, so that a node's unexpected exit cannot go unnoticed. */
function fail(why: string): never {
  throw new Error(why)
}

async function within<T>(ms: number, promise: Promise<T>, why: string): Promise<T> {
  let timer: NodeJS.Timeout | undefined
  const tooLate = new Promise<never>((_, reject) => {
    timer = setTimeout(() => reject(new Error(`${why} within ${ms} ms`)), ms)
  })
  return Promise.race([promise, tooLate]).finally(() => clearTimeout(timer))
}
