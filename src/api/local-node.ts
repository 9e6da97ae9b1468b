/** The object that `createNode()` returns: a BaseClient with an engine thread and an optional HTTP API. */

import { defer } from '../adapters/system/native-time.ts'
import { CarillonError } from '../errors.ts'
import type { EngineEvent } from '../model/wire/engine-event.ts'
import { BaseClient, type BaseClientOptions, type BaseClientParts } from './base-client.ts'
import type { HttpServer, MountedApi } from './contracts/server.ts'
import { createDashboardHandler } from './dashboard-handler.ts'
import { NODE_EVENTS } from './events/listeners.ts'
import type { Log, Warnings } from './events/warnings.ts'
import { loadHttp } from './load-http.ts'
import { AccessKeys } from './settings/access-keys.ts'
import { AlertCalls } from './settings/alerts.ts'
import { HttpAddresses, type OwnApi } from './settings/api-addresses.ts'
import type { DashboardHandler, DashboardOptions, Node, OpenApi, OpenMonitor } from './types.ts'
import { LeasedRuns } from './workers/leased-runs.ts'

interface NodeAddresses {
  readonly slot?: number | undefined
  readonly address?: string | undefined
  readonly monitor?: OpenMonitor | undefined
  /** The commands that alerts are allowed to run. */
  readonly commands?: boolean | readonly string[] | undefined
  /** Defaults to true if the node has no mesh address. */
  readonly isAlone?: boolean | undefined
}

export class LocalNode extends BaseClient implements Omit<Node, 'schedule' | 'on' | 'off'> {
  readonly slot: number | undefined
  readonly address: string | undefined
  readonly monitor: OpenMonitor | undefined
  /** The mesh-wide access keys for the HTTP API. */
  readonly keys: AccessKeys
  /** The HTTP API addresses of the mesh members. */
  readonly members: HttpAddresses
  readonly alerts: AlertCalls
  /** Leases runs to workers that poll over HTTP. */
  readonly workers: LeasedRuns
  #http: (OpenApi & { readonly server: HttpServer }) | undefined
  #httpClosed: Promise<void> | undefined
  /** The dashboards that are mounted in the application's own servers. */
  readonly #mountedDashboards: MountedApi[] = []
  #isDashboardClosed = false

  constructor(parts: BaseClientParts, options: BaseClientOptions, own: NodeAddresses = {}) {
    const isAlone = own.isAlone ?? own.address === undefined
    super(parts, options, { what: 'node', events: NODE_EVENTS, isStandalone: isAlone })
    this.slot = own.slot
    this.address = own.address
    this.monitor = own.monitor
    this.keys = new AccessKeys(this.settings, () => parts.clock.now())
    this.members = new HttpAddresses({
      settings: this.settings,
      isStandalone: isAlone,
      now: () => parts.clock.now(),
      ready: options => this.ready(options),
      status: options => this.status(options),
      ring: options => this.ring(undefined, options),
    })
    const { clock, random, handlerWorkers } = parts
    this.workers = new LeasedRuns({
      clock,
      random,
      tasks: this.childDefinitions,
      connect: () => {
        if (handlerWorkers !== undefined) return handlerWorkers.connect()
        throw new CarillonError(
          'UNSUPPORTED',
          'This node cannot serve HTTP workers, because it has no scheduler thread. Use a node from createNode().',
        )
      },
    })
    const { commands = false } = own
    this.alerts = new AlertCalls(this.settings, async (alert, message) => {
      const { deliverAlert } = await import('../adapters/alerts/alert-delivery.ts')
      await deliverAlert(alert, message, commands)
    })
  }

  /** The HTTP API, while it is open. */
  get http(): OpenApi | undefined {
    return this.#http && { url: this.#http.url, token: this.#http.token }
  }

  dashboard<AppRequest>(options: DashboardOptions<AppRequest> = {}): DashboardHandler<AppRequest> {
    return createDashboardHandler(options, this.#http?.token, async settings => {
      const { mountApi } = await loadHttp()
      const api = mountApi(this, settings, this.log)
      if (this.#isDashboardClosed) api.close()
      this.#mountedDashboards.push(api)
      return api
    })
  }

  closeDashboard(): void {
    this.#isDashboardClosed = true
    for (const api of this.#mountedDashboards) api.close()
  }

  /** Buffers events until the event-loop turn after `startup` settles, so that the user has time to add listeners. */
  async bufferEventsUntil(startup: Promise<void>): Promise<void> {
    this.listeners.startBuffering()
    this.announceListeners()
    try {
      await startup
    } finally {
      defer(() => {
        this.listeners.flushBuffered()
        this.announceListeners()
      })
    }
  }

  /** Also logs the problems for which the application has no listener. */
  override logWarningsTo(log: Log): Warnings {
    const warnings = super.logWarningsTo(log)
    this.listeners.setObserver(event => warnings.event(event))
    warnings.warnIfNotReady()
    return warnings
  }

  /** Emits the audit event for a change made through the HTTP API. */
  changed(change: Omit<Extract<EngineEvent, { type: 'changed' }>, 'type'>): void {
    this.listeners.emit({ type: 'changed', ...change })
  }

  /** Registers the running HTTP server and publishes its address. The server closes with the node. */
  serve(server: HttpServer, own: OwnApi): void {
    this.#http = { url: server.url, token: own.token, server }
    this.members.announce(own)
  }

  /**
   * Shuts down the HTTP API, its workers and the mounted dashboards. All callers await the same server shutdown, so the
   * port is free once `close()` resolves.
   */
  protected override async closeExtensions(isLast = true): Promise<void> {
    this.members.stop()
    this.workers.drain()
    // The application's server may be waiting for a dashboard's event streams to end. HTTP workers with runs still need
    // a mounted API to report their outcomes.
    if (isLast || !this.workers.hasActiveLeases) this.closeDashboard()
    // The node's own server stays open during the grace period, because running commands and remote handlers call it.
    if (!isLast) return
    this.#httpClosed ??= this.#http?.server.close()
    this.#http = undefined
    await this.#httpClosed
  }
}
