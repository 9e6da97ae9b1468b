/**
 * The workers of a dispatcher, and whose turn it is. Local ones are this engine's own; a remote one is another engine, which
 * has its own workers run what it gets. A remote worker is asked only where no local one has room.
 */

import { type HandlerLimit, strictest } from '../../model/task/limits.ts'
import { handlerOf, processIn } from '../../model/task/policy-text.ts'
import type { ProcessView } from '../../model/task/views.ts'
import type { Seat } from '../../model/wire/roll-call.ts'
import type { DueRun } from './due-run.ts'
import type { Credit, WorkerConnection } from './worker-connection.ts'

/** A handler at local workers. */
export interface LocalLoad {
  /** How much they take of it together. */
  window: number
  /** How much of that is taken. */
  used: number
  /** The greatest that a worker has (Credit). */
  version: number
  number: number
}

export class Workers<R extends DueRun> {
  readonly #inFlightBytesMax: number
  readonly #local: Array<WorkerConnection<R>> = []
  readonly #remote: Array<WorkerConnection<R>> = []
  /** In each of these lists, whose turn it is. */
  #nextLocal = 0
  #nextRemote = 0

  constructor(inFlightBytesMax: number) {
    this.#inFlightBytesMax = inFlightBytesMax
  }

  *[Symbol.iterator](): IterableIterator<WorkerConnection<R>> {
    yield* this.#local
    yield* this.#remote
  }

  add(worker: WorkerConnection<R>): void {
    this.#listOf(worker).push(worker)
  }

  remove(worker: WorkerConnection<R>): void {
    const list = this.#listOf(worker)
    list.splice(list.indexOf(worker), 1)
  }

  /** The worker that has the attempt of this handle. */
  holderOf(handle: number): WorkerConnection<R> | undefined {
    const holds = ({ attempts }: WorkerConnection<R>): boolean => attempts.has(handle)
    return this.#local.find(holds) ?? this.#remote.find(holds)
  }

  /** Clients whose gateway this engine is, or was a moment ago. */
  localSeats(): Seat[] {
    return this.#local.flatMap(({ seats }) => seats)
  }

  /** The latest session of one of them. */
  sessionOf(client: string): WorkerConnection<R> | undefined {
    return this.#local.findLast(({ seats }) => seats[0]?.worker === client)
  }

  /** True if a worker has this handler. */
  run(name: string): boolean {
    return this.runsLocally(name) || this.#remote.some(worker => worker.runs(name))
  }

  /** Another node has workers of its own for the handler. */
  runsAt(node: string, name: string): boolean {
    return this.#remote.some(worker => worker.node === node && worker.runs(name))
  }

  runsLocally(name: string): boolean {
    return this.#local.some(worker => worker.runs(name))
  }

  /** Credit of a local worker that takes a run of this handler; workers take turns. */
  localCredit(name: string): Credit<R> | undefined {
    const at = this.#taker(this.#local, this.#nextLocal, name)
    if (at === undefined) return undefined
    this.#nextLocal = at + 1
    return this.#local[at]?.credits.get(name)
  }

  /** The same of a remote one. */
  remoteCredit(name: string): Credit<R> | undefined {
    const at = this.#taker(this.#remote, this.#nextRemote, name)
    if (at === undefined) return undefined
    this.#nextRemote = at + 1
    return this.#remote[at]?.credits.get(name)
  }

  /** Credit of a worker whose handler has that version, or a later one; one of this engine first. */
  creditOfVersion(name: string, version: number): Credit<R> | undefined {
    const workers = [...this].filter(({ credits }) => (credits.get(name)?.version ?? 0) >= version)
    return workers[this.#taker(workers, 0, name) ?? -1]?.credits.get(name)
  }

  /** How many more attempts all workers take, all handlers together. */
  get room(): number {
    return roomOf(this.#local) + roomOf(this.#remote)
  }

  get localRoom(): number {
    return roomOf(this.#local)
  }

  /** Handlers that a worker has, in the order of their names. */
  handlerNames(): string[] {
    const names = new Set<string>()
    for (const worker of this)
      for (const name of worker.credits.keys())
        if (processIn(name) === undefined && worker.runs(name)) names.add(name)
    return [...names].sort()
  }

  /** What broadcasts reach at each process that has a worker here, by its label. */
  processes(): ProcessView[] {
    const processes = new Map<string, Set<string>>()
    for (const worker of this.#local) {
      const names = [...worker.credits.keys()].filter(name => worker.runs(name))
      const reached = new Set(names.filter(name => processIn(name) !== undefined).map(handlerOf))
      const label = names.map(processIn).find(each => each !== undefined)
      if (label === undefined) continue
      const handlers = processes.get(label) ?? new Set()
      for (const name of names)
        if (processIn(name) === undefined && reached.has(handlerOf(name))) handlers.add(name)
      processes.set(label, handlers)
    }
    return [...processes].map(([label, handlers]) => ({ label, handlers: [...handlers].sort() }))
  }

  /** The name of the only local worker process; undefined: there is none, or there are several. */
  get localWorker(): string | undefined {
    const names = this.#local.flatMap(({ worker }) => (worker === '' ? [] : [worker]))
    return names.length === 1 ? names[0] : undefined
  }

  /** The handlers that local workers run. */
  localLoads(): Map<string, LocalLoad> {
    const loads = new Map<string, LocalLoad>()
    for (const worker of this.#local) {
      for (const [name, credit] of worker.credits) {
        if (!worker.runs(name)) continue
        const load = loads.get(name) ?? { window: 0, used: 0, version: 1, number: 1 }
        load.version = Math.max(load.version, credit.version)
        load.number = Math.max(load.number, credit.number)
        load.window += credit.window
        // A worker that has more than its window, as it lowered that, does not take from the windows of others.
        load.used += Math.min(credit.taken.used, credit.window)
        loads.set(name, load)
      }
    }
    return loads
  }

  /** The strictest limit of a handler that a worker states. */
  limitOf(name: string): HandlerLimit | undefined {
    return strictest([...this].flatMap(({ credits }) => credits.get(name)?.limit ?? []))
  }

  /** What local workers state, by handler. */
  localLimits(): Map<string, HandlerLimit> {
    const limits = new Map<string, HandlerLimit>()
    for (const { credits } of this.#local)
      for (const [name, { limit }] of credits) {
        const all = strictest([limits.get(name), limit].flatMap(each => each ?? []))
        if (all !== undefined) limits.set(name, all)
      }
    return limits
  }

  #listOf({ isRemote }: WorkerConnection<R>): Array<WorkerConnection<R>> {
    return isRemote ? this.#remote : this.#local
  }

  /** The index of the first worker, from the one whose turn it is, that takes a run of this handler. */
  #taker(workers: ReadonlyArray<WorkerConnection<R>>, turn: number, name: string): number | undefined {
    let at = turn
    for (let left = workers.length; left > 0; left--, at++) {
      if (at >= workers.length) at = 0
      const worker = workers[at] as WorkerConnection<R>
      const credit = worker.credits.get(name)
      if (credit === undefined || credit.taken.used >= credit.window || worker.room <= 0) continue
      if (worker.inFlightBytes < this.#inFlightBytesMax) return at
    }
    return undefined
  }
}

function roomOf(workers: ReadonlyArray<WorkerConnection<DueRun>>): number {
  let room = 0
  for (const worker of workers) room += Math.max(0, worker.room)
  return room
}
