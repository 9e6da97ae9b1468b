/** The tasks of the audit workload, as data that is drawn from the seed. */

import type { Guarantee } from '../../../src/model/task/policy/policy.ts'
import type { Random } from '../../../src/ports/random.ts'
import { below, pickOf } from '../../seeded-random.ts'

/** A one-shot task. Every invocation of its handler produces different steps, children, follow-ups and a different result. */
export interface OneOffJob {
  readonly kind: 'lottery'
  readonly afterMs: number
  /** The longest time that the handler, one of its steps or one of its children takes. */
  readonly workMsMax: number
  /** The task is deduplicated by its `key` instead of a `requestId`. */
  readonly hasKey: boolean
  readonly hasSteps: boolean
  /** A durable sleep after the steps, which makes the handler replay them. */
  readonly sleepMs: number
  /** The guarantee of the child tasks, if there are any. */
  readonly children: Guarantee | undefined
  readonly followUps: Guarantee
  readonly startWithinMs: number | undefined
  readonly cancelAfterMs: number | undefined
}

/** A recurring task that is changed by the named call, while its creation is still being retried. */
export interface RecurringJob {
  readonly kind: 'pause' | 'cancel' | 'skip' | 'trigger'
  readonly afterMs: number
}

export type Job = (OneOffJob | RecurringJob) & { readonly guarantee: Guarantee }

export function drawJob(random: Random, hasStrict: boolean): Job {
  const chance = (share: number): boolean => random.float() < share
  const guaranteeOf = (...strict: Guarantee[]): Guarantee =>
    hasStrict ? pickOf<Guarantee>(random, ['at-least-once', ...strict]) : 'at-least-once'
  const guarantee = guaranteeOf('exactly-once', 'exactly-once', 'exactly-once', 'at-most-once')
  if (chance(0.3)) {
    const kind = pickOf(random, ['pause', 'cancel', 'skip', 'trigger', 'trigger'] as const)
    return { kind, guarantee, afterMs: below(random, kind === 'trigger' ? 15_000 : 3000) }
  }
  // At-most-once jobs get no sleeps or child tasks, which would replay the handler. A second invocation is then always
  // a violation.
  const mayWait = guarantee !== 'at-most-once'
  const hasSteps = chance(0.4)
  const hasDeadline = chance(0.25)
  const hasKey = chance(0.3)
  return {
    kind: 'lottery',
    guarantee,
    afterMs: below(random, hasDeadline ? 25_000 : 2000),
    workMsMax: pickOf(random, [100, 8000, 20_000]),
    hasKey,
    hasSteps,
    sleepMs: hasSteps && mayWait ? below(random, 20_000) : 0,
    children: mayWait && chance(0.3) ? guaranteeOf('exactly-once') : undefined,
    followUps: guaranteeOf('exactly-once', 'at-most-once'),
    startWithinMs: hasDeadline ? 2000 + below(random, 10_000) : undefined,
    // Tasks with a deduplication key are never cancelled. A cancel releases the key, so a retried creation would
    // legitimately create a second task.
    cancelAfterMs: !hasKey && chance(0.2) ? below(random, 15_000) : undefined,
  }
}
