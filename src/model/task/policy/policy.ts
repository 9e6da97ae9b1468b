/**
 * A policy holds a task's execution options, such as its guarantee, retries and timeout. Omitted options come from the
 * profile of the creating node, or else from DEFAULT_POLICY. Profile values are stored with the task, so the task
 * behaves the same on every node.
 */

import type { RetryPolicy } from './retry.ts'

/**
 * The execution guarantee of a task.
 *
 * - `at-least-once`: a run may be repeated after a crash or during a network partition.
 * - `at-most-once`: a run is never started twice. After a crash, its outcome may be unknown.
 * - `exactly-once`: only one attempt's completion is committed. The handler may still start again after a failure,
 *   so protect external side effects with `run.idempotencyKey` or `run.fence`.
 */
export type Guarantee = 'at-least-once' | 'at-most-once' | 'exactly-once'
/**
 * How long a node may delay a run in order to start several runs together: 100 ms for `high`, 1 s for
 * `normal` and 10 s for `low`.
 */
export type Precision = 'high' | 'normal' | 'low'
/**
 * What happens when an occurrence is due while the previous run has not finished: run both (`allow`), drop the new
 * occurrence (`skip`), let one run wait (`queue-one`), or cancel the previous run (`cancel-old`).
 */
export type Overlap = 'allow' | 'skip' | 'queue-one' | 'cancel-old'

/**
 * How a recurring task catches up on runs that it missed, for example during downtime. This is the task's
 * `misfire` option, with defaults applied.
 */
export interface MisfirePolicy {
  /** Which missed occurrences run. `once` runs the latest, `all` runs up to `max`, and `skip` runs none. */
  readonly kind: 'once' | 'all' | 'skip'
  /** With `kind: 'all'`, the maximum number of missed occurrences to run. */
  readonly max: number
  /** How late an occurrence may be before it counts as missed, in milliseconds. */
  readonly afterMs: number
}

/** The execution options of a task, with defaults applied. */
export interface Policy {
  /** Whether a run can be repeated after a failure: at-least-once, at-most-once or exactly-once. */
  readonly guarantee: Guarantee
  /** How long a node may delay a run in order to start several runs together. */
  readonly precision: Precision
  /** The priority among the queued runs of the same handler, from -100 to 100. Higher values run first. */
  readonly priority: number
  /** How failed attempts are retried. */
  readonly retry: RetryPolicy
  /** True if the task has a `retry` option that equals the built-in default. The option overrides the handler's default. */
  readonly ownRetry?: true | undefined
  /** The time limit for each attempt, in milliseconds, or 0 for no limit. */
  readonly timeoutMs: number
  /** How the task catches up on missed occurrences. */
  readonly misfire: MisfirePolicy
  /** What happens when an occurrence is due while the previous run has not finished. */
  readonly overlap: Overlap
  /** The tags by which `tasks({ tag })` finds the task. */
  readonly tags: readonly string[]
  /** How long after its scheduled time a run may still start, in milliseconds. */
  readonly startWithinMs?: number | undefined
  /** The time of day by which each run should finish. Without a time zone, the schedule's zone or else UTC applies. */
  readonly doneBy?: string | undefined
  /** The handler that runs after a permanent failure, or `false` to override the handler's `onFailure` option. */
  readonly onFailure?: string | false | undefined
  /** The label that a worker needs to run the task. */
  readonly label?: string | undefined
  /** Set if each run executes on every matching host (`all`), or in every process that accepts broadcasts. */
  readonly on?: 'all' | 'broadcast' | undefined
  /**
   * True if the task runs in FIFO order: it starts only after earlier `inOrder` tasks with the same handler
   * and tenant have finished.
   */
  readonly inOrder?: true | undefined
  /**
   * The debounce timing, in milliseconds. The run starts `waitMs` after the latest `schedule()` call, but at
   * most `maxMs` after the first.
   */
  readonly debounce?:
    | {
        /** How long the run waits after the latest `schedule()` call, in milliseconds. */
        readonly waitMs: number
        /** The longest that the run can be postponed after the first `schedule()` call, in milliseconds. */
        readonly maxMs?: number | undefined
      }
    | undefined
  /**
   * The task's `throttle` option, in milliseconds. Repeated `schedule()` calls cause at most one run in this
   * period.
   */
  readonly throttleMs?: number | undefined
  /** The calendars of a one-off task. A recurring task has its calendars in its schedule. */
  readonly calendars?: TaskCalendars | undefined
  /** The retention of the task's run history. If absent, the node's retention applies. */
  readonly keep?: KeepPolicy | undefined
  /**
   * Set on tasks created by a backfill. `of` is the id of the recurring task, and `concurrency` limits how many
   * backfill runs execute at a time.
   */
  readonly backfill?:
    | {
        /** The id of the recurring task that is being run for past dates. */
        readonly of: string
        /** The maximum number of backfill runs that execute at a time. */
        readonly concurrency: number
      }
    | undefined
  /** Set on the children of a `run.all()` call with `concurrency`. */
  readonly window?:
    | {
        /** Identifies the call. */
        readonly of: string
        /** The maximum number of the call's children that are active at a time. */
        readonly concurrency: number
      }
    | undefined
}

/** Returns the name and width of the task's FIFO sequence, if several of its tasks may be active. */
export function windowOf({ backfill, window }: Pick<Policy, 'backfill' | 'window'>): Policy['window'] {
  return backfill ?? window
}

/** A policy as the engine applies it. It differs from the user's policy only for a task with `on` (fan-out.ts). */
export interface StoredPolicy extends Policy {
  readonly perHost?:
    | Partial<Pick<Policy, 'guarantee' | 'label' | 'retry' | 'ownRetry' | 'timeoutMs'>>
    | undefined
}

/** The calendars that restrict when the attempts of a one-off task may start. */
export interface TaskCalendars {
  /** The names of the calendars during which no attempt starts. */
  readonly except?: readonly string[] | undefined
  /** The name of the calendar outside of which no attempt starts. */
  readonly only?: string | undefined
  /**
   * The IANA time zone for calendars that have no time zone of their own.
   * @default 'UTC'
   */
  readonly tz?: string | undefined
}

/** The retention of a task's run history. */
export interface KeepPolicy {
  /** How long finished runs are retained, in milliseconds. */
  readonly ageMs?: number | undefined
  /**
   * How many of the latest runs are retained. With 0, no individual runs are retained, but runs are still
   * counted in the hourly totals.
   */
  readonly runs?: number | undefined
}

/** Returns true for at-most-once and exactly-once tasks, whose runs must be claimed before they start. */
export function isStrict({ guarantee }: Pick<Policy, 'guarantee'>): boolean {
  return guarantee !== 'at-least-once'
}

/** These values must never change, because stored tasks omit every field that has its default value. */
export const DEFAULT_POLICY: Policy = Object.freeze({
  guarantee: 'at-least-once',
  precision: 'normal',
  priority: 0,
  retry: Object.freeze({ kind: 'exponential', baseMs: 1000, maxDelayMs: 3_600_000, max: 5, jitter: true }),
  timeoutMs: 0,
  misfire: Object.freeze({ kind: 'once', max: 100, afterMs: 60_000 }),
  overlap: 'allow',
  tags: Object.freeze([]) as readonly string[],
})

/** How long each precision class lets the engine delay a timer for batching. */
export const PRECISION_MS: Readonly<Record<Precision, number>> = { high: 100, normal: 1000, low: 10_000 }

/** Returns the JSON of the fields that differ from DEFAULT_POLICY, or '' if there are none. */
export function policyText(policy: Partial<Policy>): string {
  const differing = Object.entries(policy).filter(([field, value]) => {
    const defaultValue = DEFAULT_POLICY[field as keyof Policy]
    return (
      value !== defaultValue &&
      (typeof value !== 'object' || JSON.stringify(value) !== JSON.stringify(defaultValue))
    )
  })
  return differing.length === 0 ? '' : JSON.stringify(Object.fromEntries(differing))
}

// --- Profiles: defaults for the policy of tasks.

/**
 * A preset that sets two defaults for tasks: `guarantee` (whether a run can be repeated after a failure) and
 * `precision` (how long a node may delay a run).
 *
 * - `balanced`: at-least-once, with normal precision (1 s).
 * - `performance`: exactly-once, with high precision (100 ms).
 * - `economy`: at-most-once, with low precision (10 s). Failed or interrupted runs are not retried.
 */
export type Profile = 'performance' | 'balanced' | 'economy'

/** The policy fields that each profile overrides. */
export const PROFILES: Readonly<Record<Profile, Partial<Policy>>> = {
  performance: { precision: 'high', guarantee: 'exactly-once' },
  balanced: {},
  economy: { precision: 'low', guarantee: 'at-most-once' },
}
