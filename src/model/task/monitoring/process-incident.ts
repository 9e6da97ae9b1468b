/** Describes a blocked event loop or an out-of-memory crash. adapters/watchdog detects both. */

/** A blocked event loop or an out-of-memory crash in the process of a node or client. */
export interface ProcessIncident {
  /** What happened to the process. */
  readonly kind: 'blocked' | 'out-of-memory'
  /** The name of the process, which includes its process id. */
  readonly worker: string
  /** When the block began, or when memory was last measured before the crash, in epoch milliseconds. */
  readonly at: number
  /** How long the event loop was blocked, in milliseconds. The value is 0 for a crash. */
  readonly ms: number
  /** A human-readable description. The wording may change between versions. */
  readonly text: string
  /** The handler that blocked the event loop. Missing if other code did, or if the code is unknown. */
  readonly handler?: string
  /** The id of the run that blocked the event loop, or the ids of up to 10 runs that were active before the crash. */
  readonly runs: readonly string[]
}

export const INCIDENT_RUNS_MAX = 10
export const INCIDENT_TEXT_MAX = 4000
const INCIDENTS_MAX = 20
const RETENTION_MS = 7 * 86_400_000
/** How long `doctor`, `status` and the dashboard warn about an incident. */
const WARNING_MS = { blocked: 3_600_000, 'out-of-memory': 86_400_000 }

export function isProcessIncident(value: unknown): value is ProcessIncident {
  const { kind, worker, at, ms, text, handler = '', runs } = (value ?? {}) as Partial<ProcessIncident>
  return (
    (kind === 'blocked' || kind === 'out-of-memory') &&
    [at, ms].every(each => typeof each === 'number' && each >= 0 && each < 2 ** 48) &&
    Array.isArray(runs) &&
    runs.length <= INCIDENT_RUNS_MAX &&
    [worker, text, handler, ...runs].every(
      each => typeof each === 'string' && each.length <= INCIDENT_TEXT_MAX,
    )
  )
}

/** Returns the incidents to retain, newest first. Each kind has its own limit, so blocks cannot displace a crash. */
export function retainedIncidents(all: readonly ProcessIncident[], now: number): ProcessIncident[] {
  const counts = { blocked: 0, 'out-of-memory': 0 }
  return all
    .toSorted((a, b) => b.at - a.at)
    .filter(({ kind, at, ms }) => now - at - ms < RETENTION_MS && ++counts[kind] <= INCIDENTS_MAX)
}

/** Incidents with the same subject are repetitions of one problem. */
export function incidentSubject({ kind, handler }: ProcessIncident): string {
  return handler === undefined ? kind : `${handler}/${kind}`
}

/** Returns the latest incident of each subject, if it is recent enough for a warning. */
export function recentIncidents({
  incidents = [],
  now,
}: {
  readonly incidents?: readonly ProcessIncident[]
  readonly now: number
}): ProcessIncident[] {
  const recent = incidents.filter(({ kind, at, ms }) => now - at - ms < WARNING_MS[kind])
  return recent.filter(
    each => each === recent.find(other => incidentSubject(other) === incidentSubject(each)),
  )
}

export function incidentText({ text, worker, at }: ProcessIncident, clock: (at: number) => string): string {
  return `${text} (process ${worker}, ${clock(at)})`
}

export function incidentAdvice({ kind, handler }: ProcessIncident): string {
  if (kind === 'out-of-memory')
    return "Lower the concurrency, raise the memory limit, or isolate a handler with run: 'process' and memoryMb."
  return handler === undefined
    ? 'Make the blocking code asynchronous, or move it to a worker thread.'
    : "Make the blocking code asynchronous, or give the handler its own thread with run: 'thread'."
}
