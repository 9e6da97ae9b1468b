/**
 * The ordered list of rules that decide whether a due run may start. The first rule that applies is the reported reason.
 *
 * A rule without `expires` or `blocks` is enforced where it reserves something. The dispatcher stops whole queues for
 * freezes, a missing majority, workers and limits, and crash recovery assigns the quarantine.
 */

import { wasDelayedByFreeze, wasFrozenText } from '../../../model/task/controls/freeze.ts'
import { NEVER } from '../../../model/task/record.ts'
import { calendarsOfTask } from '../../../model/task/schedule/calendars/task-calendars.ts'
import { formatExactDuration } from '../../../model/task/schedule/duration.ts'
import type { Reason } from '../../../model/task/views.ts'
import { isHeldByCrashes } from '../crashes/poison-schedules.ts'
import type { FeatureLifecycle } from '../lifecycle/feature-lifecycle.ts'
import type { RunContext } from '../lifecycle/host.ts'
import { PAUSED_REASON } from '../lifecycle/missed-runs.ts'
import {
  awaitsFirstAttempt,
  isPostponed,
  type LiveRecord,
  type LiveRun,
  startDeadlineOf,
} from '../live-run.ts'
import { waitsForEarlierCall } from '../schedules/coalescing.ts'
import { isBlockedByOverlap, isDroppedByMisfire, OUTAGE_CAUSE } from '../schedules/occurrences.ts'
import {
  calendarsOfRun,
  isPunctualOccurrence,
  type QuietHours,
  quietHoursReason,
} from '../schedules/quiet-hours.ts'
import { pausedText, QUEUE_PAUSED_CAUSE } from '../task-pauses.ts'
import type { StartRule } from './rule.ts'

export function createStartRules(lifecycle: FeatureLifecycle, quietHours: QuietHours): readonly StartRule[] {
  const { context } = lifecycle
  return [
    START_WITHIN,
    misfire(context),
    PAUSED_TASK,
    freeze(context),
    pausedQueue(context),
    majority(lifecycle),
    calendars(lifecycle, quietHours),
    missingWorker(context),
    OVERLAP,
    EARLIER_CALL,
    quarantine(context),
    limits(context),
  ]
}

/** Returns true if no rule can expire or block a run of the task. Most tasks therefore skip the rules. */
export function isUnrestricted({ definition, runs, paused }: LiveRecord): boolean {
  const { startWithinMs, calendars, misfire } = definition.policy
  if (runs.length > 1 || paused || definition.recurring) return false
  return startWithinMs === undefined && calendars === undefined && misfire.kind !== 'skip'
}

const START_WITHIN: StartRule = {
  expires(run, now, cause) {
    const { startWithinMs } = run.record.definition.policy
    if (startWithinMs === undefined || startDeadlineOf(run) > now) return undefined
    return `the run had to start within ${formatExactDuration(startWithinMs)}, but ${cause(run)}`
  },
  allowsAt({ record, run, scheduledAt }, at) {
    const { startWithinMs = NEVER } = record.definition.policy
    const hasDeadline = run === undefined || awaitsFirstAttempt(run) || isPostponed(run)
    return hasDeadline && at > scheduledAt + startWithinMs ? NEVER : at
  },
}

/** An outage, a freeze, a paused handler or a forbidden command is downtime, also for the runs that are already queued. */
function misfire({ host, now }: RunContext): StartRule {
  const downtimeEnd = (run: LiveRun): number =>
    Math.max(
      host.downtime.endFor(run),
      host.dispatcher.forbiddenUntil(run),
      host.freeze.latest?.until ?? 0,
      host.limits.queuePauses.endOf(run.record.definition.name, run.tenant),
      now() + host.limits.pauseEndMs(run.record.definition.name, run.tenant),
    )
  const isDropped = (run: LiveRun, at: number): boolean => {
    const { recurring, policy } = run.record.definition
    if (!recurring && policy.misfire.kind !== 'skip') return false
    return awaitsFirstAttempt(run) && isDroppedByMisfire(run, Math.min(at, downtimeEnd(run)))
  }
  return {
    expires(run, at) {
      if (!isDropped(run, at)) return undefined
      const { latest } = host.freeze
      const pause = wasQueuePaused(host, run)
        ? QUEUE_PAUSED_CAUSE
        : `a rate limit error or the circuit breaker had paused handler "${run.name}"`
      const wait = host.dispatcher.forbiddenUntil(run) > 0 ? 'no process had allowed the command' : pause
      const otherwise = host.downtime.endFor(run) > 0 ? OUTAGE_CAUSE : wait
      const cause = wasDelayedByFreeze(latest, run.instant, at) ? wasFrozenText(latest) : otherwise
      return `${cause}, and misfire is "${run.record.definition.policy.misfire.kind}"`
    },
    allowsAt: ({ run }, at) => (run !== undefined && isDropped(run, at) ? NEVER : at),
  }
}

const PAUSED_TASK: StartRule = {
  blocks: run => run.record.isRunPaused(run),
  reason: ({ record }) =>
    record.paused
      ? { code: 'paused', text: `${pausedText(record)}. The run waits until the task is resumed.` }
      : undefined,
  cause: ({ record }) => (record.paused ? PAUSED_REASON : undefined),
  allowsAt: ({ record, run }, at) => (run !== undefined && record.isRunPaused(run) ? NEVER : at),
}

/** This rule has no `reason`, because `explain` adds a freeze to every other reason. */
function freeze({ host }: RunContext): StartRule {
  return {
    cause({ instant }, now) {
      const { latest } = host.freeze
      return wasDelayedByFreeze(latest, instant, now) ? wasFrozenText(latest) : undefined
    },
    allowsAt: (_, at) => Math.max(at, host.freeze.view?.until ?? 0),
  }
}

/** This rule has no `reason` either, because `explain` also reports the pause for tasks that have no run yet. */
function pausedQueue({ host }: RunContext): StartRule {
  return {
    cause: run => (wasQueuePaused(host, run) ? QUEUE_PAUSED_CAUSE : undefined),
    allowsAt: ({ record: { definition } }, at) =>
      Math.max(at, host.limits.queuePauses.endOf(definition.name, definition.tenant)),
  }
}

function wasQueuePaused({ limits }: RunContext['host'], { record, tenant, instant }: LiveRun): boolean {
  return limits.queuePauses.endOf(record.definition.name, tenant) > instant
}

function majority({ majority: gate }: FeatureLifecycle): StartRule {
  return { reason: ({ record }) => (gate.holds(record.definition.queue) ? NO_MAJORITY_REASON : undefined) }
}

const NO_MAJORITY_REASON: Reason = {
  code: 'no-majority',
  text: 'The node responsible for the task has lost contact with a majority of the mesh, and may lack changes to the task. The run waits until that node has caught up.',
}

function calendars(lifecycle: FeatureLifecycle, quietHours: QuietHours): StartRule {
  return {
    blocks: run => quietHours.blocks(run),
    postpone: run => quietHours.postpone(run),
    reason(run, now) {
      const names = calendarsOfRun(run)
      if (names === undefined || isPunctualOccurrence(run, now)) return undefined
      return quietHoursReason(lifecycle.exceptions, names, Math.floor(now))
    },
    cause: ({ record, returned }) =>
      calendarsOfTask(record.definition) !== undefined && returned > 0
        ? 'the calendars of the task postponed it'
        : undefined,
    allowsAt({ record, run }, at) {
      const names = run === undefined ? record.definition.policy.calendars : calendarsOfRun(run)
      return names === undefined ? at : (lifecycle.exceptions.opensAt(names, at) ?? NEVER)
    },
  }
}

function missingWorker({ host }: RunContext): StartRule {
  return {
    reason(run) {
      if (!host.dispatcher.hasWorker(run.name))
        return { code: 'no-worker', text: `No process has a handler "${run.name}".` }
      if (!host.dispatcher.isForbidden(run)) return undefined
      return {
        code: 'no-worker',
        text: 'No connected process allows this shell command. Start or reload a host whose crontab has the command, or add the command to `commands` (`carillon up --commands`). The entry must also name the shell and the variables of the payload, as in "SHELL=/bin/bash TARGET=* backup".',
      }
    },
    cause(run) {
      if (!host.dispatcher.hasWorker(run.name)) return `no process with a handler "${run.name}" was up`
      return host.dispatcher.isForbidden(run) ? 'no process that allows the command was up' : undefined
    },
  }
}

const OVERLAP = afterPreviousRun(
  isBlockedByOverlap,
  ({ record }) => `the overlap policy is "${record.definition.policy.overlap}"`,
)

const EARLIER_CALL = afterPreviousRun(
  waitsForEarlierCall,
  () => 'debounced and throttled runs do not overlap',
)

function afterPreviousRun(blocks: (run: LiveRun) => boolean, why: (run: LiveRun) => string): StartRule {
  return {
    blocks,
    reason: run =>
      blocks(run)
        ? { code: 'overlap', text: `The previous run has not finished, and ${why(run)}.` }
        : undefined,
    cause: run => (blocks(run) ? 'the previous run had not finished' : undefined),
  }
}

function quarantine({ host }: RunContext): StartRule {
  return {
    reason: run =>
      run.precaution === 'alone' || isHeldByCrashes(run, host.recovery.possibleStarts)
        ? {
            code: 'quarantine',
            text: 'Repeated crashes interrupted a run of this task. After a minute without a crash, such runs restart one at a time, to find out which run caused the crashes.',
          }
        : undefined,
  }
}

function limits({ host, now }: RunContext): StartRule {
  const blockedReason = ({ record, tenant }: LiveRun): string | undefined =>
    host.limits.blockedReason(record.definition.name, tenant)
  return {
    reason(run) {
      const limit = blockedReason(run)
      return limit === undefined ? undefined : { code: 'limit', text: `The run is due and ${limit}.` }
    },
    cause: run => blockedReason(run)?.replace(/^is waiting/, 'it was waiting'),
    allowsAt: ({ record: { definition } }, at) =>
      Math.max(at, Math.floor(now() + host.limits.pauseEndMs(definition.name, definition.tenant))),
  }
}
