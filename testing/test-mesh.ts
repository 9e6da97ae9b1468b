/** Implements the public `TestMesh` by combining simulated nodes, a simulated network and the virtual clock. */

import type { SimulatedHost } from '../sim/network/host.ts'
import { SimulatedSwitch } from '../sim/network/switch.ts'
import { SeededRandom } from '../sim/seeded-random.ts'
import { VirtualClock } from '../sim/virtual-clock.ts'
import { type CheckReport, CheckTally, ReplayCheck, type StoredTask } from '../src/api/steps/replay-check.ts'
import type { Duration, Handler, Handlers, Instant, Node } from '../src/api/types.ts'
import { CarillonError, isCarillonError } from '../src/errors.ts'
import { invalid } from '../src/model/task/options/schema.ts'
import { instantOf } from '../src/model/task/options/validate.ts'
import type { Profile } from '../src/model/task/policy/policy.ts'
import { parseDuration } from '../src/model/task/schedule/duration.ts'
import { checkOptionNames } from './checks.ts'
import { Driver } from './driver.ts'
import { nextRealLoopTurn, realTimer } from './real-time.ts'
import { RunLog } from './run-log.ts'
import { RANGES, SimulatedNode } from './simulated-node.ts'
import { UserTimers, WorkTimers } from './timers.ts'
import { trackedNode } from './tracked-node.ts'
import type {
  CrashOptions,
  RestartOptions,
  RunFilter,
  SleepOptions,
  TestMesh,
  TestMeshOptions,
  TestRun,
  UntilOptions,
} from './types.ts'
import { fakeDate } from './virtual-date.ts'

/** The validated options, with defaults applied. */
export interface MeshSettings extends Pick<TestMeshOptions, 'middleware' | 'meta'> {
  readonly handlers: Handlers
  readonly nodes: number
  readonly seed: string
  readonly startAt: number
  readonly concurrency: number
  readonly profile: Profile
  readonly replicas: number
  readonly partitions: 'majority' | 'available'
  readonly handlerMs: number
  readonly fakeDate: boolean
}

/** The virtual time allowed for bootstrapping, which is complete when every range has an owner. */
const BOOTSTRAP_MS_MAX = 120_000
const DAY_MS = 86_400_000
/** Network links have no latency or loss, so that tasks run exactly at their scheduled times. */
const IDEAL_LINK = {
  latencyMs: 0,
  jitterMs: 0,
  loss: 0,
  duplicate: 0,
  late: 0,
  bytesPerMs: Number.POSITIVE_INFINITY,
}

export class SimulatedTestMesh implements TestMesh {
  readonly #settings: MeshSettings
  readonly #clock: VirtualClock
  readonly #switch: SimulatedSwitch
  readonly #simulatedNodes: readonly SimulatedNode[]
  readonly #apiNodes: Node[] = []
  readonly #runLog: RunLog
  readonly #userTimers: UserTimers
  readonly #driver: Driver
  #restoreDate: (() => void) | undefined
  #closing: Promise<void> | undefined

  constructor(settings: MeshSettings) {
    this.#settings = settings
    const { startAt, seed, nodes, concurrency, profile, replicas, partitions, handlerMs } = settings
    // Start the clock early, so that bootstrapping finishes before `startAt`.
    this.#clock = new VirtualClock({ wallMs: startAt - 2 * BOOTSTRAP_MS_MAX })
    const clock = this.#clock
    this.#userTimers = new UserTimers(() => clock.monotonic() + clock.wallOffset)
    const timers = { workTimers: new WorkTimers(clock), userTimers: this.#userTimers }
    const random = new SeededRandom(`test mesh ${seed}`)
    this.#runLog = new RunLog(() => clock.now())
    this.#switch = new SimulatedSwitch({ clock, random: random.fork('switch') }, { conditions: IDEAL_LINK })
    const hosts = Array.from({ length: nodes }, (_, i) =>
      nodes === 1 ? undefined : this.#switch.host(`node-${i}`),
    )
    const join = hosts.flatMap(host => (host === undefined ? [] : [host.address]))
    this.#simulatedNodes = hosts.map((host, i) => {
      const handlers: Record<string, Handler> = {}
      for (const [name, handler] of Object.entries(settings.handlers))
        handlers[name] = this.#runLog.wrapHandler(i, handler)
      const middleware = settings.middleware?.map(each => this.#runLog.wrapMiddleware(i, each))
      return new SimulatedNode(
        i,
        { clock, random: random.fork(`node ${i}`), host, ...timers },
        { handlers, concurrency, profile, replicas, partitions, join, middleware, meta: settings.meta },
        {
          reachable: () => this.#countReachableNodes(host),
          onActivity: () => this.#driver.recordActivity(),
          ended: error => {
            this.#runLog.markNodeLost(i)
            this.#driver.recordFault()
            if (error !== undefined) this.#driver.fail(error)
          },
        },
      )
    })
    this.#driver = new Driver(
      { clock, log: this.#runLog, nodes: this.#simulatedNodes, ...timers },
      { handlerMs },
    )
  }

  /** Bootstraps the mesh and advances to `startAt`. Rejects with the engine's error if a node fails to start. */
  async begin(): Promise<void> {
    const nodes = this.#simulatedNodes
    const { startAt } = this.#settings
    const starting = nodes.map(node => this.#start(node, nodes.length))
    await this.#driver.call(Promise.all(starting))
    const isBootstrapped = (): boolean =>
      nodes.length === 1 || nodes.reduce((sum, node) => sum + node.ownedRanges(), 0) === RANGES
    if (!(await this.#driver.until(isBootstrapped, this.#clock.now() + BOOTSTRAP_MS_MAX)))
      throw new CarillonError('STUCK', 'The test mesh failed to start. This is a bug in Carillon.')
    await this.#driver.advanceTo(startAt)
    if (this.#settings.fakeDate) this.#restoreDate = fakeDate(() => this.now)
  }

  async check(handlers: Handlers): Promise<CheckReport> {
    if (typeof handlers !== 'object' || handlers === null)
      throw invalid('handlers', handlers, 'an object of handlers by name')
    const node = this.#apiNodes[
      Math.max(
        0,
        this.#simulatedNodes.findIndex(({ isUp }) => isUp),
      )
    ] as Node
    const stored: StoredTask[] = []
    for await (const { record = '', pieces: ids = [] } of node.tasks({ whole: true })) {
      const pieces: Record<string, string> = {}
      for (const id of ids) pieces[id] = String((await node.task(id))?.payload)
      stored.push({ record, pieces })
    }
    const replayCheck = new ReplayCheck(
      handlers,
      {
        now: () => this.now,
        defer: callback => void nextRealLoopTurn().then(callback),
        setTimer: (ms, callback) => ({ cancel: realTimer(ms, callback) }),
      },
      0,
    )
    const tally = new CheckTally()
    for (const runs of await Promise.all(stored.map(task => replayCheck.checkTask(task))))
      for (const run of runs) tally.add(run)
    return tally.report
  }

  get node(): Node {
    return this.#apiNodes[0] as Node
  }

  get nodes(): readonly Node[] {
    return [...this.#apiNodes]
  }

  get now(): number {
    return this.#clock.now()
  }

  async advance(duration: Duration): Promise<void> {
    await this.#driver.advanceTo(this.now + parseDuration(duration, 'duration'))
  }

  async advanceTo(instant: Instant): Promise<void> {
    const at = instantOf(instant, undefined, 'instant')
    if (at < this.now)
      throw new CarillonError(
        'INVALID',
        `Cannot advance to ${new Date(at).toISOString()}, because the virtual time is already ${new Date(this.now).toISOString()}. Pass a later time.`,
        { field: 'instant' },
      )
    await this.#driver.advanceTo(at)
  }

  async until<T>(what: PromiseLike<T> | (() => T), options: UntilOptions = {}): Promise<Awaited<T>> {
    checkOptionNames('options', options, ['within'])
    if (typeof what !== 'function' && typeof what?.then !== 'function')
      throw invalid(
        'what',
        what,
        'a promise, or a function that returns a truthy value when the wait is over',
      )
    const { within = DAY_MS } = options
    const withinMs = parseDuration(within, 'within')
    let isDone = (): boolean => false
    let value: T | PromiseLike<T> | undefined
    if (typeof what === 'function') {
      isDone = () => {
        value = what()
        return Boolean(value)
      }
    } else {
      value = what
      const settled = (): void => {
        isDone = () => true
      }
      what.then(settled, settled)
    }
    if (!(await this.#driver.until(() => isDone(), this.now + withinMs)))
      throw new CarillonError(
        'STUCK',
        `until() timed out at ${new Date(this.now).toISOString()}, after ${withinMs} ms of virtual time. To wait longer, pass an option like { within: '3 weeks' }. If you are waiting for a task, check that its handler is registered.`,
      )
    return (await value) as Awaited<T>
  }

  get runs(): readonly TestRun[] {
    return this.#runLog.ran({})
  }

  ran(filter: string | RunFilter = {}): readonly TestRun[] {
    if (typeof filter === 'string') return this.#runLog.ran({ handler: filter })
    checkOptionNames('filter', filter, ['handler', 'task', 'node', 'outcome'])
    return this.#runLog.ran(filter)
  }

  sleep(duration: Duration, { signal }: SleepOptions = {}): Promise<void> {
    const { promise, resolve, reject } = Promise.withResolvers<void>()
    const isLost = this.#runLog.createCrashCheck()
    const timer = this.#userTimers.set(
      this.#clock,
      parseDuration(duration, 'duration'),
      () => isLost() || resolve(),
    )
    const abort = (): void => {
      timer.cancel()
      reject(signal?.reason)
    }
    if (signal?.aborted === true) abort()
    else signal?.addEventListener('abort', abort, { once: true })
    return this.#runLog.awaitMesh(promise.finally(() => signal?.removeEventListener('abort', abort)))
  }

  meanwhile<T>(promise: PromiseLike<T>): Promise<T> {
    return this.#runLog.awaitMesh(Promise.resolve(promise))
  }

  partition(...groups: ReadonlyArray<readonly number[]>): () => void {
    for (const group of groups)
      if (!Array.isArray(group))
        throw invalid('partition', group, 'groups of nodes, as in partition([0], [1, 2])')
    const named = groups.flat().map(number => this.#nodeAt(number, 'partition'))
    if (new Set(named).size < named.length)
      throw invalid('partition', groups, 'groups that have no node in common')
    const rest = this.#simulatedNodes.filter(node => !named.includes(node))
    const sides = [...groups.map(group => group.map(number => this.#nodeAt(number, 'partition'))), rest]
    const hosts = sides.map(side => side.flatMap(({ host }) => host ?? []))
    const heals = hosts.flatMap((one, i) =>
      hosts.slice(i + 1).map(other => this.#switch.partition(one, other)),
    )
    this.#driver.recordFault()
    return () => {
      for (const heal of heals) heal()
      this.#driver.recordFault()
    }
  }

  heal(): void {
    this.#switch.heal()
    this.#driver.recordFault()
  }

  crash(number: number, options: CrashOptions = {}): void {
    checkOptionNames('options', options, ['powerCut'])
    const { powerCut = false } = options
    const node = this.#nodeAt(number, 'node')
    if (!node.isUp)
      throw new CarillonError('CONFLICT', `Cannot crash node ${number}, because it is already down.`)
    this.#driver.recordFault()
    node.kill(powerCut)
  }

  async restart(number: number, options: RestartOptions = {}): Promise<Node> {
    checkOptionNames('options', options, ['wipe'])
    const { wipe = false } = options
    const node = this.#nodeAt(number, 'node')
    if (node.isUp && node.exiting !== undefined) await this.#driver.call(node.exiting)
    if (node.isUp)
      throw new CarillonError(
        'CONFLICT',
        `Cannot restart node ${number}, because it is still running. Crash or close the node first.`,
      )
    if (this.#closing !== undefined) throw new CarillonError('CLOSED', 'The test mesh was closed.')
    this.#driver.recordFault()
    if (wipe) node.wipe()
    await this.#driver.call(this.#start(node, undefined))
    return this.#apiNodes[number] as Node
  }

  skew(number: number, by: Duration): void {
    const node = this.#nodeAt(number, 'node')
    const isBack = typeof by === 'number' ? by < 0 : /^\s*-/.test(by)
    const size = typeof by === 'number' ? Math.abs(by) : by.replace(/^\s*[-+]/, '')
    this.#driver.recordFault()
    node.skewMs = parseDuration(size, 'by') * (isBack ? -1 : 1)
  }

  close(): Promise<void> {
    this.#closing ??= this.#close()
    return this.#closing
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  async #close(): Promise<void> {
    try {
      this.#runLog.releaseAll()
      const up = this.#apiNodes.filter((_, i) => this.#simulatedNodes[i]?.isUp === true)
      await Promise.all(up.map(apiNode => apiNode.close({ graceMs: 0 })))
    } catch (error) {
      // A stuck handler has already been reported to the call that was waiting for it.
      if (!isCarillonError(error, 'STUCK')) throw error
    } finally {
      for (const node of this.#simulatedNodes) node.kill(false)
      this.#restoreDate?.()
    }
  }

  async #start(node: SimulatedNode, expect: number | undefined): Promise<void> {
    const apiNode = await node.start(expect)
    this.#apiNodes[node.number] = trackedNode(apiNode, {
      call: promise => this.#runLog.awaitMesh(this.#driver.call(promise)),
      wait: (promise, what) => this.#runLog.awaitMesh(this.#driver.wait(promise, what)),
      wrapHandler: (handler, takesBatches) => this.#runLog.wrapHandler(node.number, handler, takesBatches),
      wrapMiddleware: middleware => this.#runLog.wrapMiddleware(node.number, middleware),
      skewMs: () => node.skewMs,
    })
  }

  #countReachableNodes(from: SimulatedHost | undefined): number {
    const up = this.#simulatedNodes.filter(({ isUp }) => isUp)
    return up.filter(
      ({ host }) =>
        host === from ||
        (host !== undefined && from !== undefined && !this.#switch.link(from, host).isBlocked),
    ).length
  }

  #nodeAt(number: number, field: string): SimulatedNode {
    const node = this.#simulatedNodes[number]
    if (node === undefined)
      throw invalid(field, number, `a node index from 0 to ${this.#simulatedNodes.length - 1}`)
    return node
  }
}
