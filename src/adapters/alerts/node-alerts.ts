/** Connects the alert rules to one node's engine. */

import { DeadlineMonitor } from '../../engine/alerts/deadlines.ts'
import { Alerts, type AlertsParts } from '../../engine/alerts/notifier.ts'
import type { NodeObservation } from '../../engine/alerts/rules.ts'
import type { Engine } from '../../engine/engine.ts'
import { shortNode } from '../../lib/text.ts'
import { handlerOf } from '../../model/task/policy/policy-text.ts'
import { entriesOf, readSetting, settingId } from '../../model/wire/settings.ts'
import type { Clock } from '../../ports/clock.ts'
import { muteCopiedAlerts } from './copied-alerts.ts'

interface NodeAlertsOptions {
  readonly clock: Clock
  readonly deliver: AlertsParts['deliver']
  readonly log: (line: string) => void
  /** When this copy of a database was first used. Undefined if the data is not a copy. */
  readonly copiedAt?: number | undefined
  /** Returns the dashboard URL of a standalone node. */
  readonly ownUrl?: () => Promise<string | undefined>
}

/** A node's announcement of its HTTP API (see api/settings/api-addresses.ts). */
interface ApiAnnouncement {
  readonly urls?: readonly string[]
  /** The host name, followed by a space and other machine identifiers. */
  readonly machine?: string
}

/** How often announcements are reloaded. A membership change also triggers a reload. */
const REFRESH_INTERVAL_MS = 300_000

/** Returns the node's status, and the number of waiting tasks that each paused tenant has at that moment. */
async function statusWithPausedCounts(
  engine: Engine,
): Promise<Pick<NodeObservation, 'status' | 'waitingOf'>> {
  const { dispatcher, limits, recordCache } = engine.execution
  const pausedTenants = (): Array<{ name: string; tenant: string }> =>
    limits.queuePauses.all.flatMap(({ name, tenant }) => (tenant === null ? [] : { name, tenant }))
  const observe = async (): Promise<Pick<NodeObservation, 'status' | 'waitingOf'>> => {
    const status = await engine.requests.services.status.own()
    const counts = new Map(
      pausedTenants().map(({ name, tenant }) => [`${name}\0${tenant}`, recordCache.waitingOf(name, tenant)]),
    )
    return { status, waitingOf: (name, tenant) => counts.get(`${name}\0${tenant}`) ?? 0 }
  }
  // Only the alert about a missing handler needs the counts, which may have to be read from the store.
  const unserved = new Set(dispatcher.counts().withoutWorker.map(({ name }) => handlerOf(name)))
  const tenants = pausedTenants().filter(({ name }) => unserved.has(name))
  return engine.isDatabaseUnreachable ? observe() : recordCache.withCountsOf(tenants, observe)
}

/** Evaluates alerts for the node until its engine stops. */
export function watchAlerts(
  engine: Engine,
  { clock, deliver, log, ownUrl, copiedAt }: NodeAlertsOptions,
): void {
  const { events, mesh, status } = engine
  const { internalCalls, services, settings } = engine.requests
  const { calendars, freeze } = engine.execution
  const node = mesh === undefined ? status.store : ownNodeId(engine)
  const names = new NodeNames(engine, node)
  const sharedSettings: Pick<AlertsParts, 'read' | 'change'> = {
    read: name => internalCalls.ask<'setting'>({ method: 'setting', id: settingId(name) }),
    change: (name, change) =>
      internalCalls.change<'change-setting'>({ method: 'change-setting', id: settingId(name), change }),
  }
  const { store, ownership } = engine.execution.lifecycle.context
  const deadlines = new DeadlineMonitor({
    ...sharedSettings,
    store,
    tasks: events.deadlines,
    forecaster: services.forecaster,
    calls: internalCalls,
    owns: range => ownership().owns(range),
    now: () => clock.now(),
  })
  const alerts = new Alerts({
    clock,
    observed: async () => {
      if (!engine.isDatabaseUnreachable) await names.refresh()
      // Do not wait for the check, because an unreachable node or store must not delay the other alerts.
      if (events.failureReader !== undefined && !engine.isDatabaseUnreachable)
        deadlines.check().catch(error => log(`Checking doneBy deadlines failed: ${String(error)}`))
      const nameOf = (each: string): string => names.of(each)
      return {
        // Await the status first, so that the remaining fields are all read at the same moment.
        ...(await statusWithPausedCounts(engine)),
        node,
        totals: events.totals,
        now: clock.now(),
        nameOf,
        calendars: events.failureReader !== undefined ? calendars.views : [],
        awaited: calendars.awaited,
        deadlines: deadlines.incidents,
        storageBytes: engine.storage.space.totalBytes,
        isCutOff: engine.isDatabaseUnreachable,
        frozenUntil: freeze.latest?.until,
      }
    },
    others: async () => (await engine.mesh?.others.statuses()) ?? [],
    isLeaving: () => engine.isLeaving,
    upSince: at => {
      engine.upSince = Math.min(engine.upSince, at)
    },
    outageBeforeStart: () => engine.outageBeforeStart,
    leaseGapMs: engine.ports.lease?.gapMs,
    changed: look => settings.onNotification('alerts', look),
    reportFailuresSince: at => services.alertHistory.reportFailuresSince(at),
    succeededAt: subject => services.alertHistory.succeededAt(subject),
    linkTo: async task => {
      const url = names.url ?? (await ownUrl?.())
      if (url === undefined) return undefined
      return `${url.replace(/\/$/, '')}/#/${task === undefined ? '' : `tasks/${encodeURIComponent(task)}`}`
    },
    ...sharedSettings,
    listen: rules => {
      events.failureReader = rules
    },
    deliver,
    ...(copiedAt !== undefined && muteCopiedAlerts({ ...sharedSettings, deliver }, copiedAt, log)),
    failed: log,
  })
  alerts.start()
  const stop = (): void => alerts.stop()
  engine.stopped.then(stop, stop)
}

/** Provides display names for nodes in alerts. A node without a distinct name is shown by host and address. */
class NodeNames {
  readonly #engine: Engine
  readonly #self: string
  /** Announcements by member ID. */
  #apiAnnouncements: ReadonlyMap<string, ApiAnnouncement> = new Map()
  #membershipViewAtRefresh = ''
  #refreshedAt = Number.NEGATIVE_INFINITY

  constructor(engine: Engine, self: string) {
    this.#engine = engine
    this.#self = self
  }

  /** Reloads the announcements if the membership has changed or they are stale. */
  async refresh(): Promise<void> {
    const { mesh, now } = this.#engine.status
    const view = [mesh?.view, ...this.#instances].join()
    if (
      mesh === null ||
      (view === this.#membershipViewAtRefresh && now - this.#refreshedAt < REFRESH_INTERVAL_MS)
    )
      return
    this.#refreshedAt = now
    const request = { method: 'setting', id: settingId('http-addresses') } as const
    const answer = await this.#engine.requests.internalCalls.ask<'setting'>(request).catch(() => undefined)
    if (answer === undefined) return
    const entries = entriesOf(readSetting(answer.setting ?? '[]'))
    this.#apiAnnouncements = new Map(
      [...entries].map(([store, { value }]) => [store, value as ApiAnnouncement]),
    )
    this.#membershipViewAtRefresh = view
  }

  of(node: string): string {
    const stores = this.#engine.status.mesh?.stores ?? []
    const found = stores.find(each => each.node === node)
    if (found?.name !== undefined) return found.name
    // No distinct name is known, because the node is standalone or all nodes share a host.
    const { name } = this.#engine.status
    if (found === undefined) return (node === this.#self ? name : undefined) ?? shortNode(node)
    const host =
      this.#apiAnnouncements.get(found.store)?.machine?.split(' ')[0] ??
      (node === this.#self ? name : undefined)
    if (host !== undefined && this.#engine.status.mesh?.isKeptOnce === true) return host
    const [address = shortNode(node)] = found.addresses
    return host === undefined ? address : `${host} (${address})`
  }

  /** The dashboard URL of any live node. Every dashboard shows the whole mesh. */
  get url(): string | undefined {
    const stores = this.#engine.status.mesh?.stores ?? []
    const instances = this.#instances
    // The entry under this scheduler's store ID may be its predecessor's.
    const live = stores.filter(
      ({ state, node }) => state === 'live' && (node !== this.#self || instances.length === 0),
    )
    return [...instances, ...live.map(({ store }) => store)].flatMap(
      id => this.#apiAnnouncements.get(id)?.urls ?? [],
    )[0]
  }

  /** The IDs of this instance and the standbys, on a shared database without replicas. */
  get #instances(): readonly string[] {
    const { instance } = this.#engine.requests.services.status
    const isShared = instance !== undefined && this.#engine.mesh?.membership.view.isKeptOnce === true
    return isShared ? [instance.id, ...instance.standbys()] : []
  }
}

function ownNodeId({ status }: Engine): string {
  return status.mesh?.stores.find(({ store }) => store === status.store)?.node ?? status.store
}
