/**
 * Evaluates and sends alerts on one node. Several nodes can see the same incident, and one cause can produce several
 * incidents. Each node therefore writes its incidents to the alert's shared queue, and one node sends all due entries
 * in a single message (queue.ts).
 *
 * If the queue cannot be written, one of the connected nodes sends directly and updates the queue later. If that node
 * stops first, its successor assumes that the outage was reported. A node that may not run the alert's command leaves the
 * sending to the other nodes.
 *
 * Alert settings are read periodically, and whenever a node announces a change. Failures shortly before an alert was
 * added are read from the run history.
 */

import { isCarillonError } from '../../errors.ts'
import {
  type Alert,
  type AlertKind,
  type AlertMessage,
  DEFAULT_ALERT,
} from '../../model/task/monitoring/alert.ts'
import type { StatusView } from '../../model/task/views.ts'
import type { CallResponses } from '../../model/wire/calls.ts'
import {
  type EntryChange,
  entriesOf,
  readSetting,
  type SettingEntry,
  type SettingName,
} from '../../model/wire/settings.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import { buildAlertMessage } from './message.ts'
import {
  type AlertQueue,
  INCIDENT_STALE_MS,
  incidentKeyOf,
  markSent,
  pendingNoticeOf,
  queueToStore,
  REFIRE_DELAY_MS,
  SEND_LEASE_KEY,
  unsentEntriesOf,
  withIncidents,
  withoutStale,
  withResolved,
  withSent,
} from './queue.ts'
import {
  AlertRules,
  canConfirmResolved,
  DATABASE_OUTAGE,
  type Incident,
  type NodeObservation,
  outageOf,
  POSSIBLE_DATABASE_OUTAGE,
  upSinceOf,
} from './rules.ts'

export interface AlertsParts {
  readonly clock: Clock
  readonly observed: () => Promise<NodeObservation>
  /** Returns the status of the other reachable nodes. */
  readonly others: () => Promise<readonly StatusView[]>
  /** Whether this node is closing or leaving the mesh. */
  readonly isLeaving: () => boolean
  /** Publishes the time since which at least one node has been up continuously. */
  readonly upSince: (at: number) => void
  /** Returns the latest database outage that this process saw before the engine started, in epoch ms. */
  readonly outageBeforeStart?: () => { readonly from: number; readonly until: number } | undefined
  /** For how long the store's previous holder had not renewed its database lease, in ms. */
  readonly leaseGapMs?: number | undefined
  /** Registers a callback for changes to the alert settings. */
  readonly changed: (listener: () => void) => void
  /**
   * Reads from the run history which of this node's tasks have failed since `at` without a later success, and passes
   * those failures to the alert rules.
   */
  readonly reportFailuresSince: (at: number) => Promise<void>
  /**
   * Returns the time of the subject's last successful run, as far as this node knows. The subject is a task ID, or a
   * handler name for one-off tasks.
   */
  readonly succeededAt: (subject: string) => Promise<number>
  /** Returns a dashboard link to the task, or undefined if the dashboard's address is unknown. */
  readonly linkTo: (task: string | undefined) => Promise<string | undefined>
  /** Reads a serialized setting from its owner. */
  readonly read: (name: SettingName) => Promise<CallResponses['setting']>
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
const CHECK_INTERVAL_MS = 10_000
const IDLE_CHECK_INTERVAL_MS = 30_000
/** The check interval at startup, until this node knows whether other nodes were already up. */
const PEER_POLL_MS = 1000
const PEER_WAIT_MS_MAX = 60_000
/** The minimum interval between an alert's messages. Incidents in between are sent together. */
const SEND_INTERVAL_MS_MIN = 30_000
/** The maximum backoff after a failed delivery. */
const BACKOFF_MS_MAX = 600_000
/** The duration of the sender's lease. It is longer than the delivery timeout. */
const SEND_LEASE_MS = 90_000
/** How long a node tries to write the queue before it sends an alert directly. */
const DIRECT_SEND_AFTER_MS = 30_000
/**
 * How soon this node tries again to mark a delivered alert as sent in the shared queue. The delay is short, because the
 * fact exists only in memory until then.
 */
const MARK_SENT_RETRY_MS = 2000
/** A takeover within this time after a database outage may have been caused by the outage. */
const TAKEOVER_MS_MAX = 60_000
/** A new alert also reports failures from this long before it was added. */
const FAILURE_LOOKBACK_MS = 600_000
/** The maximum number of incidents per alert and check. */
const INCIDENTS_MAX = 50
/** These incidents are side effects of a storage outage, so they are suppressed until it ends. */
const OUTAGE_SIDE_EFFECT_KINDS: ReadonlySet<AlertKind> = new Set(['late', 'never-ran', 'copies'])

export class Alerts {
  readonly #parts: AlertsParts
  #alerts: ReadonlyMap<string, SettingEntry> = new Map()
  #rules: AlertRules | undefined
  /** The alert names at the last check, joined with commas. */
  #lastAlertNames = ''
  #timer: Timer | undefined
  #isStopped = false
  #isChecking = false
  #needsRecheck = false
  #knowsPeerUptime = false
  #hasAdoptedOutage = false
  readonly #startedAt: number
  /** This node's latest copy of each alert's queue. */
  readonly #queues = new Map<string, AlertQueue>()
  /** The entries that this node has sent but not yet recorded in the shared queue. */
  readonly #sentButNotStored = new Map<string, AlertQueue>()
  /** When the next notification is due. */
  #dueAt = Number.POSITIVE_INFINITY
  /** When the current check started, and since when the queues have been unwritable, in monotonic ms. */
  #checkStartedAt = 0
  #unwritableSince: number | undefined
  /**
   * This node's position among the live members, ordered by ID. If the shared database fails, each node delays its
   * alerts according to this rank, so that the nodes do not all send together.
   */
  #senderRank = 0
  #lastNotReadyAt = Number.NEGATIVE_INFINITY
  /** The alert commands that this node is not allowed to run. */
  readonly #forbiddenCommands = new Set<string>()
  #outage: 'unknown' | 'none' | Incident = 'unknown'

  constructor(parts: AlertsParts) {
    this.#parts = parts
    this.#startedAt = parts.clock.now()
  }

  start(): void {
    this.#parts.changed(() => void this.#check())
    void this.#check()
  }

  stop(): void {
    this.#isStopped = true
    this.#timer?.cancel()
    this.#parts.listen(undefined)
  }

  async #check(): Promise<void> {
    if (this.#isChecking || this.#isStopped) {
      this.#needsRecheck = true
      return
    }
    this.#isChecking = true
    this.#needsRecheck = false
    this.#dueAt = Number.POSITIVE_INFINITY
    this.#checkStartedAt = this.#parts.clock.monotonic()
    this.#timer?.cancel()
    try {
      if (!this.#knowsPeerUptime) await this.#learnPeerUptime()
      if (this.#unwritableSince === undefined) await this.#readAlerts()
      if (this.#alerts.size === 0) this.#reset()
      else if (!this.#parts.isLeaving()) await this.#evaluate()
    } catch (error) {
      this.#reportError(error)
    }
    this.#isChecking = false
    if (this.#isStopped) return
    if (this.#needsRecheck) return void this.#check()
    const { clock } = this.#parts
    const now = clock.now()
    const idleMs =
      this.#alerts.size > 0
        ? CHECK_INTERVAL_MS - (Math.floor(now) % CHECK_INTERVAL_MS)
        : IDLE_CHECK_INTERVAL_MS
    const soonMs = !this.#knowsPeerUptime
      ? PEER_POLL_MS
      : this.#sentButNotStored.size > 0
        ? MARK_SENT_RETRY_MS
        : idleMs
    const waitMs = Math.min(idleMs, soonMs, Math.max(1, this.#dueAt - now))
    this.#timer = clock.setTimer(waitMs, () => void this.#check())
  }

  /** Finds out whether other nodes were up while this one was down, which rules out a total outage. */
  async #learnPeerUptime(): Promise<void> {
    const { clock, observed, others, upSince } = this.#parts
    const { status } = await observed()
    const peers = await others()
    this.#knowsPeerUptime =
      peers.length > 0 || status.mesh === null || clock.now() - this.#startedAt >= PEER_WAIT_MS_MAX
    upSince(upSinceOf([status, ...peers]))
  }

  /** Reloads the alert settings. If they are unavailable, the previous settings stay in effect. */
  async #readAlerts(): Promise<void> {
    try {
      this.#alerts = await this.#readSettingEntries('alerts')
    } catch (error) {
      if (this.#alerts.size === 0 || !isCarillonError(error)) throw error
    }
  }

  /**
   * Reports unexpected errors only. A CarillonError is normal while the mesh is not ready or this node is closing, and
   * the next check retries.
   */
  #reportError(error: unknown): void {
    if (!isCarillonError(error)) this.#parts.failed(`Checking for alerts failed: ${String(error)}`)
  }

  #reset(): void {
    this.#parts.listen(undefined)
    this.#rules = undefined
    this.#lastAlertNames = ''
    this.#queues.clear()
    this.#sentButNotStored.clear()
  }

  async #evaluate(): Promise<void> {
    const { clock, observed, others } = this.#parts
    const rules = await this.#attachRules()
    const seen = await observed()
    // A closing node rejects new tasks, which must not be reported as an incident.
    if (this.#parts.isLeaving()) return
    if (this.#outage === 'unknown') this.#outage = outageOf(seen, await others()) ?? 'unknown'
    if (!seen.status.ready) this.#lastNotReadyAt = clock.now()
    const isCutOff = clock.now() - this.#lastNotReadyAt < INCIDENT_STALE_MS
    this.#adoptOutage()
    const evaluated = rules.snapshot(seen)
    const enqueued = [...this.#alerts].map(([name, { value }]) => {
      const alert = { ...DEFAULT_ALERT, ...(value as Alert) }
      const incidents = rules.incidents(alert, seen)
      if (typeof this.#outage === 'object' && alert.on.includes('outage')) incidents.push(this.#outage)
      const found = isCutOff ? incidents.filter(({ kind }) => !OUTAGE_SIDE_EFFECT_KINDS.has(kind)) : incidents
      return this.#enqueue(name, alert, found.slice(0, INCIDENTS_MAX), seen)
    })
    // If a queue could not be written, keep the incidents for the next check.
    if ((await Promise.all(enqueued)).includes(false)) return
    if (typeof this.#outage === 'object') this.#outage = 'none'
    rules.acknowledge(seen, isCutOff, evaluated)
  }

  /** Records the outage before a takeover as reported, because the previous scheduler could not store that fact. */
  #adoptOutage(): void {
    const { clock, outageBeforeStart, leaseGapMs = 0 } = this.#parts
    // The first alert may be added long after the takeover.
    if (this.#hasAdoptedOutage || clock.now() - this.#startedAt > FAILURE_LOOKBACK_MS) return
    const seen = outageBeforeStart?.()
    const gap = { from: this.#startedAt - leaseGapMs, until: this.#startedAt }
    const outage = [seen, gap].find(
      each =>
        each !== undefined &&
        each.until - each.from >= DIRECT_SEND_AFTER_MS &&
        this.#startedAt - each.until <= TAKEOVER_MS_MAX,
    )
    if (outage === undefined) return
    this.#hasAdoptedOutage = true
    const { from, until } = outage
    const incident = outage === seen ? DATABASE_OUTAGE : POSSIBLE_DATABASE_OUTAGE
    const entry = { at: until, sent: until, from, last: until, label: incident.label }
    for (const name of this.#alerts.keys())
      this.#sentButNotStored.set(name, {
        [incidentKeyOf(incident)]: entry,
        ...this.#sentButNotStored.get(name),
      })
  }

  /** Attaches the rules. If the set of alerts has changed, also loads recent failures for the new alerts. */
  async #attachRules(): Promise<AlertRules> {
    const { clock, listen, reportFailuresSince } = this.#parts
    this.#rules ??= new AlertRules(() => clock.now())
    listen(this.#rules)
    const names = [...this.#alerts.keys()].join()
    // Ignore errors, because the history is unavailable while the store is unreachable.
    if (names !== this.#lastAlertNames)
      await reportFailuresSince(clock.now() - FAILURE_LOOKBACK_MS).catch(() => undefined)
    this.#lastAlertNames = names
    return this.#rules
  }

  /** Writes the incidents to the shared queue, and sends any due entries. Returns false if the write failed. */
  async #enqueue(
    name: string,
    alert: Alert,
    incidents: readonly Incident[],
    seen: NodeObservation,
  ): Promise<boolean> {
    // The database is unreachable and an earlier write has failed, so bypass the shared queue. Another write would only
    // block.
    if (seen.isCutOff === true && this.#unwritableSince !== undefined)
      return this.#sendDirectly(name, alert, incidents, seen)
    const found = new Set(incidents.map(incidentKeyOf))
    let due: AlertQueue | undefined
    try {
      await this.#updateSharedQueue(name, async (queue, now) => {
        const next = await withResolved(
          withIncidents(queue, incidents, now, alert.againMs),
          now,
          (key, ...passed) => !found.has(key) && this.#isResolved(seen, ...passed),
        )
        due = this.#entriesDueToSend(next, alert)
        return due === undefined ? next : { ...next, [SEND_LEASE_KEY]: { at: now + SEND_LEASE_MS } }
      })
    } catch (error) {
      if (!isCarillonError(error)) throw error
      this.#unwritableSince ??= this.#checkStartedAt
      return this.#sendDirectly(name, alert, incidents, seen)
    }
    this.#unwritableSince = undefined
    const { mesh, store: own } = seen.status
    this.#senderRank = mesh?.stores.filter(({ store, state }) => state === 'live' && store < own).length ?? 0
    if (due !== undefined) void this.#send(name, alert, due)
    return true
  }

  /**
   * The fallback for an unwritable queue: the connected node with the lowest store ID sends directly. Nodes that
   * communicate through the database are all isolated, so they stagger their messages.
   */
  async #sendDirectly(
    name: string,
    alert: Alert,
    incidents: readonly Incident[],
    { status, isCutOff }: NodeObservation,
  ): Promise<false> {
    const { clock, others } = this.#parts
    const now = clock.now()
    const sent = this.#sentButNotStored.get(name) ?? {}
    const queue = withIncidents(withSent(this.#queues.get(name) ?? {}, sent), incidents, now, alert.againMs)
    this.#queues.set(name, queue)
    if (this.#sentButNotStored.has(name))
      this.#sentButNotStored.set(name, pickEntries(queue, Object.keys(sent)))
    const waitMs = DIRECT_SEND_AFTER_MS + (isCutOff === true ? this.#senderRank * REFIRE_DELAY_MS : 0)
    if (clock.monotonic() - (this.#unwritableSince ?? 0) < waitMs) return false
    if ((await others()).some(({ store }) => store < status.store)) return false
    const due = this.#entriesDueToSend(
      pickEntries(queue, [SEND_LEASE_KEY, ...incidents.map(incidentKeyOf)]),
      alert,
    )
    if (due === undefined) return false
    this.#queues.set(name, { ...queue, [SEND_LEASE_KEY]: { at: now + SEND_LEASE_MS } })
    void this.#send(name, alert, due)
    return false
  }

  /**
   * Whether this node can confirm a resolution. After startup, it first gives the other nodes time to refresh the
   * incident.
   */
  async #isResolved(
    seen: NodeObservation,
    kind: AlertKind,
    subject: string,
    since: number,
  ): Promise<boolean> {
    if (seen.now - seen.status.startedAt < INCIDENT_STALE_MS) return false
    if (kind !== 'failed' && kind !== 'never-ran') return canConfirmResolved(kind, subject, seen)
    return (await this.#parts.succeededAt(subject)) > since
  }

  /** Returns the entries to send, or undefined if none are due or this node may not send the alert. */
  #entriesDueToSend(queue: AlertQueue, alert: Alert): AlertQueue | undefined {
    const now = this.#parts.clock.now()
    const { waiting, dueAt } = unsentEntriesOf(queue, alert, now)
    if (this.#forbiddenCommands.has(alert.command ?? '')) return undefined
    if (dueAt <= now) return waiting
    this.#dueAt = Math.min(this.#dueAt, dueAt)
    return undefined
  }

  /**
   * Delivers a message and records the result. Callers do not await it, because delivery must not delay the next check.
   */
  async #send(name: string, alert: Alert, due: AlertQueue): Promise<void> {
    const { clock, linkTo, deliver, failed } = this.#parts
    const entries = Object.entries(due)
    const tasks = new Set(entries.map(([, { task }]) => task))
    const link = await linkTo(tasks.size === 1 ? [...tasks][0] : undefined).catch(() => undefined)
    const message = buildAlertMessage(name, entries.map(pendingNoticeOf), clock.now(), link)
    let pauseMs = SEND_INTERVAL_MS_MIN
    try {
      await deliver(alert, message)
      this.#sentButNotStored.set(name, { ...this.#sentButNotStored.get(name), ...markSent(due, clock.now()) })
    } catch (error) {
      const { retryable, message: why } = error as Error & { readonly retryable?: boolean }
      const isForbidden = retryable === false && alert.command !== undefined
      if (isForbidden) this.#forbiddenCommands.add(alert.command)
      const waitedMs = clock.now() - Math.min(...entries.map(([, { at }]) => at))
      pauseMs = isForbidden ? 0 : Math.min(Math.max(SEND_INTERVAL_MS_MIN, waitedMs), BACKOFF_MS_MAX)
      failed(`The alert "${name}" could not be delivered: ${why}. Undelivered message: ${message.text}`)
    }
    const lease = { [SEND_LEASE_KEY]: { at: clock.now() + pauseMs } }
    this.#queues.set(name, { ...this.#queues.get(name), ...lease })
    await this.#updateSharedQueue(name, queue => ({ ...queue, ...lease })).catch(error =>
      this.#reportError(error),
    )
  }

  async #updateSharedQueue(
    alert: string,
    make: (queue: AlertQueue, now: number) => AlertQueue | Promise<AlertQueue>,
  ): Promise<void> {
    for (;;) {
      const entry = (await this.#readSettingEntries('alerts-told')).get(alert)
      const stored = (entry?.value ?? {}) as AlertQueue
      const sent = this.#sentButNotStored.get(alert)
      const now = this.#parts.clock.now()
      const queue = await make(withSent(withoutStale(stored, now), sent), now)
      const value = queueToStore(stored, queue)
      try {
        if (value !== undefined)
          await this.#parts.change('alerts-told', { entry: alert, value, version: entry?.version ?? null })
      } catch (error) {
        if (isCarillonError(error, 'CONFLICT')) continue
        throw error
      }
      this.#queues.set(alert, queue)
      if (this.#sentButNotStored.get(alert) === sent) this.#sentButNotStored.delete(alert)
      return
    }
  }

  async #readSettingEntries(name: SettingName): Promise<ReadonlyMap<string, SettingEntry>> {
    const { setting } = await this.#parts.read(name)
    return entriesOf(readSetting(setting ?? '[]'))
  }
}

function pickEntries(queue: AlertQueue, keys: readonly string[]): AlertQueue {
  return Object.fromEntries(Object.entries(queue).filter(([key]) => keys.includes(key)))
}
