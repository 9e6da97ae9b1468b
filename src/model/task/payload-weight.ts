/**
 * The run queues, the backlog and the due loader limit the number of tasks in memory. A task with a large payload counts
 * as several tasks, so that the same limits also bound the bytes. That number is the task's weight.
 */

import type { Definition } from './definition.ts'

/** Returns the weight of a task. The weight is at least 1. */
export type PayloadWeigher = (payloadBytes: number) => number

export const EQUAL_WEIGHTS: PayloadWeigher = () => 1

export function weightOf({ end, payloadStart }: Definition, weigh: PayloadWeigher): number {
  return weigh(end - payloadStart)
}

/** A recurring task also holds its parsed schedule and its recent runs. They count like a payload of this size. */
export const RECURRING_OVERHEAD_BYTES = 768

/** The weight of a task that waits in memory for its next due time. */
export function timerWeightOf({ end, payloadStart, recurring }: Definition, weigh: PayloadWeigher): number {
  return weigh(end - payloadStart + (recurring ? RECURRING_OVERHEAD_BYTES : 0))
}
