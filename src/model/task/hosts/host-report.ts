/** The outcome per host of a run with the `on` option. It is the result of a completed run, and part of a failed run's error. */

import { isObject } from '../../../lib/json.ts'
import { jsonByteLength } from '../../../lib/text.ts'

/** The outcome of one run on one host. */
export interface HostResult {
  /** The host's `nodeName`. With `on: 'broadcast'`, this is the label of one process instead. */
  readonly host: string
  /** `absent` means that the host was not connected, so the handler did not start there. */
  readonly state: 'completed' | 'failed' | 'absent'
  /** The id of the child task that was created for the host. Pass it to `logs()`, `runs()` or `retry()`. */
  readonly task?: string | undefined
  /** The handler's result. It is omitted if it is large, and `runs(task)` then returns it. */
  readonly result?: unknown
  /** The first 200 characters of the error message, if the run failed on this host. */
  readonly error?: string | undefined
  /** The scheduled time of the first run that an absent host has missed, in epoch milliseconds. */
  readonly absentSince?: number | undefined
}

/** The result of a task with the `on` option. If the run fails, its `error` has the same fields. */
export interface HostReport {
  /** The failed hosts, then the absent hosts, then the others. Each group is sorted by name. */
  readonly hosts: readonly HostResult[]
  /** The task's `label` at the time of the run. */
  readonly label?: string | undefined
  /** The number of hosts at the end of the list that did not fit into the report. */
  readonly omittedHosts?: number | undefined
}

const STATE_ORDER: readonly HostResult['state'][] = ['failed', 'absent', 'completed']

/** Builds a report of at most `bytesMax` as JSON. It lists as many hosts as fit, and then adds the results that fit. */
export function buildHostReport(
  results: readonly HostResult[],
  label: string | undefined,
  bytesMax: number,
): HostReport {
  const sorted = STATE_ORDER.flatMap(state =>
    results.filter(each => each.state === state).sort((a, b) => (a.host < b.host ? -1 : 1)),
  )
  let bytesLeft = bytesMax - jsonByteLength({ hosts: [], label, omittedHosts: results.length })
  const fits = (value: unknown): boolean => {
    const bytes = jsonByteLength(value) + 1
    if (bytes > bytesLeft) return false
    bytesLeft -= bytes
    return true
  }
  const firstOmitted = sorted.findIndex(({ result: _, ...outcome }) => !fits(outcome))
  const hosts = (firstOmitted < 0 ? sorted : sorted.slice(0, firstOmitted)).map(({ result, ...outcome }) =>
    result !== undefined && fits({ result }) ? { ...outcome, result } : outcome,
  )
  return {
    hosts,
    ...(label !== undefined && { label }),
    ...(firstOmitted >= 0 && { omittedHosts: sorted.length - firstOmitted }),
  }
}

/** Returns the report of a finished run, or undefined if the run's task has no `on` option. */
export function hostReportOf(run: {
  readonly result?: unknown
  readonly error?: unknown
}): HostReport | undefined {
  const body = run.error ?? run.result
  return isObject(body) &&
    Array.isArray(body.hosts) &&
    body.hosts.length > 0 &&
    body.hosts.every(isHostResult)
    ? (body as unknown as HostReport)
    : undefined
}

const NAMED_HOSTS_MAX = 3

/** Summarizes the outcomes, as in 'failed on web-2; absent: web-3; completed on 4 hosts'. */
export function hostSummary({ hosts, omittedHosts = 0 }: HostReport): string {
  const namesOf = (state: HostResult['state']): string[] =>
    hosts.filter(each => each.state === state).map(({ host }) => host)
  const list = (names: readonly string[]): string =>
    names.length > NAMED_HOSTS_MAX
      ? `${names.slice(0, NAMED_HOSTS_MAX).join(', ')} and ${names.length - NAMED_HOSTS_MAX} more`
      : names.join(', ')
  const [failed, absent, { length }] = [namesOf('failed'), namesOf('absent'), namesOf('completed')]
  return [
    ...(failed.length > 0 ? [`failed on ${list(failed)}`] : []),
    ...(absent.length > 0 ? [`absent: ${list(absent)}`] : []),
    ...(length > 0 ? [`completed on ${length} ${length === 1 ? 'host' : 'hosts'}`] : []),
    ...(omittedHosts > 0 ? [`${omittedHosts} more not listed`] : []),
  ].join('; ')
}

function isHostResult(value: unknown): boolean {
  return (
    isObject(value) &&
    typeof value.host === 'string' &&
    STATE_ORDER.includes(value.state as HostResult['state']) &&
    (typeof value.task === 'string' || typeof value.absentSince === 'number')
  )
}
