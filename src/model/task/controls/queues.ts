/** The result of `queues()`. A queue is the set of one handler's unfinished and dead tasks. */

import type { Integer } from '../../../lib/integer.ts'
import type { QueuePause } from './queue-controls.ts'

/** All values of {@link QueueState}. The stored counts depend on this order. */
export const QUEUE_STATES = [
  'scheduled',
  'queued',
  'running',
  'retrying',
  'sleeping',
  'paused',
  'dead',
] as const
/** The state under which `queues()` counts a task. {@link QueueCounts} describes each state. */
export type QueueState = (typeof QUEUE_STATES)[number]

/** The number of tasks in each state. If a recurring task has several queued or running runs, each of those runs counts. */
export interface QueueCounts {
  /** The number of tasks that wait for their scheduled time or their dependencies. */
  readonly scheduled: Integer
  /** The number of tasks that are due and have not started. This includes due retries and workflows that can resume. */
  readonly queued: Integer
  /** The number of tasks that have an attempt at a worker. */
  readonly running: Integer
  /** The number of tasks that wait for the delay after a failed attempt to end. */
  readonly retrying: Integer
  /** The number of workflows that sleep, or wait for a message or child tasks. */
  readonly sleeping: Integer
  /** The number of tasks that were paused with `pause()`. The due tasks of a paused queue count as `queued`. */
  readonly paused: Integer
  /** The number of tasks that have failed permanently (dead letters). */
  readonly dead: Integer
}

/** The counts, the age and the rates of one handler's tasks. */
export interface QueueFigures extends QueueCounts {
  /** The handler name. */
  readonly name: string
  /**
   * How much `queued` and `running` together exceed the number of tasks, because recurring tasks have several runs.
   * Absent if 0.
   */
  readonly extraRuns?: Integer | undefined
  /** How long the oldest queued task has been due, in milliseconds. `null` if no task is queued. */
  readonly oldestQueuedMs: number | null
  /** How many runs became due per second during the last minute. A retry counts again. */
  readonly inPerSecond: number
  /** How many runs left the queue per second during the last minute, usually because they started. */
  readonly outPerSecond: number
}

/** One handler's queue in the whole cluster. */
export interface QueueView extends QueueFigures {
  /** The estimated time until no task is queued, in milliseconds. `null` if the queue is not shrinking. */
  readonly drainMs: number | null
  /** The `pauseQueue()` calls that are in force, for the whole handler or for single tenants. */
  readonly pauses: readonly QueuePause[]
  /** The handler's cluster-wide concurrency limit, including a change by `setLimit()`. `null` if it has none. */
  readonly concurrency: Integer | null
  /** A human-readable reason if a rate limit error or the circuit breaker has stopped the handler, or else `null`. */
  readonly blockedReason: string | null
  /** True if the figures may be incomplete, for example because a node is unreachable. */
  readonly partial: boolean
}

/** The queues, sorted by handler name. */
export interface QueueList extends Array<QueueView> {
  /** True if rows may be missing or incomplete, for example because a node is unreachable. */
  readonly partial: boolean
  /** Human-readable sentences that explain why the result is partial. Empty if the result is complete. */
  readonly reasons: readonly string[]
}

/** The JSON form of a {@link QueueList}. */
export interface QueuesResponse extends Pick<QueueList, 'partial' | 'reasons'> {
  readonly queues: readonly QueueView[]
}

/** One node's figures for some ranges. The rates cover all ranges that the node owns. */
export interface NodeQueues {
  readonly queues: readonly QueueFigures[]
  /** The dead letters that belong to no handler, such as the clean-ups of cancelled workflows. */
  readonly internalDead: number
  /** True if the node does not own all of the ranges, or does not know exactly which of their tasks are due. */
  readonly isLoading: boolean
}

/** The unmerged rows of all nodes, and the reasons why they may be incomplete. */
export interface CollectedQueues {
  readonly rows: readonly QueueFigures[]
  readonly reasons: readonly string[]
}

export const NO_TASKS: QueueCounts = {
  scheduled: 0,
  queued: 0,
  running: 0,
  retrying: 0,
  sleeping: 0,
  paused: 0,
  dead: 0,
}

export const NO_FIGURES: Omit<QueueFigures, 'name'> = {
  ...NO_TASKS,
  oldestQueuedMs: null,
  inPerSecond: 0,
  outPerSecond: 0,
}

/** The extra properties are not enumerable, so the list equals a plain array and works with `console.table`. */
export function toQueueList({ queues, partial, reasons }: QueuesResponse): QueueList {
  return Object.defineProperties([...queues], {
    partial: { value: partial },
    reasons: { value: reasons },
  }) as QueueList
}

export function toQueuesResponse(list: QueueList): QueuesResponse {
  return { queues: [...list], partial: list.partial, reasons: list.reasons }
}

export function totalCounts(rows: readonly QueueCounts[]): QueueCounts {
  const total = { ...NO_TASKS }
  for (const row of rows) for (const state of QUEUE_STATES) total[state] += row[state]
  return total
}

/** Combines the rows that have the same name, and sorts the result by name. */
export function mergeFigures(rows: readonly QueueFigures[]): QueueFigures[] {
  return [...Map.groupBy(rows, ({ name }) => name)]
    .sort(([a], [b]) => (a < b ? -1 : 1))
    .map(([name, same]) => {
      const ages = same.flatMap(({ oldestQueuedMs }) => oldestQueuedMs ?? [])
      const extraRuns = same.reduce((sum, row) => sum + (row.extraRuns ?? 0), 0)
      return {
        name,
        ...totalCounts(same),
        ...(extraRuns > 0 && { extraRuns }),
        oldestQueuedMs: ages.length === 0 ? null : ages.reduce((a, b) => Math.max(a, b)),
        inPerSecond: same.reduce((sum, row) => sum + row.inPerSecond, 0),
        outPerSecond: same.reduce((sum, row) => sum + row.outPerSecond, 0),
      }
    })
}

/** A smaller difference between the rates is a rounding error. One run in a minute is 0.017 per second. */
const SHRINK_PER_SECOND_MIN = 0.001

export function drainMsOf({ queued, inPerSecond, outPerSecond }: QueueFigures): number | null {
  if (queued === 0) return 0
  const shrinkPerSecond = outPerSecond - inPerSecond
  return shrinkPerSecond < SHRINK_PER_SECOND_MIN ? null : Math.ceil((queued / shrinkPerSecond) * 1000)
}
