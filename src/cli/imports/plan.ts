/**
 * Plans an import as a pure function of the source data and the node's tasks. A dry run prints the plan, and a real run
 * executes it.
 *
 * A task ID is derived from the schedule's name in the source, so repeating an import updates tasks without duplicating
 * them. A queued job gets an idempotency key, so a repeated import does not run a finished job again.
 */

import { isDeepStrictEqual } from 'node:util'
import { hashText, idOfKey } from '../../model/task/ids/derived-ids.ts'
import type { ExportedTask } from '../../model/task/options/export.ts'
import { defineTask } from '../../model/task/options/validate.ts'
import { DEFAULT_POLICY } from '../../model/task/policy/policy.ts'
import { type ScheduleFields, toScheduleOptions } from '../../model/task/schedule/foreign/times.ts'
import { recurrenceOf } from '../../model/task/schedule/recurrence.ts'
import type { RecurringSchedule, Schedule } from '../../model/task/schedule/schedule.ts'
import { checkZone, DAY_MS, instantOfLocal } from '../../model/task/schedule/zone.ts'
import type { TaskView } from '../../model/task/views.ts'
import { jsonRoundTrip, offlineTaskDefaults } from '../task-plans.ts'
import { utcText } from '../texts.ts'
import { HandlerNames, queueTag } from './handlers.ts'
import { exactPayload } from './json.ts'
import {
  type FieldWarning,
  type ImportCollector,
  NotImportable,
  type SourceLocation,
  safeName,
  type TaskDraft,
} from './reading.ts'
import { firstDifference, mergeTimes } from './times.ts'

const COMPARISON_PERIOD_MS = 366 * DAY_MS
const PREVIEW_OCCURRENCE_COUNT = 5
/** How long a finished job is remembered for deduplication. */
const JOB_KEY_TTL = '30d'

/** `past` means that the schedule has no future occurrences, so no task is created. */
export type TaskChangeKind = 'added' | 'changed' | 'unchanged' | 'past'

export interface PlannedTask extends SourceLocation {
  verdict: TaskChangeKind
  readonly options: ExportedTask & { readonly id: string }
  readonly schedule: Schedule | undefined
  readonly isJob: boolean
  /** The next occurrences, without jitter. */
  readonly next: readonly number[]
  /** Whether the task's run times match the source's for the next year. Undefined for schedules without a pattern. */
  readonly sameTimes: boolean | undefined
  readonly remarks: readonly FieldWarning[]
}

interface PlanOptions {
  /** The import name, which is the prefix of its task IDs. */
  readonly name: string
  readonly now: number
  /** The existing tasks with the import's tag, by ID. */
  readonly existing: ReadonlyMap<string, TaskView>
  /** Whether new tasks are created paused. */
  readonly isPaused: boolean
}

/**
 * Validates the schedules and jobs that an importer has read, and compares each with the node's existing task. Those
 * that cannot become tasks are recorded as rejected in `reading`.
 */
export function planTasks(reading: ImportCollector, options: PlanOptions): PlannedTask[] {
  const origins = new Map<string, string>()
  const handlers = new HandlerNames(reading.drafts, options.existing.values())
  return reading.drafts.flatMap(
    draft =>
      reading.tryOrReject(draft, () => {
        const id = idOf(draft, options.name)
        if (origins.has(id))
          throw new NotImportable(
            `${origins.get(id)} already has a schedule with this name. Import this schedule separately with another --name.`,
          )
        const parts = draft.times === undefined ? [undefined] : mergeTimes(draft.times)
        const handler = handlers.chooseName(draft, options.existing.get(id))
        const { payload, remarks } = exactPayload(draft.options.payload)
        const checked = {
          ...draft,
          options: { ...draft.options, name: handler.name, payload },
          remarks: [...draft.remarks, ...handler.remarks, ...remarks],
        }
        const tasks = parts.map((times, i) =>
          planTask(checked, i === 0 ? id : `${id}:${i + 1}`, times, options),
        )
        origins.set(id, draft.from)
        const active = tasks.filter(({ verdict }) => verdict !== 'past')
        if (active.length < 2) return active.length === 0 ? tasks.slice(0, 1) : active
        const reason = `is split into ${active.length} tasks, because the schedule does not fit into one task. The tasks can overlap: if two are due at the same time, both run`
        return active.map(task => ({ ...task, remarks: [...task.remarks, { field: 'schedule', reason }] }))
      }) ?? [],
  )
}

function idOf({ name, isJob, options }: SourceLocation & TaskDraft, importName: string): string {
  if (isJob === true) return idOfKey(options.name, `${importName}:${name}`)
  const safe = safeName(name)
  // The hash keeps names distinct if they differ only in characters that IDs do not allow.
  return `${importName}:${safe}${safe === name ? '' : `-${hashText(name).slice(0, 6)}`}`
}

function planTask(
  draft: SourceLocation & TaskDraft,
  id: string,
  times: ScheduleFields | undefined,
  plan: PlanOptions,
): PlannedTask {
  const { from, name, isJob = false, storedNextAt } = draft
  const { now } = plan
  const known = plan.existing.get(id)
  const isPaused = draft.isPaused === true || (plan.isPaused && known === undefined)
  const options = jsonRoundTrip({
    id,
    ...draft.options,
    ...(times !== undefined && { ...toScheduleOptions(times), ...startAndEndOf(draft, times) }),
    ...(isJob && { keyTtl: JOB_KEY_TTL }),
    tags: [`import:${plan.name}`, ...(draft.queue === undefined ? [] : [queueTag(draft.queue)])],
  }) as PlannedTask['options']
  const task = { from, name, isJob, options: isPaused ? { ...options, paused: true } : options }
  const past = {
    ...task,
    verdict: 'past',
    schedule: undefined,
    next: [],
    sameTimes: undefined,
    remarks: [],
  } as const
  if (typeof options.end === 'number' && options.end <= now) return past
  const defined = defineTask(options, offlineTaskDefaults(now, id))
  const { schedule } = defined
  const next = schedule.kind === 'at' ? [schedule.at] : nextOccurrencesOf(schedule, now)
  if (!isJob && !next.some(at => at > now)) return past

  const remarks = [...draft.remarks]
  let sameTimes: boolean | undefined
  if (times !== undefined && schedule.kind !== 'at') {
    const differences = describeTimeDifferences(times, schedule, now, storedNextAt)
    remarks.push(...differences.map(reason => ({ field: 'schedule', reason })))
    sameTimes = differences.length === 0
  }
  if (!isJob && !draft.isPaused && known === undefined && storedNextAt !== undefined && storedNextAt <= now) {
    const reason = `the occurrence at ${utcText(storedNextAt)} is overdue in the original scheduler and is not imported. To catch up, run \`carillon trigger ${id}\``
    remarks.push({ field: 'schedule', reason })
  }
  if (known?.state === 'paused' && !isPaused)
    remarks.push({
      field: 'paused',
      reason: 'the existing task stays paused until you run `carillon resume`',
    })
  const policy = { ...DEFAULT_POLICY, ...JSON.parse(defined.policyText || '{}') }
  const isSame = (view: TaskView): boolean =>
    view.name === options.name &&
    view.tenant === options.tenant &&
    (view.state === 'paused' || !isPaused) &&
    isDeepStrictEqual(jsonRoundTrip(view.schedule), jsonRoundTrip(schedule)) &&
    isDeepStrictEqual(view.payload ?? null, options.payload ?? null) &&
    isDeepStrictEqual(comparablePolicy(view.policy), comparablePolicy(policy))
  const verdict = known === undefined ? 'added' : isJob || isSame(known) ? 'unchanged' : 'changed'
  return { ...task, verdict, schedule, next, sameTimes, remarks }
}

/** Converts a pattern's years to start and end times, narrowed by the source's own start and end. */
function startAndEndOf(
  { options }: TaskDraft,
  { years, tz }: ScheduleFields,
): { start?: number; end?: number } {
  if (years === undefined) return {}
  checkZone(tz)
  return {
    start: Math.max(instantOfLocal(tz, years[0] ?? 0, 1, 1), Number(options.start ?? 0)),
    end: Math.min(instantOfLocal(tz, (years.at(-1) ?? 0) + 1, 1, 1) - 1, Number(options.end ?? Infinity)),
  }
}

function nextOccurrencesOf(schedule: RecurringSchedule, now: number): number[] {
  const recurrence = recurrenceOf({ ...schedule, jitterMs: 0 }, '')
  const count = Math.min(PREVIEW_OCCURRENCE_COUNT, schedule.max ?? PREVIEW_OCCURRENCE_COUNT)
  const next: number[] = []
  for (let at = recurrence.next(now); at !== undefined && next.length < count; at = recurrence.next(at))
    next.push(at)
  return next
}

function describeTimeDifferences(
  times: ScheduleFields,
  schedule: RecurringSchedule,
  now: number,
  storedNextAt: number | undefined,
): string[] {
  const ours = recurrenceOf({ ...schedule, jitterMs: 0 }, '')
  const { start = now, end = Infinity } = schedule
  const text = (at: number | undefined): string => (at === undefined ? 'none' : utcText(at))
  const difference = firstDifference(
    times,
    ours,
    Math.max(now, start - 1),
    Math.min(now + COMPARISON_PERIOD_MS, end),
  )
  if (difference !== undefined)
    return [
      `the run times differ: the first difference is ${text(difference.theirs)} at the source and ${text(difference.ours)} in Carillon`,
    ]
  if (storedNextAt === undefined || storedNextAt <= now || ours.next(storedNextAt - 1) === storedNextAt)
    return []
  return [
    `the source's next run is at ${text(storedNextAt)}, but the task has no occurrence then. Check that ${times.tz} is the right time zone`,
  ]
}

/** Omits the fields that come from the node's profile, and the tenant, which a `TaskView` stores outside the policy. */
function comparablePolicy(policy: object): unknown {
  return jsonRoundTrip({ ...policy, guarantee: undefined, precision: undefined, tenant: undefined })
}
