/** `carillon status`: prints a summary of a node's state. */

import { nodeText, printable } from '../../lib/text.ts'
import { frozenText, nodesText } from '../../model/task/controls/freeze.ts'
import { QUEUE_STATES } from '../../model/task/controls/queues.ts'
import { hangingAdvice, hangingReason, hangingTitle } from '../../model/task/monitoring/hanging.ts'
import { linkProblems, linkProblemText } from '../../model/task/monitoring/indirect-links.ts'
import {
  instancesOf,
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
import type { LimitView, MeshView, StatusView } from '../../model/task/views.ts'
import { isCommandQueue } from '../../model/wire/command-allowlist.ts'
import { CLOCK_SKEW_TOLERANCE_MS } from '../../ports/clock.ts'
import { EXIT, pluralize } from '../arguments.ts'
import type { CommandContext } from '../context.ts'
import { findNode } from '../find-node.ts'
import { fetchQueueTotals, type QueueTotals } from '../queue-totals.ts'
import { bytesText, formatDuration, timeText, wallClockText } from '../texts.ts'
import { pauseText } from './pause-queue.ts'

export function limitText(limit: LimitView, { now, zone }: CommandContext): string {
  const {
    name,
    per,
    concurrency,
    rate,
    waitingMax,
    running,
    waiting,
    handlers = [],
    changedUntil,
    paused,
  } = limit
  const bounds = [
    concurrency === undefined ? [] : `${concurrency} at a time`,
    rate ?? [],
    waitingMax === undefined ? [] : `at most ${waitingMax} waiting`,
  ]
    .flat()
    .join(', ')
  const scope = limit.tenant === undefined ? ' per tenant' : ` for tenant ${limit.tenant}`
  const of = per === 'tenant' ? scope : ''
  const changeText = (what: string, until: number | null | undefined): string[] =>
    until === undefined
      ? []
      : [`${what} changed until ${until === null ? 'reset' : timeText(until, now, zone)}`]
  const notes = [
    handlers.length === 0 ? [] : `used by ${handlers.join(', ')}`,
    changeText('rate', changedUntil),
    changeText('concurrency', limit.concurrencyChangedUntil),
    paused ?? [],
  ].flat()
  return printable(
    [`${name}: ${bounds || 'paused'}${of} (${running} running, ${waiting} throttled)`, ...notes].join('; '),
  )
}

export async function status(context: CommandContext): Promise<number> {
  const node = await findNode(context)
  const [view, totals] = await Promise.all([node.status(), fetchQueueTotals(node)])
  if (context.json) {
    await context.printJson({ ...view, totals })
    return EXIT.done
  }
  const { counters, latenessMs } = withSchedulerCounts(view)
  const isShared = view.mesh?.isKeptOnce === true
  const rows: StatusRow[] = [
    [
      isShared ? 'instance' : 'node',
      `${view.role === undefined ? '' : `${view.name} (${view.role}), `}up for ${formatDuration(view.now - view.startedAt)}, since ${wallClockText(view.startedAt, context.zone)}`,
    ],
    [
      'storage',
      `${isShared ? 'shared database' : view.store}, ${view.durable ? `durable (${view.durability})` : 'in memory only (tasks are lost when the process exits)'}${
        view.freeBytes === null ? '' : `, ${bytesText(view.freeBytes)} free`
      }`,
    ],
    ...taskRows(view, totals),
    [
      'since start',
      `${counters.completed} completed, ${counters.failed} failed, ${counters.retried} retried, ${counters.missed} missed`,
    ],
    [
      'start delay',
      `p50 ${formatDuration(latenessMs.p50)}, p99 ${formatDuration(latenessMs.p99)}, max ${formatDuration(latenessMs.max)}${view.limits?.length ? ' (without rate-limited handlers)' : ''}`,
    ],
    ['handlers', view.handlers.length === 0 ? 'none' : view.handlers.map(printable).join(', ')],
    ...workerRows(view),
    ...(view.limits ?? []).map((limit, i): StatusRow => [i === 0 ? 'limits' : '', limitText(limit, context)]),
    ...(view.mesh === null ? [] : meshRows(view.mesh)),
  ]
  const clock = (at: number): string => timeText(at, view.now, context.zone)
  if (view.freeze !== undefined) {
    const { except } = view.freeze
    await context.print(
      context.paint('yellow', `${printable(frozenText(view.freeze, clock))}: no new runs will start`),
    )
    await context.print(context.withConnectionFlags('  -> To end the freeze now, run `carillon thaw`.'))
    if (except !== undefined)
      await context.print(context.paint('red', `not frozen: ${nodesText(except, view.mesh?.stores)}`))
  }
  for (const pause of view.pausedQueues ?? [])
    await context.print(context.paint('yellow', pauseText(context, pause)))
  for (const each of view.hanging ?? []) {
    const text = `${hangingTitle(each, view.now, clock)}; ${hangingReason(each, view.now, clock)}`
    await context.print(context.paint('red', printable(text)))
    await context.print(`  -> ${printable(hangingAdvice(each))}`)
  }
  for (const each of view.held ?? []) {
    await context.print(context.paint('red', printable(heldTitle(each))))
    await context.print(`  -> ${printable(heldAdvice(each.run))}`)
  }
  for (const each of recentIncidents(view)) {
    await context.print(context.paint('yellow', printable(incidentText(each, clock))))
    await context.print(`  -> ${incidentAdvice(each)}`)
  }
  for (const [title, text] of rows) await context.print(`${context.paint('dim', title.padEnd(12))} ${text}`)
  if (!view.ready)
    await context.print(
      context.paint(
        'red',
        `The node is not accepting new tasks: ${printable(view.refusal ?? 'storage is full')}`,
      ),
    )
  if (view.lack !== undefined) await context.print(context.paint('yellow', dataLossText(view.lack)))
  if (view.mesh !== null) await printMeshProblems(context, view.mesh)
  for (const { name, waiting } of view.withoutWorker)
    await context.print(
      context.paint(
        'yellow',
        isCommandQueue(name)
          ? `No process allows these shell commands: ${waiting} waiting`
          : `No worker has the handler '${printable(name)}': ${waiting} waiting`,
      ),
    )
  return EXIT.done
}

type StatusRow = readonly [title: string, text: string]

const WORKERS_SHOWN = 20

function workerRows({ workers }: StatusView): StatusRow[] {
  if (workers === undefined) return []
  if (workers.length === 0) return [['workers', 'none']]
  const lines = workers
    .slice(0, WORKERS_SHOWN)
    .map(({ name, running, handlers }) => printable(`${name}: ${running} running (${handlers.join(', ')})`))
  if (workers.length > WORKERS_SHOWN)
    lines.push(`and ${workers.length - WORKERS_SHOWN} more (pass --json to list all)`)
  return lines.map((line, i) => [i === 0 ? 'workers' : '', line])
}

function taskRows(view: StatusView, totals: QueueTotals | undefined): StatusRow[] {
  const { tasks, runs } = withSchedulerCounts(view)
  const loaded = `${tasks.inMemory} in memory, ${tasks.armed} with an active timer`
  if (totals === undefined)
    return [
      ['tasks', `${loaded}, ${tasks.dead} dead`],
      ['runs', `${runs.running} running, ${runs.queued} queued`],
    ]
  const extra =
    totals.extraRuns === 0
      ? ''
      : ` (including ${pluralize(totals.extraRuns, 'further run')} of recurring tasks)`
  const counts = QUEUE_STATES.map(state => `${totals[state]} ${state}`).join(', ') + extra
  return [
    ['tasks', totals.partial ? `${counts} (partial: see \`carillon queues\`)` : counts],
    ['loaded', `${tasks.inMemory} in memory`],
  ]
}

/**
 * A two-member mesh acknowledges writes with one replica, so that the failure of one member does not block the other.
 */
const TWO_MEMBERS = 2

function meshRows(mesh: MeshView): StatusRow[] {
  const { stores, ranges, quorum, view, draining } = mesh
  const { owned, unsure, kept, of, belowReplicas, copying } = ranges
  const states = (['live', 'away', 'gone'] as const).flatMap(state => {
    const count = stores.filter(each => each.state === state).length
    return count === 0 ? [] : [`${count} ${state}`]
  })
  if (quorum === null) return [['mesh', 'not joined yet']]
  if (mesh.isKeptOnce === true)
    return [
      ['instances', roleCountsText(mesh)],
      [
        'scheduler',
        instancesOf(mesh)
          .filter(({ role }) => role !== 'standby')
          .map(nodeText)
          .join(', '),
      ],
      ['writes', 'acknowledged once stored in the database'],
    ]
  const short =
    belowReplicas === 0
      ? `all ${of} ranges fully replicated`
      : `${belowReplicas} of ${of} ranges under-replicated`
  return [
    ['mesh', `members: ${states.join(', ')} (membership view ${view})`],
    [
      'ranges',
      `owns ${owned} of ${of}${unsure === 0 ? '' : ` (${unsure} unconfirmed)`}, stores replicas of ${kept}`,
    ],
    ['replicas', `${short}, ${copying} syncing on this node`],
    ['clocks', clockSkewText(mesh)],
    [
      'writes',
      stores.length === TWO_MEMBERS
        ? 'acknowledged once stored on 1 replica'
        : `acknowledged once stored on ${pluralize(quorum, 'replica')}`,
    ],
    ...(draining === null ? [] : [['leaving', `step: ${draining.step}`] as const]),
  ]
}

function clockSkewText({ stores }: MeshView): string {
  const known = stores.flatMap(({ state, skewMs }) => (state === 'live' && skewMs !== null ? [skewMs] : []))
  const apart = Math.max(0, ...known) - Math.min(0, ...known)
  return known.length < TWO_MEMBERS ? 'not compared yet' : `skew of at most ${formatDuration(apart)}`
}

async function printMeshProblems(context: CommandContext, mesh: MeshView): Promise<void> {
  const { stores, ranges, quorum, refusals } = mesh
  const printStyled = (style: 'red' | 'yellow', text: string): Promise<void> =>
    context.print(context.paint(style, text))
  if (mesh.ready === false)
    await printStyled('red', `This node is not ready to accept tasks: ${printable(mesh.missing ?? '')}`)
  for (const link of linkProblems(mesh))
    if (link.isMissing) await printStyled('red', `A link is missing: ${printable(linkProblemText(link))}.`)
  if (ranges.mismatched !== undefined)
    await printStyled(
      'red',
      `A copy is incomplete: ${mismatchedRangesText(ranges.mismatched)}. ${MISMATCHED_RANGES_ADVICE}`,
    )
  if (mesh.isKeptOnce === true)
    for (const each of stores.filter(({ state }) => state !== 'live'))
      await printStyled(
        'yellow',
        `The scheduler ${nodeText(each)} is unreachable. ${UNREACHABLE_SCHEDULER_ADVICE}`,
      )
  else if (quorum !== null && ranges.belowQuorum > 0)
    await printStyled(
      'red',
      `${ranges.belowQuorum} hash ranges cannot accept writes, because too few of their replicas are reachable.`,
    )
  if (quorum !== null && stores.length === TWO_MEMBERS && mesh.isKeptOnce !== true)
    await printStyled(
      'yellow',
      'The mesh has only two members. While one is down, new writes have a single replica and can be lost. Add a third node.',
    )
  for (const { node, name, skewMs } of stores) {
    if (skewMs === null || Math.abs(skewMs) < CLOCK_SKEW_TOLERANCE_MS) continue
    const how = `${formatDuration(Math.abs(skewMs))} ${skewMs > 0 ? 'ahead of' : 'behind'}`
    await printStyled(
      'yellow',
      `The clock of node ${nodeText({ node, name })} is ${how} this node's clock. Each node starts tasks by its own clock, so synchronize them with NTP.`,
    )
  }
  const gone = stores.filter(({ state }) => state === 'gone')
  for (const { store, node, name } of gone)
    await printStyled(
      'yellow',
      `Member ${store.slice(0, 8)} (node ${nodeText({ node, name })}) is down. If it will not return, run: carillon forget ${store.slice(0, 8)}`,
    )
  for (const { code, line } of refusals) await printStyled('yellow', `${code}: ${printable(line)}`)
}
