/**
 * Makes unary gRPC calls to one etcd member over node:http2.
 *
 * The etcd3 package would add a full gRPC stack for just three methods. etcd's JSON gateway can be disabled, rejects
 * client certificates that name a user, and needs one connection per concurrent call.
 */

import { type ClientHttp2Session, connect, constants, type IncomingHttpHeaders } from 'node:http2'
import { connect as connectTcp, isIP, type Socket } from 'node:net'
import { connect as connectTls } from 'node:tls'
import type { Tls } from './address.ts'

/** The member responded with a gRPC error status. */
export class GrpcError extends Error {
  readonly status: number

  constructor(status: number, message: string) {
    super(message)
    this.status = status
  }
}

export class ResponseTimeout extends Error {}

/** Size of the gRPC message prefix: a compression flag and the length. */
export const GRPC_PREFIX_BYTES = 5
/** The HTTP/2 flow control window. The default would cost one round trip per 64 KB of response. */
const WINDOW_BYTES = 8 * 1024 * 1024
/** The session memory limit, above which Node rejects responses. A few pages exceed the default of 10 MB. */
const SESSION_MEMORY_MB_MAX = 1024

export class Connection {
  /**
   * Kept so that `close` can destroy it. The session alone would wait minutes to flush data to an unresponsive member.
   */
  readonly #socket: Socket
  readonly #session: ClientHttp2Session
  /** The session's error. Individual streams report only that they were cancelled. */
  #sessionError: Error | undefined
  /** When the last response arrived, in monotonic milliseconds. */
  lastResponseAt = Number.NEGATIVE_INFINITY

  constructor(origin: string, tls: Tls) {
    const socket = socketTo(new URL(origin), tls)
    this.#socket = socket
    const settings = { initialWindowSize: WINDOW_BYTES, enablePush: false }
    const session = connect(origin, {
      createConnection: () => socket,
      settings,
      maxSessionMemory: SESSION_MEMORY_MB_MAX,
    })
    this.#session = session
    session.once('connect', () => session.destroyed || session.setLocalWindowSize(WINDOW_BYTES))
    session.on('error', error => {
      this.#sessionError ??= error
    })
  }

  get isOpen(): boolean {
    return !this.#session.closed && !this.#session.destroyed
  }

  /**
   * `request` must start with FRAME_BYTES reserved bytes. Rejects with a GrpcError, a ResponseTimeout or the
   * connection's error.
   */
  call(method: string, request: Buffer, token: string | undefined, timeoutMs: number): Promise<Uint8Array> {
    return new Promise((resolve, reject) => {
      const stream = this.#session.request({
        ':method': 'POST',
        ':path': `/etcdserverpb.${method}`,
        'content-type': 'application/grpc',
        te: 'trailers',
        // Makes a member without a leader fail the call immediately.
        hasleader: 'true',
        ...(token === undefined ? {} : { token }),
      })
      const chunks: Buffer[] = []
      let headers: IncomingHttpHeaders = {}
      let failure: Error | undefined
      const timer = setTimeout(() => {
        reject(new ResponseTimeout(`no answer within ${timeoutMs} ms`))
        stream.close(constants.NGHTTP2_CANCEL)
      }, timeoutMs)
      const onHeaders = (more: IncomingHttpHeaders): void => {
        headers = { ...headers, ...more }
        this.lastResponseAt = performance.now()
      }
      stream.on('response', onHeaders).on('trailers', onHeaders)
      stream.on('data', (chunk: Buffer) => {
        chunks.push(chunk)
        timer.refresh()
      })
      stream.on('error', (error: Error) => {
        failure = error.cause instanceof Error ? error.cause : error
      })
      stream.on('close', () => {
        clearTimeout(timer)
        const response = parseResponse(headers, chunks) ?? this.#sessionError ?? failure
        if (response instanceof Uint8Array) resolve(response)
        else reject(response ?? new Error('the connection was closed'))
      })
      request.writeUInt32BE(request.length - GRPC_PREFIX_BYTES, 1)
      stream.end(request)
    })
  }

  /** Closes the connection and rejects in-flight calls. */
  close(): void {
    this.#session.destroy()
    this.#socket.destroy()
  }
}

function socketTo(url: URL, tls: Tls): Socket {
  const host = url.hostname.replace(/^\[|\]$/g, '')
  if (url.protocol === 'http:') return connectTcp({ host, port: Number(url.port || 80) })
  const named = isIP(host) === 0 ? { servername: host } : {}
  return connectTls({ host, port: Number(url.port || 443), ALPNProtocols: ['h2'], ...named, ...tls })
}

/** Returns the response body or its error, or undefined if the response is incomplete. */
function parseResponse(
  headers: IncomingHttpHeaders,
  chunks: readonly Buffer[],
): Uint8Array | Error | undefined {
  const { ':status': http = 200, 'grpc-status': status, 'grpc-message': words = '' } = headers
  if (status === undefined) return Number(http) === 200 ? undefined : new Error(`HTTP status ${http}`)
  if (status !== '0') return new GrpcError(Number(status), percentDecodeMessage(String(words)))
  const all = Buffer.concat(chunks)
  const length = all.length - GRPC_PREFIX_BYTES
  if (length < 0 || all[0] !== 0 || all.readUInt32BE(1) !== length) return undefined
  return new Uint8Array(all.buffer, all.byteOffset + GRPC_PREFIX_BYTES, length)
}

function percentDecodeMessage(words: string): string {
  return words.replace(/%([\da-f]{2})/gi, (_, hex: string) => String.fromCharCode(Number.parseInt(hex, 16)))
}
