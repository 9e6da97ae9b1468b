/**
 * PlannedCalls: the calls of users from a scenario instead of a draw. Instants count from the start of the clients, and
 * those of a schedule from its call, so that they mean the same in a mesh that is founded sooner.
 *
 * The rule of the workload holds, without which the checkers could not say what must have happened: a change of a task waits
 * for the answer to the call before. A call whose turn comes too early is left out.
 */

import { DEFAULT_POLICY, type Policy } from '../../../src/model/task/policy.ts'
import type { RetryPolicy } from '../../../src/model/task/retry.ts'
import type { CronSchedule, Schedule } from '../../../src/model/task/schedule/schedule.ts'
import { type Conduct, type Method, QUICK, type Spec } from '../../history.ts'
import type { VirtualClock } from '../../virtual-clock.ts'
import type { MeshClient } from './mesh-client.ts'
import type { MeshOp, MeshStory } from './mesh-op.ts'
import type { TaskHistory } from './task-history.ts'

export interface PlannedCall {
  /** After the start of the clients. */
  readonly atMs: number
  readonly client: number
  readonly method: Method
  /** One task, or with `schedule` any number. */
  readonly tasks: readonly PlannedTask[]
}

interface PlannedTask {
  readonly id: string
  /** The options of the task. */
  readonly spec?: PlannedSpec | undefined
}

/** Missing fields are those of a quick task that is due at once. */
export interface PlannedSpec {
  /** Once, this long after the call. */
  readonly inMs?: number | undefined
  /** By a calendar. */
  readonly cron?: Pick<CronSchedule, 'pattern' | 'tz' | 'dst'> | undefined
  /** Recurring at this interval. */
  readonly everyMs?: number | undefined
  /** The phase of that, after the call. */
  readonly anchorInMs?: number | undefined
  readonly max?: number | undefined
  readonly handler?: string | undefined
  readonly conduct?: Partial<Conduct> | undefined
  readonly policy?: Partial<Policy> | undefined
  readonly payload?: string | undefined
  readonly isGenerated?: boolean | undefined
  /** Several callers may ask for it under this id, and the first one creates it. */
  readonly keyTtlMs?: number | undefined
}

/** More attempts than a run can lose: only two processes that die under it may end it early. */
export const LASTING_RETRY: RetryPolicy = {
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
        if (!this.#isStopped) this.#make(call)
      })
    }
  }

  stop(): void {
    this.#isStopped = true
  }

  #make({ client: number, method, tasks }: PlannedCall): void {
    const client = this.#clients[number]
    if (client === undefined) return
    const now = this.#ports.clock.now()
    const stories = tasks.map(({ id, spec }) => {
      const isLoose = spec?.keyTtlMs !== undefined
      return { story: this.#ports.tasks.story(id, isLoose), spec: specOf(id, spec ?? {}, now), isLoose }
    })
    if (method !== 'schedule') {
      const story = stories[0]?.story
      if (story !== undefined && isAnswered(story)) client.change(method, story)
      return
    }
    const ready = stories.filter(
      ({ story, isLoose }) => isLoose || story.ops.length === 0 || isAnswered(story),
    )
    if (ready.length > 0) client.schedule(ready)
  }
}

/** The last call about it has an answer, and its effect is known. */
export function isAnswered(story: MeshStory): boolean {
  const last = story.ops.at(-1)
  return last !== undefined && last.ackAt !== undefined && !last.unknown
}

/** The calls of a history, in order; `callers` are those of the clients, by number. */
export function callsOf({ stories, beganAt }: TaskHistory, callers: readonly string[]): PlannedCall[] {
  const ops = [...stories.values()].flatMap(({ ops, loose }) => ops.map(op => ({ op, loose })))
  ops.sort((a, b) => a.op.sentAt - b.op.sentAt || a.op.n - b.op.n)
  const calls: { atMs: number; client: number; method: Method; tasks: PlannedTask[] }[] = []
  for (const { op, loose } of ops) {
    const [atMs, client] = [op.sentAt - beganAt, callers.indexOf(op.caller)]
    const { method, target: id } = op
    // Messages are drawn again with their tasks.
    if (method === 'send') continue
    const task = op.spec === undefined ? { id } : { id, spec: plannedOf(op, op.spec, loose) }
    const last = calls.at(-1)
    // The tasks of one call were sent at one instant.
    const isSame = last?.atMs === atMs && last.client === client && last.method === method
    if (isSame && method === 'schedule') last.tasks.push(task)
    else calls.push({ atMs, client, method, tasks: [task] })
  }
  return calls
}

export function specOf(id: string, planned: PlannedSpec, now: number): Spec {
  const { keyTtlMs, isGenerated = false } = planned
  return {
    name: planned.handler ?? 'quick',
    schedule: scheduleOf(planned, now),
    policy: { ...DEFAULT_POLICY, ...planned.policy },
    payload: planned.payload ?? JSON.stringify({ task: id }),
    conduct: { ...QUICK, ...planned.conduct },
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

function whenOf(schedule: Schedule, since: number): Partial<PlannedSpec> {
  if (schedule.kind === 'at') return { inMs: schedule.at - since }
  const { max } = schedule
  if (schedule.kind === 'every')
    return { everyMs: schedule.everyMs, anchorInMs: schedule.anchor - since, max }
  const { pattern, tz, dst } = schedule
  return { cron: { pattern, tz, dst }, max }
}

function plannedOf(op: MeshOp, spec: Spec, loose: boolean): PlannedSpec {
  const { schedule, policy, conduct, payload } = spec
  return {
    ...whenOf(schedule, op.madeAtWall),
    handler: spec.name,
    conduct: differing(conduct, QUICK),
    policy: differing(policy, DEFAULT_POLICY),
    payload,
    ...(spec.isGenerated ? { isGenerated: true } : {}),
    ...(loose ? { keyTtlMs: spec.keyTtlMs } : {}),
  }
}

function differing<T extends object>(value: T, usual: T): Partial<T> {
  const entries = Object.entries(value).filter(
    ([key, each]) => JSON.stringify(each) !== JSON.stringify((usual as Record<string, unknown>)[key]),
  )
  return Object.fromEntries(entries) as Partial<T>
}
