/**
 * The history of a standalone simulation: every call, attempt, reported outcome and injected fault. It is the checkers'
 * only input.
 *
 * Times named `at` are on the monotonic clock. Times with `wall` in their names are epoch milliseconds.
 */

import type { Policy } from '../src/model/task/policy/policy.ts'
import type { Schedule } from '../src/model/task/schedule/schedule.ts'
import type { StatusView, TaskView } from '../src/model/task/views.ts'
import { SimulationHistory } from './run.ts'
import type { VirtualClock } from './virtual-clock.ts'

export type Method = 'schedule' | 'cancel' | 'pause' | 'resume' | 'trigger' | 'retry'

/** How a task's handler behaves. The workload chooses the values, and the simulated workers follow them. */
export interface HandlerBehavior {
  readonly durationMs: readonly [min: number, max: number]
  /** Fraction of attempts that throw. */
  readonly failShare: number
  /** Number of initial attempts that always throw. */
  readonly failFirst: number
  /** Fraction of attempts that hang until they are aborted. */
  readonly hangShare: number
  readonly fatalShare: number
  /** Number of follow-up tasks that a completed attempt schedules. */
  readonly followUps: number
}

/** The default behaviour of a handler. */
export const DEFAULT_BEHAVIOR: HandlerBehavior = {
  durationMs: [1, 20],
  failShare: 0,
  failFirst: 0,
  hangShare: 0,
  fatalShare: 0,
  followUps: 0,
}

/** The content of a schedule call. */
export interface TaskSpec {
  readonly name: string
  readonly tenant?: string
  readonly schedule: Schedule
  readonly policy: Policy
  /** The payload as JSON, if there is one. */
  readonly payload: string | undefined
  /** How the task's simulated handler behaves. */
  readonly conduct: HandlerBehavior
  readonly keyTtlMs: number
  readonly ifAbsent: boolean
  readonly isGenerated: boolean
  readonly madeAtWall: number
}

/** A mutating call, including all its retries. */
export interface Op {
  readonly method: Method | 'send'
  /** Everything recorded about the task. */
  readonly story: TaskLog
  readonly caller: string
  /** The caller's request number. */
  readonly n: number
  /** The task id, or a run id. */
  readonly target: string
  readonly spec: TaskSpec | undefined
  readonly sentAt: number
  readonly madeAtWall: number
  sendCount: number
  /** Time of the first acknowledgement. */
  ackAt: number | undefined
  /** `created`, `replaced` or `exists` for a schedule call, `done` for other calls, or an error code. */
  outcome: string | undefined
  answer: Record<string, unknown> | undefined
  /** Whether the call's effect is unknown, for example because a retry was rejected as too old. */
  unknown: boolean
}

/** Initial field values of a call that has not been sent. */
export const UNSENT_CALL_FIELDS = {
  sendCount: 0,
  ackAt: undefined,
  outcome: undefined,
  answer: undefined,
  unknown: false,
}

/** Everything recorded about one task ID: its calls, attempts and reported outcomes. */
export interface TaskLog<O extends Op = Op> {
  readonly id: string
  /** Whether calls for this task may be concurrent. */
  readonly hasConcurrentCalls: boolean
  readonly ops: O[]
  readonly attempts: Attempt[]
  readonly ends: ReportedEnd[]
  /** Number of occurrences that the engine reported as missed. */
  missed: number
  /** For a follow-up task, the run that created it. */
  parent: { readonly runId: string; readonly spec: TaskSpec; readonly attempts: Attempt[] } | undefined
}

export function newTaskLog<O extends Op>(id: string, loose = false): TaskLog<O> {
  return { id, hasConcurrentCalls: loose, ops: [], attempts: [], ends: [], missed: 0, parent: undefined }
}

/** Returns the log of a task ID, creating it if necessary. */
export function getOrCreateTaskLog<O extends Op>(
  stories: Map<string, TaskLog<O>>,
  id: string,
  loose: boolean,
): TaskLog<O> {
  const taskLog = stories.get(id) ?? newTaskLog(id, loose)
  stories.set(id, taskLog)
  return taskLog
}

/** Returns the definition from the task's latest schedule call. */
export function lastSpecOf(taskLog: TaskLog): TaskSpec | undefined {
  return taskLog.ops.findLast(op => op.spec !== undefined)?.spec
}

export function recurs(taskLog: TaskLog): boolean {
  return (lastSpecOf(taskLog)?.schedule.kind ?? 'at') !== 'at'
}

export function isCancelled(taskLog: TaskLog): boolean {
  return taskLog.ops.at(-1)?.method === 'cancel'
}

export function isPaused(taskLog: TaskLog): boolean {
  return taskLog.ops.findLast(op => op.method !== 'trigger' && op.method !== 'retry')?.method === 'pause'
}

export interface Attempt {
  /** Everything recorded about the task. */
  readonly story: TaskLog
  readonly runId: string
  /** The task's generation, which changes when its ID is reused. */
  readonly life: number
  readonly instant: number
  readonly attempt: number
  readonly fence: string | undefined
  readonly client: number
  /** Number of the engine incarnation that dispatched the attempt. */
  readonly boot: number
  /** When the attempt took a place in its worker's window. It may then wait for the handler's concurrency. */
  readonly heldSince?: number | undefined
  readonly receivedAt: number
  readonly startedAt: number
  readonly startedWall: number
  /** The schedule call whose payload the handler received. If none matches, `payloadFault` says why. */
  readonly version: Op | undefined
  readonly payloadFault: string | undefined
  endedAt: number | undefined
  endedWall: number | undefined
  /**
   * How the attempt ended. `killed` means that the worker died. `orphaned` means that the attempt ended while
   * disconnected from the engine.
   */
  end: 'completed' | 'failed' | 'fatal' | 'killed' | 'orphaned' | undefined
  result: string | undefined
  abortedAt: number | undefined
  abortReason: string | undefined
}

/** A run's outcome as the engine reported it. A reported outcome must be durable. */
interface ReportedEnd {
  readonly runId: string
  readonly state: string
  readonly at: number
  readonly boot: number
  readonly result: unknown
  readonly attempt: number
  readonly from: 'event' | 'result'
}

/** An interval in which a fault was active. Runs may be late or misfire during it. */
interface FaultInterval {
  readonly kind: string
  readonly from: number
  to: number
}

/** One incarnation of the engine, from its start to its exit. */
export interface EngineIncarnation {
  readonly number: number
  readonly startedAt: number
  readyAt: number | undefined
  endedAt: number | undefined
  how: 'crash' | 'died' | 'stopped' | undefined
}

export class History extends SimulationHistory {
  /** The log of each task, by task ID. */
  readonly stories = new Map<string, TaskLog>()
  readonly boots: EngineIncarnation[] = []
  readonly faultIntervals: FaultInterval[] = []
  /** One entry per wall-clock jump. From `at` onwards, wall time = monotonic time + `offset`. */
  readonly wallClockOffsets: Array<{ readonly at: number; readonly offset: number }> = []
  /** Worker connections that were lost while the engine was running. */
  readonly workersLost: Array<{ readonly at: number; readonly client: number }> = []
  /** The full result of `tasks()` at the end. `tasksAfterRestart` is the result after one more restart. */
  listed: readonly TaskView[] = []
  tasksAfterRestart: readonly TaskView[] = []
  status: StatusView | undefined
  /** The engine's queue, or its memory, is so small that due runs may wait until they count as missed. */
  hasSmallQueue = false
  /** The number of attempts that each client accepts at a time, by client number. */
  readonly workerWindows: number[] = []

  constructor(clock: VirtualClock) {
    super(clock)
    this.wallClockOffsets.push({ at: 0, offset: clock.wallOffset })
  }

  taskLog(id: string, loose = false): TaskLog {
    return getOrCreateTaskLog(this.stories, id, loose)
  }

  override fault(text: string): void {
    if (this.faults.length < 100) this.faults.push(`at ${this.now.toFixed(3)}: ${text}`)
  }

  recordClockJump(): void {
    this.wallClockOffsets.push({ at: this.now, offset: this.clock.wallOffset })
  }

  /** Records the start of a fault. Returns a function that records its end. */
  beginFault(kind: string): () => void {
    const disturbance: FaultInterval = { kind, from: this.now, to: Number.POSITIVE_INFINITY }
    this.faultIntervals.push(disturbance)
    return () => {
      disturbance.to = this.now
    }
  }

  get boot(): EngineIncarnation | undefined {
    return this.boots.at(-1)
  }

  wallAt(at: number): number {
    let offset = this.wallClockOffsets[0]?.offset ?? 0
    for (const each of this.wallClockOffsets) if (each.at <= at) offset = each.offset
    return at + offset
  }

  /** Returns the first monotonic time at or after `from` when the wall clock has reached `wall`, or Infinity. */
  whenWallClockReached(wall: number, from: number): number {
    for (const [i, { at, offset }] of this.wallClockOffsets.entries()) {
      const until = this.wallClockOffsets[i + 1]?.at ?? Number.POSITIVE_INFINITY
      if (until <= from) continue
      const reached = Math.max(wall - offset, at, from)
      if (reached < until) return reached
    }
    return Number.POSITIVE_INFINITY
  }

  /** Returns the highest wall-clock reading between `since` and `at`. */
  highestWall(at: number, since = Number.NEGATIVE_INFINITY): number {
    let highest = Number.NEGATIVE_INFINITY
    for (const [i, each] of this.wallClockOffsets.entries()) {
      if (each.at > at) break
      const until = Math.min(at, this.wallClockOffsets[i + 1]?.at ?? Number.POSITIVE_INFINITY)
      if (until >= since) highest = Math.max(highest, until + each.offset)
    }
    return highest
  }

  /** Returns the lowest wall-clock reading between `since` and `until`. */
  lowestWall(since: number, until: number): number {
    const set = this.wallClockOffsets.filter(({ at }) => at > since && at <= until)
    return Math.min(this.wallAt(since), ...set.map(({ at, offset }) => at + offset))
  }

  /** Returns the first time at or after `from` that is at least `marginMs` away from every fault. */
  faultFreeFrom(from: number, marginMs: number): number {
    let calm = from
    let moved = true
    while (moved) {
      moved = false
      for (const each of this.faultIntervals) {
        if (each.from - marginMs <= calm && calm < each.to + marginMs) {
          calm = each.to + marginMs
          moved = true
        }
      }
    }
    return calm
  }

  /** Whether a fault was active in [from, to]. */
  hadFault(from: number, to: number, kind?: string): boolean {
    return this.faultIntervals.some(
      each => each.from <= to && each.to >= from && (kind === undefined || each.kind === kind),
    )
  }

  /** Whether the engine exited or a worker was lost in [from, to]. */
  hadEngineOrWorkerLoss(from: number, to: number): boolean {
    return this.countEngineOrWorkerLosses(from, to) > 0
  }

  countEngineOrWorkerLosses(from: number, to: number): number {
    const isIn = (at: number | undefined): boolean => at !== undefined && at >= from && at <= to
    return (
      this.boots.filter(boot => isIn(boot.endedAt)).length +
      this.workersLost.filter(lost => isIn(lost.at)).length
    )
  }
}
