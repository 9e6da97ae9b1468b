/**
 * Checks the sagas of the decision workload, which can complete while they are cancelled or fail elsewhere.
 *
 * - A run that was rolled back never counts as completed. If both sides decide, that is a known bug, which is counted.
 * - After the rollback has begun, a cut-off node executes at most one further step, unless both sides decide.
 * - A run that did not complete has compensated every step, unless a crash lost the step's unconfirmed result.
 * - No child task outlives its parent.
 */

import { FINAL_TASK_STATES } from '../../../src/model/task/states.ts'
import type { Checkout } from '../decisions/decision-history.ts'
import type { MeshHistory } from '../history.ts'
import type { MeshPlan } from '../planner.ts'
import { lastProgressAt, type WorkflowInvocation } from '../steps/step-history.ts'
import type { MeshChecker } from './checker.ts'
import { describeCalls } from './decisions.ts'
import { hadAnyFault, mayBothSidesHaveDecided } from './fault-queries.ts'
import { failureKindOf, invocationLines, UNFINISHED_MESSAGE } from './steps.ts'
import { hasPoisonRun, mayBeDelayedByClockReset } from './task-log.ts'

export const rollbackChecker: MeshChecker = {
  name: 'rollbacks',
  check(history, plan, fail) {
    for (const checkout of history.tasks?.decisions?.checkouts ?? []) {
      const entries = history.tasks?.steps?.invocationsWithChildren(checkout.id) ?? []
      const [violation] = violationsOf(history, plan, checkout, entries)
      if (violation !== undefined)
        fail(describeCalls(history, checkout, violation, invocationLines(entries)), failureKindOf(violation))
    }
  },
}

function* violationsOf(
  history: MeshHistory,
  plan: MeshPlan,
  checkout: Checkout,
  entries: readonly WorkflowInvocation[],
): Iterable<string> {
  const { calls, end, children, guarantee } = checkout
  const notes = entries.flatMap(({ node, notes }) => notes.map(note => ({ ...note, node })))
  const begun = notes.filter(({ kind }) => kind === 'begins')
  const rolledBackAt = Math.min(...begun.filter(({ key }) => key.startsWith('undo ')).map(({ at }) => at))
  const hadTwoSides = (until: number): boolean => guarantee === 'at-least-once' && mayBothSidesHaveDecided(history, plan, rolledBackAt, until)
  history.count(`checkouts ${end?.state ?? 'without a result'}`)
  if (end?.state === 'completed' && Number.isFinite(rolledBackAt)) {
    if (hadTwoSides(rolledBackAt)) history.count('known bug: a completion beats a rollback')
    else yield 'is completed, although it was rolled back'
  }

  const late = begun.filter(({ at, key }) => at > rolledBackAt && !key.startsWith('undo '))
  for (const [node, steps] of Map.groupBy(late, step => step.node)) {
    const lastAt = Math.max(...steps.map(({ at }) => at))
    if (hadTwoSides(lastAt)) continue
    const keys = [...new Set(steps.map(({ key }) => key))]
    if (keys.length > (hadAnyFault(history, rolledBackAt, rolledBackAt) ? 1 : 0))
      yield `n${node} executes ${keys.join(' and ')} after a compensation`
  }

  if (mayBeDelayedByClockReset(history, lastProgressAt(entries)) || hasPoisonRun(history, checkout)) return
  const isCreated = calls[0]?.replies.some(({ error }) => error === undefined)
  // A task that is cancelled before it starts has no run.
  const mayHaveNoRun = calls.length > 1 && !notes.some(({ kind }) => kind === 'given')
  if (end === undefined && isCreated && !mayHaveNoRun) yield UNFINISHED_MESSAGE
  const losses = [...history.ends, ...(history.tasks?.workerLosses ?? [])].filter(({ at }) => at < history.endedAt)
  const mayHaveLostResult = losses.some(({ at }) => at >= (entries[0]?.at ?? 0))
  const done = notes.filter(({ kind, key }) => kind === (mayHaveLostResult ? 'given' : 'ends') && !key.startsWith('undo '))
  for (const { key } of end?.state === 'completed' ? [] : done)
    if (!notes.some(note => note.kind === 'ends' && note.key === `undo ${key}`))
      yield `is ${end?.state}, but has not compensated ${key}`
  for (const { id, state } of children)
    if (!FINAL_TASK_STATES.includes(state)) yield `is ${end?.state}, but its child ${id} is still ${state}`
}
