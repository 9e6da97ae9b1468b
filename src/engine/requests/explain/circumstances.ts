/** Reasons that can accompany any finding: a freeze, a pause, a daylight saving transition, clock skew, or changed workflow steps. */

import { iso } from '../../../lib/text.ts'
import {
  freezeUnknownText,
  frozenText,
  wasDelayedByFreeze,
  wasFrozenText,
} from '../../../model/task/controls/freeze.ts'
import { queuePauseText, resumeAdvice } from '../../../model/task/controls/queue-controls.ts'
import { formatExactDuration } from '../../../model/task/schedule/duration.ts'
import type { Schedule } from '../../../model/task/schedule/schedule.ts'
import { zoneOf } from '../../../model/task/schedule/zone.ts'
import { formatMissingStepNames } from '../../../model/task/steps/notes.ts'
import type { Reason, RunView, StatusView } from '../../../model/task/views.ts'
import type { FreezeCalls } from '../../../model/wire/calls/mesh-calls.ts'
import { CLOCK_SKEW_TOLERANCE_MS } from '../../../ports/clock.ts'
import type { QueuePauses } from '../../limits/queue-pauses.ts'
import { pausedText } from '../../runs/task-pauses.ts'
import type { Finding, OccurrenceFacts } from './finding.ts'

/** A daylight saving transition is mentioned if it is at most this far from the occurrence. */
const DST_MENTION_WINDOW_MS = 12 * 3_600_000
const MINUTE_MS = 60_000
/** Maximum steps that a reason lists by name. */
const LISTED_STEPS_MAX = 5

/**
 * Adds a reason if a mesh freeze delays or delayed the run, and removes the reasons that would blame workers or nodes
 * instead.
 */
export function withFreeze(
  { view, latest, waitsForWord }: Pick<FreezeCalls, 'view' | 'latest' | 'waitsForWord'>,
  { verdict, reasons }: Finding,
  { at, definition }: OccurrenceFacts,
  run: RunView | null,
): readonly Reason[] {
  const without = (...codes: string[]): Reason[] => reasons.filter(({ code }) => !codes.includes(code))
  if (waitsForWord && (verdict === 'waiting' || verdict === 'will-run'))
    return [
      { code: 'frozen', text: freezeUnknownText('the node responsible for the task') },
      ...without('busy', 'not-reached'),
    ]
  if (view !== undefined && (verdict === 'waiting' || (verdict === 'will-run' && at < view.until))) {
    const then = run === null ? ` The misfire policy "${definition.policy.misfire.kind}" then applies.` : ''
    const text = `The mesh is ${frozenText(view, iso)}. No runs start until the freeze expires or you run \`carillon thaw\`.${then}`
    return [{ code: 'frozen', text }, ...without('busy', 'not-reached')]
  }
  const isLate = reasons.some(({ code }) => code === 'late')
  if (!isLate || !wasDelayedByFreeze(latest, at, run?.startedAt ?? 0)) return reasons
  const text = `The run started late: ${wasFrozenText(latest)} from ${iso(latest.since)} until ${iso(latest.until)}.`
  return [...without('late'), { code: 'frozen', text }]
}

/** Like `withFreeze`, for a pause of the task's queue. */
export function withQueuePause(
  pauses: QueuePauses,
  finding: Finding,
  { at, definition: { name, tenant } }: OccurrenceFacts,
  run: RunView | null,
): Finding {
  const { verdict, reasons } = finding
  const without = (...codes: string[]): Reason[] => reasons.filter(({ code }) => !codes.includes(code))
  const pause = pauses.covering(name, tenant)
  const endsAt = pauses.endOf(name, tenant)
  if (at >= endsAt) return finding
  if (pause !== undefined && (verdict === 'waiting' || verdict === 'will-run')) {
    const text = `The ${queuePauseText(pause, iso)}. ${resumeAdvice(pause)}`
    return { verdict, reasons: [{ code: 'paused', text }, ...without('busy', 'not-reached')] }
  }
  if (!reasons.some(({ code }) => code === 'late') || (run?.startedAt ?? 0) < endsAt) return finding
  const text = `The run started late: its queue was paused until ${iso(endsAt)}.`
  return { verdict, reasons: [...without('late'), { code: 'paused', text }] }
}

export function additionalReasons(
  { at, definition, record, now, nameOf }: OccurrenceFacts,
  run: RunView | null,
  status: StatusView,
): Reason[] {
  const reasons: Reason[] = []
  if (record?.paused === true && definition.recurring && at <= now && run !== null)
    reasons.push({ code: 'paused', text: `${pausedText(record)}, so it has no next run.` })
  const dst = dstReason(definition.schedule, at)
  if (dst !== undefined) reasons.push(dst)
  for (const { node, skewMs } of status.mesh?.stores ?? []) {
    if (
      skewMs === null ||
      Math.abs(skewMs) < CLOCK_SKEW_TOLERANCE_MS ||
      (run?.node !== undefined && run.node !== node)
    )
      continue
    const way = skewMs > 0 ? 'ahead of' : 'behind'
    reasons.push({
      code: 'clock',
      text: `The clock of node ${nameOf(node)} is ${formatExactDuration(Math.abs(skewMs))} ${way} the node responsible for the task.`,
    })
  }
  return reasons
}

function dstReason(schedule: Schedule, at: number): Reason | undefined {
  if (schedule.kind !== 'cron' || !Number.isFinite(at)) return undefined
  const { tz, dst } = schedule
  const zone = zoneOf(tz)
  const before = zone.segmentAt(at - DST_MENTION_WINDOW_MS)
  const after = zone.segmentAt(at + DST_MENTION_WINDOW_MS)
  const byMs = after.offset - before.offset
  if (byMs === 0) return undefined
  const when = new Date(after.start).toISOString()
  const by = `${Math.abs(byMs) / MINUTE_MS} minutes`
  return byMs > 0
    ? {
        code: 'dst-gap',
        text: `Clocks in ${tz} go forward by ${by} at ${when}, so some local times do not exist. The task's dst.gap policy is "${dst.gap}".`,
      }
    : {
        code: 'dst-overlap',
        text: `Clocks in ${tz} go back by ${by} at ${when}, so some local times occur twice. The task's dst.overlap policy is "${dst.overlap}".`,
      }
}

/**
 * Lists completed steps that the handler no longer calls. A blocked run already reports these steps in its own reason.
 */
export function removedStepsReason(view: RunView | null): Reason[] {
  const names = (view?.held === undefined ? (view?.steps ?? []) : []).flatMap(step =>
    step.unasked === true ? step.name : [],
  )
  if (names.length === 0) return []
  const text = `The run had completed ${formatMissingStepNames({ left: names.slice(0, LISTED_STEPS_MAX), count: names.length })}, which the handler no longer calls. The run was resumed with ignoreStepChanges.`
  return [{ code: 'unasked', text }]
}
