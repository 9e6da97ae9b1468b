/** Explains a run that has not ended: where it is running, or what it is waiting for. */

import { iso } from '../../../lib/text.ts'
import { heldAdvice } from '../../../model/task/held.ts'
import { runIdOf } from '../../../model/task/ids.ts'
import { holdOf, holdText } from '../../../model/task/steps/notes.ts'
import type { LiveRun } from '../../runs/live-run.ts'
import { mustWait } from '../../runs/occurrences.ts'
import type { TaskStore } from '../../store/task-store.ts'
import { type Facts, type Finding, found, pausedText, whereText } from './finding.ts'

interface OpenRunParts {
  readonly store: Pick<TaskStore<LiveRun>, 'node'>
  /** Describes the limit that blocks runs of this handler and tenant, if there is one. */
  readonly waitsFor: (name: string, tenant: string | undefined) => string | undefined
}

export function explainOpenRun(
  run: LiveRun,
  { at, record, nameOf, noWorkerReason }: Facts,
  { store, waitsFor }: OpenRunParts,
): Finding {
  if (run.state === 'running') {
    const by = run.by && { node: run.by.node || (store.node ?? ''), worker: run.by.worker }
    return found(
      'running',
      'running',
      `Attempt ${run.attempt} has been running${by === undefined ? '' : ` on ${whereText(by, nameOf)}`} since ${iso(run.startedAt || at)}.`,
    )
  }
  if (run.state === 'retrying')
    return found(
      'waiting',
      'retry',
      `Attempt ${run.attempt} failed. The next attempt starts at ${iso(run.retryAt)}.`,
    )
  const hold = holdOf(run)
  if (hold !== undefined) {
    const id = runIdOf(run.record.id, run.record.life, run.record.firstLife, run.instant)
    return found(
      'waiting',
      'held',
      `Since ${iso(hold.since)}, the run has been blocked ${holdText(hold)}. To resume the run, ${heldAdvice(id)}.`,
    )
  }
  if (run.state === 'waiting')
    return found('waiting', 'steps', 'The workflow is sleeping, or waiting for a message or for child tasks.')
  if (record?.paused === true)
    return found('waiting', 'paused', `${pausedText(record)}. The run waits until the task is resumed.`)
  const { name } = run
  const noWorker = noWorkerReason(name)
  if (noWorker !== undefined) return { verdict: 'waiting', reasons: [noWorker] }
  if (mustWait(run))
    return found(
      'waiting',
      'overlap',
      `The previous run has not finished, and the overlap policy is "${run.record.definition.policy.overlap}".`,
    )
  if (run.precaution !== 'none')
    return found(
      'waiting',
      'quarantine',
      'This run may have been in flight when a process crashed. Such runs restart one at a time, to find out which run caused the crash.',
    )
  const limit = waitsFor(run.record.definition.name, run.tenant)
  if (limit !== undefined) return found('waiting', 'limit', `The run is due and ${limit}.`)
  return found(
    'waiting',
    'busy',
    `The run is due and is waiting for a free worker with the handler "${name}".`,
  )
}
