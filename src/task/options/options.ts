/**
 * The options of a task: their types with the comments that users read, their schema, and how each is kept. The compiler holds the three
 * together. Checks, the description of the HTTP API, exports and the flags of `carillon schedule` follow; validate.ts has the rules
 * between options.
 */

import { type Fields, Type } from '../../lib/json-schema.ts'
import {
  DEFAULT_POLICY,
  type Guarantee,
  type KeepPolicy,
  type MisfirePolicy,
  type Overlap,
  type Policy,
  type Precision,
} from '../policy.ts'
import type { RetryPolicy } from '../retry.ts'
import { CALENDAR_NAME_TEXT, EXCEPT_MAX } from '../schedule/calendars/names.ts'
import { type Duration, parseDuration } from '../schedule/duration.ts'
import { type Instant, type InstantContext, readInstant, readLastInstant } from '../schedule/instant.ts'
import { RRULE_LENGTH_MAX } from '../schedule/rrule/rule-set.ts'
import type { Recurring } from '../schedule/schedule.ts'
import type { WhenOptions } from '../when.ts'
import { optionHint } from './hints.ts'
import {
  checkerOf,
  DURATION,
  FLAG,
  INSTANT,
  integer,
  invalid,
  KEY,
  LABEL,
  NAME,
  object,
  oneOf,
  TAG,
  TENANT,
  text,
} from './schema.ts'

export type { Duration, Instant }

export interface RetryOptions {
  /** Default: `exponential`. */
  readonly kind?: 'immediate' | 'fixed' | 'exponential' | undefined
  /** The first delay. Default: 1 s. */
  readonly base?: Duration | undefined
  /** Most attempts, the first one included, 1 to 1,000. Default: 5. */
  readonly max?: number | undefined
  /** The longest delay. Default: 1 h. */
  readonly maxDelay?: Duration | undefined
  /** Draw the delay evenly from 0 to the step. Default: true for `exponential`, else false. */
  readonly jitter?: boolean | undefined
}

export interface MisfireOptions {
  /**
   * Which of the instants that were missed while no node ran are run: the latest, all (the latest `max`), or none. Default:
   * `once`.
   */
  readonly kind?: 'once' | 'all' | 'skip' | undefined
  /** For `all`. Default: 100, at most 1,000. */
  readonly max?: number | undefined
  /** Late by more than this counts as missed. Default: 1 min. */
  readonly after?: Duration | undefined
}

/**
 * A task. Its instants come from one of `after`, `at`, `every`, `cron`, `rrule` and `when`; with none of them it runs now.
 */
export interface TaskOptions<Name extends string = string, Payload = unknown> {
  /**
   * 1 to 200 of letters, digits and `_ . : -`. Left out, the library generates one. An existing id gets the new schedule;
   * the same definition again changes nothing, so a program can schedule recurring tasks at each start.
   */
  readonly id?: string | undefined
  /** The handler that runs it. */
  readonly name: Name
  /** Any JSON value, at most 256 KiB as JSON. */
  readonly payload?: Payload | undefined
  /** Once, this long from now. */
  readonly after?: Duration | undefined
  /** Once, at this instant; one in the past runs now. */
  readonly at?: Instant | undefined
  /** Again and again, at least 100 ms apart; phase-aligned to `anchor`, unless `from` says otherwise. */
  readonly every?: Duration | undefined
  /** With `every`: `phase` (default) at anchor + k * every; `completion`: that long after each end. */
  readonly from?: 'phase' | 'completion' | undefined
  /** With `every`: phase zero. Default: `start`, else 1970-01-01T00:00Z, so that the phase does not depend on now. */
  readonly anchor?: Instant | undefined
  /** A pattern of 5 or 6 fields (seconds first), or a macro like `@daily`. */
  readonly cron?: string | undefined
  /**
   * A recurrence rule of iCalendar, like `FREQ=WEEKLY;INTERVAL=2;BYDAY=MO;BYHOUR=9`; also with the lines DTSTART, RDATE and EXDATE.
   * Without DTSTART it counts from `start`, else from 1970-01-01T00:00 in `tz`.
   */
  readonly rrule?: string | undefined
  /**
   * Each time these tasks have all completed since its last run, or since it was made: `{ all: ['load', 'rates'] }`. With `max: 1` only the first
   * time.
   */
  readonly when?: WhenOptions | undefined
  /** IANA zone of `cron` and `rrule`, of calendars without their own, and of an `at` without offset. Default: UTC. */
  readonly tz?: string | undefined
  /**
   * The effect of a DST night on `cron` and `rrule`. `auto`, the default: none if its minutes or hours begin with `*`, as in cron;
   * otherwise it follows the clock.
   */
  readonly dst?:
    | {
        readonly gap?: 'auto' | 'skip' | 'shift' | undefined
        readonly overlap?: 'auto' | 'first' | 'second' | 'both' | undefined
      }
    | undefined
  /** Recurring: no occurrence before this instant. */
  readonly start?: Instant | undefined
  /** Recurring: no occurrence after this instant. A date without a time, like `'2030-12-31'`, includes that whole day in `tz`. */
  readonly end?: Instant | undefined
  /** Recurring: at most this many occurrences. */
  readonly max?: number | undefined
  /**
   * Recurring: each occurrence is later by the same share of this, which depends on the task's id only. `'auto'`: by as much as brings it to the
   * quietest minute of the hour after it, as the mesh is when the task is made.
   */
  readonly jitter?: Duration | 'auto' | undefined
  /** Recurring: once when the task is made, then by its schedule; not again when it is scheduled again. */
  readonly first?: 'now' | undefined
  /** Recurring: not within this calendar (`node.calendars`), or any of these. */
  readonly except?: string | readonly string[] | undefined
  /** Recurring: only within this calendar. */
  readonly only?: string | undefined
  /**
   * For an instant that a calendar forbids: `skip` it (default), or move it to the `next` or `previous` time that is allowed. Off a whole
   * day it keeps its time of day.
   */
  readonly otherwise?: 'skip' | 'next' | 'previous' | undefined
  readonly guarantee?: Guarantee | undefined
  readonly precision?: Precision | undefined
  /** Higher first, -100 to 100. Default: 0. */
  readonly priority?: number | undefined
  /**
   * Whom the task is for: a customer, say. Of the waiting runs of a handler tenants take turns, so that one with many tasks does not hold
   * up the others; a handler can have limits for each (`limit`). 1 to 200 characters.
   */
  readonly tenant?: string | undefined
  /**
   * With a `tenant`: its tasks with `inOrder` for this handler run one after the other, in the order in which they were scheduled. Each begins
   * when the one before has ended for good, after all of its attempts. A `key` counts for each tenant then.
   */
  readonly inOrder?: boolean | undefined
  /** A run that has not begun so long after its instant is missed, and never begins: '5m'. Default: it waits. */
  readonly startWithin?: Duration | undefined
  /** Only workers that state this label (`labels` of a node) run the task: 'gpu'. */
  readonly label?: string | undefined
  /** `false`: one attempt. A number: that many attempts, with the other defaults. */
  readonly retry?: RetryOptions | number | boolean | undefined
  /** For each attempt, from the start of the handler. Default: none. */
  readonly timeout?: Duration | undefined
  readonly misfire?: MisfireOptions | 'once' | 'all' | 'skip' | undefined
  /** For an occurrence that is due while an earlier one has not ended. Default: `allow`. */
  readonly overlap?: Overlap | undefined
  /** At most 20, of 1 to 100 characters. */
  readonly tags?: readonly string[] | undefined
  /**
   * Idempotency key, 1 to 512 characters: a task of the same name and key is not created again, until `keyTtl` after
   * its end. The key makes the id; give one or the other.
   */
  readonly key?: string | undefined
  /** Default: 24 h. */
  readonly keyTtl?: Duration | undefined
  /**
   * With a `key` or an `id`: runs once no call has scheduled the task for this long, with the payload of the latest call. `max`: but so long
   * after the first at the latest.
   */
  readonly debounce?: Duration | DebounceOptions | undefined
  /**
   * With a `key` or an `id`: runs at most once within this time. The first call runs at once, further ones are joined into one run at its end,
   * with the payload of the latest.
   */
  readonly throttle?: Duration | undefined
  /** How long its ended runs are kept, and how many of them: '90d', { runs: 100 }. Default: as the node keeps them. */
  readonly keep?: KeepOptions | Duration | undefined
}

export interface DebounceOptions {
  readonly wait: Duration
  readonly max?: Duration | undefined
}

export interface KeepOptions {
  readonly age?: Duration | undefined
  /** The newest so many; 0: none, they are only counted. */
  readonly runs?: number | undefined
}

/** A shell task, run by a node with the option `commands`. */
export interface CommandOptions extends Omit<TaskOptions, 'name' | 'payload'> {
  readonly command: string
  readonly name?: 'command' | undefined
}

// --- What is allowed.

const CALENDAR = text(64, CALENDAR_NAME_TEXT)
const MISFIRE_KIND = oneOf(['once', 'all', 'skip'])
const MISFIRE = {
  kind: MISFIRE_KIND,
  max: integer(1, 1000),
  after: DURATION,
} satisfies Fields<MisfireOptions>
const RETRY = {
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
    when: object({ all: Type.Array(NAME, 'the ids of 1 to 32 tasks') }, '{ all: [ids of tasks] }'),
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
      [CALENDAR, Type.Array(CALENDAR, { maxItems: EXCEPT_MAX })],
      `the name of a calendar, or an array of up to ${EXCEPT_MAX}`,
    ),
    only: CALENDAR,
    otherwise: oneOf(['skip', 'next', 'previous']),
    guarantee: oneOf(['at-least-once', 'at-most-once', 'exactly-once']),
    precision: oneOf(['high', 'normal', 'low']),
    priority: integer(-100, 100),
    label: LABEL,
    startWithin: DURATION,
    tenant: TENANT,
    inOrder: FLAG,
    retry: Type.Union(
      [Type.Boolean(), Type.Integer({ minimum: 1, maximum: 1000 }), object(RETRY, 'an object')],
      'false (one attempt), a number of attempts from 1 to 1000, or { kind, base, max, maxDelay, jitter }',
    ),
    timeout: DURATION,
    misfire: Type.Union(
      [MISFIRE_KIND, object(MISFIRE, 'an object')],
      "'once', 'all', 'skip', or { kind, max, after }",
    ),
    overlap: oneOf(['allow', 'skip', 'queue-one', 'cancel-old']),
    tags: Type.Array(TAG, { maxItems: 20, description: 'an array of at most 20 tags' }),
    key: KEY,
    keyTtl: DURATION,
    debounce: Type.Union(
      [DURATION, object({ wait: DURATION, max: DURATION }, 'an object')],
      "how long no further call may come, like '5s', or { wait, max }",
    ),
    throttle: DURATION,
    keep: Type.Union(
      [DURATION, object({ age: DURATION, runs: integer(0, 1_000_000) }, 'an object')],
      "how long, like '90d', or { age, runs }",
    ),
  } satisfies Fields<TaskOptions & Pick<CommandOptions, 'command'>>,
  'an object of task options',
)

export const checkTaskShape = checkerOf(TASK_SCHEMA, optionHint)

/** The options of a step that a task has, too. */
export const checkStepShape = checkerOf(
  object({ retry: TASK_SCHEMA.properties.retry, timeout: DURATION }, 'an object { retry, timeout, undo }'),
)

// --- How options are kept. The order of each table is that of the stored text, by which a task that is scheduled again is known to be the
// same: it never changes, and new entries go to the end.

/** For each stored field its option. `keep` and `export` are left out where the value stays as it is. */
export type KeptOptions<Stored> = {
  readonly [Field in keyof Stored]-?: {
    [Option in keyof TaskOptions]-?: {
      readonly option: Option
      /** Undefined: nothing is kept. Throws INVALID, which names the `field`. */
      keep?(
        value: NonNullable<TaskOptions[Option]>,
        field: string,
        context: InstantContext,
      ): Stored[Field] | undefined
      export?(kept: NonNullable<Stored[Field]>): TaskOptions[Option]
    }
  }[keyof TaskOptions]
}

/** The options that go with `every`, `cron` and `rrule`. Those about calendars are read together (`keptCalendars`). */
export const RECURRING_OPTIONS: KeptOptions<Omit<Recurring, 'autoJitter'>> = {
  start: { option: 'start', keep: readInstant, export: exportedInstant },
  end: {
    option: 'end',
    keep: (end, field, context) => readLastInstant(end, field, { ...context, phaseOfMs: undefined }),
    export: exportedInstant,
  },
  max: { option: 'max' },
  jitterMs: { option: 'jitter', keep: jitterOf },
  first: { option: 'first' },
  except: { option: 'except', keep: () => undefined },
  only: { option: 'only', keep: () => undefined },
  otherwise: { option: 'otherwise', keep: () => undefined },
}

/** `debounce` and `throttle` belong to the call that has them, and are not exported; `backfill` is no option. */
export const POLICY_OPTIONS: KeptOptions<Omit<Policy, 'debounce' | 'throttleMs' | 'backfill'>> = {
  guarantee: { option: 'guarantee' },
  precision: { option: 'precision' },
  priority: { option: 'priority' },
  overlap: { option: 'overlap' },
  tags: { option: 'tags' },
  label: { option: 'label' },
  inOrder: { option: 'inOrder', keep: inOrder => inOrder || undefined },
  startWithinMs: {
    option: 'startWithin',
    keep: lengthUpTo(Number.POSITIVE_INFINITY, 'a duration from 1 ms'),
  },
  retry: {
    option: 'retry',
    keep: retryOf,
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
    keep: misfireOf,
    export: ({ kind, max, afterMs }) => ({ kind, max, after: afterMs }),
  },
  timeoutMs: { option: 'timeout', keep: lengthUpTo(2_147_483_647, 'a duration from 1 ms to 24 days') },
  keep: {
    option: 'keep',
    keep: keepOf,
    export: ({ ageMs: age, runs }) => ({
      ...(age !== undefined && { age }),
      ...(runs !== undefined && { runs }),
    }),
  },
}

/** An entry of those tables, for code that goes through all. */
export interface KeptOption {
  readonly option: keyof TaskOptions
  keep?(value: unknown, field: string, context: InstantContext): unknown
  export?(kept: unknown): unknown
}

/** Reads a duration from 1 ms to `mostMs`. */
export function lengthUpTo(mostMs: number, allowed: string): (value: Duration, field: string) => number {
  return (value, field) => {
    const ms = parseDuration(value, field)
    if (ms >= 1 && ms <= mostMs) return ms
    throw invalid(field, value, allowed)
  }
}

export function retryOf(retry: NonNullable<TaskOptions['retry']>, field: string): RetryPolicy {
  const base = DEFAULT_POLICY.retry
  if (retry === true) return base
  if (retry === false) return { ...base, max: 1 }
  if (typeof retry === 'number') return { ...base, max: retry }
  const kind = retry.kind ?? base.kind
  return {
    kind,
    baseMs: durationOr(retry.base, `${field}.base`, base.baseMs),
    maxDelayMs: durationOr(retry.maxDelay, `${field}.maxDelay`, base.maxDelayMs),
    max: retry.max ?? base.max,
    jitter: retry.jitter ?? kind === 'exponential',
  }
}

/** validate.ts looks after 'auto'. */
function jitterOf(jitter: Duration, field: string): number | undefined {
  if (jitter === 'auto') return undefined
  if (typeof jitter === 'string' && /^\D*$/.test(jitter))
    throw invalid(field, jitter, "a duration like '10m', or 'auto'")
  return parseDuration(jitter, field) || undefined
}

function keepOf(keep: NonNullable<TaskOptions['keep']>, field: string): KeepPolicy {
  if (typeof keep !== 'object') return { ageMs: parseDuration(keep, field) }
  const { age, runs } = keep
  return {
    ...(age === undefined ? {} : { ageMs: parseDuration(age, `${field}.age`) }),
    ...(runs === undefined ? {} : { runs }),
  }
}

function misfireOf(misfire: NonNullable<TaskOptions['misfire']>, field: string): MisfirePolicy {
  const base = DEFAULT_POLICY.misfire
  if (typeof misfire === 'string') return { ...base, kind: misfire }
  return {
    kind: misfire.kind ?? base.kind,
    max: misfire.max ?? base.max,
    afterMs: durationOr(misfire.after, `${field}.after`, base.afterMs),
  }
}

export function durationOr(value: Duration | undefined, field: string, missing: number): number {
  return value === undefined ? missing : parseDuration(value, field)
}

/** Text, which people read, up to the year 9999; then a number. */
export function exportedInstant(at: number): string | number {
  const text = new Date(at).toISOString()
  return text.startsWith('+') ? at : text
}
