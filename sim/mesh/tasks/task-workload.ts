/**
 * The default random workload of a mesh. Calls for one task ID are sequential, so that the checkers can derive the
 * expected state. Only tasks with a deduplication key get concurrent calls.
 */

import { hash32 } from '../../../src/lib/hash.ts'
import { IdGenerator } from '../../../src/lib/id-generator.ts'
import { DEFAULT_POLICY, type Policy } from '../../../src/model/task/policy/policy.ts'
import type { Schedule } from '../../../src/model/task/schedule/schedule.ts'
import type { Random } from '../../../src/ports/random.ts'
import { Arrivals } from '../../arrivals.ts'
import {
  DEFAULT_BEHAVIOR,
  type HandlerBehavior,
  isCancelled,
  isPaused,
  lastSpecOf,
  recurs,
  type TaskSpec,
} from '../../history.ts'
import type { VirtualClock } from '../../virtual-clock.ts'
import type { Saga } from '../steps/step-history.ts'
import { type DstTransition, randomCronNear } from './dst-schedules.ts'
import type { MeshClient } from './mesh-client.ts'
import type { MeshTaskLog } from './mesh-op.ts'
import { isLastCallSettled, type PlannedCall } from './planned-calls.ts'
import type { TaskHistory } from './task-history.ts'

export interface TaskPlan {
  readonly clients: number
  /** Mean time between two calls, across all clients. */
  readonly gapMs: number
  /** Maximum number of recurring tasks at a time. */
  readonly recurringMax: number
  /** Fraction of acknowledged calls that are sent again later. */
  readonly repeatShare: number
  /** Fraction of workers that run in their engine's process. */
  readonly embeddedShare: number
  /** Explicit calls that replace the random ones. */
  readonly calls?: readonly PlannedCall[] | undefined
  /** Whether some handlers hang until they are aborted, or throw fatal errors. */
  readonly isBad?: boolean | undefined
  /** Whether to add the workflow workload. */
  readonly hasSteps?: boolean | undefined
  /** Whether to add cancelled workflows and retried child tasks. Requires `hasSteps`. */
  readonly hasSagas?: boolean | undefined
  /** Sagas that all start with the clients, and replace the random workflows. Requires `hasSagas`. */
  readonly sagas?: readonly Saga[] | undefined
  /** Whether to add handlers with limits, and ordered tasks. */
  readonly hasFlow?: boolean | undefined
  /** Whether to add freezes, skips, backfills and tasks with `when`. */
  readonly hasTiming?: boolean | undefined
  /** With `hasTiming`, whether the workload exercises `when.per` instead. */
  readonly hasPeriods?: boolean | undefined
  /** Whether half of the tasks are exactly-once or at-most-once. */
  readonly hasStrict?: boolean | undefined
  /** Whether to add the audit workload (sim/mesh/audit). */
  readonly hasAudit?: boolean | undefined
  /** Whether to add the decision workload (sim/mesh/decisions). Requires `hasSteps`. */
  readonly hasDecisions?: boolean | undefined
  /** The daylight saving transition to simulate. If it is set, most recurring tasks use cron schedules. */
  readonly night?: DstTransition | undefined
}

interface WorkloadPorts {
  readonly clock: VirtualClock
  readonly random: Random
  readonly tasks: TaskHistory
}

const DEDUP_KEY_COUNT = 8
const HOUR_MS = 3_600_000

export class TaskWorkload {
  readonly #ports: WorkloadPorts
  readonly #clients: readonly MeshClient[]
  readonly #plan: TaskPlan
  readonly #arrivals: Arrivals
  /** Tasks with explicit IDs. The workload changes only these. */
  readonly #namedTasks: MeshTaskLog[] = []
  #serial = 0

  constructor(ports: WorkloadPorts, clients: readonly MeshClient[], plan: TaskPlan) {
    this.#ports = ports
    this.#clients = clients
    this.#plan = plan
    this.#arrivals = new Arrivals({ ...ports, gapMs: plan.gapMs, act: () => this.#makeRandomCall() })
  }

  start(): void {
    this.#arrivals.start()
  }

  stop(): void {
    this.#arrivals.stop()
  }

  /** Cancels all future, recurring and paused tasks. */
  cancelAll(): void {
    const now = this.#ports.clock.now()
    for (const taskLog of this.#ports.tasks.stories.values()) {
      if (!taskLog.hasConcurrentCalls && isLastCallSettled(taskLog) && hasFutureWork(taskLog, now))
        this.#pick(this.#clients).change('cancel', taskLog)
    }
  }

  #makeRandomCall(): void {
    const client = this.#pick(this.#clients)
    if (this.#plan.night !== undefined && this.#randomFloat() < 0.4) return this.#scheduleRecurring(client)
    const roll = this.#randomFloat()
    if (roll < 0.3) this.#scheduleWithGeneratedId(client)
    else if (roll < 0.34)
      this.#scheduleBatch(client, 3 + this.#randomIntBelow(Math.min(20, this.#plan.gapMs / 10)))
    else if (roll < 0.44) this.#scheduleNamedTask(client, this.#randomDueTime())
    else if (roll < 0.5) this.#scheduleKeyed(client)
    else if (roll < 0.6) this.#scheduleRecurring(client)
    else if (roll < 0.7) this.#scheduleAndCancel(client)
    else this.#changeRandomTask(client)
  }

  // --- new tasks

  #scheduleWithGeneratedId(client: MeshClient): void {
    client.schedule([this.#randomOneOffTask(`m.${Buffer.from(this.#ports.random.bytes(9)).toString('hex')}`)])
  }

  /** Schedules a batch with IDs from the real generator, which places groups of IDs in the same range. */
  #scheduleBatch(client: MeshClient, count: number): void {
    const { clock, random } = this.#ports
    const ids = new IdGenerator(random.bytes(9), () => clock.now())
    client.schedule(Array.from({ length: count }, () => this.#randomOneOffTask(ids.next())))
  }

  #randomOneOffTask(id: string): { readonly story: MeshTaskLog; readonly spec: TaskSpec } {
    return {
      story: this.#ports.tasks.taskLog(id),
      spec: this.#randomSpec(id, { kind: 'at', at: this.#randomDueTime() }, { isGenerated: true }),
    }
  }

  #scheduleNamedTask(client: MeshClient, at: number): MeshTaskLog {
    const taskLog = this.#newNamedTask()
    client.schedule([{ story: taskLog, spec: this.#randomSpec(taskLog.id, { kind: 'at', at }) }])
    return taskLog
  }

  /**
   * Schedules a task with a deduplication key, which determines its ID. The key space is small, so that callers
   * collide.
   */
  #scheduleKeyed(client: MeshClient): void {
    const taskLog = this.#ports.tasks.taskLog(`key-${this.#randomIntBelow(DEDUP_KEY_COUNT)}`, true)
    const at = this.#ports.clock.now() + this.#randomIntBelow(15_000)
    const spec = this.#randomSpec(taskLog.id, { kind: 'at', at }, { ifAbsent: true, keyTtlMs: 20_000 })
    client.schedule([{ story: taskLog, spec }])
  }

  #scheduleRecurring(client: MeshClient): void {
    const active = this.#namedTasks.filter(taskLog => recurs(taskLog) && !isCancelled(taskLog))
    if (active.length >= this.#plan.recurringMax) return this.#changeRandomTask(client)
    const taskLog = this.#newNamedTask()
    client.schedule([{ story: taskLog, spec: this.#randomSpec(taskLog.id, this.#randomRecurrence()) }])
  }

  /** Schedules a one-off task, and cancels it close to its due time. */
  #scheduleAndCancel(client: MeshClient): void {
    const inMs = 1500 + this.#randomIntBelow(5000)
    const taskLog = this.#scheduleNamedTask(client, this.#ports.clock.now() + inMs)
    const other = this.#pick(this.#clients)
    const atMs = Math.max(1, inMs - 600 + this.#randomIntBelow(900))
    this.#ports.clock.setTimer(atMs, () => {
      if (!this.#arrivals.isStopped && isLastCallSettled(taskLog)) other.change('cancel', taskLog)
    })
  }

  // --- changes of existing tasks

  #changeRandomTask(client: MeshClient): void {
    const taskLog = this.#pick(this.#namedTasks.slice(-60))
    if (taskLog === undefined || !isLastCallSettled(taskLog)) return this.#scheduleWithGeneratedId(client)
    const roll = this.#randomFloat()
    if (isPaused(taskLog) && roll < 0.6) client.change('resume', taskLog)
    else if (roll < 0.2) client.change('cancel', taskLog)
    else if (roll < 0.34) client.change('pause', taskLog)
    else if (roll < 0.38) client.change('resume', taskLog)
    else if (roll < 0.56) client.change('trigger', taskLog)
    else if (roll < 0.62) client.change('retry', taskLog)
    else {
      // This replaces the task, or starts a new generation if it has finished.
      const schedule: Schedule = recurs(taskLog)
        ? this.#randomRecurrence()
        : { kind: 'at', at: this.#randomDueTime() }
      client.schedule([{ story: taskLog, spec: this.#randomSpec(taskLog.id, schedule) }])
    }
  }

  // --- random values

  #newNamedTask(): MeshTaskLog {
    const taskLog = this.#ports.tasks.taskLog(`task-${this.#serial++}`)
    this.#namedTasks.push(taskLog)
    return taskLog
  }

  /** Picks a due time: now, soon, later, or after the simulation's end. */
  #randomDueTime(): number {
    const now = this.#ports.clock.now()
    const roll = this.#randomFloat()
    if (roll < 0.25) return now
    if (roll < 0.65) return now + this.#randomIntBelow(10_000)
    if (roll < 0.9) return now + this.#randomIntBelow(90_000)
    return now + HOUR_MS + this.#randomIntBelow(24 * HOUR_MS)
  }

  #randomRecurrence(): Schedule {
    const { night } = this.#plan
    const { random, clock } = this.#ports
    if (night === undefined || this.#randomFloat() < 0.2) return this.#randomIntervalSchedule()
    return randomCronNear(night, clock.now(), random)
  }

  #randomIntervalSchedule(): Schedule {
    return {
      kind: 'every',
      everyMs: 2000 + this.#randomIntBelow(20_000),
      from: 'phase',
      anchor: this.#ports.clock.now() - this.#randomIntBelow(30_000),
      ...(this.#randomFloat() < 0.3 ? { max: 1 + this.#randomIntBelow(10) } : {}),
    }
  }

  #randomSpec(
    id: string,
    schedule: Schedule,
    rest: { isGenerated?: boolean; ifAbsent?: boolean; keyTtlMs?: number } = {},
  ): TaskSpec {
    const [name, conduct, timeoutMs] =
      this.#plan.isBad === true ? this.#randomFaultyHandler() : this.#randomHandler()
    return {
      name,
      schedule,
      policy: {
        ...this.#randomPolicy(),
        timeoutMs,
        ...(this.#plan.hasStrict === true ? guaranteePolicyFor(id) : {}),
      },
      payload: JSON.stringify({ task: id, serial: this.#serial++ }),
      conduct,
      keyTtlMs: rest.keyTtlMs ?? 0,
      ifAbsent: rest.ifAbsent ?? false,
      isGenerated: rest.isGenerated ?? false,
      madeAtWall: this.#ports.clock.now(),
    }
  }

  #randomPolicy(): Policy {
    const baseMs = 200 + this.#randomIntBelow(1500)
    const isFixed = this.#randomFloat() < 0.5
    return {
      ...DEFAULT_POLICY,
      retry: { kind: isFixed ? 'fixed' : 'exponential', baseMs, maxDelayMs: 5000, max: 5, jitter: !isFixed },
      misfire: { kind: this.#pick(['once', 'once', 'once', 'all', 'skip']), max: 100, afterMs: 60_000 },
    }
  }

  /** Picks a handler that may hang or fail fatally. A hanging handler gets a timeout, so that its attempt ends. */
  #randomFaultyHandler(): [string, HandlerBehavior, number] {
    const known = this.#randomHandler()
    const roll = this.#randomFloat()
    const conduct = { ...DEFAULT_BEHAVIOR, durationMs: [1, 100] as const }
    if (roll < 0.1) return ['flaky', { ...conduct, hangShare: 0.7 }, 500 + this.#randomIntBelow(4000)]
    if (roll < 0.2) return ['flaky', { ...conduct, failShare: 0.5, fatalShare: 0.4 }, 0]
    return known
  }

  #randomHandler(): [string, HandlerBehavior, number] {
    const roll = this.#randomFloat()
    const followUps = this.#randomFloat() < 0.08 ? 1 + this.#randomIntBelow(3) : 0
    if (roll < 0.65) return ['quick', { ...DEFAULT_BEHAVIOR, followUps }, 0]
    if (roll < 0.85) return ['slow', { ...DEFAULT_BEHAVIOR, durationMs: [100, 5000], followUps }, 0]
    return [
      'flaky',
      { ...DEFAULT_BEHAVIOR, durationMs: [1, 100], failFirst: this.#randomIntBelow(4), followUps },
      0,
    ]
  }

  #randomFloat(): number {
    return this.#ports.random.float()
  }

  #randomIntBelow(bound: number): number {
    return Math.floor(this.#randomFloat() * bound)
  }

  #pick<T>(items: readonly T[]): T {
    return items[this.#randomIntBelow(items.length)] as T
  }
}

/** Derives the guarantee from the ID, because a task's guarantee cannot change when it is replaced. */
function guaranteePolicyFor(id: string): Partial<Policy> {
  const kind = hash32(id) % 4
  if (kind < 2) return {}
  if (kind === 2) return { guarantee: 'exactly-once' }
  return { guarantee: 'at-most-once', retry: { ...DEFAULT_POLICY.retry, max: 1 } }
}

function hasFutureWork(taskLog: MeshTaskLog, now: number): boolean {
  if (isCancelled(taskLog)) return false
  const schedule = lastSpecOf(taskLog)?.schedule
  return recurs(taskLog) || isPaused(taskLog) || (schedule?.kind === 'at' && schedule.at > now)
}
