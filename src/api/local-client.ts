/** The object that `createClient()` returns: a BaseClient whose background thread connects to the mesh. */

import { namespaceOf } from '../adapters/stores/databases/namespace.ts'
import { workerName } from '../adapters/system/process-identity.ts'
import { SystemClock } from '../adapters/system/system-clock.ts'
import { SystemRandom } from '../adapters/system/system-random.ts'
import { CarillonError } from '../errors.ts'
import { labelsOfNamedProcess } from '../model/task/hosts/hosts.ts'
import { invalid } from '../model/task/options/schema.ts'
import { BaseClient, type BaseClientOptions, type BaseClientParts } from './base-client.ts'
import { checkSignal } from './calls/call-options.ts'
import { startDatabaseClient } from './database-client.ts'
import { CLIENT_EVENTS } from './events/listeners.ts'
import { setExitCodeOnFailure } from './exit-code.ts'
import { withMeshSecret } from './options/environment.ts'
import { parseJoinSettings } from './options/mesh-options.ts'
import {
  checkedLimits,
  checkHandlers,
  checkHooks,
  createLogger,
  watchdogSettings,
} from './options/node-options.ts'
import { type CreateClientOptions, checkClientShape } from './options/options.ts'
import { AlertCalls } from './settings/alerts.ts'
import { abortError, startThread } from './thread.ts'
import type { Handlers } from './types.ts'

export class LocalClient extends BaseClient {
  readonly alerts: AlertCalls

  constructor(parts: BaseClientParts, options: BaseClientOptions) {
    super(parts, options, { what: 'client', events: CLIENT_EVENTS, isStandalone: false })
    this.alerts = new AlertCalls(this.settings)
  }
}

/** The settings that `carillon up --worker` adds to a client with `join`. */
export interface DaemonClientSettings {
  /** The directory in which to save the secret from a join token. */
  readonly secretDir?: string | undefined
  /** Receives a line when the client cannot reach the mesh, and when it has reconnected. */
  readonly log?: ((line: string) => void) | undefined
  /** Receives the warnings about the client's own handlers and limits. */
  readonly warn?: ((line: string) => void) | undefined
}

export const CONNECT_TIMEOUT_MS = 10_000

/** Implements `createClient()`, but returns the concrete class, so that callers can use its internal methods. */
export async function openClient<C extends LocalClient>(
  options: CreateClientOptions<Handlers>,
  Class: new (parts: BaseClientParts, options: BaseClientOptions) => C,
  daemon: DaemonClientSettings = {},
): Promise<C> {
  checkOptions(options)
  const { join, store, nodeName, labels, waitMs = CONNECT_TIMEOUT_MS } = options
  // An explicit undefined is probably an unset variable, which the error for `store` explains.
  const usesDatabase = store !== undefined || (join === undefined && Object.hasOwn(options, 'store'))
  const log = createLogger(options)
  const watchdog = watchdogSettings(options)
  const started = await (usesDatabase
    ? startDatabaseClient(options, waitMs, log)
    : startNetworkClient(options, waitMs, daemon))
  const client = new Class(
    { ...started, random: new SystemRandom(), clock: new SystemClock() },
    {
      worker: workerName(nodeName),
      profile: options.profile ?? 'balanced',
      concurrency: options.concurrency ?? 100,
      labels: nodeName === undefined ? labels : labelsOfNamedProcess(nodeName, labels),
      limits: checkedLimits(options.limits),
      watchdog,
      capture: options.capture,
      middleware: options.middleware,
      meta: options.meta,
      handlers: options.handlers ?? {},
      isDatabaseClient: usesDatabase,
      defers: options.defer,
      namespace: namespaceOf(options.store),
    },
  )
  const warn = daemon.warn ?? log
  if (warn !== undefined) client.logWarningsTo(warn)
  try {
    await client.handlersReady
  } catch (error) {
    await client.close({ graceMs: 0 }).catch(() => undefined)
    throw error
  }
  setExitCodeOnFailure(client, `client of ${store ?? join}`)
  return client
}

function startNetworkClient(
  options: CreateClientOptions<Handlers>,
  waitMs: number,
  { secretDir, log }: DaemonClientSettings,
): ReturnType<typeof startThread> {
  const { join, signal } = options
  if (join === undefined)
    throw invalid(
      'join',
      join,
      'an array of node addresses, or an array with one join token. If the nodes share a database, set store instead',
    )
  for (const field of ['storePassword', 'encryption'] as const)
    if (options[field] !== undefined)
      throw new CarillonError('INVALID', `${field} requires store. A client with join does not need it.`, {
        field,
      })
  if (options.defer === true)
    throw new CarillonError(
      'INVALID',
      'defer stores calls in a database. Set store instead of join, or remove defer.',
      { field: 'defer' },
    )
  const mesh = parseJoinSettings(join, withMeshSecret(options, process.env))
  return startThread('client-thread', port => ({ port, mesh, waitMs, secretDir }), { signal, log })
}

function checkOptions(options: CreateClientOptions<Handlers>): void {
  if (typeof options !== 'object' || options === null)
    throw invalid('options', options, 'an object of client options')
  checkClientShape(options)
  checkHooks(options)
  const { handlers, signal } = options
  checkHandlers(handlers)
  checkedLimits(options.limits, options.handlers)
  if (signal !== undefined) checkSignal(signal)
  if (signal?.aborted === true) throw abortError(signal)
}
