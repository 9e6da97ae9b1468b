/**
 * Checks the sagas of the decision workload, which can complete while they are cancelled or fail elsewhere.
 *
 * - A run that was rolled back never counts as completed.
 * - After the rollback has begun, a cut-off node executes at most one further step, unless both sides decide.
 * - A run that did not complete has compensated every step, unless a crash lost the step's unconfirmed result.
 * - No child task outlives its parent.
 *
 * Two known bugs of meshes in which both sides decide (docs/reference/known-bugs.md) are counted instead of reported.
 */

import { FINAL_TASK_STATES } from '../../../src/model/task/states.ts'
import type { Checkout } from '../decisions/decision-history.ts'
import type { MeshHistory } from '../history.ts'
import type { MeshPlan } from '../planner.ts'
import { lastProgressAt, type StepEvent, type WorkflowInvocation } from '../steps/step-history.ts'
import type { MeshChecker } from './checker.ts'
import { describeCalls, scopeOfCalls } from './decisions.ts'
import { mayHaveLostStepResult } from './duplicate-causes.ts'
import { failureKindOf, invocationLines, UNFINISHED_MESSAGE } from './steps.ts'
import { hadFault, mayBothSidesHaveDecided, scopesOfInvocations, type TaskScope } from './task-faults.ts'
import { hasPoisonRun, mayBeDelayedByClockReset } from './task-log.ts'

export const rollbackChecker: MeshChecker = {
  name: 'rollbacks',
  check(history, plan, fail) {
    for (const checkout of history.tasks?.decisions?.checkouts ?? []) {
      const entries = history.tasks?.steps?.invocationsWithChildren(checkout.id) ?? []
      const log = logOf(history, plan, checkout, entries)
      // A delayed saga can resume after its outcome was read, while the final reads wait for a child.
      const progressAt = lastProgressAt(entries.filter(({ at }) => at <= (checkout.readAt ?? at)))
      const mustBeOver =
        !mayBeDelayedByClockReset(history, [log.scope, ...scopesOfInvocations(entries)], progressAt) &&
        !hasPoisonRun(history, checkout)
      history.count(`checkouts ${checkout.end?.state ?? 'without a result'}`)
      const answeredAt = checkout.calls[0]?.replies.map(({ at }) => at) ?? []
      const hasReturned = entries.some(
        ({ taskId, notes }) => taskId === checkout.id && notes.some(({ kind }) => kind === 'returns'),
      )
      const hasCompletedCopy = hasReturned && wasCreatedOnBothSides(log, answeredAt, entries)
      const violation =
        findStepsAfterRollback(log) ??
        (hasCompletedCopy ? undefined : findCompletionAfterRollback(log)) ??
        (mustBeOver ? findUnfinishedTask(log) : undefined) ??
        (mustBeOver && !hasCompletedCopy ? findUncompensatedStep(log) : undefined)
      if (violation !== undefined)
        fail(describeCalls(history, checkout, violation, invocationLines(entries)), failureKindOf(violation))
    }
  },
}

/**
 * Whether two deciding sides may each have created the saga. It is a known bug that a rollback of one copy does not
 * undo a copy that has completed. `answeredAt` has the time of each response to the creation and its retries.
 */
function wasCreatedOnBothSides(
  { history, hadTwoSides }: CheckoutLog,
  answeredAt: readonly number[],
  entries: readonly WorkflowInvocation[],
): boolean {
  const [first] = entries
  if (first === undefined || first.isStrict) return false
  const startsOver = entries.some(
    ({ taskId, node, attempt, notes }) =>
      taskId === first.taskId && node !== first.node && attempt === 1 && notes[0]?.kind !== 'given',
  )
  if (!startsOver || !answeredAt.slice(1).some(hadTwoSides)) return false
  history.count('known bug: one of two copies of a saga completes')
  return true
}

interface CheckoutLog extends Checkout {
  readonly history: MeshHistory
  readonly scope: TaskScope
  /** The handler's events, without those of compensations. */
  readonly notes: ReadonlyArray<StepEvent & { readonly node: number }>
  readonly undos: readonly StepEvent[]
  /** When the first compensation began, or Infinity. */
  readonly rolledBackAt: number
  /** Whether both sides of a partition may have advanced the saga at this time. */
  readonly hadTwoSides: (at: number) => boolean
}

function logOf(
  history: MeshHistory,
  plan: MeshPlan,
  checkout: Checkout,
  entries: readonly WorkflowInvocation[],
): CheckoutLog {
  const all = entries.flatMap(({ node, notes }) => notes.map(note => ({ ...note, node })))
  const undos = all.filter(({ key }) => key.startsWith('undo '))
  const scope = scopeOfCalls(checkout, entries)
  return {
    ...checkout,
    history,
    scope,
    notes: all.filter(note => !undos.includes(note)),
    undos,
    rolledBackAt: Math.min(...undos.map(({ at }) => at)),
    hadTwoSides: at =>
      checkout.guarantee === 'at-least-once' && mayBothSidesHaveDecided(history, plan, scope, at, at),
  }
}

function findCompletionAfterRollback(log: CheckoutLog): string | undefined {
  const { history, end, calls, notes, undos, hadTwoSides } = log
  if (end?.state !== 'completed' || undos.length === 0) return undefined
  const cancelledAt = calls.find(({ method }) => method === 'cancel')?.sentAt ?? 0
  const hasFailed = notes.some(({ kind }) => kind === 'throws')
  const didCancelKnowStep = notes.some(
    ({ kind, at }) => kind === 'given' && at < cancelledAt && !hadTwoSides(at),
  )
  if (!notes.some(({ at }) => hadTwoSides(at)) || (didCancelKnowStep && !hasFailed))
    return 'is completed, although it was rolled back'
  history.count('known bug: a rolled-back workflow counts as completed')
  return undefined
}

function findStepsAfterRollback({
  history,
  scope,
  notes,
  rolledBackAt,
  hadTwoSides,
}: CheckoutLog): string | undefined {
  const late = notes.filter(({ kind, at }) => kind === 'begins' && at > rolledBackAt && !hadTwoSides(at))
  for (const [node, steps] of Map.groupBy(late, step => step.node)) {
    const keys = [...new Set(steps.map(({ key }) => key))]
    if (keys.length > (hadFault(history, scope, rolledBackAt, rolledBackAt) ? 1 : 0))
      return `n${node} executes ${keys.join(' and ')} after a compensation`
  }
  return undefined
}

function findUnfinishedTask({ calls, notes, end, children }: CheckoutLog): string | undefined {
  const isCreated = calls[0]?.replies.some(({ error }) => error === undefined)
  // A task that is cancelled before it starts has no run.
  const mayHaveNoRun = calls.length > 1 && !notes.some(({ kind }) => kind === 'given')
  if (end === undefined && isCreated && !mayHaveNoRun) return UNFINISHED_MESSAGE
  const orphan = children.find(({ state }) => !FINAL_TASK_STATES.includes(state))
  return orphan && `is ${end?.state}, but its child ${orphan.id} is still ${orphan.state}`
}

function findUncompensatedStep({ history, scope, end, notes, undos }: CheckoutLog): string | undefined {
  if (end?.state === 'completed') return undefined
  const mayHaveLostResult = ({ node, at }: CheckoutLog['notes'][number]): boolean =>
    mayHaveLostStepResult(history, scope, { node, since: at, endedAt: at })
  const step = notes.find(
    note =>
      (note.kind === 'given' || (note.kind === 'ends' && !mayHaveLostResult(note))) &&
      !undos.some(undo => undo.kind === 'ends' && undo.key === `undo ${note.key}`),
  )
  return step && `is ${end?.state}, but has not compensated ${step.key}`
}
