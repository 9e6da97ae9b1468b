/**
 * Alerts of one node. Several nodes see the same incident, one cause brings several, and one message tells them all: each node writes what it
 * finds into the queue of the alert, and the one that finds something due there tells all of it (queue.ts has the rules).
 *
 * A mesh that takes no changes, or whose database is silent, has to be told of as well: then one of the nodes that hear each other tells it by
 * itself, and the queue learns that as soon as it can be written. A node that ends before has told what nobody knows of: its end is not told.
 * A node may see an incident and not be allowed to run the alert's command: it leaves the queue to the others.
 *
 * Alerts are read now and then, and when a node says that they were changed. What failed shortly before is looked up in the history.
 */

import { isCarillonError } from '../../errors.ts'
import { type Alert, type AlertKind, type AlertMessage, DEFAULT_ALERT } from '../../model/task/alert.ts'
import type { StatusView } from '../../model/task/views.ts'
import type { CallAnswers } from '../../model/wire/calls.ts'
import {
  type EntryChange,
  entriesOf,
  readSetting,
  type SettingEntry,
  type SettingName,
} from '../../model/wire/settings.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import { messageOf } from './message.ts'
import {
  BACK_MS,
  changedFrom,
  keyOf,
  type Queue,
  queueOf,
  STALE_MS,
  TURN,
  tellingOf,
  toldOf,
  waitingIn,
  withFound,
  withPassed,
  withTold,
} from './queue.ts'
import { AlertRules, type Incident, isWell, type Observed, outageOf, upSinceOf } from './rules.ts'

export interface AlertsParts {
  readonly clock: Clock
  readonly observed: () => Promise<Observed>
  /** The status of the other nodes that are there. */
  readonly others: () => Promise<readonly StatusView[]>
  /** This node closes, or leaves its mesh. */
  readonly isLeaving: () => boolean
  /** To be told to others: since when some node has been up without a break. */
  readonly upSince: (at: number) => void
  /** Calls it when a node has changed alerts. */
  readonly changed: (look: () => void) => void
  /** Has those who see runs hear of own tasks that failed since then, and have not succeeded since. */
  readonly tellFailedSince: (at: number) => Promise<void>
  /** When the task, or a one-shot of the handler, succeeded last, as far as this node is the one to know. */
  readonly succeededAt: (subject: string) => Promise<number>
  /** The page, at that task; undefined: its address is not known. */
  readonly linkTo: (task: string | undefined) => Promise<string | undefined>
  /** The text of a setting, as its owner has it. */
  readonly read: (name: SettingName) => Promise<CallAnswers['setting']>
  readonly change: (name: SettingName, change: EntryChange) => Promise<unknown>
  /** To be given to those who see runs; undefined: nobody wants to be alerted. */
  readonly listen: (rules: AlertRules | undefined) => void
  /** Rejects if it did not arrive; with `retryable: false` if this node can never send it. */
  readonly deliver: (alert: Alert, message: AlertMessage) => Promise<void>
  /** An alert can't be delivered. */
  readonly failed: (line: string) => void
}

/** Between two looks, ms; all nodes look at the same time. Without any alert looks are rarer. */
const LOOK_MS = 10_000
const IDLE_MS = 30_000
/** Until it is known whether others were up before this node, ms. */
const MEETING_MS = 1000
const MEETING_MS_MAX = 60_000
/** Between two messages of an alert, ms: what comes meanwhile is told together. */
const QUIET_MS = 30_000
/** The longest pause before a receiver that was away is tried again, ms. */
const AWAY_MS = 600_000
/** A node that tells has so long, ms; then another does. More than a delivery may take. */
const TURN_MS = 90_000
/** So long it is tried to write what this node finds, before it tells it by itself, ms. */
const PATIENCE_MS = 30_000
/** What was told so is written soon, ms, as this node may end. */
const SOON_MS = 2000
/** What failed so long before an alert was known is told, too, ms. */
const BEFORE_MS = 600_000
/** Incidents of an alert that one look finds. */
const INCIDENTS_MAX = 50
/** They follow from a store that takes nothing, and are told once that is over. */
const FOLLOWING: ReadonlySet<AlertKind> = new Set(['late', 'never-ran', 'copies'])

export class Alerts {
  readonly #parts: AlertsParts
  #alerts: ReadonlyMap<string, SettingEntry> = new Map()
  #rules: AlertRules | undefined
  /** Alerts that were there at the last look. */
  #names = ''
  #timer: Timer | undefined
  #isStopped = false
  #isLooking = false
  #isStale = false
  #hasMet = false
  readonly #startedAt: number
  /** The queues as this node knows them, by alert. */
  readonly #queues = new Map<string, Queue>()
  /** What this node has told, and has not written yet. */
  readonly #told = new Map<string, Queue>()
  /** Something is to be told then. */
  #dueAt = Number.POSITIVE_INFINITY
  /** When this look began, and since when queues can't be written, monotonic ms. */
  #lookedAt = 0
  #shutAt: number | undefined
  /** Nodes that tell before this one if none hears the others. */
  #before = 0
  #cutOffAt = Number.NEGATIVE_INFINITY
  /** Alerts that this node can't send, by their commands. */
  readonly #barred = new Set<string>()
  #outage: 'unknown' | 'none' | Incident = 'unknown'

  constructor(parts: AlertsParts) {
    this.#parts = parts
    this.#startedAt = parts.clock.now()
  }

  start(): void {
    this.#parts.changed(() => void this.#look())
    void this.#look()
  }

  stop(): void {
    this.#isStopped = true
    this.#timer?.cancel()
    this.#parts.listen(undefined)
  }

  async #look(): Promise<void> {
    if (this.#isLooking || this.#isStopped) {
      this.#isStale = true
      return
    }
    this.#isLooking = true
    this.#isStale = false
    this.#dueAt = Number.POSITIVE_INFINITY
    this.#lookedAt = this.#parts.clock.monotonic()
    this.#timer?.cancel()
    try {
      if (!this.#hasMet) await this.#meet()
      if (this.#shutAt === undefined) await this.#readAlerts()
      if (this.#alerts.size === 0) this.#forget()
      else if (!this.#parts.isLeaving()) await this.#judge()
    } catch (error) {
      this.#tellFault(error)
    }
    this.#isLooking = false
    if (this.#isStopped) return
    if (this.#isStale) return void this.#look()
    const { clock } = this.#parts
    const now = clock.now()
    const idleMs = this.#alerts.size > 0 ? LOOK_MS - (Math.floor(now) % LOOK_MS) : IDLE_MS
    const soonMs = !this.#hasMet ? MEETING_MS : this.#told.size > 0 ? SOON_MS : idleMs
    const waitMs = Math.min(idleMs, soonMs, Math.max(1, this.#dueAt - now))
    this.#timer = clock.setTimer(waitMs, () => void this.#look())
  }

  /** Others may have been up while this node was not: then no outage of all is over now. */
  async #meet(): Promise<void> {
    const { clock, observed, others, upSince } = this.#parts
    const { status } = await observed()
    const met = await others()
    this.#hasMet = met.length > 0 || status.mesh === null || clock.now() - this.#startedAt >= MEETING_MS_MAX
    upSince(upSinceOf([status, ...met]))
  }

  /** While nobody answers, what was known holds. */
  async #readAlerts(): Promise<void> {
    try {
      this.#alerts = await this.#read('alerts')
    } catch (error) {
      if (this.#alerts.size === 0 || !isCarillonError(error)) throw error
    }
  }

  /** Calls are refused while the mesh takes no work, or this node closes: the next look asks again. */
  #tellFault(error: unknown): void {
    if (!isCarillonError(error)) this.#parts.failed(`Checking for alerts failed: ${String(error)}`)
  }

  #forget(): void {
    this.#parts.listen(undefined)
    this.#rules = undefined
    this.#names = ''
    this.#queues.clear()
    this.#told.clear()
  }

  async #judge(): Promise<void> {
    const { clock, observed, others } = this.#parts
    const rules = await this.#heard()
    const seen = await observed()
    // A node that closes takes no new tasks, either.
    if (this.#parts.isLeaving()) return
    if (this.#outage === 'unknown') this.#outage = outageOf(seen, await others()) ?? 'unknown'
    if (!seen.status.takesWork) this.#cutOffAt = clock.now()
    const isCutOff = clock.now() - this.#cutOffAt < STALE_MS
    const entered = [...this.#alerts].map(([name, { value }]) => {
      const alert = { ...DEFAULT_ALERT, ...(value as Alert) }
      const incidents = rules.incidents(alert, seen)
      if (typeof this.#outage === 'object' && alert.on.includes('outage')) incidents.push(this.#outage)
      const found = isCutOff ? incidents.filter(({ kind }) => !FOLLOWING.has(kind)) : incidents
      return this.#enter(name, alert, found.slice(0, INCIDENTS_MAX), seen)
    })
    // What no queue has taken is found again.
    if ((await Promise.all(entered)).includes(false)) return
    if (typeof this.#outage === 'object') this.#outage = 'none'
    rules.took(seen, isCutOff)
  }

  /** An alert that is new here is told of what failed before, too. The others were. */
  async #heard(): Promise<AlertRules> {
    const { clock, listen, tellFailedSince } = this.#parts
    this.#rules ??= new AlertRules(() => clock.now())
    listen(this.#rules)
    const names = [...this.#alerts.keys()].join()
    // A store that does not answer now has no history, either.
    if (names !== this.#names) await tellFailedSince(clock.now() - BEFORE_MS).catch(() => undefined)
    this.#names = names
    return this.#rules
  }

  /** Has the queue take what this node finds, and tells what is due there. False: it could not be written. */
  async #enter(name: string, alert: Alert, incidents: readonly Incident[], seen: Observed): Promise<boolean> {
    // Nodes that say all by their database would wait for each other.
    if (seen.isCutOff === true && this.#shutAt !== undefined)
      return this.#enterAlone(name, alert, incidents, seen)
    const found = new Set(incidents.map(keyOf))
    let due: Queue | undefined
    try {
      await this.#update(name, async (queue, now) => {
        const next = await withPassed(
          withFound(queue, incidents, now, alert.againMs),
          now,
          (key, ...passed) => !found.has(key) && this.#hasPassed(seen, ...passed),
        )
        due = this.#dueIn(next, alert)
        return due === undefined ? next : { ...next, [TURN]: { at: now + TURN_MS } }
      })
    } catch (error) {
      if (!isCarillonError(error)) throw error
      this.#shutAt ??= this.#lookedAt
      return this.#enterAlone(name, alert, incidents, seen)
    }
    this.#shutAt = undefined
    const { mesh, store: own } = seen.status
    this.#before = mesh?.stores.filter(({ store, state }) => state === 'live' && store < own).length ?? 0
    if (due !== undefined) void this.#send(name, alert, due)
    return true
  }

  /** Nothing can be written: of the nodes that hear each other the first one tells it. Where a database carries all they say, none does. */
  async #enterAlone(
    name: string,
    alert: Alert,
    incidents: readonly Incident[],
    { status, isCutOff }: Observed,
  ): Promise<false> {
    const { clock, others } = this.#parts
    const now = clock.now()
    const told = this.#told.get(name) ?? {}
    const queue = withFound(withTold(this.#queues.get(name) ?? {}, told), incidents, now, alert.againMs)
    this.#queues.set(name, queue)
    if (this.#told.has(name)) this.#told.set(name, only(queue, Object.keys(told)))
    const waitMs = PATIENCE_MS + (isCutOff === true ? this.#before * BACK_MS : 0)
    if (clock.monotonic() - (this.#shutAt ?? 0) < waitMs) return false
    if ((await others()).some(({ store }) => store < status.store)) return false
    const due = this.#dueIn(only(queue, [TURN, ...incidents.map(keyOf)]), alert)
    if (due === undefined) return false
    this.#queues.set(name, { ...queue, [TURN]: { at: now + TURN_MS } })
    void this.#send(name, alert, due)
    return false
  }

  /** As far as this node can know. After a start the others have to look first. */
  async #hasPassed(seen: Observed, kind: AlertKind, subject: string, since: number): Promise<boolean> {
    if (seen.now - seen.status.startedAt < STALE_MS) return false
    if (kind !== 'failed' && kind !== 'never-ran') return isWell(kind, subject, seen)
    return (await this.#parts.succeededAt(subject)) > since
  }

  /** Undefined: it is not time yet, or this node may not tell it. */
  #dueIn(queue: Queue, { command = '' }: Alert): Queue | undefined {
    const now = this.#parts.clock.now()
    const { waiting, dueAt } = waitingIn(queue, now)
    if (this.#barred.has(command)) return undefined
    if (dueAt <= now) return waiting
    this.#dueAt = Math.min(this.#dueAt, dueAt)
    return undefined
  }

  /** Takes long, and must not hold up the next look. */
  async #send(name: string, alert: Alert, due: Queue): Promise<void> {
    const { clock, linkTo, deliver, failed } = this.#parts
    const entries = Object.entries(due)
    const tasks = new Set(entries.map(([, { task }]) => task))
    const link = await linkTo(tasks.size === 1 ? [...tasks][0] : undefined).catch(() => undefined)
    const message = messageOf(name, entries.map(tellingOf), clock.now(), link)
    let pauseMs = QUIET_MS
    try {
      await deliver(alert, message)
      this.#told.set(name, { ...this.#told.get(name), ...toldOf(due, clock.now()) })
    } catch (error) {
      const { retryable, message: why } = error as Error & { readonly retryable?: boolean }
      const isBarred = retryable === false && alert.command !== undefined
      if (isBarred) this.#barred.add(alert.command)
      const waitedMs = clock.now() - Math.min(...entries.map(([, { at }]) => at))
      pauseMs = isBarred ? 0 : Math.min(Math.max(QUIET_MS, waitedMs), AWAY_MS)
      failed(`The alert "${name}" could not be delivered: ${why}. Undelivered message: ${message.text}`)
    }
    const turn = { [TURN]: { at: clock.now() + pauseMs } }
    this.#queues.set(name, { ...this.#queues.get(name), ...turn })
    await this.#update(name, queue => ({ ...queue, ...turn })).catch(error => this.#tellFault(error))
  }

  async #update(alert: string, make: (queue: Queue, now: number) => Queue | Promise<Queue>): Promise<void> {
    for (;;) {
      const entry = (await this.#read('alerts-told')).get(alert)
      const stored = (entry?.value ?? {}) as Queue
      const told = this.#told.get(alert)
      const now = this.#parts.clock.now()
      const queue = await make(withTold(queueOf(stored, now), told), now)
      const value = changedFrom(stored, queue)
      try {
        if (value !== undefined)
          await this.#parts.change('alerts-told', { entry: alert, value, version: entry?.version ?? null })
      } catch (error) {
        if (isCarillonError(error, 'CONFLICT')) continue
        throw error
      }
      this.#queues.set(alert, queue)
      if (this.#told.get(alert) === told) this.#told.delete(alert)
      return
    }
  }

  async #read(name: SettingName): Promise<ReadonlyMap<string, SettingEntry>> {
    const { setting } = await this.#parts.read(name)
    return entriesOf(readSetting(setting ?? '[]'))
  }
}

function only(queue: Queue, keys: readonly string[]): Queue {
  return Object.fromEntries(Object.entries(queue).filter(([key]) => keys.includes(key)))
}
