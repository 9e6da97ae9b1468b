/**
 * The built-in workflow behind the `on` option (docs/internals/fan-out.md). It starts one child task per host, cancels
 * the children of hosts that stay disconnected, and reports the outcomes.
 *
 * Invariant: a run creates exactly one child for each planned host. The plan is a committed step and the children are
 * one `run.all()` group, so the replay after a failover finds both. Tested by test/testing/every-host.slow.test.ts.
 */

import { isCarillonError } from '../../errors.ts'
import {
  buildHostReport,
  type HostReport,
  type HostResult,
  hostSummary,
} from '../../model/task/hosts/host-report.ts'
import { childGroupIdPrefix } from '../../model/task/ids/derived-ids.ts'
import type { TaskOptions } from '../../model/task/options/options.ts'
import { hasPendingRuns } from '../../model/task/views.ts'
import { ERROR_BYTES_MAX, FOLLOW_UPS_MAX, RESULT_BYTES_MAX } from '../../model/wire/worker-protocol.ts'
import type { Run } from '../handlers/handler-types.ts'
import { HostsFailedError, NonRetryableError } from '../handlers/run-errors.ts'
import {
  discoverHosts,
  type FanOutParts,
  type FanOutPlan,
  PLAN_STEP,
  type PlannedHost,
  planFanOut,
} from './plan.ts'

type Outcome = PromiseSettledResult<unknown>

interface Child extends PlannedHost {
  readonly task: string
}

/** A host's child is cancelled if two checks, this far apart, both find the host disconnected. */
const ABSENCE_GRACE_MS = 30_000
/** Each check stores two steps, so a long run is checked less often. */
const CHECK_INTERVAL_MS_MAX = 300_000
const ERROR_LENGTH_MAX = 200
/** The history stores a result per child as well, so the report repeats only small results. */
const RESULT_LENGTH_MAX = 4096

export class FanOutWorkflow {
  readonly #parts: FanOutParts
  readonly #run: Run
  /** The hosts that the plan or a check has found disconnected. */
  readonly #everMissing = new Set<string>()

  constructor(parts: FanOutParts, run: Run) {
    this.#parts = parts
    this.#run = run
  }

  async run(): Promise<HostReport> {
    const run = this.#run
    const plan: FanOutPlan = await run.step<FanOutPlan>(PLAN_STEP, () => planFanOut(this.#parts, run))
    const idPrefix = childGroupIdPrefix(run.id, 0, 'all')
    const children = plan.hosts
      .filter(({ label }) => label !== undefined)
      .map((host, i) => ({ ...host, task: `${idPrefix}${i + 1}` }))
    checkHostCount(plan, children.length)
    const outcomes = children.length === 0 ? [] : await this.#runChildren(plan, children)
    const results: HostResult[] = [
      ...(await Promise.all(children.map((child, i) => this.#resultOf(child, outcomes[i] as Outcome)))),
      ...plan.hosts.flatMap(({ host, label, absentSince }) =>
        label === undefined ? [{ host, state: 'absent' as const, absentSince }] : [],
      ),
    ]
    const has = (state: HostResult['state']): boolean => results.some(each => each.state === state)
    const { label } = plan.selector
    if (has('completed') && !has('failed') && plan.hasUnnamed !== true)
      return buildHostReport(results, label, RESULT_BYTES_MAX)
    // The message needs the rest of the space.
    const report = buildHostReport(results, label, ERROR_BYTES_MAX - 4096)
    const reason = report.hosts[0]?.error
    const summary = hostSummary({ hosts: results })
    if (has('completed') && !has('failed'))
      throw new HostsFailedError(
        `The task ${summary}, but did not run in a process that has the handler and no nodeName. Set nodeName there, or give the task a label that only the intended hosts have.`,
        report,
      )
    throw new HostsFailedError(
      reason === undefined
        ? `No host ran the task (${summary}).`
        : `The task ${summary}. First error: ${reason}`,
      report,
    )
  }

  async #runChildren(plan: FanOutPlan, children: readonly Child[]): Promise<readonly Outcome[]> {
    const run = this.#run
    const { payload, scheduledAt: at } = run
    const tasks = children.map(
      ({ host: key, label }): TaskOptions => ({
        ...plan.options,
        name: plan.selector.name,
        payload,
        at,
        key,
        label,
        // The failure of a host fails this run, which has the hook.
        onFailure: false,
      }),
    )
    const ended = run.all<unknown>(tasks, { until: 'settled' })
    let missing = children.flatMap(({ host, absentSince }) => (absentSince === undefined ? [] : [host]))
    for (let check = 1; ; check++) {
      for (const host of missing) this.#everMissing.add(host)
      const pauseMs =
        missing.length > 0
          ? ABSENCE_GRACE_MS
          : Math.min(CHECK_INTERVAL_MS_MAX, ABSENCE_GRACE_MS * Math.ceil(check / 10))
      const outcomes = await Promise.race([ended, run.sleep(pauseMs, { name: `wait ${check}` })])
      if (outcomes !== undefined) return outcomes
      const before = missing
      missing = await run.step(`check hosts ${check}`, () => this.#cancelAbsent(plan, children, before))
    }
  }

  /** Cancels the children of hosts that are still missing. Returns the disconnected hosts that had unfinished children. */
  async #cancelAbsent(
    { selector }: FanOutPlan,
    children: readonly Child[],
    missingBefore: readonly string[],
  ): Promise<string[]> {
    const { client } = this.#parts
    const { signal } = this.#run
    const connected = new Set((await discoverHosts(this.#parts, this.#run, selector, children)).hosts)
    const missing: string[] = []
    for (const { host, task: id } of children) {
      if (connected.has(host)) continue
      const task = await client.task(id, { signal })
      // A null task is still on its way to its range. A sleeping workflow needs its host only when it wakes.
      if (task !== null && (!hasPendingRuns(task) || task.state === 'waiting')) continue
      missing.push(host)
      if (missingBefore.includes(host)) await client.cancel(id, { signal })
    }
    return missing
  }

  async #resultOf({ host, task, absentSince }: Child, outcome: Outcome): Promise<HostResult> {
    if (outcome.status === 'fulfilled')
      return { host, state: 'completed', task, result: reportedResultOf(outcome) }
    const { code, message } = outcome.reason as Error & { readonly code?: string }
    const failure = (error: string): HostResult => ({
      host,
      state: 'failed',
      task,
      error: error.slice(0, ERROR_LENGTH_MAX).toWellFormed(),
    })
    if (code === 'RUN_LOST') return failure('The host was lost during the run, so the outcome is unknown.')
    if (!this.#everMissing.has(host) || (code !== 'RUN_CANCELLED' && code !== 'RUN_MISSED'))
      return failure(message)
    return (await this.#run.step(`inspect ${host}`, () => this.#mayHaveStarted(task)))
      ? failure('The host disconnected during the run, and did not return in time.')
      : { host, state: 'absent', task, absentSince: absentSince ?? this.#run.scheduledAt }
  }

  async #mayHaveStarted(task: string): Promise<boolean> {
    try {
      const runs = await this.#parts.client.runs(task, { signal: this.#run.signal })
      return runs.some(({ attempt }) => attempt > 0)
    } catch (error) {
      if (isCarillonError(error, 'NOT_FOUND')) return true
      throw error
    }
  }
}

/** The report omits a result that is large, or that could not be stored. */
function reportedResultOf(outcome: PromiseFulfilledResult<unknown>): unknown {
  try {
    return (JSON.stringify(outcome.value)?.length ?? 0) <= RESULT_LENGTH_MAX ? outcome.value : undefined
  } catch (error) {
    if (isCarillonError(error, 'NO_RESULT')) return undefined
    throw error
  }
}

function checkHostCount({ selector: { on, name, label }, hosts }: FanOutPlan, childCount: number): void {
  const wanted = `the handler "${name}"${label === undefined ? '' : ` and the label "${label}"`}`
  if (hosts.length === 0)
    throw new NonRetryableError(
      on === 'all'
        ? `No host has ${wanted}. In a mesh, a process counts as a host only if it has the nodeName option.`
        : `No process has ${wanted} with broadcast: true.`,
    )
  if (childCount > FOLLOW_UPS_MAX)
    throw new NonRetryableError(
      `${childCount} hosts have ${wanted}, but the maximum is ${FOLLOW_UPS_MAX}. Divide the hosts by label, and schedule one task per label.`,
    )
}
