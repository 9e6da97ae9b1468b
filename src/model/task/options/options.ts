/**
 * Defines the task options: their public types, their schema and their mapping to stored fields. The compiler checks
 * that the three agree. Validation, the OpenAPI document, exports and the flags of `carillon schedule` are derived from
 * this file. Rules that involve several options are in validate.ts.
 */

import { type Fields, Type } from '../../../lib/json-schema.ts'
import { DONE_BY_HINT, parseDoneBy } from '../policy/done-by.ts'
import type { HandlerDefaults } from '../policy/handler-defaults.ts'
import { META_FORMAT_HINT, type MetaOptions } from '../policy/meta.ts'
import {
  DEFAULT_POLICY,
  type Guarantee,
  type KeepPolicy,
  type MisfirePolicy,
  type Overlap,
  type Policy,
  type Precision,
} from '../policy/policy.ts'
import type { RetryPolicy } from '../policy/retry.ts'
import { CALENDAR_NAME_HINT, EXCLUDED_CALENDARS_MAX } from '../schedule/calendars/names.ts'
import { type Duration, parseDuration } from '../schedule/duration.ts'
import { type Instant, type InstantContext, readInclusiveEnd, readInstant } from '../schedule/instant.ts'
import { PERIODS } from '../schedule/period.ts'
import { RRULE_LENGTH_MAX } from '../schedule/rrule/rule-set.ts'
import type { Recurring } from '../schedule/schedule.ts'
import type { Dependencies, WhenOptions } from '../schedule/when.ts'
import { optionHint } from './hints.ts'
import {
  createValidator,
  DURATION,
  FLAG,
  INSTANT,
  integer,
  invalid,
  KEY,
  NAME,
  object,
  oneOf,
  TAG,
  TASK_LABEL,
  TENANT,
  text,
} from './schema.ts'

export type { Duration, Instant }

/** How many times a failed run is retried, and how long Carillon waits between attempts. */
export interface RetryOptions {
  /**
   * The backoff strategy. `exponential` starts at `base` and doubles after each failure, `fixed` always waits for
   * `base`, and `immediate` does not wait.
   * @default 'exponential'
   */
  readonly kind?: 'immediate' | 'fixed' | 'exponential' | undefined
  /**
   * The backoff before the first retry, as a duration string or milliseconds.
   * @default '1s'
   */
  readonly base?: Duration | undefined
  /**
   * The maximum number of attempts, including the first, from 1 to 1,000.
   * @default 5
   */
  readonly max?: number | undefined
  /**
   * The maximum delay between attempts, as a duration string or milliseconds.
   * @default '1h'
   */
  readonly maxDelay?: Duration | undefined
  /**
   * Whether each delay is chosen at random between 0 and the current backoff (full jitter).
   * @default true for exponential backoff, otherwise false
   */
  readonly jitter?: boolean | undefined
}

/** How a recurring task catches up on missed occurrences, for example after downtime. */
export interface MisfireOptions {
  /**
   * Which missed occurrences run. `once` runs the latest, `all` runs up to `max`, and `skip` runs none.
   * @default 'once'
   */
  readonly kind?: 'once' | 'all' | 'skip' | undefined
  /**
   * With `kind: 'all'`, the maximum number of missed occurrences to run, from 1 to 1,000. The latest occurrences
   * are chosen.
   * @default 100
   */
  readonly max?: number | undefined
  /**
   * How late an occurrence may be before it counts as missed, as a duration string or milliseconds.
   * @default '1m'
   */
  readonly after?: Duration | undefined
}

/**
 * The definition of a task: a handler name, a payload and a schedule. Set at most one of `after`, `at`, `every`,
 * `cron`, `rrule` and `when`. Without any of these options, the task runs immediately.
 * @example
 * await node.schedule({ id: 'nightly', name: 'report', cron: '0 3 * * *', tz: 'Europe/Paris' })
 */
export interface TaskOptions<
  Name extends string = string,
  Payload = unknown,
  When extends Dependencies = WhenOptions,
> {
  /**
   * The task id: 1 to 200 letters, digits or `_ . : -` characters. Scheduling an existing id replaces that task.
   * An identical definition changes nothing, so an application can schedule its recurring tasks at every startup.
   * @default a generated id. For a recurring task, the id is derived from the options.
   */
  readonly id?: string | undefined
  /** The name of the handler that runs the task. */
  readonly name: Name
  /** The data passed to the handler as `run.payload`. Any JSON value of up to 256 KiB is allowed. */
  readonly payload?: Payload | undefined
  /** Runs the task once after this delay, given as a string such as `'10m'` or in milliseconds. A negative number counts as 0. */
  readonly after?: Duration | undefined
  /**
   * Runs the task once at this time: a Date, epoch milliseconds or an ISO 8601 string. A string without a UTC
   * offset requires `tz`. If the time is in the past, the task runs immediately.
   */
  readonly at?: Instant | undefined
  /**
   * Repeats the task at this interval, given as a string such as `'6h'` or in milliseconds. The minimum is
   * 100 ms. Set `anchor` to align the runs to a specific time, or `from: 'completion'` to measure the
   * interval from the end of the previous run.
   */
  readonly every?: Duration | undefined
  /**
   * How the `every` interval is measured. With `phase`, the task runs at a fixed rate, counted from the time
   * in the `anchor` option. With `completion`, the interval starts when the previous run finishes.
   * @default 'phase'
   */
  readonly from?: 'phase' | 'completion' | undefined
  /**
   * The reference time for `every`. The task runs at this time plus multiples of the interval, so a restart does
   * not shift the schedule.
   * @default `start` if set, otherwise 1970-01-01T00:00Z
   */
  readonly anchor?: Instant | undefined
  /**
   * Repeats the task on a cron schedule in the time zone `tz`. Accepts 5 fields such as `'0 9 * * 1-5'`, 6 fields
   * with seconds first, or a macro such as `'@daily'`.
   */
  readonly cron?: string | undefined
  /**
   * Repeats the task by an iCalendar recurrence rule, such as `FREQ=WEEKLY;INTERVAL=2;BYDAY=MO;BYHOUR=9` for every
   * other Monday at 09:00. DTSTART, RDATE and EXDATE lines are supported. Without DTSTART, the rule begins at
   * `start`, or at 1970-01-01T00:00 in `tz`.
   */
  readonly rrule?: string | undefined
  /**
   * Runs the task after other tasks, as in `{ all: ['load', 'rates'] }`. The task runs whenever all dependencies
   * have completed since its previous run or its creation. An earlier completion of a one-off task with a generated id
   * counts too. Set `max: 1` to run only once. Add `per: 'day'` to
   * pair completions by their scheduled day, or use `{ any: [...] }` to run after any one of the tasks.
   */
  readonly when?: When | undefined
  /**
   * The IANA time zone, such as `'Europe/Paris'`, for `cron`, `rrule`, `when.per` and calendars that have no zone of
   * their own. Required if the task's `at` option (the time of a one-off run) is a string without a UTC
   * offset.
   * @default 'UTC'
   */
  readonly tz?: string | undefined
  /**
   * How `cron` and `rrule` handle daylight saving transitions. By default, a task at a fixed time of day runs
   * once on the day that the clocks change, and a pattern such as `0 * * * *` keeps running at its usual
   * spacing.
   */
  readonly dst?:
    | {
        /**
         * What happens to a local time that does not exist because clocks move forward. `skip` drops the run,
         * and `shift` delays it by the clock change, so 02:30 usually becomes 03:30. `auto` means `skip` if
         * the cron pattern's minute or hour field starts with `*`, and `shift` otherwise.
         * @default 'auto'
         */
        readonly gap?: 'auto' | 'skip' | 'shift' | undefined
        /**
         * When clocks move back and a local time occurs twice, whether the task runs the `first` time, the
         * `second` time or `both`. `auto` means `both` if the cron pattern's minute or hour field starts with
         * `*` or the pattern matches every hour, and `first` otherwise.
         * @default 'auto'
         */
        readonly overlap?: 'auto' | 'first' | 'second' | 'both' | undefined
      }
    | undefined
  /**
   * When a recurring task's schedule begins. Earlier times that match the schedule are ignored. If startup code
   * passes the current time, an existing task keeps its original `start`.
   */
  readonly start?: Instant | undefined
  /**
   * When a recurring task ends. No run is scheduled after this time. A date without a time, such as
   * `'2030-12-31'`, includes that whole day in `tz`.
   */
  readonly end?: Instant | undefined
  /**
   * Ends a recurring task after this many scheduled runs. The count survives restarts.
   * @default unlimited
   */
  readonly max?: number | undefined
  /**
   * Spreads load by delaying every occurrence of a recurring task by a fixed offset. With a duration such as
   * `'30s'`, the offset is derived from the task id and is at most that long. With `'auto'`, runs move to the
   * least busy minute within an hour after their scheduled time. That minute is chosen once, when the task is
   * created.
   * @default 0
   */
  readonly jitter?: Duration | 'auto' | undefined
  /**
   * Set to `'now'` to also run a recurring task once when it is created. Scheduling the same task again does not
   * repeat that run.
   */
  readonly first?: 'now' | undefined
  /**
   * Prevents a task from running during the dates and hours of the named calendars, such as public
   * holidays. A one-off task and its retries wait for the next allowed time.
   * Create the calendars with `node.calendars.set()`.
   */
  readonly except?: string | readonly string[] | undefined
  /**
   * Runs a task only during the dates and hours of the named calendar, such as business hours.
   * A one-off task and its retries wait for the next allowed time.
   * Create the calendar with `node.calendars.set()`.
   */
  readonly only?: string | undefined
  /**
   * Whether to skip or move a run that the task's `except` or `only` calendar blocks, such as a run that
   * falls on a holiday.
   *
   * - `skip`: the occurrence is dropped and does not count toward `max`.
   * - `next`: the occurrence moves to the next allowed time.
   * - `previous`: the occurrence moves to the last allowed minute before it.
   *
   * If the whole day is excluded, a moved occurrence keeps its time of day. A one-off task always waits, and accepts
   * only `next`.
   * @default 'skip'
   */
  readonly otherwise?: 'skip' | 'next' | 'previous' | undefined
  /**
   * The execution guarantee, which determines whether a run can be repeated after a failure. See
   * {@link Guarantee}. The default depends on the `profile` option of `createNode()`.
   * @default 'at-least-once'
   */
  readonly guarantee?: Guarantee | undefined
  /**
   * How long a run may be delayed so that work can be batched: 100 ms for `high`, 1 s for `normal` and 10 s for
   * `low`. Only a busy node delays `high` and `normal` runs. A node with ten or more `low` runs per second starts
   * them once per second, which saves CPU time and writes. The default depends on the `profile` option of
   * `createNode()`.
   * @default 'normal'
   */
  readonly precision?: Precision | undefined
  /**
   * The priority among the queued runs of the same handler, from -100 to 100. Higher values run first.
   * @default 0
   */
  readonly priority?: number | undefined
  /**
   * The customer or other group that the task belongs to: 1 to 200 characters without double quotes,
   * backslashes, control characters or characters above U+FFFD, such as most emoji.
   * A handler serves tenants round-robin, so a tenant with many tasks cannot starve the others. The handler's
   * `limit` can also apply per tenant.
   */
  readonly tenant?: string | undefined
  /**
   * Context that travels with the task, such as `{ requestId }`: an object of strings, up to 2,048 bytes as JSON.
   * The handler reads it as `run.meta`, and follow-up and child tasks inherit it. Scheduling an existing task
   * with a different `meta` updates the task.
   */
  readonly meta?: MetaOptions | undefined
  /**
   * Runs the tasks of one tenant and handler sequentially, in the order they were scheduled (FIFO). Each task
   * starts after the previous `inOrder` task has finished, including its retries. Requires `tenant`. With
   * `inOrder`, tasks with the same `key` count as duplicates only if they also have the same tenant.
   * @default false
   */
  readonly inOrder?: boolean | undefined
  /**
   * A deadline for starting each run, measured from its scheduled time, such as `'5m'`. A run that has not started
   * by then is marked as missed and never starts.
   * @default no deadline
   */
  readonly startWithin?: Duration | undefined
  /**
   * The time of day by which each run should finish, such as `'06:00'` or `'06:00 Europe/Paris'`. The time zone
   * defaults to `tz`, or else UTC. A `late` alert fires as soon as a due run is expected to miss the deadline. The
   * run itself is not affected.
   * @default no deadline
   */
  readonly doneBy?: string | undefined
  /**
   * Restricts the task to workers that have this label in their `labels` option, such as `'gpu'`. By default, any
   * worker with the handler can run the task. A worker's `nodeName` also counts as a label. `'node:web-1'` matches
   * only the name `web-1`, even if other workers have that label.
   */
  readonly label?: string | undefined
  /**
   * `'all'` executes each run once on every host that has the handler and the task's `label`. A host is a node or
   * client with a `nodeName`. `'broadcast'` executes each run in every process that registered the handler with
   * `broadcast: true`. The result of the run is then a {@link HostReport}.
   * @default one worker executes each run
   */
  readonly on?: 'all' | 'broadcast' | undefined
  /**
   * The retry policy. A number sets the total number of attempts, and `false` disables retries. At-most-once tasks
   * are never retried.
   * @default The handler's `retry`, or else 5 attempts with exponential backoff from 1 s to 1 h
   */
  readonly retry?: RetryOptions | number | boolean | undefined
  /**
   * The time limit for each attempt, measured from the start of the handler, from 1 ms to 24 days. At the limit,
   * `run.signal` is aborted and the attempt fails.
   * @default The handler's `timeout`, or else no timeout
   */
  readonly timeout?: Duration | undefined
  /**
   * The name of a handler that runs after each permanent failure of a run, including a timeout, a crash and an
   * `unknown` outcome. Its payload is a {@link Failure}. `false` overrides the handler's `onFailure` option.
   * @default The handler's `onFailure`, or else no handler
   */
  readonly onFailure?: string | false | undefined
  /**
   * How a recurring task catches up on missed occurrences, for example after downtime.
   *
   * - `once`: runs the latest missed occurrence.
   * - `all`: runs every missed occurrence, by default up to the latest 100.
   * - `skip`: runs no missed occurrence.
   *
   * With `skip`, the latest occurrence still runs if it is at most a minute late. For intervals of a minute or
   * less, it runs only if it has just become due.
   * @default 'once'
   */
  readonly misfire?: MisfireOptions | 'once' | 'all' | 'skip' | undefined
  /**
   * What happens when an occurrence is due while the previous run has not finished.
   *
   * - `allow`: both runs execute concurrently.
   * - `skip`: the new occurrence is skipped.
   * - `queue-one`: one new run waits for the previous run to finish.
   * - `cancel-old`: the previous run is cancelled.
   * @default 'allow'
   */
  readonly overlap?: Overlap | undefined
  /**
   * Tags for finding the task with `tasks({ tag })`. Up to 20 tags of 1 to 100 characters are allowed.
   * @default []
   */
  readonly tags?: readonly string[] | undefined
  /**
   * A deduplication key of 1 to 512 characters. Scheduling the same `name` and `key` again returns the
   * existing task. The key prevents duplicates until the task has finished, and then for the duration set in
   * `keyTtl`. The task id is derived from the key, so `key` cannot be combined with `id`.
   */
  readonly key?: string | undefined
  /**
   * How long `key` keeps preventing duplicates after the task has finished, as a duration string or milliseconds.
   * This also applies if the task has failed. With `0`, the key prevents duplicates only until the task has finished.
   * @default '24h'
   */
  readonly keyTtl?: Duration | undefined
  /**
   * Combines `schedule()` calls with the same `key` or `id` into one run, which starts when no call has arrived
   * for this long. The run gets the latest payload. Use `{ wait: '5s', max: '1m' }` to limit the total delay.
   */
  readonly debounce?: Duration | DebounceOptions | undefined
  /**
   * Limits `schedule()` calls with the same `key` or `id` to one run per period, such as `'1m'`. The first call
   * runs immediately. Later calls are combined into one run at the end of the period, with the latest payload.
   */
  readonly throttle?: Duration | undefined
  /**
   * How much run history is retained for this task: an age such as `'90d'`, or `{ age, runs }`.
   * @default the node's `keep` option
   */
  readonly keep?: KeepOptions | Duration | undefined
}

/** {@link TaskOptions} whose `when` option may use either `all` or `any`. */
export type AnyTaskOptions<Name extends string = string, Payload = unknown> = TaskOptions<
  Name,
  Payload,
  Dependencies
>

/** How long a debounced task waits for further `schedule()` calls before it runs. */
export interface DebounceOptions {
  /**
   * How long the task waits after the latest `schedule()` call before it runs, as a duration string or
   * milliseconds.
   */
  readonly wait: Duration
  /**
   * The longest that the run can be postponed after the first `schedule()` call, even if more calls keep
   * arriving.
   * @default unlimited
   */
  readonly max?: Duration | undefined
}

/** The retention of a task's run history. */
export interface KeepOptions {
  /**
   * How long finished runs are retained, as a duration string or milliseconds.
   * @default the node's `keep` option
   */
  readonly age?: Duration | undefined
  /**
   * How many of the latest runs are retained, up to 1,000,000. With 0, no individual runs are retained, but
   * runs are still counted in the hourly totals.
   */
  readonly runs?: number | undefined
}

/** A task that runs a shell command. Only nodes with the `commands` option execute such tasks. */
export interface CommandOptions<When extends Dependencies = WhenOptions>
  extends Omit<TaskOptions<string, unknown, When>, 'name' | 'payload'> {
  /** The shell command, up to 65,536 characters. */
  readonly command: string
  /** Always `'command'`, the built-in handler that runs shell commands. You can omit this property. */
  readonly name?: 'command' | undefined
}

// --- Schemas.

const CALENDAR_NAME_SCHEMA = text(64, CALENDAR_NAME_HINT)
const MISFIRE_KIND = oneOf(['once', 'all', 'skip'])
const MISFIRE_FIELD_SCHEMAS = {
  kind: MISFIRE_KIND,
  max: integer(1, 1000),
  after: DURATION,
} satisfies Fields<MisfireOptions>
const RETRY_FIELD_SCHEMAS = {
  kind: oneOf(['immediate', 'fixed', 'exponential']),
  base: DURATION,
  max: integer(1, 1000),
  maxDelay: DURATION,
  jitter: FLAG,
} satisfies Fields<RetryOptions>

export const TASK_SCHEMA = object(
  {
    id: NAME,
    name: NAME,
    payload: Type.Unknown(),
    command: text(64 * 1024, 'a shell command of 1 to 65536 characters'),
    after: DURATION,
    at: INSTANT,
    every: DURATION,
    from: oneOf(['phase', 'completion']),
    anchor: INSTANT,
    cron: text(256, 'a cron pattern of 5 or 6 fields, or a macro like @daily'),
    rrule: text(RRULE_LENGTH_MAX, "a recurrence rule like 'FREQ=WEEKLY;INTERVAL=2;BYDAY=MO;BYHOUR=9'"),
    when: object(
      {
        all: Type.Array(NAME, 'the ids of 1 to 32 tasks'),
        any: Type.Array(NAME, 'the ids of 1 to 32 tasks'),
        per: oneOf(PERIODS),
      },
      '{ all: [task ids] } or { any: [task ids] }, optionally with per',
    ),
    tz: text(100, "an IANA time zone such as 'Europe/Paris'"),
    dst: object({
      gap: oneOf(['auto', 'skip', 'shift']),
      overlap: oneOf(['auto', 'first', 'second', 'both']),
    }),
    start: INSTANT,
    end: INSTANT,
    max: integer(1, 1_000_000_000),
    jitter: DURATION,
    first: oneOf(['now']),
    except: Type.Union(
      [CALENDAR_NAME_SCHEMA, Type.Array(CALENDAR_NAME_SCHEMA, { maxItems: EXCLUDED_CALENDARS_MAX })],
      `the name of a calendar, or an array of up to ${EXCLUDED_CALENDARS_MAX}`,
    ),
    only: CALENDAR_NAME_SCHEMA,
    otherwise: oneOf(['skip', 'next', 'previous']),
    guarantee: oneOf(['at-least-once', 'at-most-once', 'exactly-once']),
    precision: oneOf(['high', 'normal', 'low']),
    priority: integer(-100, 100),
    label: TASK_LABEL,
    on: oneOf(['all', 'broadcast']),
    startWithin: DURATION,
    doneBy: Type.String({ maxLength: 100, description: DONE_BY_HINT }),
    tenant: TENANT,
    meta: Type.Any(META_FORMAT_HINT),
    inOrder: FLAG,
    retry: Type.Union(
      [Type.Boolean(), Type.Integer({ minimum: 1, maximum: 1000 }), object(RETRY_FIELD_SCHEMAS, 'an object')],
      'false (one attempt), a number of attempts from 1 to 1000, or { kind, base, max, maxDelay, jitter }',
    ),
    timeout: DURATION,
    onFailure: Type.Union([NAME, Type.False()], 'the name of a handler, or false'),
    misfire: Type.Union(
      [MISFIRE_KIND, object(MISFIRE_FIELD_SCHEMAS, 'an object')],
      "'once', 'all', 'skip', or { kind, max, after }",
    ),
    overlap: oneOf(['allow', 'skip', 'queue-one', 'cancel-old']),
    tags: Type.Array(TAG, { maxItems: 20, description: 'an array of at most 20 tags' }),
    key: KEY,
    keyTtl: DURATION,
    debounce: Type.Union(
      [DURATION, object({ wait: DURATION, max: DURATION }, 'an object')],
      "a quiet period such as '5s', or { wait, max }",
    ),
    throttle: DURATION,
    keep: Type.Union(
      [DURATION, object({ age: DURATION, runs: integer(0, 1_000_000) }, 'an object')],
      "a retention period such as '90d', or { age, runs }",
    ),
  } satisfies Fields<TaskOptions & Pick<CommandOptions, 'command'>>,
  'an object of task options',
)

export const checkTaskShape = createValidator(TASK_SCHEMA, optionHint)

/** Validates the options that steps share with tasks. */
export const checkStepShape = createValidator(
  object({ retry: TASK_SCHEMA.properties.retry, timeout: DURATION }, 'an object { retry, timeout, undo }'),
)

const checkHandlerDefaultsShape = createValidator(
  object(
    { retry: TASK_SCHEMA.properties.retry, timeout: DURATION, onFailure: NAME },
    'an object of handler options',
  ),
)

// --- Mapping of options to stored fields. The order of each table determines the key order of the stored JSON, which
// is compared to detect an unchanged definition. Never reorder the entries, and add new entries at the end.

/**
 * Maps each stored field to its option. The converters `keep` and `export` are omitted if the value is stored as is.
 */
export type OptionMappings<Stored> = {
  readonly [Field in keyof Stored]-?: {
    [Option in keyof TaskOptions]-?: {
      readonly option: Option
      /** Converts the option to its stored value, or to undefined to store nothing. Throws INVALID for `field`. */
      keep?(
        value: NonNullable<TaskOptions[Option]>,
        field: string,
        context: InstantContext,
      ): Stored[Field] | undefined
      export?(stored: NonNullable<Stored[Field]>): TaskOptions[Option]
    }
  }[keyof TaskOptions]
}

/** Options for `every`, `cron` and `rrule` schedules. `parseCalendarOptions` handles the calendar options together. */
export const RECURRING_OPTIONS: OptionMappings<Omit<Recurring, 'autoJitter'>> = {
  start: { option: 'start', keep: readInstant, export: exportTimestamp },
  end: {
    option: 'end',
    keep: (end, field, context) => readInclusiveEnd(end, field, { ...context, phaseOfMs: undefined }),
    export: exportTimestamp,
  },
  max: { option: 'max' },
  jitterMs: { option: 'jitter', keep: parseJitter },
  first: { option: 'first' },
  except: { option: 'except', keep: () => undefined },
  only: { option: 'only', keep: () => undefined },
  otherwise: { option: 'otherwise', keep: () => undefined },
}

/**
 * Options stored in the policy. `debounce` and `throttle` apply per call and are not exported. `backfill` is internal.
 * `calendars` combines several options, and `ownRetry` follows from `retry`.
 */
export const POLICY_OPTIONS: OptionMappings<
  Omit<Policy, 'debounce' | 'throttleMs' | 'backfill' | 'window' | 'calendars' | 'ownRetry'>
> = {
  guarantee: { option: 'guarantee' },
  precision: { option: 'precision' },
  priority: { option: 'priority' },
  overlap: { option: 'overlap' },
  tags: { option: 'tags' },
  label: { option: 'label' },
  inOrder: { option: 'inOrder', keep: inOrder => inOrder || undefined },
  startWithinMs: {
    option: 'startWithin',
    keep: durationParser(Number.POSITIVE_INFINITY, 'a duration of at least 1 ms'),
  },
  retry: {
    option: 'retry',
    keep: parseRetry,
    export: ({ kind, baseMs: base, maxDelayMs: maxDelay, max, jitter }) => ({
      kind,
      base,
      maxDelay,
      max,
      jitter,
    }),
  },
  misfire: {
    option: 'misfire',
    keep: parseMisfire,
    export: ({ kind, max, afterMs }) => ({ kind, max, after: afterMs }),
  },
  timeoutMs: { option: 'timeout', keep: parseTimeout },
  keep: {
    option: 'keep',
    keep: parseRetention,
    export: ({ ageMs: age, runs }) => ({
      ...(age !== undefined && { age }),
      ...(runs !== undefined && { runs }),
    }),
  },
  doneBy: { option: 'doneBy', keep: parseDoneBy },
  on: { option: 'on' },
  onFailure: { option: 'onFailure' },
}

/** A loosely typed entry of an option table, for code that iterates over the table. */
export interface OptionMapping {
  readonly option: keyof TaskOptions
  keep?(value: unknown, field: string, context: InstantContext): unknown
  export?(stored: unknown): unknown
}

/** Returns a parser for durations from 1 ms to `maxMs`. */
export function durationParser(maxMs: number, allowed: string): (value: Duration, field: string) => number {
  return (value, field) => {
    const ms = parseDuration(value, field)
    if (ms >= 1 && ms <= maxMs) return ms
    throw invalid(field, value, allowed)
  }
}

function parseTimeout(timeout: Duration, field: string): number {
  return durationParser(2_147_483_647, 'a duration from 1 ms to 24 days')(timeout, field)
}

/** Parses the options that a handler declares for its tasks. Returns undefined if it has none. Throws INVALID. */
export function parseHandlerDefaults({
  retry,
  timeout,
  onFailure,
}: Pick<TaskOptions, 'retry' | 'timeout'> & { readonly onFailure?: string | undefined }):
  | HandlerDefaults
  | undefined {
  if (retry === undefined && timeout === undefined && onFailure === undefined) return undefined
  checkHandlerDefaultsShape({ retry, timeout, onFailure })
  return {
    ...(retry !== undefined && { retry: parseRetry(retry, 'retry') }),
    ...(timeout !== undefined && { timeoutMs: parseTimeout(timeout, 'timeout') }),
    ...(onFailure !== undefined && { onFailure }),
  }
}

export function parseRetry(retry: NonNullable<TaskOptions['retry']>, field: string): RetryPolicy {
  const base = DEFAULT_POLICY.retry
  if (retry === true) return base
  if (retry === false) return { ...base, max: 1 }
  if (typeof retry === 'number') return { ...base, max: retry }
  const kind = retry.kind ?? base.kind
  return {
    kind,
    baseMs: parseDurationOrDefault(retry.base, `${field}.base`, base.baseMs),
    maxDelayMs: parseDurationOrDefault(retry.maxDelay, `${field}.maxDelay`, base.maxDelayMs),
    max: retry.max ?? base.max,
    jitter: retry.jitter ?? kind === 'exponential',
  }
}

/** Parses the `jitter` option. Returns undefined for 'auto', which validate.ts handles. */
function parseJitter(jitter: Duration, field: string): number | undefined {
  if (jitter === 'auto') return undefined
  if (typeof jitter === 'string' && /^\D*$/.test(jitter))
    throw invalid(field, jitter, "a duration like '10m', or 'auto'")
  return parseDuration(jitter, field) || undefined
}

function parseRetention(keep: NonNullable<TaskOptions['keep']>, field: string): KeepPolicy {
  if (typeof keep !== 'object') return { ageMs: parseDuration(keep, field) }
  const { age, runs } = keep
  return {
    ...(age === undefined ? {} : { ageMs: parseDuration(age, `${field}.age`) }),
    ...(runs === undefined ? {} : { runs }),
  }
}

function parseMisfire(misfire: NonNullable<TaskOptions['misfire']>, field: string): MisfirePolicy {
  const base = DEFAULT_POLICY.misfire
  if (typeof misfire === 'string') return { ...base, kind: misfire }
  return {
    kind: misfire.kind ?? base.kind,
    max: misfire.max ?? base.max,
    afterMs: parseDurationOrDefault(misfire.after, `${field}.after`, base.afterMs),
  }
}

export function parseDurationOrDefault(value: Duration | undefined, field: string, fallback: number): number {
  return value === undefined ? fallback : parseDuration(value, field)
}

/** Formats a timestamp as ISO 8601 for readability. Timestamps after the year 9999 stay numbers. */
export function exportTimestamp(at: number): string | number {
  const text = new Date(at).toISOString()
  return text.startsWith('+') ? at : text
}
