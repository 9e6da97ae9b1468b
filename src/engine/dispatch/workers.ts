/**
 * Tracks a dispatcher's workers and selects among them round-robin. Local workers are attached to this engine. A remote
 * worker is another engine, and is used only if no local worker has capacity.
 */

import type { CommandPayload } from '../../model/task/allowed-commands.ts'
import { type HandlerLimit, strictestLimit } from '../../model/task/controls/limits.ts'
import { isFanOutQueue } from '../../model/task/hosts/fan-out.ts'
import { hostLabel, isHostQueue, matchingHost } from '../../model/task/hosts/hosts.ts'
import { type HandlerDefaults, mergeDefaults } from '../../model/task/policy/handler-defaults.ts'
import { handlerOf, labelIn, processLabelIn, queueNameOf } from '../../model/task/policy/policy-text.ts'
import { isBroadcastCallHandler, isBulkHandler } from '../../model/task/record-kind.ts'
import { commandOf, parsedPayload } from '../../model/task/task-label.ts'
import type { ProcessView } from '../../model/task/views.ts'
import type { ClientRegistration } from '../../model/wire/attempt-reconciliation.ts'
import {
  type AnnouncedAllowlists,
  announceAllowlists,
  COMMAND_HANDLER,
  isCommandQueue,
} from '../../model/wire/command-allowlist.ts'
import type { RunCostAnswer, RunCostQuery } from '../../model/wire/run-costs.ts'
import type { DueRun } from './due-run.ts'
import type { HandlerCredit, WorkerConnection } from './worker-connection.ts'

/** One handler's load, summed over the local workers. */
export interface LocalLoad {
  /** The combined capacity, in runs. */
  window: number
  /** The capacity in use. */
  used: number
  /** The highest `version` and `number` on any local worker. See `HandlerCredit`. */
  version: number
  number: number
  defaults?: HandlerDefaults | undefined
  hasSteps?: true
}

export class Workers<R extends DueRun> {
  readonly #inFlightBytesMax: number
  readonly #local: Array<WorkerConnection<R>> = []
  readonly #remote: Array<WorkerConnection<R>> = []
  /** The round-robin positions in the two lists. */
  #nextLocal = 0
  #nextRemote = 0
  #unreachableNodes: ReadonlySet<string> = new Set()

  /** The application thread in the engine's own process, which gets a run out of turn if `shouldKeep` says so. */
  #hosted: WorkerConnection<R>[] = []
  shouldKeep: (() => boolean) | undefined

  constructor(inFlightBytesMax: number) {
    this.#inFlightBytesMax = inFlightBytesMax
  }

  /** The connection of an unreachable node can stay open for seconds. A run that was sent there would be lost. */
  setUnreachable(nodes: readonly string[]): void {
    this.#unreachableNodes = new Set(nodes)
  }

  *[Symbol.iterator](): IterableIterator<WorkerConnection<R>> {
    yield* this.#local
    yield* this.#remote
  }

  add(worker: WorkerConnection<R>): void {
    this.#listOf(worker).push(worker)
  }

  /** Call this after each hello. */
  identify(worker: WorkerConnection<R>): void {
    const [own] = worker.registrations
    if (worker.isClient && own?.isHosted === true && own.worker === worker.worker) this.#hosted = [worker]
  }

  remove(worker: WorkerConnection<R>): void {
    const list = this.#listOf(worker)
    list.splice(list.indexOf(worker), 1)
  }

  /** Returns the runs that workers currently hold. */
  runningRuns(): R[] {
    const runs: R[] = []
    for (const { attempts } of this) {
      for (const { run, endedLabel } of attempts.values()) if (endedLabel === undefined) runs.push(run)
    }
    return runs
  }

  /** Counts the attempts that outlive this engine, on clients and on other nodes. `isCounted` selects among them. */
  countKeptAttempts(
    isCounted: (registration: ClientRegistration, via: WorkerConnection<R>) => boolean = () => true,
  ): number {
    let count = 0
    for (const worker of this) {
      if (worker.registrations.length === 0) continue
      for (const attempt of worker.attempts.values()) {
        const registration = attempt.endedLabel === undefined ? worker.registrationOf(attempt) : undefined
        if (registration !== undefined && isCounted(registration, worker)) count++
      }
    }
    return count
  }

  /** The number of attempts that local workers hold or are about to receive. */
  get localAttemptCount(): number {
    let count = 0
    for (const { isRemote, attemptCount } of this) if (!isRemote) count += attemptCount
    return count
  }

  /** Returns the worker that holds the attempt with this handle. */
  holderOf(handle: number): WorkerConnection<R> | undefined {
    const holds = ({ attempts }: WorkerConnection<R>): boolean => attempts.has(handle)
    return this.#local.find(holds) ?? this.#remote.find(holds)
  }

  /**
   * Returns the registrations of the clients that use this engine as their gateway, including those that just
   * disconnected.
   */
  localRegistrations(): ClientRegistration[] {
    return this.#local.flatMap(({ registrations }) => registrations)
  }

  /** Returns the most recent session of a local client. */
  sessionOf(client: string): WorkerConnection<R> | undefined {
    return this.#local.findLast(({ registrations }) => registrations[0]?.worker === client)
  }

  /** Returns true if any worker has this handler. */
  hasHandler(name: string): boolean {
    return this.hasLocalHandler(name) || this.#remote.some(worker => worker.hasHandler(name))
  }

  hasReachableRemoteHandler(name: string): boolean {
    return this.#remote.some(worker => worker.hasHandler(name) && !this.#unreachableNodes.has(worker.node))
  }

  /** Returns true if the given node has its own workers for the handler. */
  hasHandlerOn(node: string, name: string): boolean {
    return this.#remote.some(worker => worker.node === node && worker.hasHandler(name))
  }

  hasLocalHandler(name: string): boolean {
    return this.#local.some(worker => worker.hasHandler(name))
  }

  /** Returns true if a local worker that is no client has the handler. */
  hasOwnHandler(name: string): boolean {
    return this.#local.some(worker => !worker.isClient && worker.hasHandler(name))
  }

  /** Returns false if the node is unreachable, or if its open link shows that it keeps no forwarded attempts. */
  mayKeepAttempts(node: string): boolean {
    if (this.#unreachableNodes.has(node)) return false
    const latest = this.#remote.findLast(worker => worker.node === node && worker.isOpen && worker.hasHello)
    return latest === undefined || latest.registrations.some(each => each.node === node)
  }

  /** Returns the credit of the next local worker that can accept a run of this handler. */
  localCredit(name: string): HandlerCredit<R> | undefined {
    if (
      this.shouldKeep !== undefined &&
      this.#findAvailable(this.#hosted, 0, name) === 0 &&
      this.shouldKeep()
    )
      return this.#hosted[0]?.credits.get(name)
    const at = this.#findAvailable(this.#local, this.#nextLocal, name)
    if (at === undefined) return undefined
    this.#nextLocal = at + 1
    return this.#local[at]?.credits.get(name)
  }

  /** Returns the credit of the next remote worker that can accept a run of this handler. */
  remoteCredit(name: string): HandlerCredit<R> | undefined {
    const at = this.#findAvailable(this.#remote, this.#nextRemote, name)
    if (at === undefined) return undefined
    this.#nextRemote = at + 1
    return this.#remote[at]?.credits.get(name)
  }

  /** Returns the credit of a free worker with at least this handler version. Prefers local workers. */
  creditOfVersion(name: string, version: number): HandlerCredit<R> | undefined {
    const workers = [...this].filter(({ credits }) => (credits.get(name)?.version ?? 0) >= version)
    return this.creditAmong(workers, name)
  }

  /** Returns the workers that have the run's handler, local workers first. A forwarded run needs a local worker. */
  serving({ name, isForwarded }: R): Array<WorkerConnection<R>> {
    return (isForwarded ? this.#local : [...this]).filter(worker => worker.hasHandler(name))
  }

  /** Returns the workers that allow the run's shell command, local workers first. Undefined means that any worker will do. */
  allowing(run: R): Array<WorkerConnection<R>> | undefined {
    const { name, input } = run
    if (!isCommandQueue(name)) return undefined
    const serving = this.serving(run)
    if (serving.every(worker => worker.allowlistOf(name) === undefined)) return undefined
    const payload = input?.payload && parsedPayload(input.payload)
    // The handler reports an invalid payload.
    if (commandOf(payload) === '') return undefined
    const allowing = serving.filter(
      worker => worker.allowlistOf(name)?.allows(payload as CommandPayload) !== false,
    )
    // A run for one host fails there. Waiting would block the report of a task that runs on all hosts.
    return allowing.length === 0 && isHostQueue(name) ? undefined : allowing
  }

  /** Returns the credit of the first of these workers that can accept a run of this handler. */
  creditAmong(workers: ReadonlyArray<WorkerConnection<R>>, name: string): HandlerCredit<R> | undefined {
    return workers[this.#findAvailable(workers, 0, name) ?? -1]?.credits.get(name)
  }

  /** Returns the shell commands that the local workers allow, or undefined if none of those workers has an allowlist. */
  localAllowlists(): AnnouncedAllowlists | undefined {
    if (this.#local.every(worker => worker.allowlistOf(COMMAND_HANDLER) === undefined)) return undefined
    const byQueue = new Map<string, Array<string | undefined>>()
    for (const worker of this.#local)
      for (const queue of worker.credits.keys())
        if (isCommandQueue(queue) && worker.hasHandler(queue))
          byQueue.set(queue, [...(byQueue.get(queue) ?? []), worker.allowlistOf(queue)?.encoded])
    return announceAllowlists(byQueue)
  }

  /** How many more attempts the workers can accept in total. */
  get freeCapacity(): number {
    return freeCapacityOf(this.#local) + freeCapacityOf(this.#remote)
  }

  get localFreeCapacity(): number {
    return freeCapacityOf(this.#local)
  }

  /** Returns the sorted names of the handlers that any worker has. */
  handlerNames(): string[] {
    const names = new Set<string>()
    for (const worker of this)
      for (const name of worker.credits.keys())
        if (worker.hasHandler(name) && !isAutomaticQueue(worker, name)) names.add(name)
    return [...names].sort()
  }

  /** Returns the sorted names of the reachable hosts that have the handler and the label. */
  hosts(handler: string, label: string | undefined): string[] {
    const hosts = new Set<string>()
    for (const worker of this) {
      if (worker.isRemote && this.#unreachableNodes.has(worker.node)) continue
      for (const queue of worker.credits.keys()) {
        const host = handlerOf(queue) === handler ? matchingHost(labelIn(queue), label) : undefined
        if (host !== undefined && worker.hasHandler(queue)) hosts.add(host)
      }
    }
    return [...hosts].sort()
  }

  /** Returns the pairs of a task and a reachable host whose crontab has that task's line. */
  crontabHosts(tasks: readonly string[]): Array<[task: string, host: string]> {
    return [...this]
      .filter(worker => !(worker.isRemote && this.#unreachableNodes.has(worker.node)))
      .flatMap(worker => worker.allowlistOf(COMMAND_HANDLER)?.hostsOf(tasks) ?? [])
  }

  /** True if a reachable worker has the handler and the label, but belongs to no host. */
  hasUnnamed(handler: string, label: string | undefined): boolean {
    const isOfHost = (queue: string): boolean => handlerOf(queue) === handler && isHostQueue(queue)
    return [...this].some(
      worker =>
        !(worker.isRemote && this.#unreachableNodes.has(worker.node)) &&
        worker.hasHandler(queueNameOf(handler, label)) &&
        ![...worker.credits.keys()].some(queue => isOfHost(queue) && worker.hasHandler(queue)),
    )
  }

  /** True if the other node has announced its handlers on an open link. */
  hasHelloFrom(node: string): boolean {
    return this.#remote.some(worker => worker.node === node && worker.isOpen && worker.hasHello)
  }

  /** Lists each local worker process by label, with the handlers that a broadcast reaches there. */
  processes(): ProcessView[] {
    const processes = new Map<string, Set<string>>()
    for (const worker of this.#local) {
      const names = [...worker.credits.keys()].filter(name => worker.hasHandler(name))
      const reached = new Set(names.filter(name => processLabelIn(name) !== undefined).map(handlerOf))
      const label = names.map(processLabelIn).find(each => each !== undefined)
      if (label === undefined) continue
      const handlers = processes.get(label) ?? new Set()
      for (const name of names)
        if (processLabelIn(name) === undefined && !isHostQueue(name) && reached.has(handlerOf(name)))
          handlers.add(name)
      processes.set(label, handlers)
    }
    return [...processes].map(([label, handlers]) => ({ label, handlers: [...handlers].sort() }))
  }

  /** The name of the local worker process, or undefined unless there is exactly one. */
  get localWorker(): string | undefined {
    const names = this.#local.flatMap(({ worker }) => (worker === '' ? [] : [worker]))
    return names.length === 1 ? names[0] : undefined
  }

  /** Returns the load of each handler that a local worker has. */
  localLoads(): Map<string, LocalLoad> {
    const loads = new Map<string, LocalLoad>()
    for (const worker of this.#local) {
      for (const [name, credit] of worker.credits) {
        if (!worker.hasHandler(name)) continue
        const load: LocalLoad = loads.get(name) ?? { window: 0, used: 0, version: 1, number: 1 }
        load.version = Math.max(load.version, credit.version)
        load.number = Math.max(load.number, credit.number)
        if (credit.defaults !== undefined) load.defaults = mergeDefaults(load.defaults, credit.defaults)
        if (credit.hasSteps) load.hasSteps = true
        load.window += credit.window
        // A worker can exceed its window after lowering it. The excess must not count against other workers.
        load.used += Math.min(credit.usage.used, credit.window)
        loads.set(name, load)
      }
    }
    return loads
  }

  /** Combines the defaults of the workers that have the handler. */
  defaultsOf(name: string): HandlerDefaults | undefined {
    let defaults: HandlerDefaults | undefined
    for (const worker of this)
      if (worker.hasHandler(name)) defaults = mergeDefaults(defaults, worker.credits.get(name)?.defaults)
    return defaults
  }

  /** Returns the strictest limit that any worker declares for the handler. */
  limitOf(name: string): HandlerLimit | undefined {
    return strictestLimit([...this].flatMap(({ credits }) => credits.get(name)?.limit ?? []))
  }

  /** Returns the strictest limit that local workers declare for each handler. */
  localLimits(): Map<string, HandlerLimit> {
    const limits = new Map<string, HandlerLimit>()
    for (const { credits } of this.#local)
      for (const [name, { limit }] of credits) {
        const all = strictestLimit([limits.get(name), limit].flatMap(each => each ?? []))
        if (all !== undefined) limits.set(name, all)
      }
    return limits
  }

  /** Asks a worker to evaluate a handler's `cost` functions. If that worker disconnects, asks another worker. */
  askCosts(query: RunCostQuery, among: 'local' | 'all', answer: (costs: RunCostAnswer) => void): void {
    const able = (among === 'all' ? [...this] : this.#local).filter(each => each.computesCosts(query.handler))
    const worker = able.find(({ node }) => !this.#unreachableNodes.has(node)) ?? able[0]
    if (worker === undefined) return answer(null)
    worker.askCosts(query, costs => (worker.isOpen ? answer(costs) : this.askCosts(query, among, answer)))
  }

  #listOf({ isRemote }: WorkerConnection<R>): Array<WorkerConnection<R>> {
    return isRemote ? this.#remote : this.#local
  }

  /** Returns the index of the first worker that can accept a run of this handler, searching circularly from `start`. */
  #findAvailable(
    workers: ReadonlyArray<WorkerConnection<R>>,
    start: number,
    name: string,
  ): number | undefined {
    let at = start
    for (let left = workers.length; left > 0; left--, at++) {
      if (at >= workers.length) at = 0
      const worker = workers[at] as WorkerConnection<R>
      const credit = worker.credits.get(name)
      if (credit === undefined || credit.usage.used >= credit.window || worker.freeCapacity <= 0) continue
      if (worker.isRemote && this.#unreachableNodes.has(worker.node)) continue
      if (worker.inFlightBytes < this.#inFlightBytesMax) return at
    }
    return undefined
  }
}

/** True for a queue that the worker serves without the user having declared it. */
function isAutomaticQueue({ credits }: WorkerConnection<DueRun>, queue: string): boolean {
  const handler = handlerOf(queue)
  if (isBulkHandler(handler) || isBroadcastCallHandler(handler) || isFanOutQueue(queue)) return true
  return targetsOneHost(queue, each => credits.has(each))
}

/** True if the queue's label names a host or a process. `isServed` shows whether a plain label is a host's name. */
export function targetsOneHost(queue: string, isServed: (queue: string) => boolean): boolean {
  const label = labelIn(queue)
  if (label === undefined) return false
  if (isHostQueue(queue) || processLabelIn(queue) !== undefined) return true
  return isServed(queueNameOf(handlerOf(queue), hostLabel(label)))
}

function freeCapacityOf(workers: ReadonlyArray<WorkerConnection<DueRun>>): number {
  let room = 0
  for (const worker of workers) room += Math.max(0, worker.freeCapacity)
  return room
}
