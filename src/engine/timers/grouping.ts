/**
 * Decides when tasks with `precision: 'low'` are grouped. A wake-up or a commit costs far more than one task, so a node
 * with many such tasks starts them once per second, and lets their completions share a commit.
 */

import { wholeSecondWithin } from '../../lib/time/earliest-timer.ts'
import { type Policy, PRECISION_MS } from '../../model/task/policy/policy.ts'
import type { TaskRecord } from '../../model/task/record.ts'

const SECOND_MS = 1000

/**
 * The policy fields whose behaviour a delayed start cannot change. Any other field, such as a deadline, an order or a
 * debounce, keeps the task out of the groups. A new option is therefore punctual until it is added here.
 */
const GROUPABLE_FIELDS: ReadonlySet<string> = new Set<keyof Policy>([
  'guarantee',
  'precision',
  'priority',
  'retry',
  'ownRetry',
  'timeoutMs',
  'misfire',
  'overlap',
  'tags',
  'label',
  'keep',
])

/**
 * Returns true if the timer of a low-precision task may wait for a group. Only the start of a new run may wait. The
 * timer of an open run can be the timeout of a workflow.
 */
export function isGroupable({ definition, hasOpenRun }: TaskRecord): boolean {
  const { policy } = definition
  if (hasOpenRun || policy.misfire.afterMs < PRECISION_MS.low) return false
  for (const field in policy) if (!GROUPABLE_FIELDS.has(field)) return false
  if (!definition.recurring) return true
  // A group starts several occurrences of a short interval together.
  const { schedule } = definition
  if (schedule.kind === 'every' && schedule.everyMs < PRECISION_MS.low) return false
  return policy.overlap === 'allow' && !definition.hasExtendedSchedule && definition.when === undefined
}

/** Counts events in whole seconds of the monotonic clock, at which the engine wakes up anyway. */
export class EventsPerSecond {
  #endsAt = 0
  #count = 0
  #previousCount = 0

  add(count: number, monotonic: number): void {
    const endsAt = endOfSecond(monotonic)
    if (endsAt !== this.#endsAt) {
      this.#previousCount = endsAt === this.#endsAt + SECOND_MS ? this.#count : 0
      this.#endsAt = endsAt
      this.#count = 0
    }
    this.#count += count
  }

  /** The count of the second of the latest `add()`, or of the second before it if that count is higher. */
  get rate(): number {
    return Math.max(this.#count, this.#previousCount)
  }
}

/** Returns the next whole second of the monotonic clock. */
export function endOfSecond(monotonic: number): number {
  return wholeSecondWithin(SECOND_MS, monotonic)
}
