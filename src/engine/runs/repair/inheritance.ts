/**
 * When both sides of a partition create the same task, one version supersedes the other. This file carries user
 * actions, such as a message or a trigger, over to the surviving version (model/task/inheritance.ts). Applying an action
 * twice has no further effect.
 */

import { isCarillonError } from '../../../errors.ts'
import { embeddedDefinition, haveSameRequestId } from '../../../model/task/inheritance.ts'
import { NEVER, TaskRecord } from '../../../model/task/record.ts'
import { nameOfKey } from '../../../model/task/steps/keys.ts'
import type { InheritanceNotice } from '../../../model/task/steps/notices.ts'
import { distinctGeneration } from '../../../model/task/strict-precedence.ts'
import { addManualRun, isTaskFinished } from '../../../model/task/transitions.ts'
import type { EndedRun } from '../../store/history/ended-run.ts'
import type { FeatureLifecycle } from '../lifecycle/feature-lifecycle.ts'
import type { RunContext } from '../lifecycle/host.ts'
import { type LiveRecord, LiveRun } from '../live-run.ts'

export interface InheritanceParts extends Pick<RunContext, 'store' | 'now' | 'hlc'> {
  readonly lifecycle: FeatureLifecycle
  /** Adds a message to the run that receives the task's messages, and returns that run. */
  readonly send: (record: LiveRecord, name: string, json: string, number: string) => LiveRun
}

export function applyInheritedAction(
  parts: InheritanceParts,
  record: LiveRecord,
  { inheritance }: InheritanceNotice,
): void {
  const { lifecycle } = parts
  if (isTaskFinished(record) && inheritance.kind !== 'trigger') return
  switch (inheritance.kind) {
    case 'check':
      return
    case 'cancel':
    case 'pause':
    case 'skips':
      return lifecycle.actions.reportedByOlderRelease(record, inheritance)
    case 'trigger': {
      const { instant } = inheritance
      if (record.findRun(instant) !== undefined || instant === record.next) return
      return lifecycle.writer.journal(record, addManualRun(record, new LiveRun(record, instant, true)))
    }
    case 'message':
      return addMessage(parts, record, inheritance.key, inheritance.json)
  }
}

/**
 * Creates a finished task again, without a scheduled run, so that it can inherit a triggered run. `ended`: the task's finished runs,
 * newest first. Returns undefined if the task was cancelled, has had a successor, or has already executed the run.
 */
export function reopenFinishedTask(
  { store, hlc }: InheritanceParts,
  notice: InheritanceNotice,
  ended: readonly EndedRun[],
): LiveRecord | undefined {
  const { parent, inheritance } = notice
  const definition = embeddedDefinition(notice)
  if (definition === undefined || inheritance.kind !== 'trigger') return undefined
  const [last] = ended
  if (
    last === undefined ||
    last.run.state === 'cancelled' ||
    store.lastGenerationOf(parent.task) !== last.life
  )
    return undefined
  if (
    last.life < parent.life ||
    (last.life > parent.life && !(last.task && haveSameRequestId(last.task.definition, definition)))
  )
    return undefined
  if (ended.some(({ run }) => run.instant === inheritance.instant)) return undefined
  const life = distinctGeneration(last.life + 1, definition)
  // Copy `firstLife`, so that the triggered run keeps the ID that its caller received.
  const record = new TaskRecord<LiveRun>(parent.task, last.range, life, last.firstLife, definition)
  // Use revision 2, because the stored form of a one-off task's first revision omits `next`.
  record.rev = 2
  record.next = NEVER
  record.hlc = hlc()
  record.actor = store.actorOf(record)
  store.created(record)
  store.removeResult(record)
  return record
}

function addMessage(
  { lifecycle, send }: InheritanceParts,
  record: LiveRecord,
  key: string,
  json: string,
): void {
  if (record.runs.some(({ steps }) => steps?.get('message', key) !== undefined)) return
  const name = nameOfKey(key)
  try {
    lifecycle.writer.writeIncomingEntries(send(record, name, json, key.slice(name.length + 1)))
  } catch (error) {
    // No run can receive the message, and no caller is left to notify.
    if (!isCarillonError(error, 'NOT_FOUND') && !isCarillonError(error, 'TOO_MANY')) throw error
  }
}
