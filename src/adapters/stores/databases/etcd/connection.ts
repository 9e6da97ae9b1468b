/**
 * A connection to one member of an etcd: gRPC calls with one answer each, over Node's own HTTP/2.
 *
 * The package etcd3 would bring a whole gRPC for three calls. etcd's JSON gateway needs no package either, but may be switched off, refuses a
 * client certificate that names a user, and needs a connection for each call under way.
 */

import { type ClientHttp2Session, connect, constants, type IncomingHttpHeaders } from 'node:http2'
import { connect as connectTcp, isIP, type Socket } from 'node:net'
import { connect as connectTls } from 'node:tls'
import type { Tls } from './address.ts'

/** The member has answered with a status of gRPC. */
export class Refusal extends Error {
  readonly status: number

  constructor(status: number, message: string) {
    super(message)
    this.status = status
  }
}

export class NoAnswer extends Error {}

/** Before each message: whether it is compressed, and its length. */
export const FRAME_BYTES = 5
/** The default of 64 KB would cost a round trip for as much of an answer. */
const WINDOW_BYTES = 8 * 1024 * 1024
/** Above it Node refuses answers; the default of 10 is less than a few pages. */
const MEMORY_MB = 1024

export class Connection {
  /** A session that is destroyed would wait until its socket has sent all, which to a silent member takes minutes. */
  readonly #socket: Socket
  readonly #session: ClientHttp2Session
  /** Calls only learn that they were cancelled. */
  #trouble: Error | undefined
  /** Monotonic ms. */
  heardAt = Number.NEGATIVE_INFINITY

  constructor(origin: string, tls: Tls) {
    const socket = socketTo(new URL(origin), tls)
    this.#socket = socket
    const settings = { initialWindowSize: WINDOW_BYTES, enablePush: false }
    const session = connect(origin, { createConnection: () => socket, settings, maxSessionMemory: MEMORY_MB })
    this.#session = session
    session.once('connect', () => session.destroyed || session.setLocalWindowSize(WINDOW_BYTES))
    session.on('error', error => {
      this.#trouble ??= error
    })
  }

  get isOpen(): boolean {
    return !this.#session.closed && !this.#session.destroyed
  }

  /** `request`: with FRAME_BYTES free before it. Rejects with a Refusal, with NoAnswer, or with why the connection has ended. */
  call(method: string, request: Buffer, token: string | undefined, timeoutMs: number): Promise<Uint8Array> {
    return new Promise((resolve, reject) => {
      const stream = this.#session.request({
        ...{ ':method': 'POST', ':path': `/etcdserverpb.${method}` },
        ...{ 'content-type': 'application/grpc', te: 'trailers' },
        // A member that is cut off from the others says so at once.
        hasleader: 'true',
        ...(token === undefined ? {} : { token }),
      })
      const chunks: Buffer[] = []
      let headers: IncomingHttpHeaders = {}
      let failure: Error | undefined
      const timer = setTimeout(() => {
        reject(new NoAnswer(`no answer within ${timeoutMs} ms`))
        stream.close(constants.NGHTTP2_CANCEL)
      }, timeoutMs)
      const heard = (more: IncomingHttpHeaders): void => {
        headers = { ...headers, ...more }
        this.heardAt = performance.now()
      }
      stream.on('response', heard).on('trailers', heard)
      stream.on('data', (chunk: Buffer) => {
        chunks.push(chunk)
        timer.refresh()
      })
      stream.on('error', (error: Error) => {
        failure = error.cause instanceof Error ? error.cause : error
      })
      stream.on('close', () => {
        clearTimeout(timer)
        const answer = answerOf(headers, chunks) ?? this.#trouble ?? failure
        if (answer instanceof Uint8Array) resolve(answer)
        else reject(answer ?? new Error('the connection was closed'))
      })
      request.writeUInt32BE(request.length - FRAME_BYTES, 1)
      stream.end(request)
    })
  }

  /** Calls under way reject. */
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

/** Undefined: it has not come whole. */
function answerOf(headers: IncomingHttpHeaders, chunks: readonly Buffer[]): Uint8Array | Error | undefined {
  const { ':status': http = 200, 'grpc-status': status, 'grpc-message': words = '' } = headers
  if (status === undefined) return Number(http) === 200 ? undefined : new Error(`HTTP status ${http}`)
  if (status !== '0') return new Refusal(Number(status), decoded(String(words)))
  const all = Buffer.concat(chunks)
  const length = all.length - FRAME_BYTES
  if (length < 0 || all[0] !== 0 || all.readUInt32BE(1) !== length) return undefined
  return new Uint8Array(all.buffer, all.byteOffset + FRAME_BYTES, length)
}

function decoded(words: string): string {
  return words.replace(/%([\da-f]{2})/gi, (_, hex: string) => String.fromCharCode(Number.parseInt(hex, 16)))
}
