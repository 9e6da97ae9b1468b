/**
 * Decides whether an operator's action on a task must yield to one of the task's relatives (docs/internals/bulk.md).
 * Single calls, dry runs and bulk operations share these rules.
 */

import { CarillonError } from '../../../errors.ts'
import { isKeyedId, movedIdPrefix } from '../../../model/task/failures/moved-dead-letters.ts'
import { hostReportOf } from '../../../model/task/hosts/host-report.ts'
import { runIdOf } from '../../../model/task/ids/ids.ts'
import { parentOf, parentStepOf } from '../../../model/task/steps/family.ts'
import { type Disownment, disownmentOf, failedGroupOf } from '../../../model/task/steps/relatives.ts'
import type { RunView } from '../../../model/task/views.ts'
import type { Selection } from '../../../model/wire/bulk.ts'
import type { CallRequest, CallResponses } from '../../../model/wire/calls.ts'
import type { RunContext } from '../../runs/lifecycle/host.ts'
import type { LiveRecord } from '../../runs/live-run.ts'
import { readStoredRuns } from '../../runs/steps/stored-run.ts'

export type ParentRole = CallResponses['parent-role']

/** Whether the selection includes the task, regardless of the task's relatives. */
export type IsSelected = (selection: Selection, record: LiveRecord) => Promise<boolean>

export const NO_ROLE: ParentRole = { disownment: null, isCovered: false, isLatest: true }

const DISOWNMENT_TEXT: Readonly<Record<Disownment, string>> = {
  'rolled-back': 'was rolled back. Retry that run instead, which starts a new child task',
  cancelled: 'was cancelled. To discard the task, cancel it',
  replaced: 'has continued without it. To discard the task, cancel it',
}

/** Asks the owner of the task's parent. A detached child has no role in its parent. */
export async function askParent(
  { host }: RunContext,
  record: LiveRecord,
  selection?: Selection,
): Promise<ParentRole> {
  const parent = parentOf(record, record.runs.at(-1))
  if (parent === undefined || !isAttachedChild(record)) return NO_ROLE
  const { task, life, instant, child: key } = parent
  const request = {
    method: 'parent-role',
    id: task,
    life,
    instant,
    child: record.id,
    key,
    selection,
  } as const
  return host.askOwner<'parent-role'>(request)
}

export function isAttachedChild({ definition: { extras } }: Pick<LiveRecord, 'definition'>): boolean {
  return extras?.parent !== undefined && extras.isDetached !== true
}

/** Responds to `askParent`. */
export async function parentRoleOf(
  context: RunContext,
  isSelected: IsSelected,
  request: CallRequest<'parent-role'>,
): Promise<ParentRole> {
  const { life, instant, child, key, selection } = request
  const id = isKeyedId(request.id) ? await currentIdOf(context, request) : request.id
  const { record, runs } = await readStoredRuns(context.store, id)
  // A later task with the same key is another job.
  const isLatest = isKeyedId(id) || !runs.some(({ run }) => run.instant > instant && hasRun(run))
  // Concurrent generations of a parent share their children, so a later generation counts too.
  const found = runs.find(each => each.life >= life && each.run.instant === instant)
  if (found === undefined) return { ...NO_ROLE, isLatest }
  const { run, end } = found
  const why = disownmentOf(run, end, { id: child, key })
  // The child's completion would resume its failed parent, which that task's own parent may no longer want.
  const above =
    why === undefined && end === 'failed' && record !== undefined
      ? await askParent(context, record, selection)
      : NO_ROLE
  if (above.disownment !== null || !above.isLatest) return above
  const runId = runIdOf(id, found.life, record?.firstLife ?? true, instant)
  const role = { disownment: why === undefined ? null : { why, run: runId }, isLatest, isCovered: false }
  if (selection === undefined || record === undefined) return role
  if (selection.action === 'retry' && why === undefined) {
    if (failedGroupOf(run.steps, key) === undefined || record.definition.policy.guarantee === 'at-most-once')
      return role
    // The operation may have retried the parent already.
    if (run.state === 'queued' || run.state === 'running') return { ...role, isCovered: true }
    if (end !== 'failed') return role
  }
  return { ...role, isCovered: await isSelected(selection, record) }
}

/** A dead parent moves to another ID when a new task takes its key. */
async function currentIdOf(
  { store }: RunContext,
  { id, life, instant }: CallRequest<'parent-role'>,
): Promise<string> {
  const [range, prefix] = [store.rangeOf(id), `${movedIdPrefix(id, instant)}${life}-`]
  const [moved] = (await store.page({ range, id: prefix }, 1, range)).records
  return moved?.id.startsWith(prefix) === true ? moved.id : id
}

/** False for an occurrence that was skipped or missed. Such an occurrence does not supersede a failure. */
export function hasRun({ state }: { readonly state: string }): boolean {
  return state !== 'skipped' && state !== 'missed'
}

/** Throws CONFLICT if the workflow no longer wants its child. `subject` names the child's run or task. */
export function checkParentAllowsRetry(subject: string, { disownment }: ParentRole): void {
  if (disownment !== null)
    throw new CarillonError(
      'CONFLICT',
      `Cannot retry ${subject}, because it is a child task, and its workflow ${disownment.run} ${DISOWNMENT_TEXT[disownment.why]}.`,
    )
}

/** Throws CONFLICT if a retry of the run would repeat work that a relative does. */
export function checkRetryWithRelatives(
  { definition }: LiveRecord,
  run: Pick<RunView, 'id' | 'error'>,
  role: ParentRole,
): void {
  checkParentAllowsRetry(`run ${run.id}`, role)
  if (definition.policy.on !== undefined && hostReportOf(run) !== undefined)
    throw new CarillonError(
      'CONFLICT',
      `Cannot retry run ${run.id}, because each host has its own task. Retry the task of a failed host, which the run lists. To run on all hosts again, trigger or schedule the task.`,
    )
}

/**
 * Whether a bulk operation leaves out a task that matches its filter, because the operation acts on a relative instead.
 * `run` is the failure that the filter has matched. Returns a promise only for a child task.
 */
export function isLeftToRelative(
  context: RunContext,
  selection: Selection,
  record: LiveRecord,
  run: RunView | undefined,
): boolean | Promise<boolean> {
  const { action, filter } = selection
  const { extras, policy } = record.definition
  // A rollback must run whatever happens to the remaining workflows. An operator can still discard one that is dead.
  if (extras?.cleansUp !== undefined) return run === undefined && (action === 'cancel' || action === 'pause')
  if (action === 'retry' && policy.on !== undefined && run !== undefined && hostReportOf(run) !== undefined)
    // The hosts' tasks have the same handler and tenant as their run.
    return [filter.tag, filter.failure, filter.where, filter.text].every(field => field === undefined)
  if (action === 'retry' && isAttachedChild(record))
    return askParent(context, record, selection).then(
      ({ disownment, isCovered, isLatest }) =>
        !isLatest || isCovered || (disownment !== null && disownment.why !== 'rolled-back'),
    )
  // A parent that outlived its cancelled child would continue, for example by starting the child again.
  if (action === 'cancel' && parentStepOf(record) !== undefined)
    return askParent(context, record, selection).then(
      ({ disownment, isCovered }) => isCovered || disownment?.why === 'cancelled',
    )
  return false
}
