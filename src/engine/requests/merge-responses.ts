/**
 * Merges the responses of several nodes. A new owner may not have received a task yet, and a result is stored only by
 * the replicas that were present when the run ended. The owner therefore queries the other replicas before it reports
 * NOT_FOUND.
 */

import { CarillonError } from '../../errors.ts'
import { parseRunId } from '../../model/task/ids/ids.ts'
import { mergeHangingRuns } from '../../model/task/monitoring/hanging.ts'
import { retainedIncidents } from '../../model/task/monitoring/process-incident.ts'
import { isRunEnd } from '../../model/task/states.ts'
import { mergeHeldRuns } from '../../model/task/steps/held.ts'
import type { LimitView, MeshView, RunView, StatusView, StoreTold, TaskView } from '../../model/task/views.ts'
import type { PeerTaskReports } from '../../model/wire/calls/mesh-calls.ts'
import { mergeWorkers } from '../dispatch/worker-views.ts'

/** `open` means that the run has not finished, or that too few replicas responded to tell. */
type RemoteResult = RunView | 'open' | undefined

/** Returns the result of a task or run according to the other replicas, or undefined if no replica knows it. */
export function remoteResult(id: string, { answers, isWhole }: PeerTaskReports): RemoteResult {
  const runs = answers.flatMap(known => known.runs)
  const tasks = answers.flatMap(({ task }) => task ?? [])
  const found = parseRunId(id) === undefined ? endOfTask(tasks, runs) : endOfRun(id, tasks, runs)
  return found ?? (isWhole ? undefined : 'open')
}

/**
 * Whether another replica has the task unfinished, or too few replicas responded to rule that out. A finished run does
 * not rule it out, because that run may belong to an earlier task with the same ID.
 */
export function isOpenRemotely({ answers, isWhole }: PeerTaskReports): boolean {
  const runs = answers.flatMap(known => known.runs)
  const tasks = answers.flatMap(({ task }) => task ?? [])
  return !isWhole || endOfTask(tasks, runs) === 'open'
}

/** Merges the replicas' runs, newest first. Returns undefined if no replica knows the task. */
export function remoteRuns({ answers }: PeerTaskReports): readonly RunView[] | undefined {
  const byId = new Map<string, RunView>()
  for (const run of answers.flatMap(known => known.runs))
    if (!byId.has(run.id) || isRunEnd(run.state)) byId.set(run.id, run)
  if (byId.size === 0 && answers.every(({ task }) => task === null)) return undefined
  return [...byId.values()].sort((a, b) => b.scheduledAt - a.scheduledAt)
}

function endOfRun(id: string, tasks: readonly TaskView[], runs: readonly RunView[]): RemoteResult {
  const same = runs.filter(run => run.id === id)
  const ended = same.find(run => isRunEnd(run.state))
  if (ended !== undefined || same.length > 0) return ended ?? 'open'
  const instant = parseRunId(id)?.instant ?? Number.NaN
  return tasks.some(({ nextAt }) => nextAt !== null && nextAt <= instant) ? 'open' : undefined
}

function endOfTask(tasks: readonly TaskView[], runs: readonly RunView[]): RemoteResult {
  const ended = runs.filter(run => isRunEnd(run.state)).sort((a, b) => b.scheduledAt - a.scheduledAt)
  const [last] = ended
  const hasEnded = ({ schedule, state, nextAt, lastAt }: TaskView): boolean =>
    state === 'dead' ||
    // A lagging replica may still list a one-off task that another replica has seen finish.
    (schedule.kind === 'at' && ended.some(({ scheduledAt }) => scheduledAt === (nextAt ?? lastAt)))
  return tasks.some(task => !hasEnded(task)) ? 'open' : last
}

/** Builds the retryable error for a task that has not reached its new owner yet. */
export function notReplicatedYet(id: string): CarillonError {
  return new CarillonError(
    'NOT_OWNER',
    `Task "${id}" has moved to a node that is still loading it from the other nodes. Retry the call.`,
  )
}

/** Builds the retryable error of an owner that may lack a task. The error names its sender `self` as the owner. */
export function missingDataError(id: string, reason: string, self: string): CarillonError {
  return new CarillonError('NOT_OWNER', `Cannot determine the state of task "${id}". ${reason}`, {
    owner: self,
  })
}

/** Whether `node` accepts calls for the range, and has only rejected a call about a task that it may lack. */
export function isMissingDataError({ code, owner }: CarillonError, node: string): boolean {
  return code === 'NOT_OWNER' && owner === node
}

// --- Merging status
//
// Each node knows only its own ranges, but every node should report the same mesh-wide figures. Node-specific fields,
// such as the store and the counters, stay local.

export function mergedStatus(own: StatusView, others: readonly StatusView[]): StatusView {
  const { mesh, hanging = [] } = own
  if (mesh === null) return own
  const all = [own, ...others]
  const meshes = all.flatMap(status => (status.mesh?.id === mesh.id ? status.mesh : []))
  const maxOf = (of: (ranges: MeshView['ranges']) => number): number =>
    Math.max(...meshes.map(({ ranges }) => of(ranges)))
  const mismatched = maxOf(ranges => ranges.mismatched ?? 0)
  const refusals = new Map(meshes.flatMap(each => each.refusals).map(each => [each.line, each]))
  const indirectLinks = meshes.flatMap(each => each.indirectLinks ?? [])
  const except = others.flatMap(({ freeze, store }) =>
    freeze === undefined ? (mesh.stores.find(each => each.store === store)?.node ?? []) : [],
  )
  const incidents = retainedIncidents(
    all.flatMap(status => status.incidents ?? []),
    own.now,
  )
  return {
    ...own,
    ...(incidents.length > 0 && { incidents }),
    ...(own.freeze !== undefined && except.length > 0 ? { freeze: { ...own.freeze, except } } : {}),
    workers: mergeWorkers(all.flatMap(({ workers = [] }) => workers)),
    processes: all.flatMap(({ processes = [] }) => processes),
    withoutWorker: mergeWithoutWorker(all),
    hanging: mergeHangingRuns([...hanging, ...others.flatMap(status => status.hanging ?? [])]),
    held: mergeHeldRuns(all.flatMap(({ held = [] }) => held)),
    limits: mergeLimits(all),
    mesh: {
      ...mesh,
      ranges: {
        ...mesh.ranges,
        belowReplicas: maxOf(ranges => ranges.belowReplicas),
        belowQuorum: maxOf(ranges => ranges.belowQuorum),
        ...(mismatched > 0 && { mismatched }),
      },
      stores: mesh.stores.map(each => {
        const status = all.find(({ store }) => store === each.store)
        return status === undefined ? each : { ...each, told: memberSummary(status) }
      }),
      ...(indirectLinks.length > 0 && { indirectLinks }),
      refusals: [...refusals.values()].sort((a, b) => (a.line < b.line ? -1 : 1)),
    },
  }
}

function memberSummary({ version, startedAt, runs, mesh, isStandIn }: StatusView): StoreTold {
  const { queued, running } = runs
  return {
    ...(version === undefined ? {} : { version }),
    ...(isStandIn === true ? { isStandIn } : {}),
    startedAt,
    queued,
    running,
    copying: mesh?.ranges.copying ?? 0,
  }
}

/** Sums the runs that have no worker across all nodes, by handler. */
function mergeWithoutWorker(all: readonly StatusView[]): StatusView['withoutWorker'] {
  const waiting = new Map<string, number>()
  for (const { withoutWorker } of all)
    for (const each of withoutWorker) waiting.set(each.name, (waiting.get(each.name) ?? 0) + each.waiting)
  return [...waiting].sort(([a], [b]) => (a < b ? -1 : 1)).map(([name, count]) => ({ name, waiting: count }))
}

/** Sums the usage of each limit, because each node counts only the runs of its own tasks. */
function mergeLimits(all: readonly StatusView[]): LimitView[] {
  const limits = new Map<string, LimitView>()
  for (const each of all.flatMap(status => status.limits ?? [])) {
    const key = `${each.name} ${each.per ?? ''} ${each.tenant ?? ''}`
    const { running = 0, waiting = 0 } = limits.get(key) ?? {}
    limits.set(key, { ...each, running: running + each.running, waiting: waiting + each.waiting })
  }
  return [...limits.values()]
}
