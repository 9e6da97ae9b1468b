/** Errors as answers: today's shape, and problem details (RFC 9457) for clients that name them in `Accept`. */

import { type IncomingMessage, type Server, type ServerResponse, STATUS_CODES } from 'node:http'
import type { Duplex } from 'node:stream'
import { CarillonError } from '../errors.ts'
import type { ErrorBody, ProblemBody } from './schemas/shared.ts'

export const PROBLEM_TYPE = 'application/problem+json'

/** An error for the client, without its cause, which is internal. */
export function errorBody({
  code,
  message,
  field,
}: Pick<CarillonError, 'code' | 'message' | 'field'>): ErrorBody {
  return { error: { code, message, ...(field === undefined ? {} : { field }) } }
}

/** The problem has no `type`: its `code` tells problems apart, as everywhere else. */
export function problemBody({ error }: ErrorBody, status: number): ProblemBody {
  const { code, message, field } = error
  const title = STATUS_CODES[status] ?? 'Error'
  return { title, status, detail: message, code, ...(field === undefined ? {} : { field }) }
}

/** Only by name: a client that accepts anything gets the shape that it has always got. */
export function wantsProblem(accept: string | undefined): boolean {
  return /(?:^|,)\s*application\/problem\+json\s*(?:;(?!\s*q=0(?:\.0*)?\s*(?:,|$))|,|$)/i.test(accept ?? '')
}

/** The time for the client to read the answer, ms. */
const READ_MS = 1000

const REFUSALS: Readonly<Record<string, readonly [status: string, why: string]>> = {
  HPE_HEADER_OVERFLOW: [
    '431 Request Header Fields Too Large',
    'The request headers are too large. Node.js accepts 16 KiB unless you raise --max-http-header-size.',
  ],
  HPE_CHUNK_EXTENSIONS_OVERFLOW: [
    '413 Payload Too Large',
    'The chunk extensions of the request body are too large.',
  ],
  ERR_HTTP_REQUEST_TIMEOUT: ['408 Request Timeout', 'The request timed out before it was fully received.'],
}

/**
 * Answers requests that Node's HTTP parser refuses. Node would send a status only; here every answer is JSON. The
 * connection is closed, since the start of the next request is unknown.
 */
export function answerParserErrors(server: Server): void {
  const latest = new WeakMap<Duplex, ServerResponse>()
  const refused = new WeakSet<Duplex>()
  const refuse = (socket: Duplex, status: string, why: string): void => {
    // Further data after a refusal is an error as well.
    if (refused.has(socket)) return
    refused.add(socket)
    const response = latest.get(socket)
    // A second answer would be mixed with one that has begun.
    if (!socket.writable || (response?.headersSent === true && !response.writableFinished)) {
      socket.destroy()
      return
    }
    const body = `${JSON.stringify(errorBody(new CarillonError('INVALID', why)))}\n`
    const head = `HTTP/1.1 ${status}\r\ncontent-type: application/json\r\ncontent-length: ${Buffer.byteLength(body)}\r\nconnection: close\r\n\r\n`
    socket.end(head + body)
    // Closing at once, with unread data, would reset the connection and lose the answer.
    const timer = setTimeout(() => socket.destroy(), READ_MS)
    socket.once('close', () => clearTimeout(timer))
  }
  server.on('request', (request: IncomingMessage, response: ServerResponse) => {
    latest.set(request.socket, response)
  })
  server.on('clientError', (error: NodeJS.ErrnoException & { reason?: string }, socket) => {
    const [status, why] = REFUSALS[error.code ?? ''] ?? [
      '400 Bad Request',
      `Malformed HTTP request: ${error.reason ?? error.message}`,
    ]
    refuse(socket, status, why)
  })
  server.on('connect', (_, socket) => {
    socket.on('error', () => undefined)
    refuse(socket, '405 Method Not Allowed', 'CONNECT is not allowed, because this server is not a proxy.')
  })
  server.on('checkExpectation', (request: IncomingMessage, response: ServerResponse) => {
    latest.set(request.socket, response)
    const why = `The Expect header is ${JSON.stringify(request.headers.expect)}. Only 100-continue is supported.`
    const body = `${JSON.stringify(errorBody(new CarillonError('INVALID', why)))}\n`
    const length = Buffer.byteLength(body)
    response.writeHead(417, {
      'content-type': 'application/json',
      'content-length': length,
      connection: 'close',
    })
    response.end(body)
  })
}
