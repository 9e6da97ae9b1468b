/**
 * Converts a task back into the options that would schedule it, for `export`. Extra fields carry the state that options
 * cannot express: the occurrence count, the pause flag, and the stored record with its runs and steps. If a user edits
 * the exported options, a restore applies the edits and preserves the other state (engine/requests/backup/restore.ts).
 */

import { DEFAULT_POLICY, type Policy, windowOf } from '../policy/policy.ts'
import { isDependencySchedule } from '../schedule/when.ts'
import type { TaskView } from '../views.ts'
import {
  type AnyTaskOptions,
  exportTimestamp,
  type OptionMapping,
  type OptionMappings,
  POLICY_OPTIONS,
  RECURRING_OPTIONS,
} from './options.ts'

export interface ExportedTask extends AnyTaskOptions {
  /** The number of scheduled occurrences so far. Set only for a task with `max`. */
  readonly occurrences?: number | undefined
  readonly paused?: boolean | undefined
  /** The stored record in base64. Exports from version 0.1.0 do not have this field. */
  readonly record?: string | undefined
}

/**
 * Returns true if the object carries exported state in addition to task options. The options are validated elsewhere.
 */
export function isExported(task: object): task is ExportedTask & { readonly id: string } {
  const { id, name, occurrences, paused, record } = (task ?? {}) as Partial<
    Record<keyof ExportedTask, unknown>
  >
  if (typeof id !== 'string' || typeof name !== 'string') return false
  if (occurrences === undefined && paused === undefined && record === undefined)
    return hasLegacyInOrderId(task, id)
  const isCount = occurrences === undefined || (Number.isSafeInteger(occurrences) && Number(occurrences) >= 0)
  const isFlag = paused === undefined || typeof paused === 'boolean'
  return isCount && isFlag && (record === undefined || typeof record === 'string')
}

/** Version 0.1.0 gave `inOrder` tasks that were created over HTTP an id that validation now rejects. */
function hasLegacyInOrderId({ inOrder }: Partial<AnyTaskOptions>, id: string): boolean {
  return inOrder === true && /^req-[0-9a-f]{40}$/.test(id)
}

export function toExportedTask(task: TaskView): ExportedTask {
  const { id, name, payload, schedule, tenant, occurrences, state, record } = task
  // Omit `inOrder` and `keyTtl` for a task in a window, because its record carries them.
  const { keyTtlMs, policy } =
    windowOf(task.policy) === undefined ? task : { policy: { ...task.policy, inOrder: undefined } }
  const isCounted = schedule.kind !== 'at' && schedule.max !== undefined && occurrences > 0
  return {
    id,
    name,
    ...(payload === undefined ? {} : { payload }),
    // A throttled task exports only its due time. The next `schedule()` call supplies the throttle period again.
    ...(keyTtlMs === undefined || policy.throttleMs !== undefined ? {} : { keyTtl: keyTtlMs }),
    ...scheduleOptions(schedule),
    ...policy.calendars,
    ...(schedule.kind !== 'at' && schedule.autoJitter !== undefined && { jitter: 'auto' }),
    ...policyOptions(policy, schedule),
    ...(tenant === undefined ? {} : { tenant }),
    ...(task.meta === undefined ? {} : { meta: task.meta }),
    ...(isCounted ? { occurrences } : {}),
    ...(state === 'paused' ? { paused: true } : {}),
    ...(record === undefined ? {} : { record }),
  }
}

function scheduleOptions(schedule: TaskView['schedule']): Partial<AnyTaskOptions> {
  if (isDependencySchedule(schedule)) {
    const {
      when: { all, any, per },
      max,
      tz,
    } = schedule
    const when = { ...(any === undefined ? { all } : { any }), ...(per !== undefined && { per }) }
    return { when, ...(max !== undefined && { max }), ...(tz !== undefined && { tz }) }
  }
  if (schedule.kind === 'at') return { at: exportTimestamp(schedule.at) }
  if (schedule.kind === 'cron') {
    const { tz, dst } = schedule
    const pattern = schedule.isRrule ? { rrule: schedule.pattern } : { cron: schedule.pattern }
    const isDefault = dst.gap === 'auto' && dst.overlap === 'auto'
    return { ...pattern, tz, ...(isDefault ? {} : { dst }), ...optionsOf(RECURRING_OPTIONS, schedule) }
  }
  const { everyMs, from, anchor, tz, start = 0 } = schedule
  return {
    every: everyMs,
    ...(from === 'phase' ? {} : { from }),
    ...(tz === undefined ? {} : { tz }),
    ...(anchor === start ? {} : { anchor: exportTimestamp(anchor) }),
    ...optionsOf(RECURRING_OPTIONS, schedule),
  }
}

/** Always exports `guarantee` and `precision`, because their defaults depend on the importing node's profile. */
function policyOptions(policy: Policy, schedule: TaskView['schedule']): Partial<AnyTaskOptions> {
  const { guarantee, precision } = policy
  const { overlap, ...others } = optionsOf(POLICY_OPTIONS, policy, DEFAULT_POLICY)
  return {
    guarantee,
    precision,
    ...others,
    ...(policy.ownRetry === true && { retry: DEFAULT_POLICY.retry.max }),
    // An at-most-once task accepts only `retry: false`.
    ...(others.retry !== undefined && guarantee === 'at-most-once' && { retry: false }),
    ...(overlap !== undefined && schedule.kind !== 'at' && { overlap }),
  }
}

/** Converts the stored fields that differ from their defaults back into options, using a table from options.ts. */
function optionsOf<Stored>(
  table: OptionMappings<Stored>,
  stored: NoInfer<Stored>,
  defaults?: NoInfer<Stored>,
): Partial<AnyTaskOptions> {
  const options: Record<string, unknown> = {}
  for (const [field, entry] of Object.entries(table) as Array<[keyof Stored, OptionMapping]>) {
    const storedValue = stored[field]
    if (storedValue === undefined || JSON.stringify(storedValue) === JSON.stringify(defaults?.[field]))
      continue
    options[entry.option] = entry.export === undefined ? storedValue : entry.export(storedValue)
  }
  return options
}
