/**
 * What somebody writes into the form of a task, as texts, and the options that come of it. The check is that of `node.schedule()`: the same
 * code of src, with the same words. What was not touched stays as the task has it, also where the form has no field for it.
 */

import { CarillonError } from '../src/errors.ts'
import { readJson } from '../src/lib/json.ts'
import type { DefinitionInput } from '../src/model/task/definition.ts'
import { exportedTask } from '../src/model/task/options/export.ts'
import type { TaskOptions } from '../src/model/task/options/options.ts'
import { defineTask } from '../src/model/task/options/validate.ts'
import { DEFAULT_POLICY } from '../src/model/task/policy.ts'
import { checkCalendars } from '../src/model/task/schedule/calendars/names.ts'
import { calendarsOf } from '../src/model/task/schedule/schedule.ts'
import { localFields } from '../src/model/task/schedule/zone.ts'
import type { TaskView } from '../src/model/task/views.ts'
import { isWhen } from '../src/model/task/when.ts'
import { calendars } from './calendars.ts'
import { errorOf } from './mesh.ts'
import { exactLength, ZONE } from './words.ts'

/** Tasks of the page have it: whatever has it, no program puts back as it was. */
export const BY_HAND = 'by-hand'

export type When = 'now' | 'after' | 'at' | 'every' | 'cron' | 'rrule' | 'when'

const EMPTY = {
  id: '',
  name: '',
  payload: '',
  when: 'cron' as When,
  after: '10m',
  at: '',
  every: '15m',
  from: 'phase',
  cron: '0 9 * * 1-5',
  rrule: 'FREQ=WEEKLY;INTERVAL=2;BYDAY=MO;BYHOUR=9',
  awaited: '',
  tz: ZONE,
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
  misfire: 'once',
  overlap: 'allow',
  guarantee: 'at-least-once',
  precision: 'normal',
  priority: '0',
  tags: BY_HAND,
  keep: '',
}

export type Draft = Readonly<typeof EMPTY>
export type Field = keyof Draft

/** Of a new task. */
export function emptyDraft(more: Partial<Draft> = {}): Draft {
  return { ...EMPTY, ...more }
}

export function draftOf(task: TaskView): Draft {
  const { schedule, policy, payload } = task
  const { retry, timeoutMs, misfire, keep } = policy
  // The zone of this browser would move the days of its calendars.
  const tz = ('tz' in schedule ? schedule.tz : undefined) ?? (calendarsOf(schedule).length > 0 ? 'UTC' : ZONE)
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
  } = schedule.kind === 'at' ? {} : schedule
  const when = isWhen(schedule) ? 'when' : 'isRrule' in schedule ? 'rrule' : schedule.kind
  const local = (at: number | undefined): string => (at === undefined ? '' : localText(at, tz))
  const length = (ms: number | undefined): string => (ms === undefined || ms === 0 ? '' : exactLength(ms))
  return {
    ...EMPTY,
    id: task.id,
    name: task.name,
    payload: payload === undefined ? '' : JSON.stringify(payload, null, 2),
    when,
    tz,
    ...(schedule.kind === 'at' ? { at: local(schedule.at) } : {}),
    ...(schedule.kind === 'every' && when !== 'when'
      ? { every: exactLength(schedule.everyMs), from: schedule.from }
      : {}),
    ...(schedule.kind === 'cron' ? { [when]: schedule.pattern } : {}),
    ...(schedule.kind === 'cron' ? { gap: schedule.dst.gap, twice: schedule.dst.overlap } : {}),
    ...{ first, except: except.join(', '), only, otherwise },
    ...(isWhen(schedule) ? { awaited: schedule.when.all.join(', ') } : {}),
    start: when === 'when' ? '' : local(start),
    end: local(end),
    max: max === undefined ? '' : String(max),
    jitter: autoJitter === undefined ? length(jitterMs) : 'auto',
    attempts: String(retry.max),
    retryKind: retry.kind,
    retryBase: exactLength(retry.baseMs),
    retryMaxDelay: exactLength(retry.maxDelayMs),
    timeout: length(timeoutMs),
    misfire: misfire.kind,
    overlap: policy.overlap,
    guarantee: policy.guarantee,
    precision: policy.precision,
    priority: String(policy.priority),
    tags: policy.tags.join(', '),
    keep: length(keep?.ageMs),
  }
}

const TIMES: readonly Field[] =
  'when after at every from cron rrule awaited tz gap twice start end max jitter first except only otherwise'.split(
    ' ',
  ) as Field[]
/** The options that these fields stand for. */
const TIME_OPTIONS =
  'after at every from anchor cron rrule when tz dst start end max jitter first except only otherwise'.split(
    ' ',
  )
const RETRIES: readonly Field[] = ['attempts', 'retryKind', 'retryBase', 'retryMaxDelay']

/** Throws INVALID for a payload that is no JSON; the rest is checked by `checked`. */
export function optionsOf(draft: Draft, task?: TaskView): TaskOptions {
  const before = task === undefined ? EMPTY : draftOf(task)
  const isNew = (...fields: readonly Field[]): boolean => fields.some(field => draft[field] !== before[field])
  const changed = (field: Field, value: () => unknown): object => (isNew(field) ? { [field]: value() } : {})
  const known = Object.entries(task === undefined ? {} : knownOptions(task))
  const times = Object.fromEntries(
    known.filter(([option]) => TIME_OPTIONS.includes(option)),
  ) as Partial<TaskOptions>
  const rest = Object.fromEntries(
    known.filter(([option]) => !TIME_OPTIONS.includes(option)),
  ) as Partial<TaskOptions>
  const hasTimes = task !== undefined && !isNew(...TIMES)
  return given({
    ...rest,
    id: some(draft.id),
    name: draft.name.trim(),
    ...(hasTimes ? times : timesOf(draft, draft.every === before.every ? times.anchor : undefined)),
    ...changed('payload', () => payloadOf(draft.payload)),
    ...(isNew('guarantee', ...RETRIES) ? { retry: retryOf(draft) } : {}),
    ...changed('timeout', () => some(draft.timeout)),
    ...changed('misfire', () => draft.misfire),
    ...changed('guarantee', () => draft.guarantee),
    ...changed('precision', () => draft.precision),
    ...changed('priority', () => numberOf(draft.priority) ?? 0),
    ...changed('keep', () => some(draft.keep)),
    ...(isNew('overlap', 'when') ? { overlap: draft.overlap } : {}),
    ...(isRecurring(draft) || draft.when === 'when' ? {} : { overlap: undefined }),
    ...(draft.when === 'when' ? { misfire: undefined } : {}),
    tags: draft.tags.split(',').flatMap(tag => tag.trim() || []),
  }) as TaskOptions
}

/** Those with which a task is scheduled again as it is. */
export function knownOptions(task: TaskView): TaskOptions {
  // A task with a key would stay as it is. How often it fired is counted on by its node.
  const { keyTtl: _, occurrences: _fired, paused: _paused, ...options } = exportedTask(task)
  return options
}

export function isRecurring({ when }: Draft): boolean {
  return when === 'cron' || when === 'rrule' || when === 'every'
}

function timesOf(draft: Draft, anchor: TaskOptions['anchor']): object {
  const { when, after, at, every, cron, gap, twice, start, end, max, jitter } = draft
  const tz = some(draft.tz)
  if (when === 'now') return {}
  if (when === 'after') return { after: after.trim() }
  if (when === 'at') return { at, tz }
  if (when === 'when')
    return { when: { all: draft.awaited.split(/[\s,]+/).filter(Boolean) }, max: numberOf(max) }
  const except = some(draft.except)
    ?.split(/[\s,]+/)
    .filter(Boolean)
  const only = some(draft.only)
  const hasCalendars = (except ?? only) !== undefined
  const limits = {
    ...{
      start: some(start),
      end: some(end),
      max: numberOf(max),
      jitter: some(jitter),
      first: some(draft.first),
    },
    ...(hasCalendars && { except, only, otherwise: draft.otherwise }),
  }
  if (when === 'rrule') return { rrule: draft.rrule.trim(), tz, dst: { gap, overlap: twice }, ...limits }
  if (when === 'cron') return { cron: cron.trim(), tz, dst: { gap, overlap: twice }, ...limits }
  const hasLocal = start !== '' || end !== '' || hasCalendars
  const from = draft.from === 'phase' ? undefined : draft.from
  return { every: every.trim(), from, anchor, tz: hasLocal ? tz : undefined, ...limits }
}

/** No retry is the only one that an at-most-once task takes. */
function retryOf({ guarantee, attempts, retryKind, retryBase, retryMaxDelay }: Draft): unknown {
  if (guarantee === 'at-most-once' || attempts.trim() === '1') return false
  return given({
    max: numberOf(attempts),
    kind: retryKind,
    base: some(retryBase),
    maxDelay: some(retryMaxDelay),
  })
}

/** A text that is no number stays one, so that the check names it. */
function numberOf(text: string): number | string | undefined {
  const written = some(text)
  return written === undefined || Number.isNaN(Number(written)) ? written : Number(written)
}

/** What is left empty is not given. */
function some(text: string): string | undefined {
  return text.trim() === '' ? undefined : text.trim()
}

/** Throws INVALID, also for a number that parsing would round. */
export function payloadOf(text: string, field = 'payload'): unknown {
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

function given(options: object): object {
  return Object.fromEntries(Object.entries(options).filter(([, value]) => value !== undefined))
}

export interface Checked {
  readonly options?: TaskOptions
  readonly defined?: DefinitionInput
  readonly error?: CarillonError
}

/** As `node.schedule()` would take it now. `isWhole`: also a name and an id that are not written yet are asked for. */
export function checked(draft: Draft, task: TaskView | undefined, now: number, isWhole = false): Checked {
  try {
    const options = optionsOf(draft, task)
    const defined = defineTask(isWhole || options.name !== '' ? options : { ...options, name: 'task' }, {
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

const FIELD_OF: Readonly<Record<string, Field>> = {
  'retry.max': 'attempts',
  'retry.base': 'retryBase',
  'retry.maxDelay': 'retryMaxDelay',
  retry: 'attempts',
  when: 'awaited',
}

/** The field of the form at which an error is told. */
export function fieldOf({ field = '' }: CarillonError): Field | undefined {
  const [top = ''] = field.split(/[.[]/)
  return FIELD_OF[field] ?? FIELD_OF[top] ?? (Object.hasOwn(EMPTY, top) ? (top as Field) : undefined)
}

/** As an input of the kind datetime-local has it. */
export function localText(at: number, tz: string): string {
  const { year, month, day, hour, minute, second } = localFields(tz, Math.floor(at))
  const two = (value: number): string => String(value).padStart(2, '0')
  const date = `${String(year).padStart(4, '0')}-${two(month)}-${two(day)}T${two(hour)}:${two(minute)}`
  return second === 0 ? date : `${date}:${two(second)}`
}
