/** Implements the public `TestMesh`. It validates each call, and passes the call to the driver, the fleet or the network. */

import type { SimulatedHost } from '../sim/network/host.ts'
import { SeededRandom } from '../sim/seeded-random.ts'
import { VirtualClock } from '../sim/virtual-clock.ts'
import { parseGraceMs } from '../src/api/calls/call-options.ts'
import { checkHandlers, checkHooks } from '../src/api/options/node-options.ts'
import { type CheckReport, CheckTally, ReplayCheck, type StoredTask } from '../src/api/steps/replay-check.ts'
import type { Client, Duration, Handlers, Instant, Node } from '../src/api/types.ts'
import { CarillonError } from '../src/errors.ts'
import { invalid } from '../src/model/task/options/schema.ts'
import { instantOf } from '../src/model/task/options/validate.ts'
import { parseDuration } from '../src/model/task/schedule/duration.ts'
import { Chaos } from './chaos.ts'
import { checkBoolean, checkInteger, checkOptionNames } from './checks.ts'
import type { Driver } from './driver.ts'
import { BOOTSTRAP_MS_MAX, Fleet } from './fleet.ts'
import { nextRealLoopTurn, realTimer } from './real-time.ts'
import { RunLog } from './run-log.ts'
import { CONCURRENCY_MAX, type MeshSettings } from './settings.ts'
import type { TestProcess } from './test-process.ts'
import { UserTimers } from './timers.ts'
import type {
  AddOptions,
  ChaosOptions,
  ChaosReport,
  CrashOptions,
  DeployOptions,
  LinkOptions,
  OutageOptions,
  RestartOptions,
  RunFilter,
  SleepOptions,
  TestClientOptions,
  TestMesh,
  TestProcessId,
  TestRun,
  UntilOptions,
} from './types.ts'
import { fakeDate } from './virtual-date.ts'

const DAY_MS = 86_400_000

export class SimulatedTestMesh implements TestMesh {
  readonly #settings: MeshSettings
  readonly #clock: VirtualClock
  readonly #runLog: RunLog
  readonly #userTimers: UserTimers
  readonly #fleet: Fleet
  readonly #driver: Driver
  readonly #chaos: Chaos
  #restoreDate: (() => void) | undefined
  #closing: Promise<void> | undefined

  constructor(settings: MeshSettings) {
    const { startAt, seed } = settings
    // Start the clock early, so that bootstrapping finishes before `startAt`.
    const clock = new VirtualClock({ wallMs: startAt - 2 * BOOTSTRAP_MS_MAX })
    const random = new SeededRandom(`test mesh ${seed}`)
    const log = new RunLog(() => clock.now())
    this.#settings = settings
    this.#clock = clock
    this.#runLog = log
    this.#userTimers = new UserTimers(() => clock.monotonic() + clock.wallOffset)
    this.#fleet = new Fleet({ clock, random, log, userTimers: this.#userTimers }, settings)
    this.#driver = this.#fleet.driver
    this.#chaos = new Chaos({ mesh: this, fleet: this.#fleet, log, random: random.fork('chaos'), seed })
  }

  /** Bootstraps the mesh and advances to `startAt`. Rejects with the engine's error if a node fails to start. */
  async begin(): Promise<void> {
    try {
      await this.#fleet.bootstrap()
      await this.#driver.advanceTo(this.#settings.startAt)
      if (this.#settings.fakeDate) this.#restoreDate = fakeDate(() => this.now)
    } catch (error) {
      this.#restoreGlobals()
      throw error
    }
  }

  async check(handlers: Handlers): Promise<CheckReport> {
    if (typeof handlers !== 'object' || handlers === null)
      throw invalid('handlers', handlers, 'an object of handlers by name')
    const [node = this.node] = this.#apisOf(this.#fleet.nodes.filter(({ isUp }) => isUp))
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
    return this.nodes[0] as Node
  }

  get nodes(): readonly Node[] {
    return this.#fleet.nodes.map(node => this.#fleet.apiOf(node) as Node)
  }

  get clients(): readonly Client[] {
    return this.#apisOf(this.#fleet.clients) as unknown as Client[]
  }

  get scheduler(): number | undefined {
    const { database, nodes } = this.#fleet
    return nodes.find(node => node.isUp && database?.holdsLease(node))?.number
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

  async add(options: AddOptions = {}): Promise<Node> {
    checkOptionNames('options', options, ['handlers'])
    checkHandlers(options.handlers)
    return this.#fleet.add(options.handlers)
  }

  async drain(node: TestProcessId): Promise<void> {
    await this.#fleet.drain(this.#fleet.find(node, 'node'))
  }

  async deploy(handlers?: Handlers, options: DeployOptions = {}): Promise<void> {
    checkHandlers(handlers)
    checkOptionNames('options', options, ['graceMs', 'pause'])
    const { graceMs, pause = '1s' } = options
    await this.#fleet.deploy(handlers, parseGraceMs({ graceMs }), parseDuration(pause, 'pause'))
  }

  async client(options: TestClientOptions<Handlers> = {}): Promise<never> {
    checkOptionNames('options', options, ['handlers', 'concurrency', 'middleware', 'meta', 'defer'])
    checkHandlers(options.handlers)
    checkHooks(options)
    const { handlers = {}, middleware, meta, defer = false } = options
    if (checkBoolean('defer', defer) && this.#fleet.database === undefined)
      throw new CarillonError(
        'INVALID',
        "defer stores calls in a database. Create the test mesh with store: 'database', or remove defer.",
        { field: 'defer' },
      )
    const concurrency = checkInteger(
      'concurrency',
      options.concurrency ?? this.#settings.concurrency,
      1,
      CONCURRENCY_MAX,
    )
    return this.#fleet.addClient({ handlers, concurrency, middleware, meta, defers: defer }) as Promise<never>
  }

  partition(...groups: ReadonlyArray<readonly TestProcessId[]>): () => void {
    this.#requireNetwork('partition')
    const sides = groups.map(group => this.#groupOf(group, 'partition', 'partition([0], [1, 2])'))
    const named = sides.flat()
    if (new Set(named).size < named.length)
      throw invalid(
        'partition',
        sides.map(side => side.map(({ number }) => number)),
        'groups that have no node in common',
      )
    const hosts = [...sides, this.#fleet.processes.filter(each => !named.includes(each))].map(hostsOf)
    return this.#fault(
      hosts.flatMap((one, i) => hosts.slice(i + 1).map(other => this.#fleet.switch.partition(one, other))),
    )
  }

  link(from: readonly TestProcessId[], to: readonly TestProcessId[], options: LinkOptions): () => void {
    this.#requireNetwork('link')
    const example = "link([0], [1, 2], { latency: '40ms' })"
    const [senders, receivers] = [this.#groupOf(from, 'from', example), this.#groupOf(to, 'to', example)]
    checkOptionNames('options', options, ['latency', 'loss', 'cut'])
    const { latency = 0, loss = 0, cut = false } = options
    if (typeof loss !== 'number' || !(loss >= 0 && loss <= 1))
      throw invalid('loss', loss, 'a probability from 0 to 1, such as 0.02 for 2%')
    const fault = { delayMs: parseDuration(latency, 'latency'), loss, cut: checkBoolean('cut', cut) }
    this.#fleet.requireMesh('change a link')
    return this.#fault([this.#fleet.switch.disturb(hostsOf(senders), hostsOf(receivers), fault)])
  }

  outage(options: OutageOptions = {}): () => void {
    checkOptionNames('options', options, ['nodes', 'silent'])
    const { nodes, silent = false } = options
    const { database } = this.#fleet
    if (database === undefined)
      throw new CarillonError(
        'CONFLICT',
        "Cannot start an outage, because this test mesh has no database. Create the test mesh with store: 'database'.",
      )
    const victims = nodes === undefined ? undefined : this.#groupOf(nodes, 'nodes', 'outage({ nodes: [0] })')
    const how = checkBoolean('silent', silent) ? 'silent' : 'refused'
    return this.#fault([database.interrupt({ how, victims })])
  }

  heal(): void {
    this.#fleet.database?.heal()
    this.#fleet.switch.heal()
    this.#driver.recordFault()
  }

  crash(node: TestProcessId, options: CrashOptions = {}): void {
    checkOptionNames('options', options, ['powerCut'])
    this.#fleet.crash(this.#fleet.find(node, 'node'), options.powerCut ?? false)
  }

  async restart(node: TestProcessId, options: RestartOptions = {}): Promise<never> {
    checkOptionNames('options', options, ['wipe', 'handlers'])
    const { wipe = false, handlers } = options
    checkHandlers(handlers)
    return this.#fleet.restart(this.#fleet.find(node, 'node'), { wipe, handlers }) as Promise<never>
  }

  skew(node: TestProcessId, by: Duration): void {
    const process = this.#fleet.find(node, 'node')
    const isBack = typeof by === 'number' ? by < 0 : /^\s*-/.test(by)
    const size = typeof by === 'number' ? Math.abs(by) : by.replace(/^\s*[-+]/, '')
    this.#driver.recordFault()
    process.skewMs = parseDuration(size, 'by') * (isBack ? -1 : 1)
  }

  chaos(options: ChaosOptions = {}): Promise<ChaosReport> {
    return this.#chaos.run(options)
  }

  close(): Promise<void> {
    this.#closing ??= this.#fleet.close().finally(() => this.#restoreGlobals())
    return this.#closing
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  #restoreGlobals(): void {
    this.#restoreDate?.()
    this.#fleet.database?.close()
  }

  #requireNetwork(method: string): void {
    if (this.#fleet.database !== undefined)
      throw new CarillonError(
        'CONFLICT',
        `Cannot use ${method}(), because these nodes communicate only through the database. Use outage({ nodes }) to disconnect a node.`,
      )
  }

  #apisOf(processes: readonly TestProcess[]): Node[] {
    return processes.flatMap(each => this.#fleet.apiOf(each) ?? [])
  }

  #groupOf(group: readonly TestProcessId[], field: string, example: string): TestProcess[] {
    if (!Array.isArray(group)) throw invalid(field, group, `groups of nodes, as in ${example}`)
    return group.map(each => this.#fleet.find(each, field))
  }

  /** Records the start of a fault, and returns the function that ends the fault. */
  #fault(ends: ReadonlyArray<() => void>): () => void {
    this.#driver.recordFault()
    return () => {
      for (const end of ends) end()
      this.#driver.recordFault()
    }
  }
}

function hostsOf(processes: readonly TestProcess[]): SimulatedHost[] {
  return processes.flatMap(({ host }) => host ?? [])
}
