/** Measures the application thread's heap and the process's resident memory, each with its limit. */

import { INCIDENT_RUNS_MAX } from '../../model/task/monitoring/process-incident.ts'
import { heapFlagBytes, memoryLimitBytes } from '../system/memory-limit.ts'
import { activeRuns, type TrackedRun } from './current-run.ts'
import type { Culprit, MemorySample } from './messages.ts'

/** The active runs are listed once this fraction of a limit is in use. */
const LIST_RUNS_FROM = 0.25

export function createMemorySampler(): (culprit?: Culprit) => MemorySample {
  const v8 = process.getBuiltinModule('node:v8')
  // The old generation is what overflows. V8's own figure also includes the young generation.
  const heapLimit = heapFlagBytes() ?? v8.getHeapStatistics().heap_size_limit
  const residentLimit = memoryLimitBytes()
  return culprit => {
    const old = v8.getHeapSpaceStatistics().filter(space => !space.space_name.startsWith('new_'))
    const heap = { bytes: old.reduce((sum, space) => sum + space.space_used_size, 0), limit: heapLimit }
    const resident = { bytes: residentBytes(), limit: residentLimit }
    if ([heap, resident].every(({ bytes, limit }) => bytes < limit * LIST_RUNS_FROM))
      return { heap, resident }
    const all = activeRuns()
    return { heap, resident, active: { count: all.length, runs: selectRuns(all, culprit) } }
  }
}

/** Prefers the executing run, and then one run of each handler, so that a busy handler cannot hide the others. */
function selectRuns(all: readonly TrackedRun[], culprit?: Culprit): Array<Pick<TrackedRun, 'id' | 'name'>> {
  const executing = culprit?.run === undefined ? [] : all.filter(({ id }) => id === culprit.run)
  const perHandler = new Map(all.map(run => [run.name, run])).values()
  const ordered = new Set([...executing, ...perHandler, ...all.slice(0, INCIDENT_RUNS_MAX)])
  return [...ordered].slice(0, INCIDENT_RUNS_MAX).map(({ id, name }) => ({ id, name }))
}

function residentBytes(): number {
  try {
    return process.memoryUsage.rss()
  } catch {
    // Linux needs a free file descriptor for this measurement.
    return 0
  }
}
