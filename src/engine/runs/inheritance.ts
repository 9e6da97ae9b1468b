/** Applies a user's change that a task inherits from a superseded generation (model/task/inheritance.ts). Applying a change twice has no further effect. */

import { isCarillonError } from '../../errors.ts'
import type { InheritanceNotice } from '../../model/task/notices.ts'
import { wasScheduledBefore } from '../../model/task/overridden.ts'
import type { Skip } from '../../model/task/schedule/schedule.ts'
import { nameOfKey } from '../../model/task/steps/keys.ts'
import { addManualRun, isOver, setPaused } from '../../model/task/transitions.ts'
import { awaitedOf } from '../../model/task/when.ts'
import { doneUpTo } from './exceptions.ts'
import type { LifecycleParts, StepLifecycle } from './lifecycle-parts.ts'
import { type LiveRecord, LiveRun } from './live-run.ts'
import { SKIPS_MAX, setSkips, withSpan } from './skips.ts'

export interface InheritanceParts extends Pick<LifecycleParts, 'store' | 'now' | 'hlc'> {
  readonly lifecycle: StepLifecycle
  /** Adds a message to the run that receives the task's messages, and returns that run. */
  readonly send: (record: LiveRecord, name: string, json: string, number: string) => LiveRun
}

export function inherit(
  parts: InheritanceParts,
  record: LiveRecord,
  { parent, inheritance }: InheritanceNotice,
): void {
  const { lifecycle, store } = parts
  if (record.life !== parent.life || (isOver(record) && inheritance.kind !== 'trigger')) return
  switch (inheritance.kind) {
    case 'cancel':
      if (inheritance.hlc !== undefined && !wasScheduledBefore(record, inheritance.hlc)) return
      return lifecycle.cancelUnwanted(record)
    case 'pause': {
      const { paused, hlc } = inheritance
      if (hlc <= (record.pausedVersion?.hlc ?? 0)) return
      return lifecycle.journal(record, setPaused(record, paused, record.next, hlc, store.actorOf(record)))
    }
    case 'skips':
      return addSkips(parts, record, inheritance.skips)
    case 'trigger': {
      const { instant } = inheritance
      if (record.findRun(instant) !== undefined || instant === record.next) return
      return lifecycle.journal(record, addManualRun(record, new LiveRun(record, instant, true)))
    }
    case 'message':
      return addMessage(parts, record, inheritance.key, inheritance.json)
  }
}

function addSkips(parts: InheritanceParts, record: LiveRecord, added: readonly Skip[]): void {
  const { schedule } = record.definition
  if (schedule.kind === 'at' || awaitedOf(schedule) !== undefined) return
  const before = schedule.skips ?? []
  const done = Math.min(doneUpTo(record), Math.max(record.lastAt, Math.floor(parts.now())))
  const skips = added
    .filter(({ to }) => to > done)
    .reduce(withSpan, before)
    .slice(-SKIPS_MAX)
  if (JSON.stringify(skips) !== JSON.stringify(before)) setSkips(parts, record, skips, done)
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
    lifecycle.writeNews(send(record, name, json, key.slice(name.length + 1)))
  } catch (error) {
    // No run can receive the message, and no caller is left to notify.
    if (!isCarillonError(error, 'NOT_FOUND') && !isCarillonError(error, 'TOO_MANY')) throw error
  }
}
