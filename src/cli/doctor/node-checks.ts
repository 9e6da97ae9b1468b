/** The `carillon doctor` checks that are based on the status of a running node and its mesh. */

import { nodeText, printable } from '../../lib/text.ts'
import { frozenText } from '../../model/task/controls/freeze.ts'
import { hangingAdvice, hangingReason, hangingTitle } from '../../model/task/monitoring/hanging.ts'
import { linkProblems, linkProblemText } from '../../model/task/monitoring/indirect-links.ts'
import {
  roleCountsText,
  UNREACHABLE_SCHEDULER_ADVICE,
  withSchedulerCounts,
} from '../../model/task/monitoring/instance-texts.ts'
import { dataLossText } from '../../model/task/monitoring/lost-changes.ts'
import {
  MISMATCHED_RANGES_ADVICE,
  mismatchedRangesText,
} from '../../model/task/monitoring/missing-replicas.ts'
import {
  incidentAdvice,
  incidentText,
  recentIncidents,
} from '../../model/task/monitoring/process-incident.ts'
import { heldAdvice, heldTitle } from '../../model/task/steps/held.ts'
import type { MeshView, StatusView } from '../../model/task/views.ts'
import { isCommandQueue } from '../../model/wire/command-allowlist.ts'
import { CLOCK_SKEW_TOLERANCE_MS } from '../../ports/clock.ts'
import { pluralize } from '../arguments.ts'
import { formatDuration, timeText } from '../texts.ts'
import { type Finding, failure, ok, warning } from './finding.ts'

const START_DELAY_WARNING_MS = 10_000
/** A two-member mesh acknowledges writes with a single replica. */
const TWO_MEMBERS = 2

/** Reports runs that hang or are blocked by a replay mismatch. These findings are listed first. */
export function checkStuckRuns(status: StatusView, zone: string): Finding[] {
  const clock = (at: number): string => timeText(at, status.now, zone)
  const hangs = (status.hanging ?? []).map(each => {
    const text = `${hangingTitle(each, status.now, clock)}; ${hangingReason(each, status.now, clock)}`
    return failure('work', printable(text), hangingAdvice(each))
  })
  const held = (status.held ?? []).map(each =>
    failure('work', printable(heldTitle(each)), printable(heldAdvice(each.run))),
  )
  return [...hangs, ...held]
}

export function checkIncidents(status: StatusView, zone: string): Finding[] {
  const clock = (at: number): string => timeText(at, status.now, zone)
  return recentIncidents(status).map(each =>
    warning('work', printable(incidentText(each, clock)), incidentAdvice(each)),
  )
}

export function checkWorkload(status: StatusView, deadInMesh = 0): Finding[] {
  const { runs, tasks, latenessMs, withoutWorker, ready, refusal, lack } = withSchedulerCounts(status)
  const findings: Finding[] = []
  if (!ready)
    findings.push(
      failure(
        'work',
        `the node is not accepting new tasks: ${printable(refusal ?? 'storage is full, or the node is shutting down')}`,
        'Existing tasks are not lost. They resume once this problem is fixed.',
      ),
    )
  if (lack !== undefined)
    findings.push(
      warning(
        'work',
        dataLossText(lack),
        'Schedule the missing tasks again. Runs from that period may have been repeated.',
      ),
    )
  for (const { name, waiting } of withoutWorker)
    findings.push(
      isCommandQueue(name)
        ? failure(
            'work',
            `no process allows the shell commands of ${pluralize(waiting, 'waiting run')}`,
            'Allow the commands and their variables with --commands or --crontab, or cancel the tasks.',
          )
        : failure(
            'work',
            `no worker has the handler '${printable(name)}', and ${pluralize(waiting, 'run')} ${waiting === 1 ? 'is waiting' : 'are waiting'} for it`,
            'Start a process with that handler, or cancel the tasks.',
          ),
    )
  // Only the node's own count includes the failed clean-ups of workflows.
  const dead = Math.max(deadInMesh, tasks.dead)
  if (dead > 0)
    findings.push(
      warning(
        'work',
        `${pluralize(dead, 'task')} failed permanently`,
        'List failed tasks with `carillon ls --state dead`, and retry one with `carillon retry ID`.',
      ),
    )
  if (status.freeze !== undefined) {
    const text = frozenText(status.freeze, at => new Date(at).toISOString())
    findings.push(
      warning('work', `the mesh is ${printable(text)}`, 'To end the freeze now, run `carillon thaw`.'),
    )
  }
  if (latenessMs.p99 > START_DELAY_WARNING_MS)
    findings.push(
      warning(
        'work',
        `runs are starting late (p99 delay ${formatDuration(latenessMs.p99)})`,
        'Check whether a handler blocks the event loop, or raise --concurrency.',
      ),
    )
  if (findings.length > 0 || checkStuckRuns(status, 'UTC').length > 0) return findings
  return [ok('work', `the node is ready: ${runs.running} running, ${runs.queued} queued`)]
}

export function checkPeers(mesh: MeshView): Finding[] {
  const { stores, ranges, refusals, ready = true, missing } = mesh
  const isShared = mesh.isKeptOnce === true
  const findings: Finding[] = []
  if (!ready)
    findings.push(
      failure(
        'peers',
        `this node is not ready to accept tasks: ${printable(missing ?? '')}`,
        'Start the nodes that are down, and check that all nodes can reach each other.',
      ),
    )
  const away = stores.filter(({ state }) => state !== 'live')
  for (const { node, name, store, state, addresses } of away)
    findings.push(
      isShared
        ? warning(
            'peers',
            `the scheduler ${nodeText({ node, name })} is unreachable`,
            UNREACHABLE_SCHEDULER_ADVICE,
          )
        : warning(
            'peers',
            `node ${nodeText({ node, name })}${addresses.length === 0 ? '' : `, at ${addresses[0]},`} is ${state}`,
            `Restart the node. If it will not return, run \`carillon forget ${store.slice(0, 8)}\`.`,
          ),
    )
  for (const link of linkProblems(mesh))
    findings.push(
      (link.isMissing ? failure : warning)('peers', printable(linkProblemText(link)), link.advice),
    )
  if (ranges.mismatched !== undefined)
    findings.push(failure('peers', mismatchedRangesText(ranges.mismatched), MISMATCHED_RANGES_ADVICE))
  if (ready && !isShared && ranges.belowReplicas > 0)
    findings.push(
      warning(
        'peers',
        `${ranges.belowReplicas} of ${ranges.of} hash ranges are under-replicated`,
        ranges.copying > 0
          ? 'Wait for replication to finish.'
          : 'Start the nodes that are down, or add a node.',
      ),
    )
  for (const { code, line } of refusals)
    findings.push(warning('peers', `${code}: ${printable(line)}`, `See ${code} in docs/reference/errors.md.`))
  if (findings.length > 0) return findings
  if (isShared) return [ok('peers', `${roleCountsText(mesh)}, all live`)]
  const pair =
    stores.length === TWO_MEMBERS
      ? ' (add a third so that writes are still replicated while one is down)'
      : ''
  return [ok('peers', `${pluralize(stores.length, 'member')}, all live${pair}`)]
}

/** Compares each member's clock with the queried node's clock, and that clock with this machine's. */
export function checkClockSkew({ mesh, now }: StatusView, localNow: number): Finding[] {
  const findings: Finding[] = []
  for (const { node, name, skewMs } of mesh?.stores ?? []) {
    if (skewMs === null || Math.abs(skewMs) < CLOCK_SKEW_TOLERANCE_MS) continue
    const how = `${formatDuration(Math.abs(skewMs))} ${skewMs > 0 ? 'ahead of' : 'behind'}`
    findings.push(
      warning(
        'clock',
        `the clock of node ${nodeText({ node, name })} is ${how} the clock of the queried node`,
        'Synchronize both clocks with chrony or systemd-timesyncd. Each node starts tasks by its own clock.',
      ),
    )
  }
  if (Math.abs(now - localNow) > CLOCK_SKEW_TOLERANCE_MS + START_DELAY_WARNING_MS)
    findings.push(
      warning(
        'clock',
        `the clock of the node is ${formatDuration(Math.abs(now - localNow))} ${now > localNow ? 'ahead of' : 'behind'} this machine's clock`,
        'Synchronize both clocks with chrony or systemd-timesyncd.',
      ),
    )
  return findings
}
