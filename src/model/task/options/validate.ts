/**
 * Validates task options and normalizes them into a definition, with absolute timestamps, whole milliseconds, and only
 * the policy fields that differ from the default. Every error names the field, the value and the allowed values.
 *
 * The most common tasks, `{ name, payload }` with `after` or `at`, take a fast path that skips the schema. The fast
 * path also accepts simple policy options that match those of the handler's previous task. All other tasks get full
 * validation.
 */

import { CarillonError } from '../../../errors.ts'
import type { DefinitionInput } from '../definition.ts'
import { isKeyedId } from '../failures/moved-dead-letters.ts'
import { toStoredPolicy } from '../hosts/fan-out.ts'
import { hostOfLabel } from '../hosts/hosts.ts'
import { hashSlotOfSequence, inOrderKey, isInHashSlot, keyedIdInSlot, NAME_PATTERN } from '../ids/ids.ts'
import { PAYLOAD_BYTES_MAX, serializeJson } from '../json-value.ts'
import { KEY_TTL_MS } from '../pending.ts'
import { ambientMaskOf, type MetaOptions, OUTBOX_CALL_META_KEY, serializeMeta } from '../policy/meta.ts'
import { DEFAULT_POLICY, type Policy, policyText } from '../policy/policy.ts'
import { processLabelIn, queueNameOf, withTenant } from '../policy/policy-text.ts'
import { withAutoJitter } from '../schedule/auto-jitter.ts'
import { parseCalendarOptions } from '../schedule/calendars/names.ts'
import { withShortNames } from '../schedule/cron.ts'
import { checkCron, parseInterval } from '../schedule/cron-advice.ts'
import { DELAY_MS_LIMIT, parseDelay } from '../schedule/duration.ts'
import { INSTANT_MAX, type InstantContext, readInstant } from '../schedule/instant.ts'
import { checkIntervalTimeZone, hasScheduleEnded, recurrenceOf } from '../schedule/recurrence.ts'
import { normalizeRrule } from '../schedule/rrule/rule-set.ts'
import { type Recurring, type Schedule, storedDstPolicy } from '../schedule/schedule.ts'
import { toDependencySchedule } from '../schedule/when.ts'
import { checkZone } from '../schedule/zone.ts'
import {
  type AnyTaskOptions,
  type CommandOptions,
  checkTaskShape,
  type Duration,
  durationParser,
  type Instant,
  type OptionMapping,
  POLICY_OPTIONS,
  parseDurationOrDefault,
  RECURRING_OPTIONS,
} from './options.ts'
import { invalid, NAME_TEXT } from './schema.ts'
import { checkScheduleIsSet } from './unset-schedule.ts'

/** A node's defaults for fields that the user left out. */
export interface TaskDefaults {
  /** The policy defaults of the node's profile. */
  readonly policy: Partial<Policy>
  /** The policy JSON for a task that sets no policy options. */
  readonly policyText: string
  /**
   * Generates a task id. `isSingle` is false within a batch. If `slot` is set, the id must hash to it
   * (model/task/ids/ids.ts).
   */
  readonly mintId: (isSingle: boolean, slot?: number) => string
  /** The id of a task with a key (model/task/ids/derived-ids.ts). */
  readonly idOfKey: (name: string, key: string) => string
  readonly now: () => number
}

const INTERVAL_MS_MIN = 100
/** The stored policy JSON is limited to 8 KiB. Only tags can make it that long. */
const POLICY_BYTES_MAX = 8000
/** Timestamps outside this range may be in seconds or microseconds by mistake, so they get full validation. */
const FAST_PATH_TIMESTAMP_MIN = 1e11
const FAST_PATH_TIMESTAMP_MAX = 1e14

/**
 * Validates task options, or throws INVALID. `at` prefixes field names in errors, for example '[3]' in a batch.
 * `inherited` is the meta of the parent run or of the caller's context.
 */
export function defineTask(
  options: AnyTaskOptions | CommandOptions,
  defaults: TaskDefaults,
  at = '',
  inherited?: MetaOptions,
): DefinitionInput {
  try {
    const input = tryFastPath(options, defaults, at) ?? validateFully(options, defaults, at)
    if (options.meta === undefined && inherited === undefined) return input
    const field = at === '' ? 'meta' : `${at}.meta`
    const call =
      (options.debounce ?? options.throttle) === undefined ? undefined : options.meta?.[OUTBOX_CALL_META_KEY]
    const outboxCall = typeof call === 'string' ? defaults.idOfKey(input.id, call).slice(-24) : undefined
    const own =
      outboxCall === undefined ? options.meta : { ...options.meta, [OUTBOX_CALL_META_KEY]: undefined }
    const meta = serializeMeta(inherited, own, input.policyText, field)
    // Only a task with a chosen id is compared with a later definition.
    return {
      ...input,
      outboxCall,
      meta,
      ambientMask: input.isGenerated ? undefined : ambientMaskOf(meta, options.meta),
    }
  } catch (error) {
    if (error instanceof CarillonError) throw error
    // A getter, proxy or toJSON method in the user's options threw.
    const field = at === '' ? 'the task' : at
    const why = error instanceof Error ? error.message : 'a non-Error value was thrown'
    throw new CarillonError('INVALID', `${field} cannot be read: ${why}`, { field, cause: error })
  }
}

const FAST_PATH_FIELDS = new Set(['name', 'payload', 'after', 'at', 'meta'])
const FAST_PATH_POLICY = ['guarantee', 'priority', 'precision', 'timeout', 'startWithin', 'label'] as const
const FAST_PATH_POLICY_FIELDS = new Set<string>(FAST_PATH_POLICY)

/** Policy options that passed full validation, with the JSON (`text`) that they produced under `defaultText`. */
interface CachedPolicy extends Pick<AnyTaskOptions, (typeof FAST_PATH_POLICY)[number]> {
  readonly defaultText: string
  readonly text: string
}

/** Cache for the fast path: the validated handler names, each with its most recent policy. */
const cachedPolicyByHandler = new Map<string, CachedPolicy | null>()
const CACHED_HANDLERS_MAX = 10_000

function isSamePolicy(task: AnyTaskOptions, known: CachedPolicy): boolean {
  return (
    task.guarantee === known.guarantee &&
    task.priority === known.priority &&
    task.precision === known.precision &&
    task.timeout === known.timeout &&
    task.startWithin === known.startWithin &&
    task.label === known.label
  )
}

/** Caches a validated task's name and policy. The cached options are primitives, so the caller cannot mutate them. */
function cachePolicy(name: string, task: AnyTaskOptions, defaults: TaskDefaults, text: string): void {
  if (cachedPolicyByHandler.size >= CACHED_HANDLERS_MAX && !cachedPolicyByHandler.has(name)) return
  for (const field in task) {
    if (FAST_PATH_FIELDS.has(field) || FAST_PATH_POLICY_FIELDS.has(field)) continue
    if (!cachedPolicyByHandler.has(name)) cachedPolicyByHandler.set(name, null)
    return
  }
  const { guarantee, priority, precision, timeout, startWithin, label } = task
  const defaultText = defaults.policyText
  cachedPolicyByHandler.set(name, {
    guarantee,
    priority,
    precision,
    timeout,
    startWithin,
    label,
    defaultText,
    text,
  })
}

/** Defines a common task without using the schema. Returns undefined if the task needs full validation. */
function tryFastPath(
  options: AnyTaskOptions | CommandOptions,
  defaults: TaskDefaults,
  at: string,
): DefinitionInput | undefined {
  if (typeof options !== 'object' || options === null) return undefined
  let hasPolicy = false
  for (const field in options) {
    if (FAST_PATH_FIELDS.has(field)) continue
    if (!FAST_PATH_POLICY_FIELDS.has(field)) return undefined
    hasPolicy = true
  }
  const { name, payload, after, at: given } = options as AnyTaskOptions
  const known = cachedPolicyByHandler.get(name)
  if (known === undefined) return undefined
  let { policyText } = defaults
  if (hasPolicy) {
    // Full validation ignores inherited properties, so the fast path must not read them.
    if (Object.getPrototypeOf(options) !== Object.prototype) return undefined
    if (known?.defaultText !== policyText || !isSamePolicy(options as AnyTaskOptions, known)) return undefined
    policyText = known.text
  }
  const madeAt = defaults.now()
  let instant = madeAt
  if (after !== undefined) {
    if (given !== undefined || typeof after !== 'number' || !Number.isSafeInteger(after)) return undefined
    if (after < 0 || after >= DELAY_MS_LIMIT) return undefined
    instant = madeAt + after
  } else if (given !== undefined) {
    if (typeof given !== 'number' || !Number.isSafeInteger(given)) return undefined
    if (given < FAST_PATH_TIMESTAMP_MIN || given > FAST_PATH_TIMESTAMP_MAX) return undefined
    instant = given
  }
  if (instant > INSTANT_MAX) return undefined
  return {
    id: defaults.mintId(at === ''),
    isGenerated: true,
    ifAbsent: false,
    key: undefined,
    keyTtlMs: 0,
    name,
    madeAt,
    schedule: { kind: 'at', at: instant },
    policyText,
    payload: payload === undefined ? undefined : payloadText(payload, at),
  }
}

function validateFully(
  options: AnyTaskOptions | CommandOptions,
  defaults: TaskDefaults,
  at: string,
): DefinitionInput {
  if (typeof options === 'string' || typeof options === 'function')
    throw invalid(at === '' ? 'the task' : at, options, usageExampleFor(options))
  checkIdShape(options, at)
  const prefix = at === '' ? '' : `${at}.`
  const whenSchedule = options?.when === undefined ? undefined : parseDependencySchedule(options, prefix)
  checkTaskShape(options, at)
  checkScheduleIsSet(options, prefix)
  const { command, ...rest } = options as AnyTaskOptions & { command?: string }
  const task: AnyTaskOptions =
    command === undefined ? rest : { ...rest, name: rest.name ?? 'command', payload: { command } }
  if (command !== undefined && (rest.payload !== undefined || (rest.name ?? 'command') !== 'command')) {
    throw invalid(`${prefix}command`, command, 'either a command or a handler name and payload, but not both')
  }
  if (task.name === undefined) throw invalid(`${prefix}name`, undefined, 'the name of a handler')
  const madeAt = defaults.now()
  const { id, key } = task
  if (id !== undefined && key !== undefined) {
    throw invalid(
      `${prefix}key`,
      key,
      'either an id or a key, but not both, because the id is derived from the key',
    )
  }
  // An exported task has no key, only the id that was derived from the key.
  const isKeyed = key !== undefined || (task.keyTtl !== undefined && isKeyedId(id ?? ''))
  if (task.keyTtl !== undefined && !isKeyed)
    throw invalid(`${prefix}keyTtl`, task.keyTtl, '`key` to be set as well')
  const coalescing = parseCoalescing(task, prefix)
  const baseSchedule =
    coalescing.debounce === undefined
      ? (whenSchedule ?? scheduleOf(task, madeAt, prefix))
      : ({ kind: 'at', at: madeAt + coalescing.debounce.waitMs } as const)
  const schedule =
    task.jitter === 'auto' ? withAutoJitter(baseSchedule, madeAt, `${prefix}jitter`) : baseSchedule
  const policy = policyText(
    toStoredPolicy({ ...policyOf(task, defaults.policy, schedule, prefix), ...coalescing }),
  )
  if (policy.length > POLICY_BYTES_MAX / 3 && utf8Length(policy) > POLICY_BYTES_MAX) {
    throw invalid(
      `${prefix}tags`,
      task.tags,
      `tags with a total JSON size of at most ${POLICY_BYTES_MAX} bytes`,
    )
  }
  if (command === undefined) cachePolicy(task.name, task, defaults, policy)
  const slot = task.inOrder === true ? inOrderSlotOf(task, prefix) : undefined
  const taskId =
    key !== undefined
      ? slot === undefined
        ? defaults.idOfKey(task.name, key)
        : keyedIdInSlot(slot, defaults.idOfKey(task.name, inOrderKey(key, task.tenant)))
      : (id ?? defaults.mintId(at === '', slot))
  const hasExplicitId = id !== undefined || key !== undefined
  if (schedule.kind !== 'at') checkHasOccurrences(schedule, { id: taskId, hasExplicitId, madeAt }, prefix)
  const isCoalesced = coalescing.debounce !== undefined || coalescing.throttleMs !== undefined
  const keyTtlMs = !isKeyed ? 0 : parseDurationOrDefault(task.keyTtl, `${prefix}keyTtl`, KEY_TTL_MS)
  return {
    id: taskId,
    isGenerated: !hasExplicitId,
    ifAbsent: isKeyed && !isCoalesced,
    key,
    // A throttled task is retained for one period after it ends, so that the next call can see when it last ran.
    keyTtlMs: isCoalesced ? (coalescing.throttleMs ?? 0) : isKeyed ? Math.max(1, keyTtlMs) : 0,
    name: task.name,
    madeAt,
    schedule,
    policyText: task.tenant === undefined ? policy : withTenant(policy, task.tenant),
    payload: task.payload === undefined ? undefined : payloadText(task.payload, at),
  }
}

const OPTIONS_INCOMPATIBLE_WITH_WHEN = [
  ...(['after', 'at', 'every', 'cron', 'rrule', 'from', 'anchor', 'dst', 'start', 'end'] as const),
  ...(['jitter', 'first', 'except', 'only', 'otherwise'] as const),
  ...(['misfire', 'debounce', 'throttle', 'inOrder'] as const),
]

const WHEN_CONFLICT_HINTS: Readonly<Partial<Record<keyof AnyTaskOptions, string>>> = {
  first: '. Call trigger(id) to run the task now',
  except: '. Set the calendar on a dependency instead',
  only: '. Set the calendar on a dependency instead',
}

function parseDependencySchedule(task: AnyTaskOptions | CommandOptions, prefix: string): Schedule {
  const schedule = toDependencySchedule(task.when, task.id, `${prefix}when`)
  const other = OPTIONS_INCOMPATIBLE_WITH_WHEN.find(field => task[field] !== undefined)
  if (other !== undefined)
    throw invalid(
      `${prefix}${other}`,
      task[other],
      `this option to be omitted, because a task with \`when\` runs as soon as its dependencies complete${WHEN_CONFLICT_HINTS[other] ?? ''}`,
    )
  const { tz, max, startWithin, doneBy, when } = task
  if (tz !== undefined && when?.per === undefined)
    throw invalid(
      `${prefix}tz`,
      tz,
      doneBy === undefined
        ? 'this option to be omitted, because a task with `when` uses a time zone only for `when.per`'
        : "this option to be omitted for a task with `when`. Name the time zone in doneBy, like '06:00 Europe/Paris'",
    )
  if (startWithin !== undefined && when?.per !== undefined)
    throw invalid(
      `${prefix}startWithin`,
      startWithin,
      'this option to be omitted, because a run with `when.per` is scheduled at the start of its period',
    )
  if (doneBy !== undefined && (when?.per === 'week' || when?.per === 'month'))
    throw invalid(
      `${prefix}doneBy`,
      doneBy,
      `this option to be omitted, because the deadline would fall on the first day of the ${when.per}. Set doneBy on a dependency instead`,
    )
  if (typeof tz === 'string') checkZoneField(tz, `${prefix}tz`)
  return { ...schedule, ...(max !== undefined && { max }), ...(tz !== undefined && { tz }) }
}

/** Validates an `inOrder` task, and returns the hash slot of its FIFO sequence. */
function inOrderSlotOf({ name, tenant, id, ...rest }: AnyTaskOptions, prefix: string): number {
  const rejection = (allowed: string): CarillonError => invalid(`${prefix}inOrder`, true, allowed)
  if (tenant === undefined)
    throw rejection('`tenant` to be set as well, because tasks are ordered per tenant')
  const other = (['every', 'cron', 'rrule', 'debounce', 'throttle'] as const).find(
    field => rest[field] !== undefined,
  )
  if (other !== undefined)
    throw rejection(`either inOrder or ${other}, but not both, because an ordered task runs only once`)
  const slot = hashSlotOfSequence(name, tenant)
  // An explicit id is accepted if it hashes to the slot, because an exported task carries its generated id.
  if (id !== undefined && !isInHashSlot(slot, id))
    throw invalid(
      `${prefix}id`,
      id,
      'this option to be omitted, because inOrder generates the id. Use `key` to deduplicate ordered tasks',
    )
  return slot
}

const parseCoalescingPeriod = durationParser(366 * 86_400_000, 'a duration from 1 ms to 366 days')

/** Parses `debounce` and `throttle`, which coalesce several `schedule()` calls into one run. */
function parseCoalescing(task: AnyTaskOptions, prefix: string): Pick<Policy, 'debounce' | 'throttleMs'> {
  const { debounce, throttle, key, id } = task
  if (debounce === undefined && throttle === undefined) return {}
  const field = debounce === undefined ? 'throttle' : 'debounce'
  const rejection = (allowed: string): CarillonError => invalid(`${prefix}${field}`, task[field], allowed)
  if (debounce !== undefined && throttle !== undefined)
    throw rejection('either debounce or throttle, but not both')
  if (key === undefined && id === undefined)
    throw rejection(
      '`key` or `id` to be set as well, to identify which schedule() calls are merged into one run',
    )
  const other = (['after', 'at', 'every', 'cron', 'rrule', 'keyTtl'] as const).find(
    name => task[name] !== undefined,
  )
  if (other !== undefined)
    throw rejection(
      `this option to be omitted when \`${other}\` is set, because both options determine when the task runs`,
    )
  const length = (value: Duration, name: string): number => parseCoalescingPeriod(value, `${prefix}${name}`)
  if (throttle !== undefined) return { throttleMs: length(throttle, 'throttle') }
  if (typeof debounce !== 'object') return { debounce: { waitMs: length(debounce as string, 'debounce') } }
  const { wait, max } = debounce
  if (wait === undefined) throw invalid(`${prefix}debounce.wait`, wait, 'a duration')
  const waitMs = length(wait, 'debounce.wait')
  return { debounce: max === undefined ? { waitMs } : { waitMs, maxMs: length(max, 'debounce.max') } }
}

/** Builds a usage example for a caller who passed positional arguments, as other libraries expect. */
function usageExampleFor(given: unknown): string {
  const isName = typeof given === 'string' && NAME_PATTERN.test(given)
  const name = isName ? given : 'the name of a handler'
  const when =
    typeof given === 'string' && /^\S+( +\S+){4,5}$/.test(given) ? `cron: '${given}'` : "after: '10m'"
  return `one object of task options, like { name: '${name}', payload: {}, ${when} }`
}

/** Suggests `key` for an invalid id. Ids from other systems often contain characters that only a key allows. */
function checkIdShape(options: unknown, at: string): void {
  const { id, key } = (options ?? {}) as { id?: unknown; key?: unknown }
  if (typeof id !== 'string' || key !== undefined || NAME_PATTERN.test(id) || id.length > 512 || id === '')
    return
  throw invalid(
    at === '' ? 'id' : `${at}.id`,
    id,
    `${NAME_TEXT}. To identify a task by an arbitrary string, use \`key\` instead of \`id\``,
  )
}

const SCHEDULE_OPTION_NAMES = ['after', 'at', 'every', 'cron', 'rrule'] as const
const CALENDAR_OPTION_NAMES: ReadonlyArray<keyof AnyTaskOptions> = ['except', 'only', 'otherwise']
const RECURRING_OPTION_ENTRIES = Object.entries<OptionMapping>(RECURRING_OPTIONS)
const POLICY_OPTION_ENTRIES = Object.entries<OptionMapping>(POLICY_OPTIONS)

function scheduleOf(task: AnyTaskOptions, madeAt: number, prefix: string): Schedule {
  const given = SCHEDULE_OPTION_NAMES.filter(kind => task[kind] !== undefined)
  if (given.length > 1)
    throw invalid(
      `${prefix}${given[1]}`,
      task[given[1] as 'at'],
      `only one of ${SCHEDULE_OPTION_NAMES.join(', ')}, but \`${given[0]}\` is also set`,
    )
  const [kind] = given
  const recurring = kind === 'every' || kind === 'cron' || kind === 'rrule'
  for (const [, { option: field }] of RECURRING_OPTION_ENTRIES) {
    if (task[field] !== undefined && !recurring && !CALENDAR_OPTION_NAMES.includes(field))
      throw invalid(
        `${prefix}${field}`,
        task[field],
        'this option to be used only with `every`, `cron` or `rrule`',
      )
  }
  for (const field of ['from', 'anchor'] as const) {
    if (task[field] !== undefined && kind !== 'every')
      throw invalid(`${prefix}${field}`, task[field], 'this option to be used only with `every`')
  }
  if (task.dst !== undefined && kind !== 'cron' && kind !== 'rrule')
    throw invalid(`${prefix}dst`, task.dst, 'this option to be used only with `cron` or `rrule`')
  if (task.tz !== undefined) checkZoneField(task.tz, `${prefix}tz`)
  if (kind === undefined) return { kind: 'at', at: madeAt }
  if (kind === 'after') {
    const at = madeAt + parseDelay(task.after ?? 0, `${prefix}after`, 'the option `at`')
    if (at > INSTANT_MAX)
      throw invalid(`${prefix}after`, task.after, 'a duration that ends before the year 275760')
    return { kind: 'at', at }
  }
  if (kind === 'at')
    return { kind: 'at', at: readInstant(task.at as Instant, `${prefix}at`, { tz: task.tz, now: madeAt }) }
  if (kind === 'cron') {
    const pattern = task.cron as string
    checkCron(pattern, `${prefix}cron`, task.tz !== undefined)
    const tz = task.tz ?? 'UTC'
    return {
      kind: 'cron',
      pattern: withShortNames(pattern),
      tz,
      dst: storedDstPolicy(pattern, tz, task.dst),
      ...parseRecurringOptions(task, { tz: task.tz, now: madeAt }, prefix),
    }
  }
  if (kind === 'rrule') {
    const hasStart = task.start !== undefined
    const normalized = normalizeRrule(task.rrule as string, { tz: task.tz, hasStart }, `${prefix}rrule`)
    const { gap = 'auto', overlap = 'auto' } = task.dst ?? {}
    return {
      ...normalized,
      dst: { gap, overlap },
      ...parseRecurringOptions(task, { tz: normalized.tz, now: madeAt }, prefix),
    }
  }
  const everyMs = parseInterval(task.every as string | number, `${prefix}every`, task.tz !== undefined)
  if (everyMs < INTERVAL_MS_MIN) throw invalid(`${prefix}every`, task.every, `${INTERVAL_MS_MIN} ms or more`)
  // An interval schedule stores the time zone only if it needs the zone to evaluate calendars.
  const tz = (task.except ?? task.only) === undefined ? undefined : task.tz
  if (task.from !== 'completion' && tz === undefined)
    checkIntervalTimeZone(task, everyMs, madeAt, `${prefix}tz`)
  const context = { tz: task.tz, now: madeAt, phaseOfMs: everyMs }
  const limits = parseRecurringOptions(task, context, prefix)
  const anchor =
    task.anchor === undefined ? (limits.start ?? 0) : readInstant(task.anchor, `${prefix}anchor`, context)
  return {
    kind: 'every',
    everyMs,
    from: task.from ?? 'phase',
    anchor,
    ...limits,
    ...(tz !== undefined && { tz }),
  }
}

function parseRecurringOptions(task: AnyTaskOptions, context: InstantContext, prefix: string): Recurring {
  const recurring = storeOptions<Recurring>({}, RECURRING_OPTION_ENTRIES, task, prefix, context)
  const { start, end } = recurring
  if (start !== undefined && end !== undefined && end < start)
    throw invalid(`${prefix}end`, task.end, 'a time that is not before `start`')
  const hasCalendars = (task.except ?? task.only ?? task.otherwise) !== undefined
  return hasCalendars ? { ...recurring, ...parseCalendarOptions(task, prefix) } : recurring
}

/** Converts the task's options with a table from options.ts, and adds the results to `stored`. */
function storeOptions<Stored extends object>(
  stored: Stored,
  table: ReadonlyArray<readonly [string, OptionMapping]>,
  task: AnyTaskOptions,
  prefix: string,
  context: InstantContext = {},
): Stored {
  for (const [field, { option, keep }] of table) {
    const value = task[option]
    const normalized =
      value === undefined || keep === undefined ? value : keep(value, `${prefix}${option}`, context)
    if (normalized !== undefined) (stored as Record<string, unknown>)[field] = normalized
  }
  return stored
}

/**
 * Rejects a schedule that would never fire. An expired schedule is accepted if the task has an explicit id or key,
 * because applications schedule such tasks again at every startup.
 */
function checkHasOccurrences(
  schedule: Exclude<Schedule, { kind: 'at' }>,
  {
    id,
    hasExplicitId,
    madeAt,
  }: { readonly id: string; readonly hasExplicitId: boolean; readonly madeAt: number },
  prefix: string,
): void {
  const recurrence = recurrenceOf(schedule, id)
  if (recurrence.next(madeAt) !== undefined) return
  if (hasExplicitId && hasScheduleEnded(recurrence, schedule, madeAt)) return
  if (schedule.kind === 'cron' && schedule.isRrule) {
    const why = hasScheduleEnded(recurrence, schedule, madeAt)
      ? 'all its occurrences are in the past'
      : 'no date matches all parts of the rule'
    throw invalid(
      `${prefix}rrule`,
      schedule.pattern,
      `a rule with an occurrence between \`start\` and \`end\`, but ${why}`,
    )
  }
  const field = schedule.kind === 'cron' ? 'cron' : 'every'
  const value = schedule.kind === 'cron' ? schedule.pattern : schedule.everyMs
  throw invalid(
    `${prefix}${field}`,
    value,
    'a schedule with at least one occurrence. Check `start`, `end` and `dst`',
  )
}

function policyOf(
  task: AnyTaskOptions,
  profile: Partial<Policy>,
  schedule: Schedule,
  prefix: string,
): Partial<Policy> {
  const guarantee = task.guarantee ?? profile.guarantee ?? DEFAULT_POLICY.guarantee
  if (guarantee === 'at-most-once' && task.retry !== undefined && task.retry !== false) {
    throw invalid(
      `${prefix}retry`,
      task.retry,
      'this option to be false or omitted, because an at-most-once task is never retried',
    )
  }
  if (task.on !== undefined && processLabelIn(queueNameOf(task.name, task.label)) !== undefined)
    throw invalid(
      `${prefix}label`,
      task.label,
      'a label that hosts declare, because the label of one process cannot be combined with `on`',
    )
  if (task.on === 'broadcast' && hostOfLabel(task.label) !== undefined)
    throw invalid(
      `${prefix}label`,
      task.label,
      "a label without 'node:', because a broadcast selects processes. Use on: 'all' to select hosts",
    )
  // `doneBy` stores the time zone itself if the schedule does not.
  const context = { tz: 'tz' in schedule ? undefined : task.tz }
  const given: Partial<Policy> = storeOptions(
    { ...profile, guarantee },
    POLICY_OPTION_ENTRIES,
    task,
    prefix,
    context,
  )
  const retryValues: unknown[] = typeof task.retry === 'object' ? Object.values(task.retry) : [task.retry]
  // The stored policy omits default values, so it needs a mark to override the handler's default.
  const isMarked =
    retryValues.some(value => value !== undefined) &&
    JSON.stringify(given.retry) === JSON.stringify(DEFAULT_POLICY.retry)
  const policy: Partial<Policy> = isMarked ? { ...given, ownRetry: true } : given
  if (schedule.kind === 'at' && task.overlap !== undefined)
    throw invalid(
      `${prefix}overlap`,
      task.overlap,
      'this option to be used only with `every`, `cron` or `rrule`',
    )
  const hasCalendars = schedule.kind === 'at' && (task.except ?? task.only ?? task.otherwise) !== undefined
  return hasCalendars ? { ...policy, calendars: parseOneOffCalendars(task, prefix) } : policy
}

function parseOneOffCalendars(task: AnyTaskOptions, prefix: string): Policy['calendars'] {
  const { except, only } = parseCalendarOptions(task, prefix)
  const { tz, otherwise = 'next' } = task
  if (otherwise !== 'next')
    throw invalid(
      `${prefix}otherwise`,
      otherwise,
      "'next', because a one-off task waits for the next allowed time. To drop a run that would wait too long, set `startWithin`",
    )
  if (tz !== undefined) checkZoneField(tz, `${prefix}tz`)
  return (except ?? only) === undefined ? undefined : { except, only, tz }
}

/** Parses a timestamp that is not a task option. Errors refer to it as `field`. */
export function instantOf(value: Instant, tz: string | undefined, field: string): number {
  return readInstant(value, field, { tz })
}

function checkZoneField(tz: string, field: string): void {
  withFieldName(field, () => checkZone(tz))
}

/** Runs a parser, and attributes its errors to the user-facing `field`. */
function withFieldName(field: string, parse: () => unknown): void {
  try {
    parse()
  } catch (error) {
    if (!(error instanceof CarillonError) || error.field === field) throw error
    throw new CarillonError(error.code, `${field}: ${error.message}`, { field, cause: error })
  }
}

function payloadText(payload: unknown, at: string): string {
  return serializeJson(payload, at === '' ? 'payload' : `${at}.payload`, PAYLOAD_BYTES_MAX)
}

/**
 * Returns the size of the text in UTF-8 bytes. It avoids Buffer, because the dashboard also validates tasks in the
 * browser.
 */
function utf8Length(text: string): number {
  return new TextEncoder().encode(text).length
}

/** Checks the id of a task or run that a user passes to a call. */
export function checkId(id: unknown): string {
  if (typeof id === 'string' && (NAME_PATTERN.test(id) || RUN_ID_PATTERN.test(id))) return id
  const isTask = typeof (id as { id?: unknown } | null | undefined)?.id === 'string'
  throw invalid('id', id, `a task id or run id${isTask ? '. Pass task.id instead of the task object' : ''}`)
}

/**
 * Matches a run id or a derived task id. A leading `~` is excluded, because it is reserved for hidden tasks
 * (model/wire/settings.ts).
 */
const RUN_ID_PATTERN = /^(?!~)[A-Za-z0-9_.:~@/>-]{1,255}$/

/** Validates a handler name, or throws INVALID. */
export function checkName(name: unknown, field: string): string {
  if (typeof name === 'string' && NAME_PATTERN.test(name)) return name
  throw invalid(field, name, NAME_TEXT)
}
