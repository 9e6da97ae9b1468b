/** Explains a run that has not ended: where it is running, or what it is waiting for. */

import { iso } from '../../../lib/text.ts'
import { heldAdvice } from '../../../model/task/held.ts'
import { runIdOf } from '../../../model/task/ids.ts'
import { describeReplayMismatch, replayMismatchOf } from '../../../model/task/steps/notes.ts'
import { isPostponed, type LiveRun } from '../../runs/live-run.ts'
import { isBlockedByOverlap } from '../../runs/occurrences.ts'
import { isHeldByCrashes } from '../../runs/poison-schedules.ts'
import { calendarsOfRun, quietHoursReason } from '../../runs/quiet-hours.ts'
import type { TaskStore } from '../../store/task-store.ts'
import {
  attemptLocationText,
  createFinding,
  type Finding,
  type OccurrenceFacts,
  pausedText,
} from './finding.ts'

interface OpenRunParts {
  readonly store: Pick<TaskStore<LiveRun>, 'node'>
  /** Describes the limit that blocks runs of this handler and tenant, if there is one. */
  readonly waitsFor: (name: string, tenant: string | undefined) => string | undefined
}

export function explainOpenRun(
  run: LiveRun,
  { at, now, exceptions, record, nameOf, noWorkerReason }: OccurrenceFacts,
  { store, waitsFor }: OpenRunParts,
): Finding {
  if (run.state === 'running') {
    const by = run.by && { node: run.by.node || (store.node ?? ''), worker: run.by.worker }
    return createFinding(
      'running',
      'running',
      `Attempt ${run.attempt} has been running${by === undefined ? '' : ` on ${attemptLocationText(by, nameOf)}`} since ${iso(run.startedAt || at)}.`,
    )
  }
  const calendars = run.state === 'waiting' || record?.paused === true ? undefined : calendarsOfRun(run)
  const isRetry = run.state === 'retrying' && !isPostponed(run)
  const quiet =
    calendars &&
    quietHoursReason(exceptions, calendars, Math.floor(isRetry ? Math.max(now, run.retryAt) : now))
  if (quiet !== undefined) return { verdict: 'waiting', reasons: [quiet] }
  if (isRetry)
    return createFinding(
      'waiting',
      'retry',
      `Attempt ${run.attempt} failed. The next attempt starts at ${iso(run.retryAt)}.`,
    )
  const hold = replayMismatchOf(run)
  if (hold !== undefined) {
    const id = runIdOf(run.record.id, run.record.life, run.record.firstLife, run.instant)
    return createFinding(
      'waiting',
      'held',
      `Since ${iso(hold.since)}, the run has been blocked ${describeReplayMismatch(hold)}. To resume the run, ${heldAdvice(id)}.`,
    )
  }
  if (run.state === 'waiting')
    return createFinding(
      'waiting',
      'steps',
      'The workflow is sleeping, or waiting for a message or for child tasks.',
    )
  if (record?.paused === true)
    return createFinding(
      'waiting',
      'paused',
      `${pausedText(record)}. The run waits until the task is resumed.`,
    )
  const { name } = run
  const noWorker = noWorkerReason(name)
  if (noWorker !== undefined) return { verdict: 'waiting', reasons: [noWorker] }
  if (isBlockedByOverlap(run))
    return createFinding(
      'waiting',
      'overlap',
      `The previous run has not finished, and the overlap policy is "${run.record.definition.policy.overlap}".`,
    )
  if (run.precaution === 'alone' || isHeldByCrashes(run))
    return createFinding(
      'waiting',
      'quarantine',
      'Repeated crashes interrupted a run of this task. After a minute without a crash, such runs restart one at a time, to find out which run caused the crashes.',
    )
  const limit = waitsFor(run.record.definition.name, run.tenant)
  if (limit !== undefined) return createFinding('waiting', 'limit', `The run is due and ${limit}.`)
  return createFinding(
    'waiting',
    'busy',
    `The run is due and is waiting for a free worker with the handler "${name}".`,
  )
}
