/**
 * What there is to alert of, as one node sees it: made of what happens, and of its status, which is looked at now and then. Nothing here
 * sends anything; notifier.ts sees to it that one of all nodes does.
 *
 * An incident has a subject, so that all who see it give it the same name: a task, a handler, a node, or the whole mesh.
 */

import { shortNode } from '../../lib/text.ts'
import { type Alert, type AlertKind, isTold } from '../../model/task/alert.ts'
import { hangingReason, hangingTitle, subjectOf } from '../../model/task/hanging.ts'
import { heldAdvice, heldTitle } from '../../model/task/held.ts'
import { CopiesWatch } from '../../model/task/missing-copies.ts'
import { type CalendarView, endingText } from '../../model/task/schedule/calendars/calendar.ts'
import { roughLength } from '../../model/task/schedule/duration.ts'
import type { StatusView } from '../../model/task/views.ts'
import type { FailureReader, RunTotals, TroubledTask } from '../events/events.ts'

export interface Incident {
  readonly kind: AlertKind
  readonly subject: string
  /** What people call that. The text begins with it where several incidents may differ by it alone. */
  readonly label: string
  readonly text: string
  /** It is about the runs of this handler. */
  readonly handler?: string
  /** It is about this task. */
  readonly task?: string
  /** When it began, if that was before it was found. */
  readonly since?: number
  /** When it happened last, if that was before it was found. */
  readonly at?: number
}

export interface Observed {
  readonly status: StatusView
  /** The name of this node. */
  readonly node: string
  readonly totals: RunTotals
  readonly now: number
  /** What people call a node; default: the end of its id. */
  readonly nameOf?: (node: string) => string
  /** The database of this node does not answer. */
  readonly isCutOff?: boolean
  /** The end of the latest freeze, past or to come: up to then nothing was to begin. */
  readonly frozenUntil?: number | undefined
  readonly calendars?: readonly CalendarView[]
  /** Calendars that are not there, each with a task of this node that waits for it. */
  readonly awaited?: ReadonlyArray<{ readonly name: string; readonly task: string }>
}

/** Runs that failed, or were not begun, since that was last looked at: of a recurring task, or of all other tasks of a handler. */
interface Trouble {
  readonly handler: string
  readonly label: string
  count: number
  /** The latest. */
  task: string
  text: string
  dueAt: number
  seenAt: number
}

/** What is caught up after a start is the matter of `outage`, ms. */
const STARTING_MS = 120_000
/** So long copies have to be missing: a node that restarts is no incident, ms. */
const COPIES_MS = 120_000
/** Subjects of one kind; further ones are left out until these were told. */
const SUBJECTS_MAX = 100
/** A replica sees an overdue task again within seconds: else it is overdue no more, ms. */
const SEEN_MS = 30_000
/** A run that hangs is told after so long, or sooner if `neverRan` is less, ms. */
const HANGING_MS = 60_000
/** A run that is held is told after so long, ms. */
const HELD_MS = 30_000
/** Tasks that died so long ago were told as failures, ms. */
const DEAD_MS = 600_000

export class AlertRules implements FailureReader {
  readonly #now: () => number
  readonly #failed = new Map<string, Trouble>()
  readonly #overdue = new Map<string, Trouble>()
  /** By task. */
  readonly #heldUp = new Map<string, Incident>()
  #failedAt = Number.NEGATIVE_INFINITY
  /** By handler: how many runs of each lag there were. */
  readonly #lags = new Map<string, Float64Array>()
  #dead: number | undefined
  #hasToldDead = false
  readonly #copiesWatch = new CopiesWatch()
  /** Since when this node takes no new tasks. */
  #shutSince: number | undefined
  /** By handler: since when nobody runs it. */
  readonly #unserved = new Map<string, number>()

  constructor(now: () => number) {
    this.#now = now
  }

  failed(task: TroubledTask, attempts: number, error: string, at = this.#now()): void {
    this.#failedAt = Math.max(this.#failedAt, at)
    const trouble = this.#troubleOf(this.#failed, task)
    if (trouble === undefined) return
    trouble.count++
    trouble.task = task.id
    trouble.text = `after ${attempts} ${attempts === 1 ? 'attempt' : 'attempts'}: ${error}`
    trouble.seenAt = at
  }

  /** Another node owns the task. */
  overdue(task: TroubledTask, dueAt: number): void {
    const trouble = this.#troubleOf(this.#overdue, task)
    if (trouble === undefined) return
    const isOlder = dueAt <= trouble.dueAt || this.#now() - trouble.seenAt > SEEN_MS
    if (trouble.task !== task.id && !isOlder) return
    Object.assign(trouble, { task: task.id, dueAt, seenAt: this.#now() })
  }

  heldUp(task: string, handler: string, by: string, error: string): void {
    const text = `${task} is late because its dependency ${by} failed permanently: ${error}`
    if (this.#heldUp.size < SUBJECTS_MAX)
      this.#heldUp.set(task, { kind: 'late', subject: `${task}/when`, label: task, handler, task, text })
  }

  #troubleOf(troubles: Map<string, Trouble>, task: TroubledTask): Trouble | undefined {
    const { id, handler, recurring } = task
    const subject = recurring ? id : handler
    let trouble = troubles.get(subject)
    if (trouble === undefined && troubles.size < SUBJECTS_MAX) {
      trouble = {
        ...{ handler, count: 0, task: id, text: '' },
        label: recurring ? (task.label?.() ?? id) : handler,
        dueAt: Number.POSITIVE_INFINITY,
        seenAt: this.#now(),
      }
      troubles.set(subject, trouble)
    }
    return trouble
  }

  /** What this alert is to tell now. `took` has to be called once all alerts were asked. */
  incidents(alert: Alert, observed: Observed): Incident[] {
    const { status, now } = observed
    const isStarting = now - status.startedAt < STARTING_MS
    const failures = this.#failures()
    this.#shutSince = status.takesWork ? undefined : (this.#shutSince ?? now)
    const since = this.#shutSince === undefined ? {} : { since: this.#shutSince }
    const found = [
      ...disk(alert, observed).map(each => ({ ...each, ...since })),
      ...hangingRuns(alert, status),
      ...heldRuns(status),
      ...calendars(observed),
      ...clock(alert, observed),
      ...this.#copies(observed),
      ...(isStarting ? [] : [...this.#neverRan(alert, observed), ...this.#late(alert, observed)]),
      ...this.#heldUp.values(),
      ...failures,
      // Those are the same tasks.
      ...(alert.on.includes('failed') && now - this.#failedAt < DEAD_MS
        ? []
        : this.#deadTasks(alert, status)),
    ]
    const isWanted = ({ kind, handler }: Incident): boolean =>
      isTold(kind, alert) &&
      (handler === undefined || alert.handlers === undefined || alert.handlers.includes(handler))
    const wanted = found.filter(isWanted)
    if (wanted.some(({ kind }) => kind === 'dead')) this.#hasToldDead = true
    return wanted
  }

  /** What was found is told, or was nobody's matter: only what comes from now on counts. `isLateLeft`: but for late runs. */
  took({ status, totals, now }: Observed, isLateLeft = false): void {
    this.#failed.clear()
    if (!isLateLeft) this.#heldUp.clear()
    if (!isLateLeft) for (const { name, lag } of totals) this.#lags.set(name, lag.counts.slice())
    for (const [name, { seenAt }] of this.#overdue) if (now - seenAt > SEEN_MS) this.#overdue.delete(name)
    const { dead } = status.tasks
    // Once that was told the list has to grow by as much again.
    this.#dead = this.#hasToldDead ? dead : Math.min(this.#dead ?? dead, dead)
    this.#hasToldDead = false
    const unserved = new Set(status.withoutWorker.map(({ name }) => name))
    for (const name of this.#unserved.keys()) if (!unserved.has(name)) this.#unserved.delete(name)
    for (const name of unserved) if (!this.#unserved.has(name)) this.#unserved.set(name, now)
  }

  #failures(): Incident[] {
    return [...this.#failed].map(([subject, { handler, label, count, text, seenAt: at }]) => {
      const times = count === 1 ? '' : ' more than once, most recently'
      const told = {
        kind: 'failed',
        subject,
        label,
        ...{ handler, at },
        text: `${label} failed permanently${times} ${text}`,
      } as const
      return subject === handler ? told : { ...told, task: subject }
    })
  }

  #late({ lateMs }: Alert, { totals, status }: Observed): Incident[] {
    const incidents: Incident[] = []
    for (const { name, lag } of totals) {
      if (hasRate(status, name)) continue
      const before = this.#lags.get(name)
      let count = 0
      for (const [i, all] of lag.counts.entries())
        if ((lag.bounds[i - 1] ?? 0) >= lateMs) count += all - (before?.[i] ?? 0)
      if (count > 0) {
        const text = `${count} ${count === 1 ? 'run' : 'runs'} of ${name} started more than ${roughLength(lateMs)} late`
        incidents.push({ kind: 'late', subject: name, label: name, handler: name, text })
      }
    }
    return incidents
  }

  #neverRan({ neverRanMs }: Alert, { status, now, frozenUntil = 0 }: Observed): Incident[] {
    if (now - frozenUntil < neverRanMs) return []
    const incidents: Incident[] = []
    for (const [subject, { handler, label, dueAt }] of this.#overdue) {
      if (now - dueAt < neverRanMs || hasRate(status, handler)) continue
      const text = `${label} was due ${roughLength(now - dueAt)} ago and has not started`
      incidents.push({ kind: 'never-ran', subject, label, handler, text, since: dueAt })
    }
    // A store that is alone has nobody else who could tell.
    if ((status.mesh?.stores.length ?? 1) > 1) return incidents
    for (const { name, waiting } of status.withoutWorker) {
      const since = this.#unserved.get(name)
      if (since === undefined || now - since < neverRanMs) continue
      const runs = waiting === 1 ? '1 run has' : `${waiting} runs have`
      const text = `no process has a handler "${name}": ${runs} waited for ${roughLength(now - since)}`
      const about = { subject: name, label: name, handler: name }
      incidents.push({ kind: 'never-ran', ...about, text, since })
    }
    return incidents
  }

  #deadTasks({ dead }: Alert, { tasks }: StatusView): Incident[] {
    const more = tasks.dead - (this.#dead ?? tasks.dead)
    if (more < dead) return []
    const text = `${more} more tasks have failed permanently (${tasks.dead} dead tasks in total). List them with \`carillon ls --state dead\``
    return [{ kind: 'dead', subject: '', label: '', text }]
  }

  #copies({ status, now, nameOf = shortNode }: Observed): Incident[] {
    const missing = this.#copiesWatch.look(status.mesh, now)
    if (missing === undefined || missing.forMs < COPIES_MS) return []
    const away = missing.away.map(({ node }) => nameOf(node))
    const text =
      away.length === 0
        ? missing.text
        : `${away.slice(0, 5).join(', ')} ${away.length === 1 ? 'has' : 'have'} been unreachable for ${roughLength(missing.forMs)}, so ${missing.text}`
    return [{ kind: 'copies', subject: '', label: 'all tasks', text }]
  }
}

/** Its runs wait as they should. */
function hasRate({ limits = [] }: StatusView, handler: string): boolean {
  return limits.some(({ name, rate }) => name === handler && rate !== undefined)
}

/** What this node does not find is over if it is the one to know. Of its own disk and clock only the node itself does. */
export function isWell(kind: AlertKind, subject: string, { status, node, isCutOff }: Observed): boolean {
  const { mesh } = status
  const others = (mesh?.stores ?? []).filter(({ state, node: each }) => state === 'live' && each !== node)
  switch (kind) {
    case 'copies':
      return mesh !== null && mesh.ready !== false && mesh.ranges.belowReplicas === 0
    case 'disk':
      return subject === '' ? isCutOff !== true : subject === node
    case 'clock':
      return subject === node && others.length > 0 && others.every(({ skewMs }) => skewMs !== null)
    default:
      return false
  }
}

/** The same rule as on the page; people in several time zones read it. */
function hangingRuns({ neverRanMs }: Alert, { hanging = [], now }: StatusView): Incident[] {
  const clock = (at: number): string => {
    const text = new Date(at).toISOString()
    const day = now - at < 43_200_000 ? '' : `${text.slice(0, 10)} `
    return `${day}${text.slice(11, 16)} UTC`
  }
  return hanging
    .filter(({ startedAt }) => now - startedAt >= Math.min(neverRanMs, HANGING_MS))
    .map(each => {
      const text = `${hangingTitle(each, now, clock)}; ${hangingReason(each, now, clock)}`
      const { label, name: handler, task, startedAt: since } = each
      return { kind: 'never-ran', subject: subjectOf(each), label, handler, task, text, since }
    })
}

/** A rolling deploy may hold a run until its next instance is there. */
function heldRuns({ held = [], now }: StatusView): Incident[] {
  return held
    .filter(({ since }) => now - since >= HELD_MS)
    .map(each => {
      const { name, since, run } = each
      const text = `${heldTitle(each)}. To resume, ${heldAdvice(run)}`
      return { kind: 'never-ran', subject: `${name}/held`, label: name, handler: name, text, since }
    })
}

/** They are found at each look for weeks: as seen once an hour they are written no more often. */
function calendars({ calendars: all = [], awaited = [], now }: Observed): Incident[] {
  const seen = { kind: 'calendar', label: '', at: Math.floor(now / 3_600_000) * 3_600_000 } as const
  const ending = all.flatMap(calendar => {
    const text = endingText(calendar, now)
    return text === undefined ? [] : [{ ...seen, subject: calendar.name, text }]
  })
  const missing = awaited.map(({ name, task }) => {
    const text = `task "${task}" cannot run because the calendar "${name}" does not exist. Create it with \`carillon calendar set ${name}\``
    return { ...seen, subject: `${name}/missing`, task, text }
  })
  return [...missing, ...ending]
}

function disk({ freeBytes }: Alert, { status, node, nameOf = shortNode, isCutOff }: Observed): Incident[] {
  const { freeBytes: free, takesWork, refusal } = status
  const isLow = free !== null && free < freeBytes
  if (!isLow && takesWork) return []
  // All nodes have that one database.
  if (isCutOff === true) {
    const text = `the database is unreachable, so new tasks are rejected: ${whyOf(refusal)}`
    return [{ kind: 'disk', subject: '', label: 'the database', text }]
  }
  const label = nameOf(node)
  const space = free === null ? '' : `${Math.round(free / 2 ** 20)} MiB of disk space is free`
  const text = takesWork
    ? `${label}: only ${space}`
    : `${label} is rejecting new tasks: ${isLow && refusal === undefined ? space : whyOf(refusal)}`
  return [{ kind: 'disk', subject: node, label, text }]
}

/** What callers are told begins with what that means to them. */
function whyOf(refusal = 'its storage is full'): string {
  return refusal.replace(/^New tasks are rejected until storage recovers: /, '')
}

/** Of two clocks that differ nobody knows which is wrong: the node with the lesser name tells it. Else the majority knows. */
function clock({ skewMs }: Alert, { status, node, nameOf = shortNode }: Observed): Incident[] {
  const others = (status.mesh?.stores ?? []).filter(each => each.node !== node && each.skewMs !== null)
  const first = others[0]
  if (first === undefined || (others.length === 1 && first.node < node)) return []
  const skews = [0, ...others.map(each => each.skewMs as number)].sort((a, b) => a - b)
  const off = others.length === 1 ? (first.skewMs as number) : (skews[skews.length >> 1] as number)
  if (Math.abs(off) < skewMs) return []
  const how = `${roughLength(Math.abs(off))} ${off > 0 ? 'behind' : 'ahead of'}`
  const label = nameOf(node)
  const text =
    others.length === 1
      ? `the clocks of ${label} and ${nameOf(first.node)} are ${roughLength(Math.abs(off))} apart`
      : `the clock of ${label} is ${how} the other nodes`
  return [{ kind: 'clock', subject: node, label, text }]
}

// --- The report after an outage of everything: no node was up a while ago, and tasks were due meanwhile. Each node knows what it caught up
// of its own tasks; one of them adds that up, once the work is done. Nodes that were started again one after the other, as in a deploy, know
// from each other that somebody was always there.

/** All nodes have started within this time, ms. */
const STARTED_MS = 900_000
/** Nodes begin to catch up one after the other: so long they have, at least and at most, ms. */
const SETTLED_MS = 30_000
const PATIENCE_MS = 600_000
/** What passes in a restart is no outage, ms. */
const RESTART_MS = 60_000

/** Since when some node has been up without a break, as far as these know. */
export function upSinceOf(all: readonly StatusView[]): number {
  return Math.min(...all.map(({ startedAt, upSince = startedAt }) => Math.min(startedAt, upSince)))
}

/** Undefined: it is too early to say. `none`: there was none. */
export function outageOf(
  { status, now }: Observed,
  others: readonly StatusView[],
): Incident | 'none' | undefined {
  const all = [status, ...others]
  if (all.some(({ startedAt }) => now - startedAt > STARTED_MS)) return 'none'
  if (upSinceOf(all) < Math.min(...all.map(({ startedAt }) => startedAt))) return 'none'
  const upMs = Math.min(...all.map(({ startedAt }) => now - startedAt))
  const isBusy = all.some(({ runs }) => runs.queued > 0)
  if (upMs < SETTLED_MS || (isBusy && upMs < PATIENCE_MS)) return undefined
  const missed = sumOf(all, ({ counters }) => counters.missed)
  const late = sumOf(all, ({ counters }) => counters.late ?? 0)
  const missedMs = Math.max(...all.map(({ counters }) => counters.missedMs ?? RESTART_MS))
  if (late === 0 && (missed === 0 || missedMs < RESTART_MS)) return 'none'
  const latest = Math.max(...all.map(({ latenessMs }) => latenessMs.max))
  const what = all.length === 1 ? 'the node was' : `all ${all.length} nodes were`
  const caught =
    late === 0
      ? ''
      : `${late} ${late === 1 ? 'run was' : 'runs were'} caught up, up to ${roughLength(latest)} late`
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
