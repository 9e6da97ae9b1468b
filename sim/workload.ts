/**
 * The random workload of a standalone simulation. Clients create tasks of every kind, change them, wait for results and
 * retry calls. Calls for one task ID are sequential, so that the checkers can derive the expected state. A few "loose"
 * IDs get concurrent calls.
 */

import {
  DEFAULT_POLICY,
  type Guarantee,
  type MisfirePolicy,
  type Overlap,
  type Policy,
} from '../src/model/task/policy/policy.ts'
import type { RetryPolicy } from '../src/model/task/policy/retry.ts'
import type { CronSchedule, Schedule } from '../src/model/task/schedule/schedule.ts'
import type { Random } from '../src/ports/random.ts'
import { Arrivals } from './arrivals.ts'
import type { SimulatedClient } from './client.ts'
import {
  DEFAULT_BEHAVIOR,
  type HandlerBehavior,
  type History,
  isCancelled,
  isPaused,
  lastSpecOf,
  type Op,
  recurs,
  type TaskLog,
  type TaskSpec,
} from './history.ts'
import type { VirtualClock } from './virtual-clock.ts'

interface WorkloadOptions {
  /** Mean time between two actions, across all clients. */
  readonly gapMs: number
  /** Maximum number of recurring tasks at a time. */
  readonly recurringMax: number
  /** Fraction of tasks that are at-most-once or exactly-once. */
  readonly strictShare: number
  readonly looseShare: number
  /** Whether some handlers fail, hang or are slow. */
  readonly badHandlers: boolean
}

export const HANDLERS = [
  { name: 'quick', window: 40, concurrency: 20 },
  { name: 'slow', window: 12, concurrency: 10 },
  { name: 'flaky', window: 12, concurrency: 8 },
  { name: 'hanging', window: 20, concurrency: 20 },
  { name: 'seldom', window: 4, concurrency: 2 },
] as const

const ZONES = [
  'UTC',
  'Europe/Berlin',
  'America/New_York',
  'Australia/Lord_Howe',
  'Asia/Kolkata',
  'Pacific/Apia',
]

export class Workload {
  readonly #clock: VirtualClock
  readonly #random: Random
  readonly #history: History
  readonly #clients: readonly SimulatedClient[]
  readonly #options: WorkloadOptions
  #serial = 0
  readonly #arrivals: Arrivals
  /** Tasks with explicit IDs. The workload changes only these. */
  readonly #namedTasks: TaskLog[] = []
  readonly #oneShots: TaskLog[] = []

  constructor(
    ports: { readonly clock: VirtualClock; readonly random: Random; readonly history: History },
    clients: readonly SimulatedClient[],
    options: WorkloadOptions,
  ) {
    this.#clock = ports.clock
    this.#random = ports.random
    this.#history = ports.history
    this.#clients = clients
    this.#options = options
    this.#arrivals = new Arrivals({ ...ports, gapMs: options.gapMs, act: () => this.#makeRandomCall() })
  }

  start(): void {
    this.#arrivals.start()
  }

  stop(): void {
    this.#arrivals.stop()
  }

  #makeRandomCall(): void {
    const client = this.#pick(this.#clients)
    const roll = this.#random.float()
    if (roll < 0.42) this.#scheduleOneOff(client)
    else if (roll < 0.45) this.#scheduleBatch(client)
    else if (roll < 0.5) this.#scheduleKeyed(client)
    else if (roll < 0.62) this.#scheduleRecurring(client)
    else if (roll < 0.7) this.#scheduleNamedOneOff(client)
    else if (roll < 0.92) this.#changeRandomTask(client)
    else if (roll < 0.97) this.#awaitResult(client)
    else if (roll < 0.985) this.#simulateDeploy(client)
    else this.#randomQuery(client)
  }

  // --- kinds of tasks

  #scheduleOneOff(client: SimulatedClient): void {
    const taskLog = this.#history.taskLog(this.#generateId())
    this.#oneShots.push(taskLog)
    client.schedule([
      {
        story: taskLog,
        spec: this.#randomSpec(taskLog.id, { at: this.#randomDueTime() }, { isGenerated: true }),
      },
    ])
  }

  #scheduleBatch(client: SimulatedClient): void {
    const count = 5 + this.#randomIntBelow(60)
    const items = Array.from({ length: count }, () => {
      const taskLog = this.#history.taskLog(this.#generateId())
      return {
        story: taskLog,
        spec: this.#randomSpec(taskLog.id, { at: this.#randomDueTime() }, { isGenerated: true }),
      }
    })
    client.schedule(items)
  }

  /**
   * Schedules a task with a deduplication key, which determines its ID. The key space is small, so that callers
   * collide.
   */
  #scheduleKeyed(client: SimulatedClient): void {
    const taskLog = this.#history.taskLog(`key-${this.#randomIntBelow(12)}`, true)
    const keyTtlMs = 20_000
    const at =
      this.#random.float() < 0.6 ? this.#clock.now() : this.#clock.now() + this.#randomIntBelow(20_000)
    client.schedule([
      {
        story: taskLog,
        spec: this.#randomSpec(taskLog.id, { at }, { keyTtlMs, ifAbsent: true, guarantee: 'at-least-once' }),
      },
    ])
  }

  #scheduleRecurring(client: SimulatedClient): void {
    const active = this.#namedTasks.filter(taskLog => recurs(taskLog) && !isCancelled(taskLog))
    if (active.length >= this.#options.recurringMax) return this.#changeRandomTask(client)
    const taskLog = this.#newNamedTask()
    client.schedule([{ story: taskLog, spec: this.#randomSpec(taskLog.id, this.#recurringSchedule()) }])
  }

  #scheduleNamedOneOff(client: SimulatedClient): void {
    const taskLog = this.#newNamedTask()
    client.schedule([{ story: taskLog, spec: this.#randomSpec(taskLog.id, { at: this.#randomDueTime() }) }])
  }

  /**
   * Makes a random change to an existing task. Unless the task allows concurrent calls, it does nothing while an
   * earlier call has no known outcome.
   */
  #changeRandomTask(client: SimulatedClient): void {
    const taskLog = this.#pick(this.#namedTasks)
    if (taskLog === undefined) return this.#scheduleOneOff(client)
    const last = taskLog.ops.at(-1) as Op
    if (!taskLog.hasConcurrentCalls && (last.ackAt === undefined || last.unknown)) return
    const roll = this.#random.float()
    const paused = isPaused(taskLog)
    if (paused && roll < 0.5) client.change('resume', taskLog)
    else if (roll < 0.16) client.change('cancel', taskLog)
    else if (roll < 0.3) client.change('pause', taskLog)
    else if (roll < 0.36) client.change('resume', taskLog)
    else if (roll < 0.52) client.change('trigger', taskLog)
    else if (roll < 0.6) client.change('retry', taskLog)
    else this.#reschedule(client, taskLog)
  }

  /** Schedules an ID again. This replaces the task, starts a new generation or has no effect. */
  #reschedule(client: SimulatedClient, taskLog: TaskLog): void {
    const before = lastSpecOf(taskLog) as TaskSpec
    const { guarantee } = before.policy
    if (this.#random.float() < 0.15) {
      const spec = { ...before, madeAtWall: this.#clock.now() }
      client.schedule([{ story: taskLog, spec }])
      return
    }
    const recurring = before.schedule.kind !== 'at'
    const schedule =
      recurring !== this.#random.float() < 0.1 ? this.#recurringSchedule() : { at: this.#randomDueTime() }
    client.schedule([{ story: taskLog, spec: this.#randomSpec(taskLog.id, schedule, { guarantee }) }])
  }

  /** Simulates a deploy, which schedules all recurring tasks again with a new payload. */
  #simulateDeploy(client: SimulatedClient): void {
    const active = this.#namedTasks.filter(taskLog => {
      const last = taskLog.ops.at(-1) as Op
      return (
        !taskLog.hasConcurrentCalls &&
        recurs(taskLog) &&
        !isCancelled(taskLog) &&
        last.ackAt !== undefined &&
        !last.unknown
      )
    })
    if (active.length === 0) return this.#randomQuery(client)
    const items = active.map(taskLog => {
      const before = lastSpecOf(taskLog) as TaskSpec
      const payload = JSON.stringify({ ...JSON.parse(before.payload ?? '{}'), serial: this.#serial++ })
      return { story: taskLog, spec: { ...before, payload, madeAtWall: this.#clock.now() } }
    })
    client.schedule(items)
  }

  #awaitResult(client: SimulatedClient): void {
    const taskLog = this.#pick(this.#oneShots.slice(-40))
    if (taskLog === undefined || taskLog.ops[0]?.ackAt === undefined) return
    client.query({ method: 'result', id: taskLog.id }).then(
      ({ run }) => {
        this.#history.count('results')
        client.ended(run, 'result')
      },
      () => this.#history.count('no results'),
    )
  }

  #randomQuery(client: SimulatedClient): void {
    const taskLog = this.#pick(this.#namedTasks)
    if (taskLog === undefined) return
    const noted = (): void => this.#history.count('looks')
    const failed = (): void => this.#history.count('looks in vain')
    const roll = this.#random.float()
    if (roll < 0.3) client.query({ method: 'task', id: taskLog.id }).then(noted, failed)
    else if (roll < 0.6) client.query({ method: 'runs', id: taskLog.id, limit: 20 }).then(noted, failed)
    else if (roll < 0.8) {
      client.query({ method: 'tasks', filter: {}, after: undefined, limit: 50 }).then(noted, failed)
    } else client.query({ method: 'status' }).then(noted, failed)
  }

  // --- random values

  #newNamedTask(): TaskLog {
    const loose = this.#random.float() < this.#options.looseShare
    const taskLog = this.#history.taskLog(`${loose ? 'loose' : 'task'}-${this.#serial++}`, loose)
    this.#namedTasks.push(taskLog)
    return taskLog
  }

  #generateId(): string {
    return `m.${Buffer.from(this.#random.bytes(9)).toString('hex')}`
  }

  /**
   * Picks a due time: now, soon, late enough that the task may be loaded from disk, after the simulation's end, or in
   * the past.
   */
  #randomDueTime(): number {
    const now = this.#clock.now()
    const roll = this.#random.float()
    if (roll < 0.45) return now
    if (roll < 0.75) return now + this.#randomIntBelow(8000)
    if (roll < 0.93) return now + this.#randomIntBelow(120_000)
    if (roll < 0.96) return now + 3_600_000 + this.#randomIntBelow(86_400_000)
    return now - this.#randomIntBelow(90_000)
  }

  #recurringSchedule(): Schedule {
    const now = this.#clock.now()
    const limits = {
      ...(this.#random.float() < 0.3 ? { max: 1 + this.#randomIntBelow(20) } : {}),
      ...(this.#random.float() < 0.15 ? { end: now + 5000 + this.#randomIntBelow(120_000) } : {}),
      ...(this.#random.float() < 0.15 ? { start: now + this.#randomIntBelow(20_000) } : {}),
    }
    const roll = this.#random.float()
    if (roll < 0.65) {
      const everyMs = roll < 0.15 ? 300 + this.#randomIntBelow(1500) : 2000 + this.#randomIntBelow(25_000)
      const from = this.#random.float() < 0.35 ? 'completion' : 'phase'
      return {
        kind: 'every',
        everyMs,
        from,
        anchor: this.#random.float() < 0.5 ? 0 : now - this.#randomIntBelow(50_000),
        ...limits,
      }
    }
    return {
      kind: 'cron',
      pattern: this.#randomCronPattern(),
      tz: this.#pick(ZONES),
      dst: this.#randomDstPolicy(),
      ...limits,
    }
  }

  #randomCronPattern(): string {
    const roll = this.#random.float()
    if (roll < 0.45) return `*/${this.#pick([2, 3, 5, 7, 10, 15, 20])} * * * * *`
    if (roll < 0.75) return `*/${this.#pick([1, 2, 3, 5])} * * * *`
    if (roll < 0.85) return `${this.#randomIntBelow(60)} * * * * *`
    const soon = new Date(this.#clock.now() + this.#randomIntBelow(300_000))
    if (roll < 0.93) return `${soon.getUTCMinutes()} * * * *`
    return `${soon.getUTCMinutes()} ${this.#randomIntBelow(24)} * * *`
  }

  #randomDstPolicy(): CronSchedule['dst'] {
    return {
      gap: this.#pick(['auto', 'skip', 'shift']),
      overlap: this.#pick(['auto', 'first', 'second', 'both']),
    }
  }

  #randomSpec(
    id: string,
    schedule: Schedule | { readonly at: number },
    rest: { isGenerated?: boolean; ifAbsent?: boolean; keyTtlMs?: number; guarantee?: Guarantee } = {},
  ): TaskSpec {
    const policy = this.#randomPolicy(rest.guarantee)
    const [name, conduct] = this.#randomHandler(policy)
    const size = this.#random.float() < 0.01 ? 30_000 : this.#randomIntBelow(120)
    return {
      name,
      schedule: 'kind' in schedule ? schedule : { kind: 'at', at: schedule.at },
      policy,
      payload: JSON.stringify({ task: id, serial: this.#serial++, text: 'pæyload·'.repeat(size / 8) }),
      conduct,
      keyTtlMs: rest.keyTtlMs ?? 0,
      ifAbsent: rest.ifAbsent ?? false,
      isGenerated: rest.isGenerated ?? false,
      madeAtWall: this.#clock.now(),
    }
  }

  #randomPolicy(wanted?: Guarantee): Policy {
    const roll = this.#random.float()
    const strict = roll < this.#options.strictShare
    const guarantee =
      wanted ??
      (strict ? (roll < this.#options.strictShare / 2 ? 'at-most-once' : 'exactly-once') : 'at-least-once')
    if (guarantee === 'at-least-once' && this.#random.float() < 0.3) return DEFAULT_POLICY
    return {
      guarantee,
      precision: this.#pick(['high', 'normal', 'normal', 'low']),
      priority: this.#pick([0, 0, 0, 5, -5, 100]),
      retry:
        guarantee === 'at-most-once' ? { ...this.#randomRetryPolicy(), max: 1 } : this.#randomRetryPolicy(),
      timeoutMs: 0,
      misfire: this.#randomMisfirePolicy(),
      overlap: this.#pick<Overlap>(['allow', 'allow', 'skip', 'queue-one', 'cancel-old']),
      tags: this.#random.float() < 0.1 ? ['tagged'] : [],
    }
  }

  #randomRetryPolicy(): RetryPolicy {
    const kind = this.#pick<RetryPolicy['kind']>(['immediate', 'fixed', 'exponential'])
    const baseMs = 50 + this.#randomIntBelow(2000)
    return {
      kind,
      baseMs,
      maxDelayMs: 10_000,
      max: 1 + this.#randomIntBelow(5),
      jitter: this.#random.float() < 0.5,
    }
  }

  #randomMisfirePolicy(): MisfirePolicy {
    const kind = this.#pick<MisfirePolicy['kind']>(['once', 'once', 'all', 'skip'])
    return { kind, max: 1 + this.#randomIntBelow(10), afterMs: this.#pick([5000, 20_000, 60_000]) }
  }

  /** Picks a handler and its behaviour. For a hanging handler, it also sets a timeout on `policy`. */
  #randomHandler(policy: Policy): [string, HandlerBehavior] {
    const roll = this.#random.float()
    const followUps = this.#random.float() < 0.06 ? 1 + this.#randomIntBelow(3) : 0
    if (!this.#options.badHandlers || roll < 0.55) return ['quick', { ...DEFAULT_BEHAVIOR, followUps }]
    if (roll < 0.7) return ['slow', { ...DEFAULT_BEHAVIOR, durationMs: [50, 3000], followUps }]
    if (roll < 0.75) return ['seldom', { ...DEFAULT_BEHAVIOR, durationMs: [5, 200] }]
    if (roll < 0.9) {
      const failFirst = this.#randomIntBelow(4)
      return [
        'flaky',
        { ...DEFAULT_BEHAVIOR, durationMs: [1, 100], failShare: 0.3, failFirst, fatalShare: 0.1, followUps },
      ]
    }
    if (policy === DEFAULT_POLICY) return ['quick', DEFAULT_BEHAVIOR]
    ;(policy as { timeoutMs: number }).timeoutMs = 200 + this.#randomIntBelow(5000)
    return ['hanging', { ...DEFAULT_BEHAVIOR, durationMs: [1, 8000], hangShare: 0.4 }]
  }

  #randomIntBelow(bound: number): number {
    return Math.floor(this.#random.float() * bound)
  }

  #pick<T>(items: readonly T[]): T {
    return items[this.#randomIntBelow(items.length)] as T
  }
}
