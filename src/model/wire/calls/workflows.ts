/** The calls with which workers and other nodes ask a task's owner about steps, children and follow-ups. */

import type { FamilyState } from '../../task/steps/family.ts'
import type { Disownment } from '../../task/steps/relatives.ts'
import type { TimedOutVerdict } from '../../task/steps/timed-out.ts'
import type { Selection } from '../bulk.ts'
import { answer, defineTaskQuery } from './definition.ts'
import { check, isBoolean, isCount, isList, isNumber, isObject, isString, optional } from './fields.ts'

/** The most ids in one `outbox` call. */
export const OUTBOX_IDS_MAX = 1000
const areOutboxIds = check<readonly string[]>(
  value => isList(value) && value.length <= OUTBOX_IDS_MAX && value.every(isString),
)
const isReportedStep = check<'first-step' | 'later-step'>(
  value => value === 'first-step' || value === 'later-step',
)
const isRunOfGeneration = check<{ readonly life: number; readonly instant: number }>(
  value => isObject<Record<string, unknown>>(value) && isNumber(value.life) && isNumber(value.instant),
)
export const isSelection = check<Selection>(
  value => isObject<Selection>(value) && isObject(value.filter) && value.cutoff !== null,
)

export const WORKFLOW_CALLS = {
  /**
   * Returns a run's incoming step entries, such as messages, in base64 (steps.ts), if there are more than `known`. The
   * caller runs the handler but does not own the task.
   */
  news: defineTaskQuery({ known: isCount }, answer<{ news: string | null }>()),
  /**
   * Asks the task's owner for the committed state of an at-most-once or exactly-once attempt that is still running on a
   * former owner. `news` holds the run's incoming messages and child outcomes. The state is `pending` until the owner
   * has applied change `n` of `actor` and processed everything that the attempt reported.
   */
  attempt: defineTaskQuery(
    { fence: isCount, actor: isString, n: isCount },
    answer<{ state: 'pending' | 'running' | 'cancelled' | 'over'; news: string | null }>(),
  ),
  /**
   * Sends the owner all steps (base64) of a run whose rollback may miss some of them. `cleanUp` is the task that undoes
   * them. The call is idempotent, and the caller repeats it until `isDone`.
   *
   * - `isRolledBack` is false if the sender does not know how the run has ended.
   * - `formerOwner` is set if the run's attempt has continued on the sender. It tells which step the attempt began with.
   * - `endedAttempt` is the number of a cancelled attempt that has ended on the sender.
   * - `successor` is the run that has replaced this one, if both sides of a partition have created the task.
   * - `isLeaving` asks the owner to store the report if it cannot be handled yet.
   */
  'step-report': defineTaskQuery(
    {
      steps: isString,
      cleanUp: isString,
      retryRound: isCount,
      isRolledBack: isBoolean,
      formerOwner: optional(isReportedStep),
      endedAttempt: optional(isCount),
      successor: optional(isRunOfGeneration),
      isLeaving: optional(isBoolean),
    },
    answer<{ isDone: boolean }>(),
  ),
  /**
   * A worker reports a step with `undo` that has completed after a timeout. `steps` has the result and the run's `begin`
   * entry. `token` identifies the report, so that a repetition gets the same verdict.
   */
  'timed-out-step': defineTaskQuery(
    {
      life: isNumber,
      firstLife: isBoolean,
      instant: isNumber,
      name: isString,
      strict: isBoolean,
      steps: isString,
      token: isCount,
      isOnce: isBoolean,
    },
    answer<{ verdict: TimedOutVerdict }>(),
  ),
  /** Asks whether a run still needs the task `child`, which it started under `key`. */
  'parent-state': defineTaskQuery(
    { life: isNumber, instant: isNumber, child: isString, key: isString, isAttached: isBoolean },
    answer<{ state: FamilyState }>(),
  ),
  /**
   * Asks what a run means for an operator's action on its child (engine/requests/actions/relatives.ts). `isLatest` is
   * false if the parent task has had a later run. `isCovered` is true if the bulk operation with this `selection` acts on the child through its parent.
   */
  'parent-role': defineTaskQuery(
    {
      life: isNumber,
      instant: isNumber,
      child: isString,
      key: isString,
      selection: optional(isSelection),
    },
    answer<{ disownment: { why: Disownment; run: string } | null; isLatest: boolean; isCovered: boolean }>(),
  ),
  /** Asks whether a child task has ended. If `id` is a request to retry a child, `again` is that child. */
  'child-state': defineTaskQuery(
    { again: optional(isString), key: isString },
    answer<{ state: FamilyState }>(),
  ),
  /**
   * Returns those of `ids` that the outbox of `id`'s range may still deliver. The ids name at-most-once or exactly-once
   * tasks that handlers have scheduled.
   */
  outbox: defineTaskQuery({ ids: areOutboxIds }, answer<{ ids: readonly string[] }>()),
}
