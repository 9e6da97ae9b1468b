/**
 * Token, URL and connection helpers shared by the HTTP API and the monitoring server.
 *
 * Load balancers reuse idle connections for up to a minute, and a request is lost if the server closes its connection
 * first. The servers therefore keep idle connections for longer, except during shutdown or near the connection limit.
 */

import { createHash } from 'node:crypto'
import { once } from 'node:events'
import type { Server, ServerOptions } from 'node:http'
import type { AddressInfo, Socket } from 'node:net'
import { CarillonError } from '../../errors.ts'
import { type Endpoint, endpointText } from '../network/addresses.ts'

/** Extracts the bearer token from an `Authorization` header. */
export function bearerToken(header: string | undefined): string | undefined {
  return /^Bearer +(\S+) *$/i.exec(header ?? '')?.[1]
}

/** Hashes a token to a fixed length, so that tokens can be compared in constant time. */
export function tokenDigest(token: string): Buffer {
  return createHash('sha256').update(token).digest()
}

/** Returns the URL at which local clients can reach a server that listens on `host`. */
export function urlOf(server: Server, host: string, scheme: 'http' | 'https' = 'http'): string {
  const { port } = server.address() as AddressInfo
  // Clients cannot connect to a wildcard address, so use loopback.
  const callable = host === '0.0.0.0' ? '127.0.0.1' : host === '::' ? '::1' : host
  return `${scheme}://${endpointText({ host: callable, port })}`
}

const LISTEN_ERROR_HINTS: Readonly<Record<string, string>> = {
  EACCES: 'permission denied. Choose a port of 1024 or higher',
  EADDRINUSE: 'the port is already in use. Stop the other process, or choose another port',
  EADDRNOTAVAIL: 'the address does not belong to this machine. Use a local address, such as 127.0.0.1',
  ENOTFOUND: 'the host name was not found. Use a local address, such as 127.0.0.1',
}

/** Rejects with LISTEN_FAILED. `what` names the server in the error, and `portHint` follows the advice for a used port. */
export async function listen(
  server: Server,
  { host, port }: Endpoint,
  what: string,
  portHint = '',
): Promise<void> {
  // Without `exclusive`, node:cluster would share the port and route requests to any of its processes.
  await once(server.listen({ port, host, exclusive: true }), 'listening').catch(
    (cause: NodeJS.ErrnoException) => {
      const why =
        (LISTEN_ERROR_HINTS[cause.code ?? ''] ?? cause.message) +
        (cause.code === 'EADDRINUSE' ? portHint : '')
      throw new CarillonError(
        'LISTEN_FAILED',
        `${what} cannot listen on ${endpointText({ host, port })}: ${why}.`,
        { cause },
      )
    },
  )
}

/** The idle timeout, which exceeds the usual load balancer default of 60 s or less. */
const KEEP_ALIVE_MS = 70_000
/**
 * The time limit for receiving a request. It exceeds the idle timeout, because a load balancer may open a connection
 * long before it sends the first request.
 */
const REQUEST_MS_MAX = KEEP_ALIVE_MS + 5000
/** How often Node checks these timeouts. */
const TIMEOUT_CHECK_INTERVAL_MS = 5000
/** Idle connections are closed once this fraction of the connection limit is in use. */
const EVICT_IDLE_FRACTION = 0.8

export const CONNECTION_TIMEOUTS = {
  keepAliveTimeout: KEEP_ALIVE_MS,
  headersTimeout: REQUEST_MS_MAX,
  requestTimeout: REQUEST_MS_MAX,
  connectionsCheckingInterval: TIMEOUT_CHECK_INTERVAL_MS,
} as const satisfies ServerOptions

/**
 * Limits a server to `max` connections, closing idle ones as it nears the limit. `exemptCount` returns how many
 * connections do not count. Returns a function that closes all idle connections, including never-used ones, which Node
 * considers busy.
 */
export function limitConnections(
  server: Server,
  max: number,
  exemptCount: () => number = () => 0,
): () => void {
  const unused = new Set<Socket>()
  const opened = (socket: Socket): void => {
    unused.add(socket)
    socket.once('close', () => unused.delete(socket))
  }
  let count = 0
  // With TLS, requests use a second socket that wraps the TCP socket.
  server.on('secureConnection', opened)
  server.on('request', ({ socket }) => unused.delete(socket))
  server.on('connection', (socket: Socket) => {
    count++
    opened(socket)
    socket.once('close', () => count--)
    const counted = count - exemptCount()
    if (counted > max) socket.destroy()
    else if (counted > max * EVICT_IDLE_FRACTION) server.closeIdleConnections()
  })
  return () => {
    server.closeIdleConnections()
    for (const socket of unused) if (socket.bytesRead === 0) socket.destroy()
  }
}
