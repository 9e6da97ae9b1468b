/**
 * The HTTP server for health checks and metrics. It runs in the engine thread on its own address, so it responds even
 * while the application thread is blocked.
 *
 *     /healthz   200 until the node has stopped, then 503. Needs no token.
 *     /readyz    200 if the node accepts work and has caught up, otherwise 503. The token reveals the reason.
 *     /metrics   Prometheus metrics. Needs the token unless authentication is disabled.
 *
 * Request bodies are never read, and no expensive work happens before the token is verified.
 */

import { timingSafeEqual } from 'node:crypto'
import type { IncomingMessage, ServerResponse } from 'node:http'
import type { Engine } from '../../engine/engine.ts'
import type { Metric } from '../../engine/node-metrics.ts'
import { CarillonError } from '../../errors.ts'
import type { Store } from '../../ports/store.ts'
import { portOfSlot } from '../stores/slots.ts'
import { accessToken, discardOtherToken, generateToken } from '../system/api-files.ts'
import {
  bearerToken,
  CONNECTION_TIMEOUTS,
  limitConnections,
  listen,
  tokenDigest,
  urlOf,
} from '../system/http-server.ts'
import { LoopDelay } from './loop-delay.ts'

export interface MonitorSettings {
  readonly host: string
  readonly port: number
  /** The metrics token. Defaults to the token in the data directory. `false` disables authentication. */
  readonly token: string | false | undefined
  /** The application thread's LoopDelay buffer. */
  readonly userLoop: SharedArrayBuffer
}

export interface OpenMonitor {
  readonly url: string
  /** The metrics token, or undefined if authentication is disabled. */
  readonly token: string | undefined
}

interface SlotPath {
  /** The data directory, if the node has one. */
  readonly path?: string
  readonly slot?: number
}

/** Accessors for the monitored components. Each returns undefined until its component exists. */
interface MonitoredParts {
  readonly engine: () => Pick<Engine, 'notReadyReason' | 'metrics'> | undefined
  readonly hasStopped: () => boolean
  readonly store: () => Store | undefined
}

/**
 * Starts the monitor for a node's engine, store and process. Call this before starting the engine, so that a slow
 * startup does not fail health checks.
 */
export async function openMonitor(
  settings: MonitorSettings,
  { path, slot }: SlotPath,
  { engine, store, hasStopped }: MonitoredParts,
): Promise<OpenMonitor> {
  const { host, userLoop } = settings
  const given =
    settings.token ?? (path === undefined ? generateToken() : await accessToken(path, 'METRICS_TOKEN'))
  const token = given === false ? undefined : given
  if (path !== undefined && token !== undefined) await discardOtherToken(path, 'METRICS_TOKEN', token)
  const port = slot === undefined ? settings.port : portOfSlot(settings.port, slot)
  const loops = { engine: new LoopDelay().start(), user: new LoopDelay(userLoop) }
  const url = await startMonitor(
    {
      hasStopped,
      missing: () => {
        const running = engine()
        return running === undefined ? 'the node is starting' : running.notReadyReason
      },
      metrics: async () => {
        const { CONTENT_TYPE, metricsText } = await import('./metrics-text.ts')
        const own = engine()?.metrics() ?? []
        return {
          type: CONTENT_TYPE,
          text: await metricsText([...own, ...(await processMetrics(store(), loops))]),
        }
      },
    },
    { host, port, token, hasTokenFile: path !== undefined },
  )
  return { url, token }
}

export async function processMetrics(
  store: Pick<Store, 'bytes'> | undefined,
  loops: Readonly<Record<string, Pick<LoopDelay, 'longestMs'>>>,
): Promise<Metric[]> {
  const { user, system } = process.cpuUsage()
  const storeBytes = await store?.bytes?.().catch((error: unknown) => {
    // The store is not open.
    if (error instanceof CarillonError) return undefined
    throw error
  })
  return [
    {
      name: 'carillon_event_loop_delay_seconds',
      help: 'Longest event loop delay in the last 30 to 60 seconds, by thread (engine is the scheduler, user is the application)',
      type: 'gauge',
      samples: Object.entries(loops).map(([thread, { longestMs }]) => ({
        labels: { thread },
        value: Math.max(0, longestMs) / 1000,
      })),
    },
    ...(storeBytes === undefined
      ? []
      : [
          scalarMetric(
            'carillon_store_bytes',
            'gauge',
            'Disk space used by stored tasks (only with a data directory)',
            storeBytes,
          ),
        ]),
    scalarMetric('process_cpu_seconds_total', 'counter', 'CPU time of the process', (user + system) / 1e6),
    scalarMetric(
      'process_resident_memory_bytes',
      'gauge',
      'Resident memory of the process',
      process.memoryUsage.rss(),
    ),
  ]
}

function scalarMetric(name: string, type: 'counter' | 'gauge', help: string, value: number): Metric {
  return { name, help, type, samples: [{ labels: {}, value }] }
}

interface MonitorOptions {
  readonly host: string
  readonly port: number
  /** The metrics token, or undefined if authentication is disabled. */
  readonly token: string | undefined
  /** False if the node has no data directory. */
  readonly hasTokenFile?: boolean
}

export interface MonitorHost {
  /** Whether the node has stopped permanently. Its thread may still be releasing the storage. */
  hasStopped?(): boolean
  /** Returns the reason why the node is not ready, or undefined if it is ready. */
  missing(): string | undefined
  metrics(): Promise<{ readonly type: string; readonly text: string }>
}

/** Maximum number of concurrent connections. */
const CONNECTIONS_MAX = 100
const HEADER_BYTES_MAX = 8 * 1024

interface MonitorResponse {
  readonly status: number
  readonly text: string
  readonly headers?: Readonly<Record<string, string>>
}

/** Starts the HTTP server and resolves to its URL. Rejects with LISTEN_FAILED. */
export async function startMonitor(host: MonitorHost, options: MonitorOptions): Promise<string> {
  const expectedDigest = options.token === undefined ? undefined : tokenDigest(options.token)
  // An ESM import of node:http would also load the fetch and WebSocket implementations.
  const { createServer } = process.getBuiltinModule('node:http')
  const server = createServer(
    {
      ...CONNECTION_TIMEOUTS,
      maxHeaderSize: HEADER_BYTES_MAX,
      requireHostHeader: false,
    },
    (request, response) => {
      handleRequest(host, expectedDigest, request, options).then(
        result => send(request, response, result),
        (error: unknown) => send(request, response, { status: 500, text: `Internal error: ${error}` }),
      )
    },
  )
  limitConnections(server, CONNECTIONS_MAX)
  await listen(server, options, 'The server for metrics and health checks')
  // A failure to accept a connection must not stop the engine's thread.
  server.on('error', () => undefined)
  return urlOf(server, options.host)
}

async function handleRequest(
  host: MonitorHost,
  expectedDigest: Buffer | undefined,
  { method = '', url = '', headers }: IncomingMessage,
  { hasTokenFile = true }: MonitorOptions,
): Promise<MonitorResponse> {
  const path = url.split('?', 1)[0]
  if (path !== '/healthz' && path !== '/readyz' && path !== '/metrics')
    return {
      status: 404,
      text: 'Not found. This port serves /healthz, /readyz and /metrics. The HTTP API has a separate address.',
    }
  if (method !== 'GET' && method !== 'HEAD')
    return { status: 405, text: `${method} is not allowed`, headers: { allow: 'GET, HEAD' } }
  if (path === '/healthz')
    return host.hasStopped?.() === true ? { status: 503, text: 'stopped' } : { status: 200, text: 'ok' }
  const given = bearerToken(headers.authorization)
  const isAuthorized =
    expectedDigest === undefined ||
    (given !== undefined && timingSafeEqual(tokenDigest(given), expectedDigest))
  if (path === '/readyz') {
    const missing = host.missing()
    if (missing === undefined) return { status: 200, text: 'ready' }
    return { status: 503, text: isAuthorized ? `not ready: ${missing}` : 'not ready' }
  }
  if (!isAuthorized) {
    const where = hasTokenFile
      ? 'By default, the token is in the file METRICS_TOKEN in the data directory.'
      : 'The monitor.token option sets the token.'
    const what = given === undefined ? 'The token is missing' : 'The token is invalid'
    return {
      status: 401,
      text: `${what}. Send "Authorization: Bearer TOKEN". ${where}`,
      headers: { 'www-authenticate': 'Bearer' },
    }
  }
  const { type, text } = await host.metrics()
  return { status: 200, text, headers: { 'content-type': type } }
}

function send(
  { method }: IncomingMessage,
  response: ServerResponse,
  { status, text, headers }: MonitorResponse,
): void {
  const body = text.endsWith('\n') ? text : `${text}\n`
  response.writeHead(status, {
    'content-type': 'text/plain; charset=utf-8',
    'content-length': Buffer.byteLength(body),
    'cache-control': 'no-store',
    ...headers,
  })
  response.end(method === 'HEAD' ? undefined : body)
}
