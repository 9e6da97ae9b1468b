/** Loads the failure groups that the server counts, and some runs of a group for the user to choose from. */

import { useEffect, useRef } from 'preact/hooks'
import { isCarillonError } from '../../src/errors.ts'
import {
  allFailures,
  errorKeyOf,
  type FailureGroup,
  type Failures,
  groupedErrorOf,
} from '../../src/model/task/failures/failure-groups.ts'
import type { RunView } from '../../src/model/task/views.ts'
import { type LoadState, type Mesh, useLoaded, useMesh } from '../data/mesh.ts'
import { useQueues } from '../data/shared-data.ts'
import { countInQueues } from '../tasks/task-filter.ts'

const RUNS_LOADED_MAX = 1000
/** The groups are also reloaded this often, because a retry of a recurring task changes no count. */
const RELOAD_MS = 600_000
const PAUSE_PER_SCAN_TIME = 4

export interface FailureScope {
  readonly since?: string | undefined
  readonly name?: string | undefined
  readonly tag?: string | undefined
  readonly state?: 'dead' | 'retrying' | undefined
}

/** Grouping reads every failure. The groups are therefore reloaded only after a change, with long pauses between scans. */
export function useFailures(scope: FailureScope): LoadState<Failures> {
  const mesh = useMesh()
  const queues = useQueues().value
  const count = queues && countInQueues(queues, { name: scope.name, queueState: scope.state ?? 'dead' })
  const scan = useRef({ isStale: false, allowedAt: 0, count }).current
  const load = (signal: AbortSignal): Promise<Failures> => {
    const startedAt = Date.now()
    Object.assign(scan, { isStale: false, allowedAt: Number.POSITIVE_INFINITY })
    return allFailures(after => mesh.calls.failures({ ...scope, after, signal })).finally(() => {
      if (!signal.aborted) scan.allowedAt = Date.now() + PAUSE_PER_SCAN_TIME * (Date.now() - startedAt)
    })
  }
  const failures = useLoaded(`failures ${JSON.stringify(scope)}`, load, RELOAD_MS)
  useEffect(() => {
    scan.isStale ||= scan.count !== undefined && scan.count !== count
    scan.count = count
  }, [count])
  useEffect(() => {
    const unsubscribe = mesh.listen(events => {
      scan.isStale ||= events.some(event => event.type === 'run' && event.state === 'failed')
    })
    const timer = setInterval(() => {
      if (scan.isStale && Date.now() >= scan.allowedAt && document.visibilityState === 'visible')
        failures.again()
    }, 2000)
    return () => {
      unsubscribe()
      clearInterval(timer)
    }
  }, [mesh])
  return failures
}

/** Returns the group's latest runs. The group's sample tasks are included, because the history may be full of other errors. */
export async function loadGroupRuns(
  mesh: Mesh,
  group: FailureGroup,
  tag?: string,
  signal?: AbortSignal,
): Promise<RunView[]> {
  const filter = {
    name: group.name,
    tag,
    since: String(Math.floor(group.firstAt)),
    until: String(Math.ceil(group.lastAt) + 1),
    retried: 'false',
  }
  const lists = await Promise.all([
    ...['failed', 'unknown'].map(
      async state => (await mesh.runsWithPayloads({ ...filter, state }, RUNS_LOADED_MAX, signal)).items,
    ),
    ...group.tasks.map(id =>
      mesh.calls.runs(id, { limit: 1, signal }).catch((error: unknown) => {
        if (isCarillonError(error, 'NOT_FOUND')) return []
        throw error
      }),
    ),
  ])
  return runsOfGroup(group, lists.flat())
}

/** Returns the runs that belong to the group, newest first. A run that failed repeatedly counts under its latest error. */
export function runsOfGroup(
  { error: wanted }: Pick<FailureGroup, 'error'>,
  runs: readonly RunView[],
): RunView[] {
  const seen = new Set<string>()
  return runs
    .toSorted((a, b) => (b.endedAt ?? 0) - (a.endedAt ?? 0))
    .filter(({ id }) => !seen.has(id) && seen.add(id))
    .filter(({ state }) => state === 'failed' || state === 'unknown')
    .filter(run => errorKeyOf(groupedErrorOf(run).error) === errorKeyOf(wanted))
}
