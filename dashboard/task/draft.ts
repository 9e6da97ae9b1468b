/**
 * A draft holds the text of the task form's fields. This file converts drafts to task options and validates them with
 * the same code as `node.schedule()`. Options that the user did not edit keep their values, including those that have
 * no form field.
 */

import { CarillonError } from '../../src/errors.ts'
import { readJson } from '../../src/lib/json.ts'
import { omitUndefined } from '../../src/lib/omit-undefined.ts'
import type { DefinitionInput } from '../../src/model/task/definition.ts'
import { toExportedTask } from '../../src/model/task/options/export.ts'
import type { AnyTaskOptions } from '../../src/model/task/options/options.ts'
import { defineTask } from '../../src/model/task/options/validate.ts'
import { doneByText } from '../../src/model/task/policy/done-by.ts'
import { DEFAULT_POLICY } from '../../src/model/task/policy/policy.ts'
import { checkCalendars } from '../../src/model/task/schedule/calendars/names.ts'
import { calendarsOf, type Exclusions } from '../../src/model/task/schedule/schedule.ts'
import { awaitedIds, isDependencySchedule, periodUnitOf } from '../../src/model/task/schedule/when.ts'
import { localFields } from '../../src/model/task/schedule/zone.ts'
import type { TaskView } from '../../src/model/task/views.ts'
import { calendars } from '../data/calendars.ts'
import { errorOf } from '../data/mesh.ts'
import { BROWSER_ZONE, formatExactDuration } from '../parts/format.ts'

/** The tag of tasks created in the dashboard. It shows that no application will overwrite the task at startup. */
export const MANUAL_TAG = 'by-hand'

export type ScheduleKind = 'now' | 'after' | 'at' | 'every' | 'cron' | 'rrule' | 'when'

const DEFAULT_DRAFT = {
  id: '',
  name: '',
  payload: '',
  when: 'cron' as ScheduleKind,
  after: '10m',
  at: '',
  every: '15m',
  from: 'phase',
  cron: '0 9 * * 1-5',
  rrule: 'FREQ=WEEKLY;INTERVAL=2;BYDAY=MO;BYHOUR=9',
  awaited: '',
  match: 'all',
  per: '',
  tz: BROWSER_ZONE,
  gap: 'auto',
  twice: 'auto',
  start: '',
  end: '',
  max: '',
  jitter: '',
  first: '',
  except: '',
  only: '',
  otherwise: 'skip',
  attempts: '5',
  retryKind: 'exponential',
  retryBase: '1s',
  retryMaxDelay: '1h',
  timeout: '',
  onFailure: '',
  doneBy: '',
  misfire: 'once',
  overlap: 'allow',
  guarantee: 'at-least-once',
  precision: 'normal',
  priority: '0',
  tags: MANUAL_TAG,
  keep: '',
}

export type Draft = Readonly<typeof DEFAULT_DRAFT>
export type Field = keyof Draft

/** Returns the draft for a new task. */
export function emptyDraft(more: Partial<Draft> = {}): Draft {
  return { ...DEFAULT_DRAFT, ...more }
}

export function draftOf(task: TaskView): Draft {
  const { schedule, policy, payload } = task
  const { retry, timeoutMs, misfire, keep } = policy
  const exclusions: Exclusions = schedule.kind === 'at' ? (policy.calendars ?? {}) : schedule
  // A task with calendars but no zone uses UTC. Defaulting to the browser's zone would shift its calendar days.
  const tz =
    exclusions.tz ?? (calendarsOf(exclusions).length > 0 || periodUnitOf(schedule) ? 'UTC' : BROWSER_ZONE)
  const {
    start,
    end,
    max,
    jitterMs,
    autoJitter,
    first = '',
    except = [],
    only = '',
    otherwise = 'skip',
  } = exclusions
  const when = isDependencySchedule(schedule) ? 'when' : 'isRrule' in schedule ? 'rrule' : schedule.kind
  const local = (at: number | undefined): string => (at === undefined ? '' : formatDateTimeInput(at, tz))
  const length = (ms: number | undefined): string =>
    ms === undefined || ms === 0 ? '' : formatExactDuration(ms)
  return {
    ...DEFAULT_DRAFT,
    id: task.id,
    name: task.name,
    payload: payload === undefined ? '' : JSON.stringify(payload, null, 2),
    when,
    tz,
    ...(schedule.kind === 'at' ? { at: local(schedule.at) } : {}),
    ...(schedule.kind === 'every' && when !== 'when'
      ? { every: formatExactDuration(schedule.everyMs), from: schedule.from }
      : {}),
    ...(schedule.kind === 'cron' ? { [when]: schedule.pattern } : {}),
    ...(schedule.kind === 'cron' ? { gap: schedule.dst.gap, twice: schedule.dst.overlap } : {}),
    first,
    except: except.join(', '),
    only,
    otherwise,
    ...(isDependencySchedule(schedule)
      ? {
          awaited: awaitedIds(schedule.when).join(', '),
          match: schedule.when.any ? 'any' : 'all',
          per: schedule.when.per ?? '',
        }
      : {}),
    start: when === 'when' ? '' : local(start),
    end: local(end),
    max: max === undefined ? '' : String(max),
    jitter: autoJitter === undefined ? length(jitterMs) : 'auto',
    attempts: String(retry.max),
    retryKind: retry.kind,
    retryBase: formatExactDuration(retry.baseMs),
    retryMaxDelay: formatExactDuration(retry.maxDelayMs),
    timeout: length(timeoutMs),
    onFailure: policy.onFailure || '',
    doneBy: 'tz' in schedule ? (policy.doneBy ?? '') : doneByText(task),
    misfire: misfire.kind,
    overlap: policy.overlap,
    guarantee: policy.guarantee,
    precision: policy.precision,
    priority: String(policy.priority),
    tags: policy.tags.join(', '),
    keep: length(keep?.ageMs),
  }
}

const TIME_FIELDS: readonly Field[] =
  'when after at every from cron rrule awaited match per tz gap twice start end max jitter first except only otherwise'.split(
    ' ',
  ) as Field[]
/** The task options that correspond to `TIME_FIELDS`. */
const TIME_OPTION_NAMES =
  'after at every from anchor cron rrule when tz dst start end max jitter first except only otherwise'.split(
    ' ',
  )
const RETRY_FIELDS: readonly Field[] = ['attempts', 'retryKind', 'retryBase', 'retryMaxDelay']

/**
 * Converts the form's fields to task options. Throws INVALID if the payload is not JSON. `validateDraft` checks
 * everything else.
 */
export function optionsOf(draft: Draft, task?: TaskView): AnyTaskOptions {
  const before = task === undefined ? DEFAULT_DRAFT : draftOf(task)
  const isEdited = (...fields: readonly Field[]): boolean =>
    fields.some(field => draft[field] !== before[field])
  const changed = (field: Field, value: () => unknown): object =>
    isEdited(field) ? { [field]: value() } : {}
  const known = Object.entries(task === undefined ? {} : currentOptions(task))
  const times = Object.fromEntries(
    known.filter(([option]) => TIME_OPTION_NAMES.includes(option)),
  ) as Partial<AnyTaskOptions>
  const rest = Object.fromEntries(
    known.filter(([option]) => !TIME_OPTION_NAMES.includes(option)),
  ) as Partial<AnyTaskOptions>
  const hasTimes = task !== undefined && !isEdited(...TIME_FIELDS)
  const schedule: Partial<AnyTaskOptions> = hasTimes
    ? times
    : scheduleOptionsOf(draft, draft.every === before.every ? times.anchor : undefined)
  return omitUndefined({
    ...rest,
    id: trimmedOrUndefined(draft.id),
    name: draft.name.trim(),
    ...schedule,
    ...(isEdited('doneBy', ...TIME_FIELDS) ? { doneBy: doneByOptionOf(draft, schedule.tz) } : {}),
    ...changed('payload', () => parsePayload(draft.payload)),
    ...(isEdited('guarantee', ...RETRY_FIELDS) ? { retry: retryOptionOf(draft) } : {}),
    ...changed('timeout', () => trimmedOrUndefined(draft.timeout)),
    ...changed('onFailure', () => trimmedOrUndefined(draft.onFailure)),
    ...changed('misfire', () => draft.misfire),
    ...changed('guarantee', () => draft.guarantee),
    ...changed('precision', () => draft.precision),
    ...changed('priority', () => parseNumberField(draft.priority) ?? 0),
    ...changed('keep', () => trimmedOrUndefined(draft.keep)),
    ...(isEdited('overlap', 'when') ? { overlap: draft.overlap } : {}),
    ...(isRecurring(draft) || draft.when === 'when' ? {} : { overlap: undefined }),
    ...(draft.when === 'when' ? { misfire: undefined } : {}),
    tags: draft.tags.split(',').flatMap(tag => tag.trim() || []),
  }) as AnyTaskOptions
}

/** Returns the options that reschedule the task without changing it. */
export function currentOptions(task: TaskView): AnyTaskOptions {
  // Drop the exported fields that an update must not send. With `keyTtl`, the node would ignore the update as a
  // duplicate of the idempotency key. The node preserves the occurrence count itself.
  const { keyTtl: _, occurrences: _fired, paused: _paused, ...options } = toExportedTask(task)
  return options
}

export function isRecurring({ when }: Draft): boolean {
  return when === 'cron' || when === 'rrule' || when === 'every'
}

function scheduleOptionsOf(draft: Draft, anchor: AnyTaskOptions['anchor']): object {
  const { when, after, at, every, cron, gap, twice, start, end, max, jitter } = draft
  const tz = trimmedOrUndefined(draft.tz)
  if (when === 'when') {
    const ids = { [draft.match]: draft.awaited.split(/[\s,]+/).filter(Boolean) }
    return {
      ...(draft.per === '' ? { when: ids } : { when: { ...ids, per: draft.per }, tz }),
      max: parseNumberField(max),
    }
  }
  const except = trimmedOrUndefined(draft.except)
    ?.split(/[\s,]+/)
    .filter(Boolean)
  const only = trimmedOrUndefined(draft.only)
  const hasCalendars = (except ?? only) !== undefined
  const quietHours = hasCalendars ? { except, only, tz } : {}
  if (when === 'now') return quietHours
  if (when === 'after') return { after: after.trim(), ...quietHours }
  if (when === 'at') return { at, tz, ...quietHours }
  const limits = {
    start: trimmedOrUndefined(start),
    end: trimmedOrUndefined(end),
    max: parseNumberField(max),
    jitter: trimmedOrUndefined(jitter),
    first: trimmedOrUndefined(draft.first),
    ...(hasCalendars && { except, only, otherwise: draft.otherwise }),
  }
  if (when === 'rrule') return { rrule: draft.rrule.trim(), tz, dst: { gap, overlap: twice }, ...limits }
  if (when === 'cron') return { cron: cron.trim(), tz, dst: { gap, overlap: twice }, ...limits }
  const hasLocal = start !== '' || end !== '' || hasCalendars
  const from = draft.from === 'phase' ? undefined : draft.from
  return { every: every.trim(), from, anchor, tz: hasLocal ? tz : undefined, ...limits }
}

/** Adds the form's time zone if the schedule has none, because the node would otherwise assume UTC. */
function doneByOptionOf(draft: Draft, scheduleZone: string | undefined): string | undefined {
  const text = trimmedOrUndefined(draft.doneBy)
  return scheduleZone === undefined && /^\d+:\d\d$/.test(text ?? '')
    ? `${text} ${draft.tz.trim()}`.trim()
    : text
}

/** Builds the `retry` option from the form's fields. At-most-once tasks accept only `retry: false`. */
function retryOptionOf({ guarantee, attempts, retryKind, retryBase, retryMaxDelay }: Draft): unknown {
  if (guarantee === 'at-most-once' || attempts.trim() === '1') return false
  return omitUndefined({
    max: parseNumberField(attempts),
    kind: retryKind,
    base: trimmedOrUndefined(retryBase),
    maxDelay: trimmedOrUndefined(retryMaxDelay),
  })
}

/** Parses a numeric form field. Non-numeric text is returned as a string, so that the validation error can quote it. */
function parseNumberField(text: string): number | string | undefined {
  const written = trimmedOrUndefined(text)
  return written === undefined || Number.isNaN(Number(written)) ? written : Number(written)
}

function trimmedOrUndefined(text: string): string | undefined {
  return text.trim() === '' ? undefined : text.trim()
}

/** Throws INVALID for malformed JSON and for numbers that would lose precision. */
export function parsePayload(text: string, field = 'payload'): unknown {
  if (text.trim() === '') return undefined
  try {
    return readJson(text, field)
  } catch (error) {
    if (!((error as Error).cause instanceof SyntaxError))
      throw new CarillonError('INVALID', (error as Error).message, { field })
    const message = `${(error as Error).message.replace(/\.$/, '')}. Put strings in double quotes, such as "yes".`
    throw new CarillonError('INVALID', message, { field })
  }
}

export interface DraftValidation {
  readonly options?: AnyTaskOptions
  readonly defined?: DefinitionInput
  readonly error?: CarillonError
}

/** Validates the draft as `node.schedule()` would. An empty handler name is tolerated unless `isComplete` is set. */
export function validateDraft(
  draft: Draft,
  task: TaskView | undefined,
  now: number,
  isComplete = false,
): DraftValidation {
  try {
    const options = optionsOf(draft, task)
    const defined = defineTask(isComplete || options.name !== '' ? options : { ...options, name: 'task' }, {
      policy: DEFAULT_POLICY,
      policyText: '',
      mintId: () => '',
      idOfKey: () => '',
      now: () => now,
    })
    if (defined.schedule.kind !== 'at') checkCalendars(defined.schedule, calendars)
    return { options, defined }
  } catch (error) {
    return { error: errorOf(error) }
  }
}

const FORM_FIELD_BY_OPTION: Readonly<Record<string, Field>> = {
  'retry.max': 'attempts',
  'retry.base': 'retryBase',
  'retry.maxDelay': 'retryMaxDelay',
  retry: 'attempts',
  when: 'awaited',
}

/** Returns the form field next to which the error is shown. */
export function formFieldOfError({ field = '' }: CarillonError): Field | undefined {
  const [top = ''] = field.split(/[.[]/)
  return (
    FORM_FIELD_BY_OPTION[field] ??
    FORM_FIELD_BY_OPTION[top] ??
    (Object.hasOwn(DEFAULT_DRAFT, top) ? (top as Field) : undefined)
  )
}

/** Formats a time for an `<input type="datetime-local">`. */
export function formatDateTimeInput(at: number, tz: string): string {
  const { year, month, day, hour, minute, second } = localFields(tz, Math.floor(at))
  const two = (value: number): string => String(value).padStart(2, '0')
  const date = `${String(year).padStart(4, '0')}-${two(month)}-${two(day)}T${two(hour)}:${two(minute)}`
  return second === 0 ? date : `${date}:${two(second)}`
}
