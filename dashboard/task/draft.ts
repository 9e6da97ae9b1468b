/**
 * A draft holds the text of the task form's fields. This file converts a draft to the options of a new task, or to the
 * changes for `update()`, and validates them with the node's own code.
 */

import { CarillonError } from '../../src/errors.ts'
import { readJson } from '../../src/lib/json.ts'
import { omitUndefined } from '../../src/lib/omit-undefined.ts'
import { applyChanges, type TaskChanges } from '../../src/model/task/options/changes.ts'
import type { AnyTaskOptions } from '../../src/model/task/options/options.ts'
import { defineTask } from '../../src/model/task/options/validate.ts'
import { doneByText } from '../../src/model/task/policy/done-by.ts'
import { DEFAULT_POLICY } from '../../src/model/task/policy/policy.ts'
import { checkCalendars } from '../../src/model/task/schedule/calendars/names.ts'
import { calendarsOf, type Exclusions, type Schedule } from '../../src/model/task/schedule/schedule.ts'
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
  const { schedule, payload } = task
  const policy = { ...task.policy, ...task.handlerDefaults }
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
    tags: policy.tags
      .map(tag => (parseTags(tag)[0] === tag && !tag.includes('"') ? tag : JSON.stringify(tag)))
      .join(', '),
    keep: length(keep?.ageMs),
  }
}

/** Converts the form's fields to the options of a new task. Throws INVALID if the payload is not JSON. */
export function optionsOf(draft: Draft): AnyTaskOptions {
  const isEdited = editedSince(DEFAULT_DRAFT, draft)
  const schedule = scheduleOptionsOf(draft)
  return omitUndefined({
    id: trimmedOrUndefined(draft.id),
    name: draft.name.trim(),
    ...schedule,
    ...editedOptionsOf(draft, isEdited),
    doneBy: doneByOptionOf(draft, schedule.tz !== undefined),
    ...(isEdited('guarantee', 'attempts', 'retryKind', 'retryBase', 'retryMaxDelay') && {
      retry: retryOptionOf(draft),
    }),
    ...(isEdited('guarantee') && { guarantee: draft.guarantee }),
    tags: parseTags(draft.tags),
  }) as AnyTaskOptions
}

/** Returns only what the user has edited. An emptied field becomes null, which restores the option's default. */
export function changesOf(draft: Draft, task: TaskView): TaskChanges {
  const before = draftOf(task)
  const isEdited = editedSince(before, draft)
  const [was, is] = [scheduleOptionsOf(before), scheduleOptionsOf(draft)]
  const isLocalTime = (option: string): boolean =>
    ['at', 'start', 'end'].includes(option) && is[option] !== undefined
  const timing = Object.keys(is).filter(
    option =>
      JSON.stringify(is[option]) !== JSON.stringify(was[option]) || (isLocalTime(option) && isEdited('tz')),
  )
  // The node reads a local time in the zone of the same call.
  if (timing.some(isLocalTime)) timing.push('tz')
  // A one-off task stores no zone, so the zone that its form shows is new.
  else if (task.schedule.kind === 'at' && timing.length > 0 && is.tz !== undefined) timing.push('tz')
  const retry = Object.entries(retryFieldsOf(draft)).filter(([field]) =>
    isEdited(FORM_FIELD_BY_OPTION[`retry.${field}`] as Field),
  )
  const changes = {
    ...Object.fromEntries(timing.map(option => [option, is[option]])),
    ...editedOptionsOf(draft, isEdited),
    ...(isEdited('doneBy') && {
      doneBy: doneByOptionOf(draft, draft.when === 'cron' || draft.when === 'rrule'),
    }),
    ...(retry.length > 0 && { retry: withNulls(retry) }),
    ...(isEdited('keep') && { keep: { age: trimmedOrUndefined(draft.keep) ?? null } }),
  }
  return withNulls(Object.entries(changes))
}

function withNulls(entries: ReadonlyArray<readonly [string, unknown]>): object {
  return Object.fromEntries(entries.map(([name, value]) => [name, value ?? null]))
}

type EditTest = (...fields: readonly Field[]) => boolean

function editedSince(before: Draft, draft: Draft): EditTest {
  return (...fields) => fields.some(field => draft[field] !== before[field])
}

/** Returns the edited options that correspond to a single field. */
function editedOptionsOf(draft: Draft, isEdited: EditTest): object {
  const options = {
    payload: parsePayload(draft.payload),
    timeout: trimmedOrUndefined(draft.timeout),
    onFailure: trimmedOrUndefined(draft.onFailure),
    precision: draft.precision,
    priority: parseNumberField(draft.priority),
    keep: trimmedOrUndefined(draft.keep),
    tags: parseTags(draft.tags),
    ...(draft.when !== 'when' && { misfire: draft.misfire }),
    ...((isRecurring(draft) || draft.when === 'when') && { overlap: draft.overlap }),
  }
  return Object.fromEntries(Object.entries(options).filter(([field]) => isEdited(field as Field)))
}

/** Splits the text at commas. A tag in double quotes is a JSON string, and can contain commas. */
function parseTags(text: string): string[] {
  const tags = text.matchAll(/\s*("(?:[^"\\]|\\["\\/bfnrt]|\\u[\da-f]{4})*")\s*(?=,|$)|[^,]+/g)
  return [...tags].flatMap(([plain, quoted]) =>
    quoted === undefined ? plain.trim() || [] : JSON.parse(quoted),
  )
}

export function isRecurring({ when }: Draft): boolean {
  return when === 'cron' || when === 'rrule' || when === 'every'
}

function scheduleOptionsOf(draft: Draft): Readonly<Record<string, unknown>> {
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
  const quietHours = { except, only, tz: hasCalendars ? tz : undefined }
  if (when === 'now') return quietHours
  if (when === 'after') return { after: after.trim(), ...quietHours }
  if (when === 'at') return { ...quietHours, at, tz }
  const limits = {
    start: trimmedOrUndefined(start),
    end: trimmedOrUndefined(end),
    max: parseNumberField(max),
    jitter: trimmedOrUndefined(jitter),
    first: trimmedOrUndefined(draft.first),
    except,
    only,
    otherwise: hasCalendars ? draft.otherwise : undefined,
  }
  if (when === 'rrule') return { rrule: draft.rrule.trim(), tz, dst: { gap, overlap: twice }, ...limits }
  if (when === 'cron') return { cron: cron.trim(), tz, dst: { gap, overlap: twice }, ...limits }
  const hasLocal = start !== '' || end !== '' || hasCalendars
  const from = draft.from === 'phase' ? undefined : draft.from
  return { every: every.trim(), from, tz: hasLocal ? tz : undefined, ...limits }
}

/** Adds the form's time zone if the schedule has none, because the node would otherwise assume UTC. */
function doneByOptionOf(draft: Draft, hasZone: boolean): string | undefined {
  const text = trimmedOrUndefined(draft.doneBy)
  return !hasZone && /^\d+:\d\d$/.test(text ?? '') ? `${text} ${draft.tz.trim()}`.trim() : text
}

/** Builds the `retry` option from the form's fields. At-most-once tasks accept only `retry: false`. */
function retryOptionOf(draft: Draft): unknown {
  const isOnce = draft.guarantee === 'at-most-once' || draft.attempts.trim() === '1'
  return isOnce ? false : omitUndefined(retryFieldsOf(draft))
}

function retryFieldsOf({ attempts, retryKind, retryBase, retryMaxDelay }: Draft): object {
  return {
    max: parseNumberField(attempts),
    kind: retryKind,
    base: trimmedOrUndefined(retryBase),
    maxDelay: trimmedOrUndefined(retryMaxDelay),
  }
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
  /** The schedule that the task would have, without its skips. */
  readonly schedule?: Schedule
  readonly error?: CarillonError
}

/** Validates the draft as the node would. An empty handler name is tolerated unless `isComplete` is set. */
export function validateDraft(
  draft: Draft,
  task: TaskView | undefined,
  now: number,
  isComplete = false,
): DraftValidation {
  try {
    const { schedule } =
      task === undefined
        ? defineTask(optionsOf(isComplete || draft.name.trim() !== '' ? draft : { ...draft, name: 'task' }), {
            policy: DEFAULT_POLICY,
            policyText: '',
            mintId: () => '',
            idOfKey: () => '',
            now: () => now,
          })
        : applyChanges(task, changesOf(draft, task), now)
    if (schedule.kind !== 'at') checkCalendars(schedule, calendars)
    return { schedule }
  } catch (error) {
    return { error: errorOf(error) }
  }
}

const FORM_FIELD_BY_OPTION: Readonly<Record<string, Field>> = {
  'retry.max': 'attempts',
  'retry.base': 'retryBase',
  'retry.maxDelay': 'retryMaxDelay',
  'retry.kind': 'retryKind',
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
