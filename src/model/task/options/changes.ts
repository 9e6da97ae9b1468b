/**
 * Applies the changes of `update()` to a task's options. The merged options are validated like those of a new task, but
 * only the named fields are taken from the result. A field that nobody named therefore cannot change.
 */

import { CarillonError } from '../../../errors.ts'
import { applyMergePatch } from '../../../lib/json.ts'
import { type Schema, Type } from '../../../lib/json-schema.ts'
import { fromStoredPolicy } from '../hosts/fan-out.ts'
import { NAME_PATTERN } from '../ids/ids.ts'
import { doneByText } from '../policy/done-by.ts'
import type { MetaOptions } from '../policy/meta.ts'
import type { Policy } from '../policy/policy.ts'
import { policyOfInput } from '../policy/policy-text.ts'
import { keepsAutoJitter } from '../schedule/auto-jitter.ts'
import { recurrenceOf } from '../schedule/recurrence.ts'
import { type Schedule, storedDstPolicy } from '../schedule/schedule.ts'
import { withoutSkips } from '../schedule/skip-spans.ts'
import { isDependencySchedule } from '../schedule/when.ts'
import type { TaskView } from '../views.ts'
import { toExportedTask } from './export.ts'
import { invalid } from './invalid-input.ts'
import {
  type AnyTaskOptions,
  checkTaskShape,
  type OptionMapping,
  POLICY_OPTIONS,
  TASK_SCHEMA,
} from './options.ts'
import { defineTask } from './validate.ts'

const FIXED_OPTIONS = [
  ...(['id', 'name', 'command', 'key', 'keyTtl', 'tenant', 'guarantee'] as const),
  ...(['inOrder', 'on', 'debounce', 'throttle', 'first'] as const),
]
/** The options whose fields change one by one. */
const NESTED_OPTIONS = ['retry', 'misfire', 'keep', 'dst', 'meta'] as const

type Nullable<T> = T extends object ? { readonly [Field in keyof T]?: T[Field] | null | undefined } : T

/**
 * The task options that `update()` changes. An omitted option keeps its value, and `null` restores its default. The
 * same applies to the fields of `retry`, `misfire`, `keep`, `dst` and `meta`.
 */
export type TaskChanges = {
  readonly [Option in keyof Omit<AnyTaskOptions, (typeof FIXED_OPTIONS)[number]>]?:
    | (Option extends (typeof NESTED_OPTIONS)[number]
        ? Nullable<AnyTaskOptions[Option]>
        : AnyTaskOptions[Option])
    | null
    | undefined
}

export function isFixedOption(option: string): boolean {
  return (FIXED_OPTIONS as readonly string[]).includes(option)
}

export const CHANGES_SCHEMA: Schema<TaskChanges> = nullableFieldsOf(
  Object.entries(TASK_SCHEMA.properties).filter(([option]) => !isFixedOption(option)),
)

function nullableFieldsOf(fields: ReadonlyArray<readonly [string, Schema]>): Schema<object> {
  const nullable = fields.map(([name, schema]) => {
    const { anyOf = [schema], description } = schema as { anyOf?: Schema[]; description?: string }
    const alternatives = anyOf.map(each =>
      'properties' in each && name !== 'when'
        ? nullableFieldsOf(Object.entries(each.properties as object))
        : each,
    )
    return [name, Type.Optional(Type.Union([...alternatives, Type.Null()], description))]
  })
  return Type.Closed(Object.fromEntries(nullable))
}

/** Returns the names of the options to change. Throws INVALID for an unknown or fixed option. */
export function namedOptionsOf(changes: TaskChanges): string[] {
  const named = Object.entries(changes).filter(([, value]) => value !== undefined)
  checkTaskShape(
    Object.fromEntries(named.filter(([option]) => !Object.hasOwn(TASK_SCHEMA.properties, option))),
  )
  const [fixed] = named.find(([option]) => isFixedOption(option)) ?? []
  if (fixed === undefined) return named.map(([option]) => option)
  const remedy = fixed === 'command' ? 'Change the payload instead' : 'Cancel the task and schedule a new one'
  throw new CarillonError('INVALID', `An update cannot change ${fixed}. ${remedy}.`, { field: fixed })
}

const KINDS = ['after', 'at', 'every', 'cron', 'rrule', 'when'] as const
type Kind = (typeof KINDS)[number]
const CALENDAR_OPTIONS = ['except', 'only']
const RECURRING = [...CALENDAR_OPTIONS, 'otherwise', 'start', 'end', 'max', 'jitter', 'first']
/** The options that a task keeps if it gets this kind of schedule. */
const OPTIONS_BY_KIND: Readonly<Record<Kind, readonly string[]>> = {
  after: CALENDAR_OPTIONS,
  at: CALENDAR_OPTIONS,
  every: [...RECURRING, 'from', 'anchor'],
  cron: [...RECURRING, 'dst'],
  rrule: [...RECURRING, 'dst'],
  when: ['max'],
}
const TIMING_OPTIONS = new Set<string>([...KINDS, 'tz', ...Object.values(OPTIONS_BY_KIND).flat()])

export interface ChangedOptions {
  /** The schedule without its skips. */
  readonly schedule: Schedule
  readonly policy: Policy
  /** Not validated yet, because its size limit depends on the stored policy. */
  readonly meta: MetaOptions | undefined
}

/** Applies all changes except the payload. `now` is the time of the call. Throws INVALID. */
export function applyChanges(task: TaskView, changes: TaskChanges, now: number): ChangedOptions {
  const named = namedOptionsOf(changes)
  const defined = defineTask(mergedOptions(task, changes), {
    policy: {},
    policyText: '',
    mintId: () => '',
    idOfKey: () => '',
    now: () => now,
  })
  const isRetimed = named.some(option => TIMING_OPTIONS.has(option))
  const before = withoutSkips(task.schedule)
  const keepsTime = !isRetimed || (before.kind === 'at' && !KINDS.some(kind => changes[kind] != null))
  const schedule = keepsTime ? before : withChosenJitter(before, defined.schedule)
  if (JSON.stringify(schedule) !== JSON.stringify(before)) checkWouldRunLater(task, schedule, changes, now)
  const fields = Object.entries<OptionMapping>(POLICY_OPTIONS)
    .filter(([, { option }]) => named.includes(option))
    .map(([field]) => field)
  if (named.includes('retry')) fields.push('ownRetry')
  if (isRetimed) fields.push('calendars')
  const validated = fromStoredPolicy(policyOfInput(defined))
  // A deadline without a time zone follows the schedule's zone, which the new schedule may lack.
  const losesZone = task.policy.doneBy !== undefined && 'tz' in before && !('tz' in schedule)
  const current = losesZone ? { ...task.policy, doneBy: doneByText(task) } : task.policy
  const policy = Object.keys({ ...validated, ...current }).map(field => [
    field,
    (fields.includes(field) ? validated : current)[field as keyof Policy],
  ])
  const meta =
    changes.meta === undefined ? task.meta : (applyMergePatch(task.meta, changes.meta) ?? undefined)
  return { schedule, policy: Object.fromEntries(policy), meta: meta as MetaOptions | undefined }
}

/** Returns the task's schedule options and the changed options, as `schedule()` would take them. */
function mergedOptions(task: TaskView, { payload: _, meta: _meta, ...changes }: TaskChanges): AnyTaskOptions {
  const exported: Readonly<Record<string, unknown>> = { ...toExportedTask(task), ...nestedOptionsOf(task) }
  const given = KINDS.find(each => changes[each] != null)
  const kind = given ?? (KINDS.find(each => exported[each] !== undefined) as Kind)
  if (changes[kind] === null)
    throw invalid(
      kind,
      null,
      'a schedule, because a task always has one. To stop the task, pause or cancel it',
    )
  const kept = [...OPTIONS_BY_KIND[kind], ...(given === undefined ? [kind] : []), 'guarantee', 'on']
  const options: Record<string, unknown> = Object.fromEntries(kept.map(option => [option, exported[option]]))
  for (const [option, value] of Object.entries(changes)) {
    if (value === undefined) continue
    const patch = longFormOf(option, value, task.policy)
    const isNested = (NESTED_OPTIONS as readonly string[]).includes(option)
    options[option] = (isNested ? applyMergePatch(exported[option], patch) : patch) ?? undefined
  }
  const { cron, rrule, except, only, when } = options as Partial<AnyTaskOptions>
  const usesZone = (cron ?? rrule ?? except ?? only ?? when?.per) !== undefined
  if (usesZone && changes.tz === undefined) options.tz = exported.tz
  // A child's ID is not valid as an option. Only a task with `when` needs its real ID.
  return { ...options, id: NAME_PATTERN.test(task.id) ? task.id : 'child', name: task.name }
}

/** Returns the values that apply to the task. A default that depends on another field is omitted, so that it follows that field. */
function nestedOptionsOf({ policy, schedule, handlerDefaults }: TaskView): Partial<AnyTaskOptions> {
  const { kind, baseMs: base, maxDelayMs: maxDelay, max, jitter } = handlerDefaults?.retry ?? policy.retry
  const retry = { kind, base, maxDelay, max, ...(jitter !== (kind === 'exponential') && { jitter }) }
  if (schedule.kind !== 'cron' || schedule.isRrule) return { retry }
  const { gap, overlap } = schedule.dst
  const defaults = storedDstPolicy(schedule.pattern, schedule.tz)
  return {
    retry,
    dst: { ...(gap !== defaults.gap && { gap }), ...(overlap !== defaults.overlap && { overlap }) },
  }
}

/** Expands a shorthand such as `retry: 3`, so that it changes only its own field. */
function longFormOf(option: string, value: unknown, { guarantee }: Policy): unknown {
  if (typeof value === 'object') return value
  if (option === 'misfire') return { kind: value }
  if (option === 'keep') return { age: value }
  const isCount = option === 'retry' && value !== true && guarantee !== 'at-most-once'
  return isCount ? { max: value === false ? 1 : value } : value
}

function withChosenJitter(before: Schedule, schedule: Schedule): Schedule {
  if (before.kind === 'at' || schedule.kind === 'at' || !keepsAutoJitter(before, schedule)) return schedule
  return { ...schedule, jitterMs: before.jitterMs, autoJitter: before.autoJitter }
}

/** Rejects a new schedule that would start the task now, or would end it. */
function checkWouldRunLater(task: TaskView, schedule: Schedule, changes: TaskChanges, now: number): void {
  if (schedule.kind === 'at') {
    if (schedule.at > now) return
    const field = changes.after == null ? 'at' : 'after'
    throw invalid(field, changes[field], 'a time in the future. To run the task now, trigger it')
  }
  const isCounted = task.schedule.kind !== 'at' && task.schedule.max !== undefined
  if (isCounted && schedule.max !== undefined && schedule.max <= task.occurrences)
    throw invalid(
      'max',
      schedule.max,
      `more than the ${task.occurrences} runs that the task has had. To end the task, cancel it`,
    )
  if (isDependencySchedule(schedule) || recurrenceOf(schedule, task.id).next(now) !== undefined) return
  const field = schedule.end === undefined ? 'rrule' : 'end'
  throw invalid(
    field,
    changes[field] ?? toExportedTask(task)[field],
    'a value that leaves the task a future run. To end the task, cancel it',
  )
}
