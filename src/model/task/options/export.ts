/**
 * A task as the options that schedule it again, at another node or later: for exports. What options can't say stands beside them: how
 * often a task with a `max` has fired, whether it is paused, and all that its store has of it, runs and steps included. Who edits the
 * options gets what they say; the rest goes along (engine/requests/restore.ts).
 */

import { DEFAULT_POLICY, type Policy } from '../policy.ts'
import type { TaskView } from '../views.ts'
import { isWhen } from '../when.ts'
import {
  exportedInstant,
  type KeptOption,
  type KeptOptions,
  POLICY_OPTIONS,
  RECURRING_OPTIONS,
  type TaskOptions,
} from './options.ts'

export interface ExportedTask extends TaskOptions {
  /** Scheduled occurrences so far, if they are limited. */
  readonly occurrences?: number | undefined
  readonly paused?: boolean | undefined
  /** In base64. Lines of version 0.1.0 have none. */
  readonly record?: string | undefined
}

/** It says more than the options of a task do. Others, which may be of any shape, are left to who checks those. */
export function isExported(task: object): task is ExportedTask & { readonly id: string } {
  const { id, name, occurrences, paused, record } = (task ?? {}) as Partial<
    Record<keyof ExportedTask, unknown>
  >
  if (typeof id !== 'string' || typeof name !== 'string') return false
  if (occurrences === undefined && paused === undefined && record === undefined) return isOutOfPlace(task, id)
  const isCount = occurrences === undefined || (Number.isSafeInteger(occurrences) && Number(occurrences) >= 0)
  const isFlag = paused === undefined || typeof paused === 'boolean'
  return isCount && isFlag && (record === undefined || typeof record === 'string')
}

/** Version 0.1.0 gave tasks in order that came by HTTP ids that `inOrder` does not allow. */
function isOutOfPlace({ inOrder }: Partial<TaskOptions>, id: string): boolean {
  return inOrder === true && /^req-[0-9a-f]{40}$/.test(id)
}

export function exportedTask(task: TaskView): ExportedTask {
  const { id, name, payload, schedule, tenant, occurrences, state, record } = task
  // The order and the memory of a backfill are in its record.
  const { keyTtlMs, policy } =
    task.policy.backfill === undefined ? task : { policy: { ...task.policy, inOrder: undefined } }
  const isCounted = schedule.kind !== 'at' && schedule.max !== undefined && occurrences > 0
  return {
    id,
    name,
    ...(payload === undefined ? {} : { payload }),
    // The instant of a task that joins calls is exported; the next call says again how.
    ...(keyTtlMs === undefined || policy.throttleMs !== undefined ? {} : { keyTtl: keyTtlMs }),
    ...scheduleOptions(schedule),
    ...(schedule.kind !== 'at' && schedule.autoJitter !== undefined && { jitter: 'auto' }),
    ...policyOptions(policy, schedule),
    ...(tenant === undefined ? {} : { tenant }),
    ...(isCounted ? { occurrences } : {}),
    ...(state === 'paused' ? { paused: true } : {}),
    ...(record === undefined ? {} : { record }),
  }
}

function scheduleOptions(schedule: TaskView['schedule']): Partial<TaskOptions> {
  if (isWhen(schedule))
    return { when: { all: schedule.when.all }, ...(schedule.max !== undefined && { max: schedule.max }) }
  if (schedule.kind === 'at') return { at: exportedInstant(schedule.at) }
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
    ...(anchor === start ? {} : { anchor: exportedInstant(anchor) }),
    ...optionsOf(RECURRING_OPTIONS, schedule),
  }
}

/** Guarantee and precision always, as profiles give them other defaults. */
function policyOptions(policy: Policy, schedule: TaskView['schedule']): Partial<TaskOptions> {
  const { guarantee, precision } = policy
  const { overlap, ...others } = optionsOf(POLICY_OPTIONS, policy, DEFAULT_POLICY)
  return {
    ...{ guarantee, precision, ...others },
    // An at-most-once task takes no other than false.
    ...(others.retry !== undefined && guarantee === 'at-most-once' && { retry: false }),
    ...(overlap !== undefined && schedule.kind !== 'at' && { overlap }),
  }
}

/** The options of a table (options.ts) for the stored fields that differ from their defaults. */
function optionsOf<Stored>(
  table: KeptOptions<Stored>,
  stored: NoInfer<Stored>,
  defaults?: NoInfer<Stored>,
): Partial<TaskOptions> {
  const options: Record<string, unknown> = {}
  for (const [field, entry] of Object.entries(table) as Array<[keyof Stored, KeptOption]>) {
    const kept = stored[field]
    if (kept === undefined || JSON.stringify(kept) === JSON.stringify(defaults?.[field])) continue
    options[entry.option] = entry.export === undefined ? kept : entry.export(kept)
  }
  return options
}
