/**
 * Computes the next occurrence of a schedule. The result depends only on the previous occurrence and never on the
 * clock. Every node therefore gets the same result, and a late run does not shift the schedule.
 *
 * Cron patterns and RRULEs are evaluated in local time, one zone segment at a time. A segment is a period with a
 * constant UTC offset, so local times within it are in timestamp order. The daylight saving policy applies at the
 * boundary between two segments:
 *
 * - In an overlap, both segments contain the same local times, and the policy can exclude either copy.
 * - In a gap, neither segment contains the local times. `shift` interprets them with the offset before the gap, which
 *   moves them into the next segment. The search then takes the earliest candidate.
 *
 * The resulting occurrences are sorted and have no duplicates. They depend on the tzdata of the running Node.js version
 * (see zone.ts).
 */

import { InvariantError, invariant } from '../../../errors.ts'
import { optionHint } from '../options/hints.ts'
import { invalid, unknownOptionError, unknownOptionsError } from '../options/invalid-input.ts'
import type { Instant, TaskOptions } from '../options/options.ts'
import { type CalendarsByName, type CalendarView, indexCalendars } from './calendars/calendar.ts'
import { ScheduleExceptions } from './calendars/exceptions.ts'
import { missingCalendar, parseCalendarOptions } from './calendars/names.ts'
import { parseCron } from './cron.ts'
import { checkCron, parseInterval } from './cron-advice.ts'
import { type InstantContext, isDateOnly, isLocalTime, readInclusiveEnd, readInstant } from './instant.ts'
import { normalizeRrule, RuleSet, ruleSetOf } from './rrule/rule-set.ts'
import {
  type CronSchedule,
  calendarsOf,
  type DstPolicy,
  type EverySchedule,
  type Recurrence,
  type Recurring,
  type RecurringSchedule,
  storedDstPolicy,
} from './schedule.ts'
import {
  checkZone,
  DAY_MS,
  INSTANT_MAX,
  INSTANT_MIN,
  OFFSET_MAX_MS,
  type ZoneLookup,
  type ZoneRules,
  zoneOf,
} from './zone.ts'

/**
 * The search limit. Only a pattern whose times all fall into daylight saving gaps has no occurrence within 40 years.
 */
const SEARCH_MS_MAX = 60 * 366 * DAY_MS
const PREVIEW_OCCURRENCES_MAX = 10_000
/** The most occurrences between `start` and `from` that are counted against `max`. */
const PAST_OCCURRENCES_COUNTED_MAX = 1_000_000

export type { Recurrence }

type NamedCalendars = Pick<TaskOptions, 'except' | 'only' | 'otherwise'>

/** A cron schedule to preview with `occurrences()`. */
export interface CronOccurrences extends NamedCalendars {
  /** A cron pattern with five fields, or six with seconds first, such as `'0 9 * * 1-5'`. */
  readonly cron: string
  /**
   * The IANA time zone in which the schedule is evaluated.
   * @default 'UTC'
   */
  readonly tz?: string | undefined
  /**
   * How the schedule handles daylight saving transitions.
   * @default { gap: 'auto', overlap: 'auto' }
   */
  readonly dst?: Partial<DstPolicy> | undefined
  /** When the schedule begins. Earlier run times are omitted. */
  readonly start?: Instant | undefined
  /** When the schedule ends. Later run times are omitted. A date without a time includes that whole day. */
  readonly end?: Instant | undefined
  /**
   * The maximum number of occurrences, counted from the schedule's `start` time. If the schedule has no
   * `start`, counting begins at the `from` time that you pass to `occurrences()`.
   */
  readonly max?: number | undefined
}

/** An iCalendar recurrence rule to preview with `occurrences()`. */
export interface RruleOccurrences extends Omit<CronOccurrences, 'cron'> {
  /** A recurrence rule (RFC 5545), such as `'FREQ=MONTHLY;BYDAY=-1FR;BYHOUR=9'`. */
  readonly rrule: string
}

/** An interval schedule to preview with `occurrences()`. */
export interface EveryOccurrences extends NamedCalendars {
  /** The interval, in milliseconds or as a string such as `'15m'`. */
  readonly every: number | string
  /** The IANA time zone for calendars, and for an `anchor`, `start` or `end` without a UTC offset. */
  readonly tz?: string | undefined
  /**
   * The reference time for `every`. Runs are scheduled at this time plus multiples of the interval.
   * @default `start`, or else the Unix epoch
   */
  readonly anchor?: Instant | undefined
  /** When the schedule begins. Earlier run times are omitted. */
  readonly start?: Instant | undefined
  /** When the schedule ends. Later run times are omitted. A date without a time includes that whole day. */
  readonly end?: Instant | undefined
  /**
   * The maximum number of occurrences, counted from the schedule's `start` time. If the schedule has no
   * `start`, counting begins at the `from` time that you pass to `occurrences()`.
   */
  readonly max?: number | undefined
}

/** A recurring schedule to preview with `occurrences()`. */
export type OccurrenceSpec = CronOccurrences | RruleOccurrences | EveryOccurrences

/**
 * Returns a schedule's recurrence, ignoring calendars and skips. `taskId` determines the jitter. The call is cheap,
 * because patterns and zones are cached.
 */
export function recurrenceOf(
  schedule: RecurringSchedule,
  taskId: string,
  zones: ZoneLookup = zoneOf,
): Recurrence {
  const base = schedule.kind === 'every' ? intervalStepper(schedule) : localTimeStepper(schedule, zones)
  // With `from: 'completion'`, `after` is the end time of a run, so it contains no jitter to subtract.
  const afterCompletion = schedule.kind === 'every' && schedule.from === 'completion'
  const jitter = stableJitter(taskId, schedule.jitterMs ?? 0)
  const before = afterCompletion ? 0 : jitter
  const { start = INSTANT_MIN, end = INSTANT_MAX } = schedule
  return {
    delayMs: before,
    next(after) {
      invariant(!Number.isNaN(after), 'the next occurrence was requested after the timestamp NaN')
      const found = afterCompletion ? Math.max(base(after), start) : base(Math.max(after - before, start - 1))
      return found <= end ? found + jitter : undefined
    },
  }
}

/** Returns a schedule's recurrence with calendars and skips applied. Throws INVALID if a calendar is missing. */
export function recurrenceWithExceptions(
  schedule: RecurringSchedule,
  taskId: string,
  calendars: CalendarsByName,
): Recurrence {
  const base = recurrenceOf(schedule, taskId)
  if (schedule.skips === undefined && calendarsOf(schedule).length === 0) return base
  return new ScheduleExceptions(schedule, base, calendars).recurrence()
}

/** Like `recurrenceWithExceptions`, but yields no occurrences instead of throwing if a calendar is missing. */
export function forecastRecurrence(
  schedule: RecurringSchedule,
  taskId: string,
  calendars: CalendarsByName,
): Recurrence {
  return missingCalendar(schedule, calendars) === undefined
    ? recurrenceWithExceptions(schedule, taskId, calendars)
    : { next: () => undefined }
}

/** Returns true if the schedule had occurrences, but its `end` or its RRULE allows none after `after`. */
export function hasScheduleEnded(
  recurrence: Recurrence,
  schedule: RecurringSchedule,
  after: number,
): boolean {
  return (
    (schedule.end !== undefined || 'isRrule' in schedule) &&
    recurrence.next(after) === undefined &&
    recurrence.next(INSTANT_MIN) !== undefined
  )
}

/**
 * Returns the next `count` occurrences of a schedule after `from` (exclusive), in epoch milliseconds. The list is shorter if
 * the schedule ends. The function needs no node. If the schedule uses calendars, pass the result of `node.calendars.list()` as
 * `calendars`.
 * @example
 * const times = occurrences({ cron: '0 9 * * 1-5', tz: 'Europe/Paris' }, { from: Date.now(), count: 5 })
 */
export function occurrences(
  schedule: OccurrenceSpec,
  options: {
    readonly from: Instant
    readonly count: number
    readonly calendars?: readonly CalendarView[] | undefined
  },
): number[] {
  if (typeof options !== 'object' || options === null)
    throw invalid('options', options, 'an object { from, count }')
  const unknownKey = Object.keys(options).find(name => !['from', 'count', 'calendars'].includes(name))
  if (unknownKey !== undefined)
    throw unknownOptionError(unknownKey, unknownKey, ['from', 'count', 'calendars'])
  const { count, calendars } = options
  if (!Number.isInteger(count) || count < 1 || count > PREVIEW_OCCURRENCES_MAX) {
    throw invalid('count', count, `an integer from 1 to ${PREVIEW_OCCURRENCES_MAX}`)
  }
  // Round down, because rounding up would exclude an occurrence at the next millisecond.
  const from = typeof options.from === 'number' ? Math.floor(options.from) : instantOf(options.from, 'from')
  instantOf(from, 'from')
  const stored = scheduleOf(schedule, from)
  if (!Array.isArray(calendars ?? []) || (calendars === undefined && calendarsOf(stored).length > 0))
    throw invalid(
      'calendars',
      calendars,
      'the calendars that the schedule uses, as returned by node.calendars.list()',
    )
  const recurrence = recurrenceWithExceptions(stored, '', indexCalendars(calendars ?? []))
  const left = (stored.max ?? count) - countOccurrencesBefore(stored, recurrence, from)
  const list: number[] = []
  let last: number | undefined = from
  while (list.length < Math.min(count, left)) {
    last = recurrence.next(last)
    if (last === undefined) break
    list.push(last)
  }
  return list
}

/**
 * Returns a delay in [0, jitterMs) that depends only on the task id. A task keeps its delay from run to run, while
 * tasks with the same pattern are spread out. The hash is FNV-1a with the MurmurHash3 finalizer, because plain FNV maps
 * similar ids to similar values.
 */
export function stableJitter(taskId: string, jitterMs: number): number {
  if (jitterMs <= 0) return 0
  let hash = 0x811c9dc5
  for (let i = 0; i < taskId.length; i++) hash = Math.imul(hash ^ taskId.charCodeAt(i), 0x01000193)
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b)
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35)
  return Math.floor((((hash ^ (hash >>> 16)) >>> 0) / 2 ** 32) * jitterMs)
}

/** Returns the first occurrence after the given time, or Infinity if there is none. */
type NextOccurrence = (after: number) => number

function intervalStepper({ everyMs, from, anchor }: EverySchedule): NextOccurrence {
  if (!(everyMs >= 1))
    throw new InvariantError(`a schedule has an interval of ${everyMs} ms (expected at least 1)`)
  if (from === 'completion') return after => after + everyMs
  return after => anchor + (Math.floor((after - anchor) / everyMs) + 1) * everyMs
}

/** A cron pattern or RRULE, evaluated in local time. */
interface LocalPattern {
  readonly everyHour: boolean
  /** Returns the first matching local time at or after `local`, or Infinity if there is none. */
  nextLocal(local: number): number
}

export function localPatternOf(schedule: CronSchedule): LocalPattern {
  return schedule.isRrule
    ? ruleSetOf(schedule, (rule, after) =>
        nextOccurrenceInZone(rule, zoneOf(schedule.tz), schedule.dst, after),
      )
    : parseCron(schedule.pattern)
}

function localTimeStepper(schedule: CronSchedule, zones: ZoneLookup): NextOccurrence {
  const { tz, dst } = schedule
  const pattern = localPatternOf(schedule)
  const zone = zones(tz)
  const steps: NextOccurrence = after => nextOccurrenceInZone(pattern, zone, dst, after)
  return pattern instanceof RuleSet ? after => pattern.next(after, steps) : steps
}

function nextOccurrenceInZone(pattern: LocalPattern, zone: ZoneRules, dst: DstPolicy, after: number): number {
  const shift = dst.gap === 'auto' ? !pattern.everyHour : dst.gap === 'shift'
  const overlap = dst.overlap !== 'auto' ? dst.overlap : pattern.everyHour ? 'both' : 'first'
  let at = Math.max(Math.floor(after) + 1, INSTANT_MIN)
  // The limit ends a search in which every match falls into a gap. It counts from the first match, however far that is.
  let last: number | undefined
  while (at <= Math.min(last ?? INSTANT_MAX, INSTANT_MAX)) {
    const { start, end, offset, offsetBefore, offsetAfter } = zone.segmentAt(at)
    let low = at + offset
    let high = end + offset
    if (overlap === 'first') low = Math.max(low, start + offsetBefore)
    if (overlap === 'second') high = Math.min(high, end + offsetAfter)
    const local = pattern.nextLocal(low)
    let found = local < high ? local - offset : Number.POSITIVE_INFINITY
    // The gap before this segment has the local times from start + offsetBefore to start + offset.
    if (shift && at + offsetBefore < start + offset) {
      const missing = pattern.nextLocal(at + offsetBefore)
      if (missing < start + offset) found = Math.min(found, missing - offsetBefore)
    }
    if (found < end) {
      if (found < at)
        throw new InvariantError(`the search for an occurrence from ${at} returned the earlier time ${found}`)
      return found
    }
    // Skip ahead to just before the next local match. The margin makes this safe for any UTC offset.
    at = Math.max(end, pattern.nextLocal(end - OFFSET_MAX_MS) - OFFSET_MAX_MS)
    last ??= at + SEARCH_MS_MAX
  }
  return Number.POSITIVE_INFINITY
}

/** The number of occurrences from `start` to `from` that count against `max`. */
function countOccurrencesBefore(schedule: RecurringSchedule, recurrence: Recurrence, from: number): number {
  const { start, max } = schedule
  if (start === undefined || max === undefined || from < start) return 0
  if (schedule.kind === 'every' && calendarsOf(schedule).length === 0) {
    const first = recurrence.next(start - 1) ?? Number.POSITIVE_INFINITY
    return first > from ? 0 : Math.min(max, Math.floor((from - first) / schedule.everyMs) + 1)
  }
  let count = 0
  for (
    let at = recurrence.next(start - 1);
    at !== undefined && at <= from && count < max;
    at = recurrence.next(at)
  ) {
    if (++count > PAST_OCCURRENCES_COUNTED_MAX) {
      throw invalid(
        'max',
        max,
        `a smaller number, or a 'from' closer to 'start'. At most ${PAST_OCCURRENCES_COUNTED_MAX} earlier occurrences can be counted`,
      )
    }
  }
  return count
}

/** Converts the argument of `occurrences()` to a stored schedule. Throws INVALID. */
export function scheduleOf(spec: OccurrenceSpec, from: number): RecurringSchedule {
  if (typeof spec !== 'object' || spec === null)
    throw invalid('schedule', spec, 'an object with cron, rrule or every')
  rejectUnknownOptions(spec)
  const { cron, rrule, every, tz, dst, start, end, max, anchor } = spec as Partial<
    CronOccurrences & RruleOccurrences & EveryOccurrences
  >
  if (max !== undefined && !(Number.isInteger(max) && max >= 1))
    throw invalid('max', max, 'an integer of at least 1')
  if (tz !== undefined) checkZone(tz)
  const calendars = parseCalendarOptions(spec, '')
  const bounds = (context: InstantContext): Recurring => ({
    ...(start === undefined ? {} : { start: instantOf(start, 'start', context) }),
    ...(end === undefined ? {} : { end: instantOf(end, 'end', { tz: context.tz }, readInclusiveEnd) }),
    ...(max === undefined ? {} : { max }),
    ...calendars,
  })
  if (rrule !== undefined) {
    if ((cron ?? every) !== undefined) throw invalid('rrule', rrule, 'only one of cron, rrule and every')
    const normalized = normalizeRrule(rrule, { tz, hasStart: start !== undefined }, 'rrule')
    return { ...normalized, dst: parseDstPolicy(dst ?? {}), ...bounds({ tz: normalized.tz }) }
  }
  if (cron !== undefined) {
    if (every !== undefined) throw invalid('every', every, 'only one of cron and every')
    checkCron(cron, 'cron', tz !== undefined)
    const zone = tz ?? 'UTC'
    const normalized = storedDstPolicy(cron, zone, parseDstPolicy(dst ?? {}))
    return { kind: 'cron', pattern: cron, tz: zone, dst: normalized, ...bounds({ tz }) }
  }
  if ('when' in spec && spec.when !== undefined)
    throw invalid(
      'when',
      spec.when,
      'this option to be omitted. A task that waits for other tasks has no scheduled times to preview',
    )
  if (every === undefined)
    throw invalid(
      'every',
      undefined,
      'a duration, unless cron or rrule is set. Only recurring schedules can be previewed',
    )
  const everyMs = parseInterval(every, 'every', tz !== undefined)
  if (!(everyMs >= 1)) throw invalid('every', every, 'at least 1 ms')
  const isZoned = tz !== undefined && (calendars.except ?? calendars.only) !== undefined
  if (!isZoned) checkIntervalTimeZone({ tz, start, end, anchor }, everyMs, from, 'tz')
  const context = { tz, phaseOfMs: everyMs }
  const limits = bounds(context)
  const phase = anchor === undefined ? (limits.start ?? 0) : instantOf(anchor, 'anchor', context)
  return { kind: 'every', everyMs, from: 'phase', anchor: phase, ...limits, ...(isZoned && { tz }) }
}

function parseDstPolicy(dst: Partial<DstPolicy>): DstPolicy {
  if (typeof dst !== 'object' || dst === null) throw invalid('dst', dst, 'an object { gap, overlap }')
  const unknownKey = Object.keys(dst).find(name => name !== 'gap' && name !== 'overlap')
  if (unknownKey !== undefined) throw unknownOptionError(`dst.${unknownKey}`, unknownKey, ['gap', 'overlap'])
  const { gap = 'auto', overlap = 'auto' } = dst
  if (!['auto', 'skip', 'shift'].includes(gap)) throw invalid('dst.gap', gap, "'auto', 'skip' or 'shift'")
  if (!['auto', 'first', 'second', 'both'].includes(overlap)) {
    throw invalid('dst.overlap', overlap, "'auto', 'first', 'second' or 'both'")
  }
  return { gap, overlap }
}

function instantOf(value: Instant, field: string, context: InstantContext = {}, read = readInstant): number {
  const instant = read(value, field, context)
  // West of Greenwich, the day 9999-12-31 ends after the largest supported timestamp, so the value is clamped.
  if (instant >= INSTANT_MIN && (instant <= INSTANT_MAX || isDateOnly(value)))
    return Math.min(instant, INSTANT_MAX)
  throw invalid(field, value, 'a time in the years 1 to 9999')
}

const SCHEDULE_OPTIONS = [
  'cron',
  'rrule',
  'every',
  'tz',
  'dst',
  'start',
  'end',
  'max',
  'anchor',
  'except',
  'only',
  'otherwise',
]
/** Task options that a preview accepts and ignores, so that a whole task definition can be passed. */
const IGNORED_OPTIONS: Readonly<
  Record<Exclude<keyof TaskOptions, keyof (CronOccurrences & RruleOccurrences & EveryOccurrences)>, true>
> = {
  id: true,
  name: true,
  payload: true,
  after: true,
  at: true,
  when: true,
  from: true,
  jitter: true,
  first: true,
  guarantee: true,
  precision: true,
  priority: true,
  label: true,
  on: true,
  startWithin: true,
  doneBy: true,
  tenant: true,
  meta: true,
  inOrder: true,
  retry: true,
  timeout: true,
  onFailure: true,
  misfire: true,
  overlap: true,
  tags: true,
  key: true,
  keyTtl: true,
  keep: true,
  debounce: true,
  throttle: true,
}

function rejectUnknownOptions(spec: object): void {
  const unknown = Object.entries(spec).filter(
    ([name]) =>
      !SCHEDULE_OPTIONS.includes(name) && !Object.hasOwn(IGNORED_OPTIONS, name) && name !== 'command',
  )
  if (unknown.length === 0) return
  throw unknownOptionsError(
    unknown.map(([name, value]) => ({ name, field: name, hint: optionHint(name, value) })),
    SCHEDULE_OPTIONS,
  )
}

// --- Validation of `tz` with `every`. An interval ignores local time. For example, `every: '1d'` fires at midnight UTC
// regardless of daylight saving. A user who sets `tz` probably wants local time, so the error explains how to get it.

const HOUR_MS = 3_600_000
const HALF_YEAR_MS = 182 * DAY_MS

interface ZonedInterval {
  readonly tz?: string | undefined
  readonly start?: Instant | undefined
  readonly end?: Instant | undefined
  readonly anchor?: Instant | undefined
}

/**
 * Throws INVALID if `tz` has no effect on an interval although the user probably expects one. The zone is accepted if
 * it applies to `start`, `end` or `anchor`. It is also accepted if the interval divides the zone's UTC offsets, as one
 * hour does in Paris.
 */
export function checkIntervalTimeZone(
  { tz, start, end, anchor }: ZonedInterval,
  everyMs: number,
  now: number,
  field: string,
): void {
  if (tz === undefined) return
  if ([start, end, anchor].some(each => typeof each === 'string' && isLocalTime(each))) return
  const offsets = [now, now + HALF_YEAR_MS].map(at => zoneOf(tz).segmentAt(at).offset)
  if (offsets.every(offset => offset % everyMs === 0)) return
  const pattern = cronPatternForInterval(everyMs)
  const advice =
    pattern === undefined
      ? 'Omit tz, or set anchor to the local time of the first occurrence'
      : `To follow local time, replace every with cron: '${pattern}'`
  throw invalid(
    field,
    tz,
    `this option to be omitted, because \`every\` measures elapsed time, not local time. ${advice}`,
  )
}

/** Returns a cron pattern with the same interval, or undefined if there is none. */
function cronPatternForInterval(everyMs: number): string | undefined {
  const hours = everyMs / HOUR_MS
  if (hours === 24) return '0 0 * * *'
  // Without an anchor, a weekly interval fires on Thursdays, because 1970-01-01 was a Thursday.
  if (hours === 7 * 24) return '0 0 * * 4'
  return Number.isInteger(hours) && 24 % hours === 0 ? `0 */${hours} * * *` : undefined
}
