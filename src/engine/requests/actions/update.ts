/**
 * Changes the named options of a task. The owner merges the changes into its own definition, so concurrent updates of
 * different options all take effect.
 *
 * Invariant: an update never creates, revives or ends a task, and never gives a one-off task a second run. Tested by
 * test/engine/requests/update.test.ts.
 */

import { CarillonError, invariant } from '../../../errors.ts'
import type { Definition } from '../../../model/task/definition.ts'
import type { TaskChanges } from '../../../model/task/options/changes.ts'
import { isStrict } from '../../../model/task/policy/policy.ts'
import { NEVER } from '../../../model/task/record.ts'
import { delayedBy, limitJitterToMinute } from '../../../model/task/schedule/auto-jitter.ts'
import type { Schedule } from '../../../model/task/schedule/schedule.ts'
import { isTaskFinished } from '../../../model/task/transitions.ts'
import { updateObstacleOf } from '../../../model/task/update-obstacles.ts'
import { isSameSchedule, updatedDefinition, versionOf } from '../../../model/task/updated-definition.ts'
import type { CallRequest } from '../../../model/wire/calls.ts'
import type { LiveRecord, LiveRun } from '../../runs/live-run.ts'
import { isCoalesced } from '../../runs/schedules/coalescing.ts'
import { replaceTask, runsEndedBy } from '../../runs/schedules/replace-definition.ts'
import { taskView } from '../../runs/views.ts'
import { checkNewSchedule } from '../controls/calendars.ts'
import { withHandlerDefaults } from '../queries/task-details.ts'
import { sameDefinition } from '../schedule/upsert.ts'
import { type CommandParts, finishedTaskError, journal } from './command-parts.ts'

export function update(parts: CommandParts, request: CallRequest<'update'>, record: LiveRecord): object {
  const { lifecycle, ownership, applyChanges } = parts
  invariant(applyChanges !== undefined, 'an update ran before the validation code was loaded')
  const { id, definition: before } = record
  const task = withHandlerDefaults(lifecycle, taskView(record, undefined))
  const isInternal = before.kind !== 'task' || before.extras?.cleansUp !== undefined
  const obstacle = isInternal ? 'Carillon manages this task itself.' : updateObstacleOf(task)
  if (isTaskFinished(record) && task.state !== 'dead') throw finishedTaskError('update', id)
  if (obstacle !== undefined) throw conflict(id, obstacle)
  if (ownership.mayBothSidesDecide && ownership.hasUnreachableMember)
    throw conflict(
      id,
      'An unreachable node may have run or cancelled the task. Retry when that node has returned, or remove it with `carillon forget`.',
    )
  const version = versionOf(task)
  if (request.version !== undefined && request.version !== version)
    throw conflict(id, 'The task has changed since it was read. Read it again, and repeat the change.')
  const { changes, payload, madeAt, autoJitterMs } = request
  const changed = applyChanges(task, changes, madeAt)
  const isRescheduled = !isSameSchedule(before, changed.schedule)
  const schedule = isRescheduled
    ? withAutoDelay(changed.schedule, id, autoJitterMs, madeAt)
    : changed.schedule
  const namedMeta = Object.keys(changes.meta ?? {})
  const now = Math.floor(parts.now())
  const definition = updatedDefinition(before, { ...changed, schedule, payload, namedMeta }, now, request)
  if (sameDefinition(before, definition)) return { id, version, changed: false }
  if (!before.recurring) checkRunsOnce(parts, record, definition, isRescheduled)
  if (isRescheduled || namesCalendars(changes)) checkNewSchedule(lifecycle.exceptions, definition)
  if (isRescheduled) lifecycle.steps.checkMessagesAreMovable(id, runsEndedBy(record, definition))
  const hasNoRunLeft = !before.recurring && record.nextAt === NEVER && !isRescheduled
  let answer: object | undefined
  lifecycle.context.commitLog().atomically(record, () =>
    lifecycle.when.defineWithSubscriptions(definition, record, () => {
      if (!replaceTask(parts, record, definition, undefined, 'update')) return
      answer = { id, version: versionOf(taskView(record, undefined)), changed: true }
      if (!record.gone) journal(parts, record, {}, answer)
    }),
  )
  // The task's last occurrence was overdue, and has ended the task.
  if (answer === undefined) throw finishedTaskError('update', id)
  invariant(!hasNoRunLeft || record.nextAt === NEVER, `an update gave the one-off task ${id} a second run`)
  return answer
}

export function namesCalendars({ except, only }: TaskChanges): boolean {
  return (except ?? only ?? undefined) !== undefined
}

/** Applies the delay that the caller has chosen for `jitter: 'auto'`. Without a choice, the task's ID determines the delay. */
function withAutoDelay(schedule: Schedule, id: string, byMs: number | undefined, now: number): Schedule {
  if (schedule.kind === 'at' || schedule.autoJitter === undefined) return schedule
  if (schedule.autoJitter.byMs !== undefined) return schedule
  return byMs !== undefined && byMs < (schedule.jitterMs ?? 0)
    ? delayedBy(schedule, id, byMs)
    : limitJitterToMinute(schedule, now)
}

/** Rejects the changes of a one-off task that would need another run. */
function checkRunsOnce(
  { lifecycle }: CommandParts,
  record: LiveRecord,
  definition: Definition,
  isRescheduled: boolean,
): void {
  const { id, definition: before } = record
  const open = record.runs.filter(run => record.isOpen(run))
  const hasNewPayload = Buffer.compare(before.payload, definition.payload) !== 0
  if ((isRescheduled || hasNewPayload) && open.some(hasStarted))
    throw conflict(id, 'The task has started, so its time and its payload are fixed.')
  // Only a strict run stores its start before the handler begins.
  const dueAt = isStrict(before.policy)
    ? NEVER
    : Math.min(record.nextAt, ...open.map(({ instant }) => instant))
  const { possibleStarts } = lifecycle.context.host.recovery
  if ((isRescheduled || hasNewPayload) && possibleStarts.wasOwnerLostSince(record.range, dueAt))
    throw conflict(id, 'The task may have started before a crash, so its time and its payload are fixed.')
  const isChild = before.extras?.parent !== undefined
  if (definition.recurring && (isChild || isCoalesced(before)))
    throw conflict(id, 'A child task and a debounced or throttled task cannot become recurring.')
  // A recurring task would keep the run. A parent would take the end of the moved run for the child's outcome.
  if (isRescheduled && (definition.recurring || isChild) && open.length > 0)
    throw conflict(id, 'The task is already due, so its schedule is fixed.')
}

function hasStarted({ manual, attempt, startedAt, state }: LiveRun): boolean {
  return manual || attempt > 0 || startedAt > 0 || state === 'running'
}

function conflict(id: string, why: string): CarillonError {
  return new CarillonError('CONFLICT', `Cannot update task "${id}". ${why}`)
}
