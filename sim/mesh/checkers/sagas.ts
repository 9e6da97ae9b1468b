/**
 * Checks the guarantees about cancellation and failed child tasks in docs/guides/{sagas,dead-letters}.md.
 *
 * A cancelled `trip` never reaches its `ship` step. Its bookings are compensated in reverse order after its `finally`
 * block, and nothing is booked afterwards. A `batch` receives each child's own result and finishes. A retried child
 * does not repeat its completed step.
 *
 * Exceptions must be explained by a fault, as in steps.ts. A step is not compensated if its worker or its owner
 * crashes before its result is stored. A step is compensated late if a partition hides its result.
 */

import { rangeOf } from '../../../src/lib/hash.ts'
import { RANGES } from '../engine-node.ts'
import type { MeshHistory } from '../history.ts'
import { itemKey } from '../steps/sagas.ts'
import type { BatchSaga, SagaTask, StepEvent, TripSaga, WorkflowInvocation } from '../steps/step-history.ts'
import type { MeshChecker } from './checker.ts'
import { explainSplitBrain, mayHaveLostStepResult, ownersOf } from './duplicate-causes.ts'
import { failureKindOf, formatStepTimeline, UNFINISHED_MESSAGE } from './steps.ts'
import { scopesOfInvocations } from './task-faults.ts'
import { mayBeDelayedByClockReset } from './task-log.ts'

export const sagasChecker: MeshChecker = {
  name: 'sagas',
  check(history, _, fail) {
    const { steps: stepHistory, pastRuns = [] } = history.tasks ?? {}
    for (const task of stepHistory?.sagas ?? []) {
      const { story, saga } = task
      const entries = stepHistory?.invocationsWithChildren(story.id) ?? []
      if (stepHistory === undefined || entries.length === 0) continue
      const failedByCrashes = pastRuns.some(
        ({ task: id, error }) => id.split('@')[0] === story.id && error?.code === 'ATTEMPT_LOST',
      )
      const log = new SagaLog(history, entries, failedByCrashes)
      const why = saga.kind === 'trip' ? checkTripSaga(log, task, saga) : checkBatchSaga(log, task, saga)
      if (why !== undefined)
        fail(
          `${story.id} ${why}\n      ${JSON.stringify(saga)}\n${formatStepTimeline(history, stepHistory, story)}`,
          failureKindOf(why),
        )
    }
  },
}

/** The handler invocations of a saga and its child tasks. */
class SagaLog {
  readonly history: MeshHistory
  readonly entries: readonly WorkflowInvocation[]
  /** Whether one of these runs failed because its attempts were lost in crashes. */
  readonly failedByCrashes: boolean

  constructor(history: MeshHistory, entries: readonly WorkflowInvocation[], failedByCrashes: boolean) {
    this.history = history
    this.entries = entries
    this.failedByCrashes = failedByCrashes
  }

  /** Returns the matching step events in chronological order. */
  notes(kind: StepEvent['kind'], key: string | RegExp): StepEvent[] {
    const fits = (each: string): boolean => (typeof key === 'string' ? each === key : key.test(each))
    return this.entries
      .flatMap(({ notes }) => notes.filter(note => note.kind === kind && fits(note.key)))
      .sort((a, b) => a.at - b.at)
  }

  /**
   * Returns the violation `what`, or undefined if the saga is at-least-once and may have had two independent owners.
   */
  unlessExplainedBySplitBrain(what: string, until: number): string | undefined {
    return this.entries[0]?.isStrict !== true && this.#mayHaveSplit(until) ? undefined : what
  }

  /**
   * Whether a partition may have hidden the step's result until the rollback had begun. The step's node may never return,
   * so no rollback can wait for it.
   */
  isLateStep(key: string, rollbackAt: number): boolean {
    return this.notes('given', key).every(({ at }) => at > rollbackAt) && this.#mayHaveSplit(rollbackAt)
  }

  #mayHaveSplit(until: number): boolean {
    const { history, entries } = this
    const { at: since } = entries[0] as WorkflowInvocation
    const nodes = entries.flatMap(({ node, taskId }) => [
      node,
      ...ownersOf(history, rangeOf(taskId, RANGES), since, until),
    ])
    const reason = explainSplitBrain(
      history,
      [...new Set(nodes)],
      since,
      until,
      entries.map(({ taskId }) => taskId),
    )
    history.count(`sagas, otherwise: ${reason ?? 'no reason'}`)
    return reason !== undefined
  }

  /** Whether a crash may have lost the result of the step that began at `since`. */
  mayHaveLostResult(done: StepEvent, since: number): boolean {
    const { history, entries } = this
    const {
      taskId: id,
      node,
      isStrict,
    } = entries.find(({ notes }) => notes.includes(done)) as WorkflowInvocation
    return mayHaveLostStepResult(
      history,
      { id, participants: [node], isStrict },
      { node, since, endedAt: done.at },
    )
  }

  mayBeDelayedByClockReset(since: number): boolean {
    return mayBeDelayedByClockReset(this.history, scopesOfInvocations(this.entries), since)
  }
}

function checkTripSaga(log: SagaLog, { story }: SagaTask, { bookings }: TripSaga): string | undefined {
  const { history } = log
  if (log.notes('begins', 'ship').length > 0) return 'has shipped'
  const cancel = story.ops.find(({ answer }) => answer?.cancelled === true)
  const cancelledAt = cancel?.ackAt ?? Number.POSITIVE_INFINITY
  if (cancel === undefined || log.mayBeDelayedByClockReset(cancelledAt) || log.failedByCrashes)
    return undefined
  history.count('sagas, cancelled')
  const [firstUndo] = log.notes('begins', /^undo /)
  const late = log.notes('begins', /^book /).find(({ at }) => firstUndo !== undefined && at > firstUndo.at)
  if (late !== undefined)
    return log.unlessExplainedBySplitBrain(`executes ${late.key} after a compensation`, late.at)
  let before = log.notes('ends', 'unlock')[0]
  for (let at = bookings.length - 1; at >= 0; at--) {
    const key = `book ${at}`
    const [done] = log.notes('ends', key).slice(-1)
    const [undone] = log.notes('ends', `undo ${key}`)
    if (done === undefined) continue
    const isGiven = log.notes('given', key).length > 0
    const since = (log.notes('begins', key).at(-1) as StepEvent).at
    if (undone === undefined && !isGiven && log.mayHaveLostResult(done, since)) continue
    if (undone === undefined) return `has not compensated ${key}`
    if (firstUndo !== undefined && firstUndo.key !== `undo ${key}` && log.isLateStep(key, firstUndo.at)) {
      history.count('sagas, late steps')
      // The first rollback has reached neither this step nor the `finally` block.
      before = undefined
      continue
    }
    if (before === undefined && at === bookings.length - 1)
      return log.unlessExplainedBySplitBrain('has not unlocked', undone.at)
    if (before !== undefined && undone.at < before.at)
      return log.unlessExplainedBySplitBrain(`has compensated ${key} before ${before.key}`, before.at)
    history.count('sagas, undone steps')
    before = undone
  }
  return undefined
}

function checkBatchSaga(
  log: SagaLog,
  { story, wasStuck }: SagaTask,
  { items, abandonMs }: BatchSaga,
): string | undefined {
  const { history, entries } = log
  const ends = entries.filter(({ taskId }) => taskId === story.id).flatMap(({ notes }) => notes)
  const returned = ends.filter(({ kind }) => kind === 'returns')
  for (const n of items.keys()) {
    const given = log.notes('given', itemKey(n))
    const values = returned.map(({ value }) => value.split(' ')[n])
    const unexpected = values.find(value => !given.some(note => note.value === value))
    if (unexpected !== undefined)
      return `got ${unexpected} for item ${n}, but no execution of that item returned it`
    // Children that were unfinished when their parent failed are cancelled, and restart from the beginning.
    const again = log.notes('begins', itemKey(n)).find(({ at }) => at > (given[0]?.at ?? at))
    const why =
      again && abandonMs === 0 && log.unlessExplainedBySplitBrain(`has executed item ${n} again`, again.at)
    if (typeof why === 'string') return why
  }
  const lastAt = Math.max(...entries.map(({ at }) => at))
  if (returned.length > 0) history.count('sagas, batches')
  if (wasStuck && history.injectedFaults.length === 0) return 'did not resume after manual retries'
  const isLate = log.mayBeDelayedByClockReset(lastAt)
  return returned.length > 0 || isLate || log.failedByCrashes ? undefined : UNFINISHED_MESSAGE
}
