/**
 * The standalone simulation. One node runs with clients and faults for some virtual minutes. The faults then end, and
 * the node recovers. Its tasks are listed before and after a final restart, and the checkers examine the history. The
 * options determine the whole run.
 */

import { DEFAULT_OPTIONS, type EngineOptions } from '../src/engine/config.ts'
import { QUARANTINE_WAIT_MS_MAX } from '../src/engine/runs/crashes/quarantine.ts'
import { hash32 } from '../src/lib/hash.ts'
import { isHiddenAsEnded } from '../src/model/task/pending.ts'
import type { TaskView } from '../src/model/task/views.ts'
import type { Random } from '../src/ports/random.ts'
import { CHECKERS } from './checkers/index.ts'
import { SimulatedClient } from './client.ts'
import { FAULTS, FaultInjector, TARGETED_FAULTS } from './faults/index.ts'
import { History } from './history.ts'
import { SimulatedNode } from './node.ts'
import type { StoreHook } from './process.ts'
import { type RunOptions, runWorld, type World } from './run.ts'
import type { SeedResult } from './seed-runner.ts'
import { pickOf, SeededRandom } from './seeded-random.ts'
import { diskLatency, SimulatedDisk } from './simulated-store.ts'
import type { Trace } from './trace.ts'
import { recordNode } from './viewer/node-recording.ts'
import type { Recording } from './viewer/recording.ts'
import { EVENTS_PER_YIELD, VirtualClock } from './virtual-clock.ts'
import { HANDLERS, Workload } from './workload.ts'

export const MIXES: Readonly<Record<string, readonly string[]>> = {
  /** No faults. */
  calm: [],
  crash: ['crash', 'crash-loop', 'worker-loss'],
  disk: ['disk-full', 'failed-sync', 'slow-disk', 'crash'],
  clock: ['clock-jump', 'pause'],
  /** Exposes writes that were acknowledged before their fsync. */
  stall: ['stall-crash', 'worker-loss'],
  /** Tests journal replay after an interrupted index flush. */
  spill: ['crash-in-spill', 'worker-loss'],
  /** Each seed enables a random subset of all faults, except those that have a dedicated mix above. */
  all: FAULTS.map(fault => fault.name).filter(name => !TARGETED_FAULTS.includes(name)),
}

interface NodeRunOptions extends RunOptions {
  readonly mix: string
}

/**
 * Start times of the simulation. Most are just before a daylight saving transition in one of the workload's time zones.
 */
const START_TIMES = [
  '2025-01-15T12:00:00Z',
  '2025-03-30T00:52:00Z', // Berlin, start of DST
  '2025-10-26T00:52:00Z', // Berlin, end of DST
  '2025-03-09T06:55:00Z', // New York
  '2025-11-02T05:55:00Z',
  '2025-04-05T14:52:00Z', // Lord Howe, a 30-minute shift
  '2025-10-04T15:22:00Z',
  '2024-02-29T23:55:00Z',
  '2025-12-31T23:57:00Z',
]

/** The fault phase continues for at most this long, until every enabled fault has taken effect. */
const EXTENSION_MS_MAX = 600_000
const RECOVERY_PHASE_MS = 90_000
const DRAIN_TIMEOUT_MS = 900_000
/** A simulation with fewer attempts per virtual minute is inconclusive. */
const ATTEMPTS_A_MINUTE_MIN = 10

export function runSeed(options: NodeRunOptions): Promise<SeedResult> {
  const draw = new SeededRandom(hash32(`draw ${options.seed}`))
  const wallMs = Date.parse(pickOf(draw, START_TIMES)) + Math.floor(draw.float() * 60_000)
  const clock = new VirtualClock({ wallMs, monotonicMs: draw.float() * 1e6, loopEvery: EVENTS_PER_YIELD })
  const history = new History(clock)
  const make = (trace: Trace, hook: StoreHook | undefined): World =>
    new StandaloneWorld(options, draw, { clock, trace, history }, hook)
  return runWorld(options, history, randomStreamFor(options, 'mutant'), make)
}

function randomStreamFor(options: NodeRunOptions, name: string): Random {
  return new SeededRandom(hash32(`${name} ${options.seed}`))
}

class StandaloneWorld implements World {
  readonly #options: NodeRunOptions
  readonly #clock: VirtualClock
  readonly #history: History
  readonly #trace: Trace
  readonly #node: SimulatedNode
  readonly #clients: readonly SimulatedClient[]
  readonly #workload: Workload
  readonly #faults: FaultInjector
  readonly #setupRandom: Random

  constructor(
    options: NodeRunOptions,
    draw: Random,
    ports: { readonly clock: VirtualClock; readonly trace: Trace; readonly history: History },
    hook: StoreHook | undefined,
  ) {
    const { clock, trace, history } = ports
    this.#options = options
    this.#setupRandom = draw
    this.#clock = clock
    this.#history = history
    this.#trace = trace
    const diskSlowdown = { factor: 1 }
    const disk = new SimulatedDisk(
      { clock, random: randomStreamFor(options, 'disk') },
      { latencyMs: (call, bytes, random) => diskLatency(call, bytes, random) * diskSlowdown.factor },
    )
    const random = randomStreamFor(options, 'clients')
    const count = 1 + Math.floor(draw.float() * 3)
    this.#clients = Array.from({ length: count }, (_, number) => {
      // The first client has all handlers, and the others have a random subset.
      const handlers = HANDLERS.filter((_, i) => number === 0 || draw.float() < 0.7 || i === 0)
      const repeatShare = draw.float() * 0.15
      const window = 20 + Math.floor(draw.float() * 60)
      history.workerWindows.push(window)
      return new SimulatedClient(
        { clock, random, history, trace },
        { number, handlers, window, events: true, repeatShare },
      )
    })
    const engine = engineOptions(draw)
    history.hasSmallQueue = engine.dispatcher.queueMax < 1000 || engine.dueLoader.loadedMax < 1000
    this.#node = new SimulatedNode(
      { clock, random: randomStreamFor(options, 'node'), history, trace, disk },
      this.#clients,
      engine,
      hook,
    )
    this.#workload = new Workload(
      { clock, random: randomStreamFor(options, 'workload'), history },
      this.#clients,
      {
        gapMs: 60 + draw.float() * 300,
        recurringMax: 4 + Math.floor(draw.float() * 16),
        strictShare: draw.float() < 0.7 ? 0.25 : 0,
        looseShare: 0.1,
        badHandlers: draw.float() < 0.8,
      },
    )
    this.#faults = new FaultInjector({
      clock,
      random: randomStreamFor(options, 'faults'),
      history,
      trace,
      disk,
      node: this.#node,
      clients: this.#clients,
      diskSlowdown,
    })
  }

  runCheckers(fail: (checker: string, text: string) => void): void {
    for (const { name, check } of CHECKERS) check(this.#history, text => fail(name, text))
  }

  tooLittleWork(): string | undefined {
    const [missing] = this.#faults.missing
    if (missing !== undefined) return `the fault ${missing} did not take effect`
    const { attempts = 0 } = this.#history.counters
    const { minutes } = this.#options
    return attempts < minutes * ATTEMPTS_A_MINUTE_MIN
      ? `${attempts} attempts in ${minutes} minutes`
      : undefined
  }

  recording(): Recording {
    return recordNode(this.#history, this.#clients, this.#trace.notes, this.#clock.monotonic())
  }

  async run(): Promise<void> {
    const { minutes, mix } = this.#options
    const names = MIXES[mix] ?? []
    const ofMix = FAULTS.filter(fault => names.includes(fault.name))
    const drawn = ofMix.filter(() => mix !== 'all' || this.#setupRandom.float() < 0.5)
    const enabled = drawn.length > 0 ? drawn : ofMix
    this.#trace.note(`faults: ${enabled.map(fault => fault.name).join(' ')}`)
    this.#node.start()
    await this.#runUntilOrThrow('the first start', () => this.#node.isReady, 60_000)
    this.#workload.start()
    this.#faults.start(enabled, 0.5 + this.#setupRandom.float() * 2, minutes * 60_000)
    if (await this.#clock.runUntil(() => this.#node.hasDiedUnexpectedly, minutes * 60_000)) return
    const isOver = (): boolean => this.#node.hasDiedUnexpectedly || this.#faults.missing.size === 0
    await this.#clock.runUntil(isOver, EXTENSION_MS_MAX)
    if (this.#node.hasDiedUnexpectedly) return
    await this.#heal()
    if (this.#node.hasDiedUnexpectedly) return
    await this.#recordFinalTasksAndStatus()
    await this.#stopAndStart()
  }

  async #heal(): Promise<void> {
    this.#workload.stop()
    this.#faults.heal()
    this.#trace.note('healing')
    this.#node.start()
    await this.#runUntilOrThrow('the node is up after healing', () => this.#node.isReady, 300_000)
    for (const client of this.#clients) this.#node.connect(client)
    this.#history.healedAt = this.#clock.monotonic()
    // Retries are due by the wall clock, so a clock that was set back must first return to its highest reading.
    const { healedAt } = this.#history
    const setBackMs = this.#history.highestWall(healedAt) - this.#history.wallAt(healedAt)
    await this.#clock.runUntil(() => this.#node.hasDiedUnexpectedly, setBackMs + RECOVERY_PHASE_MS)
    await this.#drainQuarantine()
    const open = (): number => this.#clients.reduce((sum, client) => sum + client.openCount, 0)
    await this.#runUntilOrThrow('every request has an answer', () => open() === 0, DRAIN_TIMEOUT_MS)
    await this.#clock.runUntil(() => this.#node.hasDiedUnexpectedly, 10_000)
    if (this.#node.hasDiedUnexpectedly) return
    this.#history.endedAt = this.#clock.monotonic()
    this.#trace.note('healed')
  }

  /** Runs that were lost twice may wait longer than the recovery phase, and then need a recovery phase of their own. */
  async #drainQuarantine(): Promise<void> {
    const isEmpty = (): boolean => this.#node.engine?.execution.recovery.quarantine.isEmpty !== false
    if (isEmpty()) return
    await this.#runUntilOrThrow('the quarantine is empty', isEmpty, QUARANTINE_WAIT_MS_MAX)
    await this.#clock.runUntil(() => this.#node.hasDiedUnexpectedly, RECOVERY_PHASE_MS)
  }

  async #recordFinalTasksAndStatus(): Promise<void> {
    const [client] = this.#clients as [SimulatedClient]
    this.#history.listed = await this.#listAllTasks(client)
    const { status } = await this.#runUntilSettled('status', client.query({ method: 'status' }))
    this.#history.status = status
  }

  /** Restarts the node gracefully. Records any leaked timers, and the task list after the restart. */
  async #stopAndStart(): Promise<void> {
    const { process } = this.#node
    this.#node.restarts = false
    for (const client of this.#clients) client.isOver = true
    await this.#runUntilSettled('an orderly stop', this.#node.stop(5000))
    this.#history.timersLeft = process?.timersAtEnd ?? 0
    for (const client of this.#clients) client.disconnect()
    this.#node.start()
    await this.#runUntilOrThrow('the last start', () => this.#node.isReady, 60_000)
    const [client] = this.#clients as [SimulatedClient]
    this.#history.tasksAfterRestart = await this.#listAllTasks(client)
    await this.#runUntilSettled('the last stop', this.#node.stop(0))
  }

  /** Lists all tasks, including the finished tasks with a key that the default filter hides. */
  async #listAllTasks(client: SimulatedClient): Promise<TaskView[]> {
    const tasks = await this.#allPages(client, {})
    const ids = new Set(tasks.map(({ id }) => id))
    const all = await this.#allPages(client, { whole: true })
    return [
      ...tasks,
      ...all.filter(task => task.keyTtlMs !== undefined && isHiddenAsEnded(task, {}) && !ids.has(task.id)),
    ]
  }

  async #allPages(client: SimulatedClient, filter: { whole?: true }): Promise<TaskView[]> {
    const tasks: TaskView[] = []
    let after: string | undefined
    do {
      const query = client.query({ method: 'tasks', filter, after, limit: 100 })
      const page = await this.#runUntilSettled('a page of tasks', query)
      tasks.push(...page.tasks)
      after = page.after ?? undefined
    } while (after !== undefined)
    return tasks
  }

  /** Drives the clock until the promise settles. */
  async #runUntilSettled<T>(what: string, promise: Promise<T>): Promise<T> {
    let settled = false
    const done = (): void => {
      settled = true
    }
    promise.then(done, done)
    await this.#runUntilOrThrow(what, () => settled, 60_000)
    return promise
  }

  async #runUntilOrThrow(what: string, predicate: () => boolean, limitMs: number): Promise<void> {
    const over = (): boolean => this.#node.hasDiedUnexpectedly || predicate()
    if (!(await this.#clock.runUntil(over, limitMs)))
      throw new Error(`${what}: not within ${limitMs} virtual ms`)
  }
}

/** Picks engine options that include very small limits, so that index flushes and loads from disk happen often. */
function engineOptions(
  draw: Random,
): Partial<EngineOptions> & Pick<EngineOptions, 'dispatcher' | 'dueLoader'> {
  const pick = <T>(items: readonly T[]): T => pickOf(draw, items)
  const { store, timers, dispatcher, lifecycle } = DEFAULT_OPTIONS
  const options = {
    store: {
      ...store,
      ranges: pick([1, 4, 8]),
      journal: {
        ...store.journal,
        segmentChangesMax: pick([8, 20, 60, 200, 2000]),
        fullPatienceMs: pick([500, 5000]),
      },
      history: { ...store.history, completedMax: 100_000, perTaskMax: pick([2, 20]) },
      requestWindowMs: pick([10_000, 60_000]),
      fullRetryMs: pick([100, 1000]),
    },
    timers: { ...timers, sliceMax: pick([16, 4096]) },
    dueLoader: {
      aheadMs: pick([2000, 10_000, 60_000]),
      loadedMax: pick([300, 200_000]),
      pageMax: pick([3, 50, 500]),
    },
    dispatcher: { ...dispatcher, queueMax: pick([60, 100_000]) },
    backlogMax: pick([20, 50_000]),
    freeBytesMin: 1_000_000,
    freeShareMax: 1,
  }
  // The workload is too light to reach the default rate, so the runs with small slices group all low-precision tasks.
  const grouping = options.timers.sliceMax < timers.sliceMax ? { groupedFromRate: 1 } : {}
  return { ...options, timers: { ...options.timers, ...grouping }, lifecycle: { ...lifecycle, ...grouping } }
}
