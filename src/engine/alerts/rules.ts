/**
 * Detects incidents from one node's events and status. notifier.ts decides which node sends them.
 *
 * Each incident has a subject, which is a task, a handler, a node or the whole mesh. All nodes that see the incident
 * therefore give it the same key.
 */

import { iso, shortNode } from '../../lib/text.ts'
import { discardedText } from '../../model/task/failures/discarded.ts'
import { type Alert, type AlertKind, alertCovers, DEFAULT_ALERT } from '../../model/task/monitoring/alert.ts'
import { hangingKeyOf, hangingReason, hangingTitle } from '../../model/task/monitoring/hanging.ts'
import { MissingReplicaMonitor, mismatchedRangesText } from '../../model/task/monitoring/missing-replicas.ts'
import { incidentSubject, recentIncidents } from '../../model/task/monitoring/process-incident.ts'
import { handlerOf } from '../../model/task/policy/policy-text.ts'
import { type CalendarView, calendarExpiryWarning } from '../../model/task/schedule/calendars/calendar.ts'
import { formatRoughDuration } from '../../model/task/schedule/duration.ts'
import { heldAdvice, heldTitle } from '../../model/task/steps/held.ts'
import type { StatusView } from '../../model/task/views.ts'
import { isCommandQueue } from '../../model/wire/command-allowlist.ts'
import type { FailureReader, ProblemTask, RunTotals } from '../events/events.ts'

export interface Incident {
  readonly kind: AlertKind
  readonly subject: string
  /** The subject's display name. Texts that start with the label and are otherwise equal are grouped in a message. */
  readonly label: string
  readonly text: string
  /** The affected handler, if any. */
  readonly handler?: string
  /** The affected task, if any. */
  readonly task?: string
  /** When the incident began. Defaults to the time of detection. */
  readonly since?: number
  /** When the incident last occurred. Defaults to the time of detection. */
  readonly at?: number
}

export interface NodeObservation {
  readonly status: StatusView
  /** The name of this node. */
  readonly node: string
  readonly totals: RunTotals
  readonly now: number
  /** Returns a node's display name. The default is the end of its ID. */
  readonly nameOf?: (node: string) => string
  /** The size of this node's disk or database quota. */
  readonly storageBytes?: number
  /** True if this node's database is unreachable. */
  readonly isCutOff?: boolean
  /** When the latest freeze ended or will end. No run is expected to start before then. */
  readonly frozenUntil?: number | undefined
  /** Counts the due runs of a handler's tenant. */
  readonly waitingOf?: (handler: string, tenant: string) => number
  readonly calendars?: readonly CalendarView[]
  /** The runs that miss their `doneBy` deadline. */
  readonly deadlines?: readonly Incident[]
  /** The missing calendars, each with a local task that needs it. */
  readonly awaited?: ReadonlyArray<{ readonly name: string; readonly task: string }>
}

/** The failed or overdue runs since the last check, for one recurring task or for all one-off tasks of a handler. */
interface RunProblem {
  readonly handler: string
  readonly label: string
  count: number
  /** The ID of the most recently recorded task. */
  task: string
  text: string
  dueAt: number
  seenAt: number
}

interface CollectedEvents {
  /** The number of failed runs by subject. */
  readonly failureCounts: ReadonlyMap<string, number>
  readonly blockedTasks: readonly string[]
  /** Each handler's start-delay histogram. */
  readonly startDelays: ReadonlyMap<string, Float64Array>
}

/** Late runs are not reported for this long after startup, because the `outage` incident covers them. */
const STARTUP_GRACE_MS = 120_000
/** Missing replicas are reported only after this time, so that a restart does not fire an alert. */
const MISSING_REPLICAS_DELAY_MS = 120_000
/** The maximum number of subjects per kind. Further subjects are ignored until these have been reported. */
const INCIDENTS_PER_KIND_MAX = 100
/** Overdue tasks are reported every few seconds. A task without a report for this long is no longer overdue. */
const OVERDUE_EXPIRY_MS = 30_000
/** A stalled run is reported after this time, or after `neverRan` if that is shorter. */
const STALLED_ALERT_DELAY_MS = 60_000
/**
 * How long a workflow run must be blocked before it fires an alert. A run is blocked when the handler's code no longer
 * matches the recorded steps.
 */
const MISMATCH_DELAY_MS = 30_000
/** `dead` incidents are suppressed for this long after a failure, if the alert also reports `failed`. */
const DEAD_SUPPRESSION_MS = 600_000
/** How long a discard is still reported after the alert's repeat interval has passed. */
const DISCARD_REPORT_MS = 600_000

export class AlertRules implements FailureReader {
  readonly #now: () => number
  readonly #failed = new Map<string, RunProblem>()
  readonly #overdue = new Map<string, RunProblem>()
  /** The incidents of tasks that are blocked by a failed dependency, by task ID. */
  readonly #blockedByDependency = new Map<string, Incident>()
  #failedAt = Number.NEGATIVE_INFINITY
  /** Each handler's start-delay histogram at the last check. */
  readonly #previousStartDelays = new Map<string, Float64Array>()
  #deadTaskCountBaseline: number | undefined
  #hasReportedDead = false
  /** The total of discarded dead tasks, with the times of the first and the latest discard. */
  #discarded: { count: number; limit: number; since: number; at: number } | undefined
  readonly #replicaMonitor = new MissingReplicaMonitor()
  /** Since when this node has been rejecting new tasks. */
  #rejectingSince: number | undefined
  /** Since when each handler has had no worker. */
  readonly #withoutWorkerSince = new Map<string, number>()

  constructor(now: () => number) {
    this.#now = now
  }

  failed(task: ProblemTask, attempts: number, error: string, at = this.#now()): void {
    this.#failedAt = Math.max(this.#failedAt, at)
    const problem = this.#problemOf(this.#failed, task)
    if (problem === undefined) return
    problem.count++
    problem.task = task.id
    problem.text = `after ${attempts} ${attempts === 1 ? 'attempt' : 'attempts'}: ${error}`
    problem.seenAt = at
  }

  /** Records an overdue task that another node owns. */
  overdue(task: ProblemTask, dueAt: number): void {
    const problem = this.#problemOf(this.#overdue, task)
    if (problem === undefined) return
    const isOlder = dueAt <= problem.dueAt || this.#now() - problem.seenAt > OVERDUE_EXPIRY_MS
    if (problem.task !== task.id && !isOlder) return
    Object.assign(problem, { task: task.id, dueAt, seenAt: this.#now() })
  }

  blockedByDependency(task: string, handler: string, by: string, error: string): void {
    const text = `${task} is late because its dependency ${by} failed permanently: ${error}`
    if (this.#blockedByDependency.size < INCIDENTS_PER_KIND_MAX)
      this.#blockedByDependency.set(task, {
        kind: 'late',
        subject: `${task}/when`,
        label: task,
        handler,
        task,
        text,
      })
  }

  deadLettersDiscarded(count: number, limit: number): void {
    const at = this.#now()
    const { count: before = 0, since = at } = this.#discarded ?? {}
    this.#discarded = { count: before + count, limit, since, at }
  }

  #problemOf(problems: Map<string, RunProblem>, task: ProblemTask): RunProblem | undefined {
    const { id, handler, recurring } = task
    const subject = recurring ? id : handler
    let problem = problems.get(subject)
    if (problem === undefined && problems.size < INCIDENTS_PER_KIND_MAX) {
      problem = {
        handler,
        count: 0,
        task: id,
        text: '',
        label: recurring ? (task.label?.() ?? id) : handler,
        dueAt: Number.POSITIVE_INFINITY,
        seenAt: this.#now(),
      }
      problems.set(subject, problem)
    }
    return problem
  }

  /** Returns the alert's current incidents. Call `acknowledge` after evaluating all alerts. */
  incidents(alert: Alert, observed: NodeObservation): Incident[] {
    const { status, now } = observed
    const isStarting = now - status.startedAt < STARTUP_GRACE_MS
    const failures = this.#failures()
    this.#rejectingSince = status.ready ? undefined : (this.#rejectingSince ?? now)
    const since = this.#rejectingSince === undefined ? {} : { since: this.#rejectingSince }
    const found = [
      ...diskIncidents(alert, observed).map(each => ({ ...each, ...since })),
      ...stalledRunIncidents(alert, status),
      ...replayMismatchIncidents(status),
      ...openBreakerIncidents(status),
      ...processIncidents(status),
      ...calendars(observed),
      ...clock(alert, observed),
      ...this.#missingReplicas(observed),
      ...mismatchIncidents(observed),
      ...(isStarting
        ? []
        : [...this.#neverRanIncidents(alert, observed), ...this.#lateRunIncidents(alert, observed)]),
      ...this.#blockedByDependency.values(),
      ...failures,
      ...(observed.deadlines ?? []),
      // Avoid reporting the same tasks as both failed and dead.
      ...(alert.on.includes('failed') && now - this.#failedAt < DEAD_SUPPRESSION_MS
        ? []
        : this.#deadTasks(alert, status)),
    ]
    const wanted = found.filter(({ kind, handler }) => alertCovers(alert, kind, handler))
    if (wanted.some(({ kind }) => kind === 'dead')) this.#hasReportedDead = true
    return alertCovers(alert, 'dead', undefined)
      ? [...wanted, ...this.#discardIncidents(alert, observed)]
      : wanted
  }

  /** Captures the events collected so far, so that `acknowledge` keeps the events that arrive later. */
  snapshot({ totals }: NodeObservation): CollectedEvents {
    return {
      failureCounts: new Map(Array.from(this.#failed, ([subject, { count }]) => [subject, count])),
      blockedTasks: [...this.#blockedByDependency.keys()],
      startDelays: new Map(Array.from(totals, ({ name, lag }) => [name, lag.counts.slice()])),
    }
  }

  /** Forgets the events that a check has evaluated. With `keepLate`, late runs carry over to the next check. */
  acknowledge(observed: NodeObservation, keepLate = false, evaluated = this.snapshot(observed)): void {
    const { status, now } = observed
    for (const [subject, problem] of this.#failed) {
      problem.count -= evaluated.failureCounts.get(subject) ?? 0
      if (problem.count === 0) this.#failed.delete(subject)
    }
    if (!keepLate) {
      for (const task of evaluated.blockedTasks) this.#blockedByDependency.delete(task)
      for (const [name, counts] of evaluated.startDelays) this.#previousStartDelays.set(name, counts)
    }
    for (const [name, { seenAt }] of this.#overdue)
      if (now - seenAt > OVERDUE_EXPIRY_MS) this.#overdue.delete(name)
    const { dead } = status.tasks
    // After a report, the number of dead tasks must grow by the threshold again.
    this.#deadTaskCountBaseline = this.#hasReportedDead
      ? dead
      : Math.min(this.#deadTaskCountBaseline ?? dead, dead)
    this.#hasReportedDead = false
    const unserved = new Set(unpausedWithoutWorker(observed).map(({ name }) => name))
    for (const name of this.#withoutWorkerSince.keys())
      if (!unserved.has(name)) this.#withoutWorkerSince.delete(name)
    for (const name of unserved)
      if (!this.#withoutWorkerSince.has(name)) this.#withoutWorkerSince.set(name, now)
  }

  #failures(): Incident[] {
    return [...this.#failed].map(([subject, { handler, label, count, text, seenAt: at }]) => {
      const times = count === 1 ? '' : ' more than once, most recently'
      const incident = {
        kind: 'failed',
        subject,
        label,
        handler,
        at,
        text: `${label} failed permanently${times} ${text}`,
      } as const
      return subject === handler ? incident : { ...incident, task: subject }
    })
  }

  #lateRunIncidents({ lateMs }: Alert, { totals, status }: NodeObservation): Incident[] {
    const incidents: Incident[] = []
    for (const { name, lag } of totals) {
      if (hasRateLimit(status, name)) continue
      const before = this.#previousStartDelays.get(name)
      let count = 0
      for (const [i, all] of lag.counts.entries())
        if ((lag.bounds[i - 1] ?? 0) >= lateMs) count += all - (before?.[i] ?? 0)
      if (count > 0) {
        const text = `${count} ${count === 1 ? 'run' : 'runs'} of ${name} started more than ${formatRoughDuration(lateMs)} late`
        incidents.push({ kind: 'late', subject: name, label: name, handler: name, text })
      }
    }
    return incidents
  }

  #neverRanIncidents({ neverRanMs }: Alert, observed: NodeObservation): Incident[] {
    const { status, now, frozenUntil = 0 } = observed
    if (now - frozenUntil < neverRanMs) return []
    const incidents: Incident[] = []
    for (const [subject, { handler, label, dueAt }] of this.#overdue) {
      if (now - dueAt < neverRanMs || hasRateLimit(status, handler)) continue
      const text = `${label} was due ${formatRoughDuration(now - dueAt)} ago and has not started`
      incidents.push({ kind: 'never-ran', subject, label, handler, text, since: dueAt })
    }
    // In a mesh, other replicas report overdue tasks. A single node must detect missing workers itself.
    if ((status.mesh?.stores.length ?? 1) > 1) return incidents
    for (const { name, waiting } of unpausedWithoutWorker(observed)) {
      const since = this.#withoutWorkerSince.get(name)
      if (since === undefined || now - since < neverRanMs) continue
      const runs = waiting === 1 ? '1 run has' : `${waiting} runs have`
      const lack = isCommandQueue(name) ? 'allows the shell commands' : `has a handler "${name}"`
      const text = `no process ${lack}: ${runs} waited for ${formatRoughDuration(now - since)}`
      const about = { subject: name, label: name, handler: name }
      incidents.push({ kind: 'never-ran', ...about, text, since })
    }
    return incidents
  }

  #deadTasks({ dead }: Alert, { tasks }: StatusView): Incident[] {
    const more = tasks.dead - (this.#deadTaskCountBaseline ?? tasks.dead)
    if (more < dead) return []
    const text = `${more} more tasks have failed permanently (${tasks.dead} dead tasks in total). List them with \`carillon ls --state dead\``
    return [{ kind: 'dead', subject: '', label: '', text }]
  }

  /** The incident outlasts the alert's repeat interval, so that discards during that interval are reported too. */
  #discardIncidents({ againMs }: Alert, { node, now, nameOf = shortNode }: NodeObservation): Incident[] {
    if (this.#discarded === undefined || now - this.#discarded.at > againMs + DISCARD_REPORT_MS) return []
    const { count, limit, since, at } = this.#discarded
    const label = nameOf(node)
    const text = `${label}: since ${iso(since)}, ${discardedText({ count, limit })}`
    return [{ kind: 'dead', subject: `${node}/discarded`, label, text, since, at }]
  }

  #missingReplicas({ status, now, nameOf = shortNode }: NodeObservation): Incident[] {
    const missing = this.#replicaMonitor.check(status.mesh, now)
    if (missing === undefined || missing.forMs < MISSING_REPLICAS_DELAY_MS) return []
    const away = missing.away.map(({ node }) => nameOf(node))
    const text =
      away.length === 0
        ? missing.text
        : `${away.slice(0, 5).join(', ')} ${away.length === 1 ? 'has' : 'have'} been unreachable for ${formatRoughDuration(missing.forMs)}, so ${missing.text}`
    return [
      {
        kind: 'copies',
        subject: '',
        label: status.mesh?.isKeptOnce === true ? 'the schedulers' : 'all tasks',
        text,
      },
    ]
  }
}

function mismatchIncidents({ status, node, nameOf = shortNode }: NodeObservation): Incident[] {
  const count = status.mesh?.ranges.mismatched
  if (count === undefined) return []
  return [
    {
      kind: 'copies',
      subject: node,
      label: nameOf(node),
      text: `${nameOf(node)}: ${mismatchedRangesText(count)}`,
    },
  ]
}

/** Whether the handler has a rate limit, in which case delays are intended. */
function hasRateLimit({ limits = [] }: StatusView, handler: string): boolean {
  return limits.some(({ name, rate, handlers = [name] }) => handlers.includes(handler) && rate !== undefined)
}

/**
 * Whether this node can confirm that an incident it no longer sees is resolved. Only the affected node can do so for
 * its disk and clock.
 */
export function canConfirmResolved(
  kind: AlertKind,
  subject: string,
  { status, node, isCutOff }: NodeObservation,
): boolean {
  const { mesh } = status
  const others = (mesh?.stores ?? []).filter(({ state, node: each }) => state === 'live' && each !== node)
  switch (kind) {
    case 'copies':
      if (subject !== '') return subject === node
      return mesh !== null && mesh.ready !== false && mesh.ranges.belowReplicas === 0
    case 'disk':
      return subject === '' || subject === POSSIBLE_DATABASE_OUTAGE.subject
        ? isCutOff !== true
        : subject === node
    case 'clock':
      return subject === node && others.length > 0 && others.every(({ skewMs }) => skewMs !== null)
    default:
      return false
  }
}

/**
 * Reports stalled runs by the same rule as the dashboard. Times are in UTC, because readers may be in different time
 * zones.
 */
function stalledRunIncidents({ neverRanMs }: Alert, { hanging = [], now }: StatusView): Incident[] {
  const clock = (at: number): string => {
    const text = new Date(at).toISOString()
    const day = now - at < 43_200_000 ? '' : `${text.slice(0, 10)} `
    return `${day}${text.slice(11, 16)} UTC`
  }
  return hanging
    .filter(({ startedAt }) => now - startedAt >= Math.min(neverRanMs, STALLED_ALERT_DELAY_MS))
    .map(each => {
      const text = `${hangingTitle(each, now, clock)}; ${hangingReason(each, now, clock)}`
      const { label, name: handler, task, startedAt: since } = each
      return { kind: 'never-ran', subject: hangingKeyOf(each), label, handler, task, text, since }
    })
}

/** Each incident has a fixed time, so the alert's queue sends it only once. */
function processIncidents(status: StatusView): Incident[] {
  return recentIncidents(status).map(each => ({
    kind: 'process',
    subject: incidentSubject(each),
    label: '',
    text: `${each.text} (process ${each.worker})`,
    since: each.at,
    at: each.at + each.ms,
    ...(each.handler !== undefined && { handler: each.handler }),
  }))
}

function openBreakerIncidents({ limits = [] }: StatusView): Incident[] {
  const names = new Set(limits.filter(({ circuitOpen }) => circuitOpen).map(({ name }) => name))
  return [...names].map(name => {
    const text = `${name} is paused by its circuit breaker, because most attempts failed. It resumes when a probe succeeds`
    return { kind: 'failed', subject: `${name}/breaker`, label: name, handler: name, text }
  })
}

/** Reports replay mismatches after a delay, because a rolling deploy can block a run briefly. */
function replayMismatchIncidents({ held = [], now }: StatusView): Incident[] {
  return held
    .filter(({ since }) => now - since >= MISMATCH_DELAY_MS)
    .map(each => {
      const { name, since, run } = each
      const text = `${heldTitle(each)}. To resume, ${heldAdvice(run)}`
      return { kind: 'never-ran', subject: `${name}/held`, label: name, handler: name, text, since }
    })
}

/**
 * Reports missing and expiring calendars. These incidents last for weeks, so their time is rounded to limit queue
 * writes to one per hour.
 */
function calendars({ calendars: all = [], awaited = [], now }: NodeObservation): Incident[] {
  const seen = { kind: 'calendar', label: '', at: Math.floor(now / 3_600_000) * 3_600_000 } as const
  const ending = all.flatMap(calendar => {
    const text = calendarExpiryWarning(calendar, now)
    return text === undefined ? [] : [{ ...seen, subject: calendar.name, text }]
  })
  const missing = awaited.map(({ name, task }) => {
    const text = `task "${task}" cannot run because the calendar "${name}" does not exist. Create it with \`carillon calendar set ${name}\``
    return { ...seen, subject: `${name}/missing`, task, text }
  })
  return [...missing, ...ending]
}

/** The default `free` threshold for stores of up to 1 GiB. The smallest stores reject new tasks when half is free. */
const SMALL_STORE_FREE_FRACTION = 0.625

/** All nodes share the database, so the incident has no node as its subject. */
export const DATABASE_OUTAGE = { kind: 'disk', subject: '', label: 'the database' } as const
/**
 * A long gap between two leases, which an outage or a crash may have caused. Only its resolution is sent. The subject differs in the
 * queue, so that the gap cannot suppress the alert about a real outage.
 */
export const POSSIBLE_DATABASE_OUTAGE = { kind: 'disk', subject: 'takeover', label: 'a node' } as const

function diskIncidents(
  { freeBytes }: Alert,
  { status, node, nameOf = shortNode, isCutOff, storageBytes = Number.POSITIVE_INFINITY }: NodeObservation,
): Incident[] {
  const { freeBytes: free, ready, refusal } = status
  const isSmallStore = freeBytes === DEFAULT_ALERT.freeBytes && storageBytes <= freeBytes
  const threshold = isSmallStore ? storageBytes * SMALL_STORE_FREE_FRACTION : freeBytes
  const isLow = free !== null && free < threshold
  if (!isLow && ready) return []
  if (isCutOff === true) {
    const text = `the database is unreachable, so new tasks are rejected: ${rejectionCause(refusal)}`
    return [{ ...DATABASE_OUTAGE, text }]
  }
  const label = nameOf(node)
  const space = free === null ? '' : `${Math.round(free / 2 ** 20)} MiB of disk space is free`
  const text = ready
    ? `${label}: only ${space}`
    : `${label} is rejecting new tasks: ${isLow && refusal === undefined ? space : rejectionCause(refusal)}`
  return [{ kind: 'disk', subject: node, label, text }]
}

/** Extracts the cause from the rejection message that callers receive. */
function rejectionCause(refusal = 'its storage is full'): string {
  return refusal.replace(/^New tasks are rejected until storage recovers: /, '')
}

/**
 * Compares this node's clock with the median. With only two nodes, either clock could be wrong, so the node with the
 * lower name reports.
 */
function clock({ skewMs }: Alert, { status, node, nameOf = shortNode }: NodeObservation): Incident[] {
  const others = (status.mesh?.stores ?? []).filter(each => each.node !== node && each.skewMs !== null)
  const first = others[0]
  if (first === undefined || (others.length === 1 && first.node < node)) return []
  const skews = [0, ...others.map(each => each.skewMs as number)].sort((a, b) => a - b)
  const off = others.length === 1 ? (first.skewMs as number) : (skews[skews.length >> 1] as number)
  if (Math.abs(off) < skewMs) return []
  const how = `${formatRoughDuration(Math.abs(off))} ${off > 0 ? 'behind' : 'ahead of'}`
  const label = nameOf(node)
  const text =
    others.length === 1
      ? `the clocks of ${label} and ${nameOf(first.node)} are ${formatRoughDuration(Math.abs(off))} apart`
      : `the clock of ${label} is ${how} the other nodes`
  return [{ kind: 'clock', subject: node, label, text }]
}

// --- Reports a total outage, in which tasks were due while no node was up. After the nodes have caught up, their
// counts of late and missed runs are summed. A rolling restart is not an outage, because nodes tell each other how long
// the mesh has been up.

/** An outage is reported only if all nodes started within this time. */
const OUTAGE_WINDOW_MS = 900_000
/** The minimum and maximum time that the report waits for the nodes to catch up. */
const CATCH_UP_MS_MIN = 30_000
const CATCH_UP_MS_MAX = 600_000
/** Missed occurrences within a shorter downtime count as a restart, not an outage. */
const OUTAGE_DURATION_MS_MIN = 60_000

/** Returns the time since which at least one node has been up continuously. */
export function upSinceOf(all: readonly StatusView[]): number {
  return Math.min(...all.map(({ startedAt, upSince = startedAt }) => Math.min(startedAt, upSince)))
}

/** Returns the outage incident, 'none' if there was no outage, or undefined if it is too early to tell. */
export function outageOf(
  { status, now }: NodeObservation,
  others: readonly StatusView[],
): Incident | 'none' | undefined {
  const all = [status, ...others]
  if (all.some(({ startedAt }) => now - startedAt > OUTAGE_WINDOW_MS)) return 'none'
  if (upSinceOf(all) < Math.min(...all.map(({ startedAt }) => startedAt))) return 'none'
  const upMs = Math.min(...all.map(({ startedAt }) => now - startedAt))
  const isBusy = all.some(({ runs }) => runs.queued > 0)
  if (upMs < CATCH_UP_MS_MIN || (isBusy && upMs < CATCH_UP_MS_MAX)) return undefined
  const missed = sumOf(all, ({ counters }) => counters.missed)
  const late = sumOf(all, ({ counters }) => counters.late ?? 0)
  const missedMs = Math.max(...all.map(({ counters }) => counters.missedMs ?? OUTAGE_DURATION_MS_MIN))
  if (late === 0 && (missed === 0 || missedMs < OUTAGE_DURATION_MS_MIN)) return 'none'
  const latest = Math.max(...all.map(({ latenessMs }) => latenessMs.max))
  const what = all.length === 1 ? 'the node was' : `all ${all.length} nodes were`
  const caught =
    late === 0
      ? ''
      : `${late} ${late === 1 ? 'run was' : 'runs were'} caught up, up to ${formatRoughDuration(latest)} late`
  const passed =
    missed === 0 ? '' : `${missed} ${missed === 1 ? 'occurrence was' : 'occurrences were'} missed`
  const waiting = sumOf(all, ({ runs }) => runs.queued)
  const rest = waiting === 0 ? '' : `${waiting} still queued`
  const text = `${what} down: ${[caught, passed, rest].filter(each => each !== '').join('; ')}`
  return { kind: 'outage', subject: '', label: '', text }
}

function sumOf(all: readonly StatusView[], of: (status: StatusView) => number): number {
  return all.reduce((sum, status) => sum + of(status), 0)
}

/** Returns the queues that lack a worker, with the number of due runs that no queue pause holds. */
function unpausedWithoutWorker({ status, waitingOf }: NodeObservation): StatusView['withoutWorker'] {
  return status.withoutWorker.flatMap(queue => {
    let { waiting } = queue
    for (const { name, tenant } of status.pausedQueues ?? [])
      if (name === handlerOf(queue.name))
        waiting -= tenant === null ? waiting : (waitingOf?.(name, tenant) ?? 0)
    return waiting > 0 ? { ...queue, waiting } : []
  })
}
