/** What the scenario observes of one combination of options. All times are in seconds from the start. */

import type { HandlerOptions, LimitOptions, Run, TaskOptions } from '../../../src/index.ts'
import type { TestMesh } from '../../../testing/index.ts'

/** One minute before the clocks in Paris go back from 03:00 to 02:00. */
export const START = Date.parse('2026-10-25T00:59:00Z')
export const epochOf = (seconds: number): number => START + seconds * 1000

export type Period = readonly [from: number, to: number]
export const FREEZE: Period = [43, 53]
/** The calendars exclude this period. */
export const CLOSED: Period = [60, 120]
/** The last recurring task is paused in this period. */
export const TASK_PAUSE: Period = [75, 95]
export const CRASH: Period = [131, 134]
export const RETRY_AFTER = 25
/** The tolerance for timers and messages. */
export const SLACK = 0.2

/** A job is one piece of work of the application. Each call for the same job has a higher `edit`. */
export interface Payload {
  readonly job: number
  readonly edit: number
  readonly isParsed?: true
}

export interface Call extends Payload {
  readonly at: number
  readonly id: string
  /** The status of the task handle, or `full` after QUEUE_FULL. */
  readonly status: string
}

/** One execution of the handler's work. A replay after a workflow's sleep is not an attempt. */
export interface Attempt extends Payload {
  readonly run: Run<Payload>
  readonly due: number
  readonly at: number
  readonly node: number
  /** The attempts of the same handler call. */
  readonly batch: readonly unknown[]
  /** True for the first attempt of its run. */
  readonly isFirst: boolean
  end: number
  outcome: 'running' | 'done' | 'failed' | 'limited' | 'aborted' | 'lost'
}

export interface History {
  readonly mesh: TestMesh
  readonly calls: Call[]
  readonly attempts: Attempt[]
  /** The run ID for each execution of the workflow's step. */
  readonly steps: string[]
  /** The times at which `status()` showed an open circuit breaker. */
  readonly breakerOpenAt: number[]
  readonly isRecurring: boolean
  /** Whether the combination has any of the named samples. */
  has(...samples: string[]): boolean
  /** Returns the combined options of a job. */
  optionsOf(job: number): TaskOptions
}

/** One use of an option, with the promise that the manual makes about it. */
export interface Sample {
  readonly task?: (job: number) => Partial<TaskOptions>
  readonly handler?: HandlerOptions
  readonly limits?: readonly LimitOptions[]
  /** The samples that the option requires. The first is added unless the combination has one of them. */
  readonly needs?: readonly string[]
  /** Throws if the history breaks the promise. */
  readonly check: (history: History) => unknown
}

export const isWithin = (at: number, [from, to]: Period): boolean => at > from + SLACK && at < to - SLACK

/** Throws unless the promise holds for every item. */
export function all<T>(items: Iterable<T>, promise: string, holds: (item: T) => boolean): void {
  for (const item of items) {
    if (holds(item)) continue
    const text = JSON.stringify(item, (key, value) => (key === 'run' || key === 'batch' ? undefined : value))
    throw new Error(`${promise}, but found ${text?.slice(0, 400)}`)
  }
}

/** Returns each attempt together with the next attempt of the same group. */
export function successive(
  attempts: readonly Attempt[],
  groupOf: (attempt: Attempt) => unknown,
): Array<[Attempt, Attempt]> {
  return [...Map.groupBy(attempts, groupOf).values()].flatMap(group =>
    group.slice(1).map((next, i): [Attempt, Attempt] => [group[i] as Attempt, next]),
  )
}

/** Returns the attempts that were executing when `attempt` started, including itself. */
export function concurrentWith(attempts: readonly Attempt[], attempt: Attempt): Attempt[] {
  return attempts.filter(({ at, end }) => at <= attempt.at && end > attempt.at)
}

/** Returns the ID of the scheduled task. With `on`, the handler runs in a child of that task. */
export const taskOf = ({ taskId }: Pick<Run, 'taskId'>): string =>
  taskId.replace(/(?:~\d+)?@\d+\/c0\.1\.\d+$/, '')

/** The job whose runs fail permanently. */
export const DOOMED_JOB = 98
