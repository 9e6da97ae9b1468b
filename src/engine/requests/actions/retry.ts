/** Decides what a manual retry does to a task, and does it. A dry run makes the same decision. */

import { CarillonError } from '../../../errors.ts'
import { withCorrectedPayload } from '../../../model/task/failures/corrected-payload.ts'
import { parseRunId, runIdOf } from '../../../model/task/ids/ids.ts'
import { isFailed, isRunEnd } from '../../../model/task/states.ts'
import { mismatchBeingRechecked, replayMismatchOf } from '../../../model/task/steps/notes.ts'
import {
  hasProgress,
  planStepRetry,
  previewStepRetry,
  recheckHeldRun,
  type StepRetryOptions,
} from '../../../model/task/steps/retry.ts'
import { deadRunOf, retryManually, retryNow } from '../../../model/task/transitions.ts'
import type { CallResponses } from '../../../model/wire/calls.ts'
import { hasFailedInIsolation } from '../../runs/crashes/crash-marks.ts'
import type { LiveRecord, LiveRun } from '../../runs/live-run.ts'
import { openRunView } from '../../runs/views.ts'
import { type CommandParts, journal } from './command-parts.ts'
import { resume } from './pause.ts'
import { checkRetryWithRelatives, type ParentRole } from './relatives.ts'

type DecisionParts = Pick<CommandParts, 'lifecycle'>

export interface RetryRequest extends StepRetryOptions {
  /** A task ID or a run ID. */
  readonly id: string
}

interface Decision {
  readonly run: LiveRun
  /**
   * - `resume`: The failed run gets a new set of attempts.
   * - `recheck`: The blocked workflow is replayed now.
   * - `hurry`: The run skips the rest of its backoff.
   * - `recreate`: The task gets a new run with the new payload, and therefore a new idempotency key.
   */
  readonly kind: 'resume' | 'recheck' | 'hurry' | 'recreate'
}

export function retry(
  parts: CommandParts,
  request: RetryRequest,
  record: LiveRecord,
  role: ParentRole,
): object {
  const { lifecycle, store } = parts
  const { run, kind } = decide(parts, request, record, record.runs, role)
  if (kind === 'recreate') return recreate(parts, run, request.payload as string)
  const answer = { id: record.id, run: lifecycle.runId(run) }
  if (kind === 'hurry') {
    retryNow(run, parts.now())
    journal(parts, record, { times: true, runs: [run] }, answer)
  } else {
    const { steps } = lifecycle
    const changeSteps = planStepRetry(run, answer.run, request, steps.cleanUps.canRevokeRollback(run))
    const change = () => {
      changeSteps()
      // The task was paused automatically because the run crashed its process. The retry resumes the task.
      const wasPaused = record.paused && hasFailedInIsolation(run)
      const now = parts.now()
      const update = kind === 'recheck' ? recheckHeldRun(run, now) : retryManually(record, run, now)
      store.removeResult(record)
      if (wasPaused) resume(parts, record)
      return () => journal(parts, record, update, answer)
    }
    steps.retry(run, change, request.from !== undefined)
  }
  lifecycle.settle(record)
  return answer
}

/** Changes nothing. `revived` is a failed run that has left the record. */
export function planRetry(
  parts: DecisionParts,
  request: RetryRequest,
  record: LiveRecord,
  role: ParentRole,
  revived: LiveRun | undefined,
): CallResponses['retry-plan'] {
  const { lifecycle } = parts
  const runs =
    revived === undefined ? record.runs : [...record.runs, revived].sort((a, b) => a.instant - b.instant)
  const { run, kind } = decide(parts, request, record, runs, role)
  const id = lifecycle.runId(run)
  const revokesRollback = lifecycle.steps.cleanUps.canRevokeRollback(run)
  const { kept, again } = previewStepRetry(run, id, kind === 'recreate' ? {} : request, revokesRollback)
  return kind === 'recreate' ? { run: id, kept: [], again: [...kept, ...again] } : { run: id, kept, again }
}

/** Throws if the retry is not allowed. */
function decide(
  { lifecycle }: DecisionParts,
  request: RetryRequest,
  record: LiveRecord,
  runs: readonly LiveRun[],
  role: ParentRole,
): Decision {
  const { payload, from } = request
  const run = findRun(request, record, runs)
  const id = lifecycle.runId(run)
  const reject = (why: string): CarillonError =>
    new CarillonError('CONFLICT', `Cannot retry run ${id}${why}.`)
  const isBlocked = replayMismatchOf(run) !== undefined
  const isAtMostOnce = record.definition.policy.guarantee === 'at-most-once'
  if (mismatchBeingRechecked(run) !== undefined)
    throw reject(
      ' now, because Carillon is checking whether the handler matches its stored steps. Try again in a few seconds',
    )
  if (payload !== undefined && record.definition.recurring)
    throw reject(
      ' with a new payload, because all runs of a recurring task share the payload. Schedule a separate task instead',
    )
  if (run.state === 'retrying' && !isBlocked && payload === undefined && from === undefined)
    return { run, kind: 'hurry' }
  if (!isFailed(run) && !isBlocked)
    throw reject(
      `, because it is ${run.state}${isRunEnd(run.state) ? '' : ' and has not failed permanently'}`,
    )
  const resumesSteps = from !== undefined || (!isAtMostOnce && hasProgress(run.steps))
  if (payload !== undefined && !isBlocked && deadRunOf(record) !== run)
    throw reject(' with a new payload, because its task has a later run')
  if (payload !== undefined && !isBlocked && !resumesSteps) {
    checkRetryWithRelatives(record, { id }, role)
    lifecycle.steps.checkMessagesAreMovable(record.id, [run])
    return { run, kind: 'recreate' }
  }
  if (isAtMostOnce && (!isBlocked || from !== undefined))
    throw reject(', because it is at-most-once. Schedule a new task instead')
  if (!isBlocked) checkRetryWithRelatives(record, openRunView(record, run, undefined), role)
  return { run, kind: isBlocked ? 'recheck' : 'resume' }
}

function findRun({ id, payload }: RetryRequest, record: LiveRecord, runs: readonly LiveRun[]): LiveRun {
  const instant = parseRunId(id)?.instant
  const run =
    instant === undefined
      ? (runs.findLast(each => each.state === 'retrying' && record.isOpen(each) && each === runs.at(-1)) ??
        runs.findLast(each => isFailed(each) || replayMismatchOf(each) !== undefined) ??
        runs.findLast(each => each.state === 'retrying'))
      : runs.find(each => each.instant === instant)
  if (run !== undefined) return run
  const hint = record.definition.recurring
    ? ' among its recent runs. To retry an older run, pass its run id'
    : ''
  throw new CarillonError(
    payload === undefined ? 'NOT_FOUND' : 'CONFLICT',
    `Task "${record.id}" has no failed run ${instant === undefined ? `to retry${hint}` : `${id} to retry`}.`,
  )
}

/** Creates the task's next generation, which differs only in its payload. The run's unread messages move to the new run. */
function recreate(parts: CommandParts, run: LiveRun, payload: string): object {
  const { lifecycle, creator, request, now } = parts
  const { id, definition } = run.record
  const messages = lifecycle.steps.movableMessagesOf([run])
  let answer!: object
  lifecycle.context.commitLog().atomically(run.record, () => {
    creator.create(withCorrectedPayload(definition, payload, Math.floor(now()), request), undefined, {
      prepare: record => {
        lifecycle.steps.transferMessages(record, messages)
        answer = { id, run: runIdOf(id, record.life, record.firstLife, record.definition.at) }
        journal(parts, record, {}, answer)
      },
    })
  })
  return answer
}
