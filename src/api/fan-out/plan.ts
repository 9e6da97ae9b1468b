/** Decides which hosts get a child task in one run of a task with the `on` option. */

import { CarillonError } from '../../errors.ts'
import { sleep } from '../../lib/time/try-again.ts'
import { hostReportOf } from '../../model/task/hosts/host-report.ts'
import { hostLabel, hostOfLabel } from '../../model/task/hosts/hosts.ts'
import { toExportedTask } from '../../model/task/options/export.ts'
import type { TaskOptions } from '../../model/task/options/options.ts'
import type { Policy } from '../../model/task/policy/policy.ts'
import type { RunView } from '../../model/task/views.ts'
import type { CallResponses } from '../../model/wire/calls.ts'
import type { CommonCalls } from '../contracts/common-calls.ts'
import { RUNS_MAX } from '../contracts/constants.ts'
import type { Run } from '../handlers/handler-types.ts'
import type { WorkerClock } from '../workers/worker.ts'

export interface FanOutParts {
  readonly client: Pick<CommonCalls, 'task' | 'runs' | 'cancel'>
  readonly clock: WorkerClock
  connectedHosts(selector: HostSelector, signal: AbortSignal): Promise<CallResponses['hosts']>
}

export interface HostSelector {
  readonly on: NonNullable<Policy['on']>
  readonly name: string
  readonly label?: string | undefined
}

export interface PlannedHost {
  readonly host: string
  /** The label of the host's child task. A host that had also missed the previous run gets no child. */
  readonly label?: string | undefined
  /** Set if the host is not connected. */
  readonly absentSince?: number | undefined
}

/** The result of the workflow's first step. Open runs have it in storage, so later releases must be able to read it. */
export interface FanOutPlan {
  readonly selector: HostSelector
  readonly options: Omit<TaskOptions, 'name'>
  readonly hosts: readonly PlannedHost[]
  /** Set if a process has the handler and the label, but cannot get a child because it has no name. */
  readonly hasUnnamed?: true
}

export const PLAN_STEP = 'find hosts'

/** How long reports continue to list an absent host. */
const ABSENT_MS_MAX = 7 * 86_400_000
/** How long a node that has just started, or has just lost a peer, waits for a complete list of hosts. */
const DISCOVERY_MS_MAX = 5000
const DISCOVERY_PAUSE_MS = 250
/** The previous run is usually among the latest runs. Skipped occurrences can hide it. */
const RUN_LIMITS = [4, RUNS_MAX]

export async function planFanOut(parts: FanOutParts, run: Run): Promise<FanOutPlan> {
  const task = await parts.client.task(run.taskId, { signal: run.signal })
  // The removal of the option cancels this run.
  if (task?.policy.on === undefined)
    throw new CarillonError('CONFLICT', `Task "${run.taskId}" no longer has the \`on\` option.`)
  const selector: HostSelector = { on: task.policy.on, name: task.name, label: task.policy.label }
  // A process never returns after it has ended.
  const known = selector.on === 'all' ? await previousHosts(parts, run, selector) : []
  const { hosts, hasUnnamed } = await discoverHosts(parts, run, selector, known)
  const connected = new Set(hosts)
  const missing = known
    .filter(({ host }) => !connected.has(host))
    .flatMap(({ host, absentSince }): PlannedHost[] => {
      // The host may only be restarting, or reconnecting after a failover.
      if (absentSince === undefined)
        return [{ host, label: childLabelOf(selector, host), absentSince: run.scheduledAt }]
      return run.scheduledAt - absentSince > ABSENT_MS_MAX ? [] : [{ host, absentSince }]
    })
  const { guarantee, precision, priority, retry, timeout, startWithin, keep, tenant } = toExportedTask(task)
  return {
    selector,
    ...(hasUnnamed === true && { hasUnnamed }),
    options: {
      guarantee,
      precision,
      priority,
      retry,
      timeout,
      startWithin,
      keep,
      tenant,
      ...task.policy.calendars,
    },
    hosts: [...[...connected].map(host => ({ host, label: childLabelOf(selector, host) })), ...missing].sort(
      (a, b) => (a.host < b.host ? -1 : 1),
    ),
  }
}

function childLabelOf({ on, label }: HostSelector, host: string): string {
  if (on === 'broadcast') return host
  if (label !== undefined && hostOfLabel(label) !== undefined) return label
  return hostLabel(host, label === host ? undefined : label)
}

/** Lists the connected hosts. Waits briefly if the list may be incomplete, as after a failover. */
export async function discoverHosts(
  parts: FanOutParts,
  { signal }: Run,
  selector: HostSelector,
  known: readonly PlannedHost[],
): Promise<CallResponses['hosts']> {
  for (let waitedMs = 0; ; waitedMs += DISCOVERY_PAUSE_MS) {
    const found = await parts.connectedHosts(selector, signal)
    // A named process can look unnamed while it announces its queues.
    const isComplete = found.isComplete && found.hasUnnamed !== true
    if ((isComplete && found.hosts.length + known.length > 0) || waitedMs >= DISCOVERY_MS_MAX) return found
    await sleep(parts.clock, DISCOVERY_PAUSE_MS, signal)
  }
}

/** Returns the hosts of the task's latest other run. Nothing else records which hosts exist. */
async function previousHosts(
  { client }: FanOutParts,
  { id, taskId, signal }: Run,
  { label }: HostSelector,
): Promise<readonly PlannedHost[]> {
  for (const limit of RUN_LIMITS) {
    const runs = await client.runs(taskId, { limit, signal })
    const previous = runs
      .filter(each => each.id !== id)
      .sort((a, b) => b.scheduledAt - a.scheduledAt)
      .map(hostsOfRun)
      .find(each => each !== undefined)
    if (previous !== undefined) return previous.label === label ? previous.hosts : []
    if (runs.length < limit) break
  }
  return []
}

function hostsOfRun(
  run: RunView,
): { readonly hosts: readonly PlannedHost[]; readonly label?: string | undefined } | undefined {
  const plan = run.steps?.find(({ name }) => name === PLAN_STEP)?.result as Partial<FanOutPlan> | undefined
  const report = hostReportOf(run)
  if (report === undefined) return plan?.hosts && { hosts: plan.hosts, label: plan.selector?.label }
  if (report.omittedHosts === undefined) return report
  const reported = new Set(report.hosts.map(({ host }) => host))
  const omitted = plan?.hosts?.filter(({ host }) => !reported.has(host)) ?? []
  return { ...report, hosts: [...report.hosts, ...omitted] }
}
