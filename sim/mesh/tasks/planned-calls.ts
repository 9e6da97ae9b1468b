/**
 * Replays the calls listed in a scenario instead of generating them. Call times are relative to the start of the
 * clients, and schedule times are relative to their call. They therefore do not depend on how long the bootstrap takes.
 *
 * As in the random workload, calls for one task must be sequential, so that the checkers can derive the expected state.
 * A call is skipped if the previous call has no response yet.
 */

import { DEFAULT_POLICY, type Policy } from '../../../src/model/task/policy/policy.ts'
import type { RetryPolicy } from '../../../src/model/task/policy/retry.ts'
import type { CronSchedule, Schedule } from '../../../src/model/task/schedule/schedule.ts'
import { DEFAULT_BEHAVIOR, type HandlerBehavior, type Method, type TaskSpec } from '../../history.ts'
import type { VirtualClock } from '../../virtual-clock.ts'
import type { MeshClient } from './mesh-client.ts'
import type { MeshOp, MeshTaskLog } from './mesh-op.ts'
import type { TaskHistory } from './task-history.ts'

export interface PlannedCall {
  /** Time of the call, relative to the start of the clients. */
  readonly atMs: number
  readonly client: number
  readonly method: Method
  /** The target task. A `schedule` call may have several. */
  readonly tasks: readonly PlannedTask[]
}

interface PlannedTask {
  readonly id: string
  /** The options of the task. */
  readonly spec?: PlannedSpec | undefined
}

/** A task definition in a scenario. The defaults describe a quick task that is due immediately. */
export interface PlannedSpec {
  /** Runs the task once, this long after the call. */
  readonly inMs?: number | undefined
  /** Runs the task on a cron schedule. */
  readonly cron?: Pick<CronSchedule, 'pattern' | 'tz' | 'dst'> | undefined
  /** Runs the task at this interval. */
  readonly everyMs?: number | undefined
  /** The interval's anchor, relative to the time of the call. */
  readonly anchorInMs?: number | undefined
  readonly max?: number | undefined
  readonly handler?: string | undefined
  readonly conduct?: Partial<HandlerBehavior> | undefined
  readonly policy?: Partial<Policy> | undefined
  readonly payload?: string | undefined
  readonly isGenerated?: boolean | undefined
  /** If set, the ID acts as a deduplication key with this TTL, and only the first caller creates the task. */
  readonly keyTtlMs?: number | undefined
}

/** A retry policy that never runs out in a simulation. A run can still fail as poison. */
export const PERSISTENT_RETRY: RetryPolicy = {
  kind: 'fixed',
  baseMs: 500,
  maxDelayMs: 500,
  max: 1000,
  jitter: false,
}

interface PlannedPorts {
  readonly clock: VirtualClock
  readonly tasks: TaskHistory
}

export class PlannedCalls {
  readonly #ports: PlannedPorts
  readonly #clients: readonly MeshClient[]
  readonly #calls: readonly PlannedCall[]
  #isStopped = false

  constructor(ports: PlannedPorts, clients: readonly MeshClient[], calls: readonly PlannedCall[]) {
    this.#ports = ports
    this.#clients = clients
    this.#calls = calls
  }

  start(): void {
    for (const call of this.#calls) {
      this.#ports.clock.setTimer(call.atMs, () => {
        if (!this.#isStopped) this.#makeCall(call)
      })
    }
  }

  stop(): void {
    this.#isStopped = true
  }

  #makeCall({ client: number, method, tasks }: PlannedCall): void {
    const client = this.#clients[number]
    if (client === undefined) return
    const now = this.#ports.clock.now()
    const stories = tasks.map(({ id, spec }) => {
      const isLoose = spec?.keyTtlMs !== undefined
      return { story: this.#ports.tasks.taskLog(id, isLoose), spec: specOf(id, spec ?? {}, now), isLoose }
    })
    if (method !== 'schedule') {
      const taskLog = stories[0]?.story
      if (taskLog !== undefined && isLastCallSettled(taskLog)) client.change(method, taskLog)
      return
    }
    const ready = stories.filter(
      ({ story: taskLog, isLoose }) => isLoose || taskLog.ops.length === 0 || isLastCallSettled(taskLog),
    )
    if (ready.length > 0) client.schedule(ready)
  }
}

/** Whether the task's latest call has a response and a known effect. */
export function isLastCallSettled(taskLog: MeshTaskLog): boolean {
  const last = taskLog.ops.at(-1)
  return last !== undefined && last.ackAt !== undefined && !last.unknown
}

/** Converts a history to replayable calls. `callers` lists the clients' caller IDs by client number. */
export function toPlannedCalls({ stories, beganAt }: TaskHistory, callers: readonly string[]): PlannedCall[] {
  const ops = [...stories.values()].flatMap(({ ops, hasConcurrentCalls: loose }) =>
    ops.map(op => ({ op, loose })),
  )
  ops.sort((a, b) => a.op.sentAt - b.op.sentAt || a.op.n - b.op.n)
  const calls: { atMs: number; client: number; method: Method; tasks: PlannedTask[] }[] = []
  for (const { op, loose } of ops) {
    const [atMs, client] = [op.sentAt - beganAt, callers.indexOf(op.caller)]
    const { method, target: id } = op
    // Skip workflow messages, because the step workload generates them again.
    if (method === 'send') continue
    const task = op.spec === undefined ? { id } : { id, spec: toPlannedSpec(op, op.spec, loose) }
    const last = calls.at(-1)
    // Tasks that one client scheduled at the same time belong to one batch call.
    const isSame = last?.atMs === atMs && last.client === client && last.method === method
    if (isSame && method === 'schedule') last.tasks.push(task)
    else calls.push({ atMs, client, method, tasks: [task] })
  }
  return calls
}

export function specOf(id: string, planned: PlannedSpec, now: number): TaskSpec {
  const { keyTtlMs, isGenerated = false } = planned
  return {
    name: planned.handler ?? 'quick',
    schedule: scheduleOf(planned, now),
    policy: { ...DEFAULT_POLICY, ...planned.policy },
    payload: planned.payload ?? JSON.stringify({ task: id }),
    conduct: { ...DEFAULT_BEHAVIOR, ...planned.conduct },
    keyTtlMs: keyTtlMs ?? 0,
    ifAbsent: keyTtlMs !== undefined,
    isGenerated,
    madeAtWall: now,
  }
}

function scheduleOf({ inMs = 0, cron, everyMs, anchorInMs = 0, max }: PlannedSpec, now: number): Schedule {
  const atMost = max === undefined ? {} : { max }
  if (cron !== undefined) return { kind: 'cron', ...cron, ...atMost }
  if (everyMs === undefined) return { kind: 'at', at: now + inMs }
  return { kind: 'every', everyMs, from: 'phase', anchor: now + anchorInMs, ...atMost }
}

function toPlannedSchedule(schedule: Schedule, since: number): Partial<PlannedSpec> {
  if (schedule.kind === 'at') return { inMs: schedule.at - since }
  const { max } = schedule
  if (schedule.kind === 'every')
    return { everyMs: schedule.everyMs, anchorInMs: schedule.anchor - since, max }
  const { pattern, tz, dst } = schedule
  return { cron: { pattern, tz, dst }, max }
}

function toPlannedSpec(op: MeshOp, spec: TaskSpec, loose: boolean): PlannedSpec {
  const { schedule, policy, conduct, payload } = spec
  return {
    ...toPlannedSchedule(schedule, op.madeAtWall),
    handler: spec.name,
    conduct: nonDefaultFields(conduct, DEFAULT_BEHAVIOR),
    policy: nonDefaultFields(policy, DEFAULT_POLICY),
    payload,
    ...(spec.isGenerated ? { isGenerated: true } : {}),
    ...(loose ? { keyTtlMs: spec.keyTtlMs } : {}),
  }
}

function nonDefaultFields<T extends object>(value: T, defaults: T): Partial<T> {
  const entries = Object.entries(value).filter(
    ([key, each]) => JSON.stringify(each) !== JSON.stringify((defaults as Record<string, unknown>)[key]),
  )
  return Object.fromEntries(entries) as Partial<T>
}
