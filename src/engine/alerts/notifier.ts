/**
 * Evaluates and sends alerts on one node. Several nodes can see the same incident, and one cause can produce several
 * incidents. Each node therefore writes its incidents to the alert's shared queue, and one node sends all due entries
 * in a single message (queue.ts).
 *
 * If the queue cannot be written, one of the connected nodes sends directly and updates the queue later. If that node
 * stops first, no resolution is sent. A node that may not run the alert's command leaves the sending to the other
 * nodes.
 *
 * Alert settings are read periodically, and whenever a node announces a change. Failures shortly before an alert was
 * added are read from the run history.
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
  /** Returns the status of the other reachable nodes. */
  readonly others: () => Promise<readonly StatusView[]>
  /** Whether this node is closing or leaving the mesh. */
  readonly isLeaving: () => boolean
  /** Publishes the time since which at least one node has been up continuously. */
  readonly upSince: (at: number) => void
  /** Registers a callback for changes to the alert settings. */
  readonly changed: (look: () => void) => void
  /** Reports to the rules this node's tasks that failed since `at` and have not succeeded afterwards. */
  readonly tellFailedSince: (at: number) => Promise<void>
  /**
   * Returns when the task, or a one-off task of the handler, last succeeded, if this node is responsible for knowing
   * that.
   */
  readonly succeededAt: (subject: string) => Promise<number>
  /** Returns a dashboard link to the task, or undefined if the dashboard's address is unknown. */
  readonly linkTo: (task: string | undefined) => Promise<string | undefined>
  /** Reads a serialized setting from its owner. */
  readonly read: (name: SettingName) => Promise<CallAnswers['setting']>
  readonly change: (name: SettingName, change: EntryChange) => Promise<unknown>
  /** Attaches the rules to the engine's failure reports. Undefined detaches them. */
  readonly listen: (rules: AlertRules | undefined) => void
  /**
   * Sends a message, and rejects if delivery fails. The error has `retryable: false` if this node can never send it.
   */
  readonly deliver: (alert: Alert, message: AlertMessage) => Promise<void>
  /** Reports that an alert could not be evaluated or delivered. */
  readonly failed: (line: string) => void
}

/** The interval between checks. They are aligned to the wall clock, so all nodes check together. */
const LOOK_MS = 10_000
const IDLE_MS = 30_000
/** The check interval at startup, until this node knows whether other nodes were already up. */
const MEETING_MS = 1000
const MEETING_MS_MAX = 60_000
/** The minimum interval between an alert's messages. Incidents in between are sent together. */
const QUIET_MS = 30_000
/** The maximum backoff after a failed delivery. */
const AWAY_MS = 600_000
/** The duration of the sender's lease. It is longer than the delivery timeout. */
const TURN_MS = 90_000
/** How long a node tries to write the queue before it sends an alert directly. */
const PATIENCE_MS = 30_000
/** The retry interval for recording sent alerts. It is short, because this node could stop and lose them. */
const SOON_MS = 2000
/** A new alert also reports failures from this long before it was added. */
const BEFORE_MS = 600_000
/** The maximum number of incidents per alert and check. */
const INCIDENTS_MAX = 50
/** These incidents are side effects of a storage outage, so they are suppressed until it ends. */
const FOLLOWING: ReadonlySet<AlertKind> = new Set(['late', 'never-ran', 'copies'])

export class Alerts {
  readonly #parts: AlertsParts
  #alerts: ReadonlyMap<string, SettingEntry> = new Map()
  #rules: AlertRules | undefined
  /** The alert names at the last check, joined with commas. */
  #names = ''
  #timer: Timer | undefined
  #isStopped = false
  #isLooking = false
  #isStale = false
  #hasMet = false
  readonly #startedAt: number
  /** This node's latest copy of each alert's queue. */
  readonly #queues = new Map<string, Queue>()
  /** The entries that this node has sent but not yet recorded in the shared queue. */
  readonly #told = new Map<string, Queue>()
  /** When the next notification is due. */
  #dueAt = Number.POSITIVE_INFINITY
  /** When the current check started, and since when the queues have been unwritable, in monotonic ms. */
  #lookedAt = 0
  #shutAt: number | undefined
  /** The number of nodes that send before this one when all nodes are isolated. */
  #before = 0
  #cutOffAt = Number.NEGATIVE_INFINITY
  /** The alert commands that this node is not allowed to run. */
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

  /** Finds out whether other nodes were up while this one was down, which rules out a total outage. */
  async #meet(): Promise<void> {
    const { clock, observed, others, upSince } = this.#parts
    const { status } = await observed()
    const met = await others()
    this.#hasMet = met.length > 0 || status.mesh === null || clock.now() - this.#startedAt >= MEETING_MS_MAX
    upSince(upSinceOf([status, ...met]))
  }

  /** Reloads the alert settings. If they are unavailable, the previous settings stay in effect. */
  async #readAlerts(): Promise<void> {
    try {
      this.#alerts = await this.#read('alerts')
    } catch (error) {
      if (this.#alerts.size === 0 || !isCarillonError(error)) throw error
    }
  }

  /**
   * Reports unexpected errors only. A CarillonError is normal while the mesh is not ready or this node is closing, and
   * the next check retries.
   */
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
    // A closing node rejects new tasks, which must not be reported as an incident.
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
    // If a queue could not be written, keep the incidents for the next check.
    if ((await Promise.all(entered)).includes(false)) return
    if (typeof this.#outage === 'object') this.#outage = 'none'
    rules.took(seen, isCutOff)
  }

  /** Attaches the rules. If the set of alerts has changed, also loads recent failures for the new alerts. */
  async #heard(): Promise<AlertRules> {
    const { clock, listen, tellFailedSince } = this.#parts
    this.#rules ??= new AlertRules(() => clock.now())
    listen(this.#rules)
    const names = [...this.#alerts.keys()].join()
    // Ignore errors, because the history is unavailable while the store is unreachable.
    if (names !== this.#names) await tellFailedSince(clock.now() - BEFORE_MS).catch(() => undefined)
    this.#names = names
    return this.#rules
  }

  /** Writes the incidents to the shared queue, and sends any due entries. Returns false if the write failed. */
  async #enter(name: string, alert: Alert, incidents: readonly Incident[], seen: Observed): Promise<boolean> {
    // Skip the write while the database is unreachable. Nodes that communicate through it would only wait for each
    // other.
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

  /**
   * The fallback for an unwritable queue: the connected node with the lowest store ID sends directly. Nodes that
   * communicate through the database are all isolated, so they stagger their messages.
   */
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

  /**
   * Whether this node can confirm a resolution. After startup, it first gives the other nodes time to refresh the
   * incident.
   */
  async #hasPassed(seen: Observed, kind: AlertKind, subject: string, since: number): Promise<boolean> {
    if (seen.now - seen.status.startedAt < STALE_MS) return false
    if (kind !== 'failed' && kind !== 'never-ran') return isWell(kind, subject, seen)
    return (await this.#parts.succeededAt(subject)) > since
  }

  /** Returns the entries to send, or undefined if none are due or this node may not send the alert. */
  #dueIn(queue: Queue, { command = '' }: Alert): Queue | undefined {
    const now = this.#parts.clock.now()
    const { waiting, dueAt } = waitingIn(queue, now)
    if (this.#barred.has(command)) return undefined
    if (dueAt <= now) return waiting
    this.#dueAt = Math.min(this.#dueAt, dueAt)
    return undefined
  }

  /**
   * Delivers a message and records the result. Callers do not await it, because delivery must not delay the next check.
   */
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
