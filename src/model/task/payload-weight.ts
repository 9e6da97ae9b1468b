/**
 * The run queues, the backlog and the due loader limit the number of tasks in memory. A task with a large payload counts
 * as several tasks, so that the same limits also bound the bytes. That number is the task's weight.
 */

import type { Definition } from './definition.ts'

/** Returns the weight of a task in a handler's queue. The weight is at least 1. */
export type PayloadWeigher = (queue: string, payloadBytes: number) => number

export const EQUAL_WEIGHTS: PayloadWeigher = () => 1

export function weightOf({ queue, end, payloadStart }: Definition, weigh: PayloadWeigher): number {
  return weigh(queue, end - payloadStart)
}
