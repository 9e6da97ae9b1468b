/**
 * Formats error responses, either as `{ error }` or as RFC 9457 problem details if the `Accept` header requests them.
 */

import { type IncomingMessage, type Server, type ServerResponse, STATUS_CODES } from 'node:http'
import type { Duplex } from 'node:stream'
import { setTimer } from '../adapters/system/native-time.ts'
import { CarillonError } from '../errors.ts'
import type { ErrorBody, ProblemBody } from './schemas/shared.ts'

export const PROBLEM_TYPE = 'application/problem+json'

/** Builds an error response body. The cause is omitted, because it is internal. */
export function errorBody({
  code,
  message,
  field,
}: Pick<CarillonError, 'code' | 'message' | 'field'>): ErrorBody {
  return { error: { code, message, ...(field === undefined ? {} : { field }) } }
}

/** Converts an error to problem details. `type` is omitted, because `code` already identifies the problem. */
export function problemBody({ error }: ErrorBody, status: number): ProblemBody {
  const { code, message, field } = error
  const title = STATUS_CODES[status] ?? 'Error'
  return { title, status, detail: message, code, ...(field === undefined ? {} : { field }) }
}

/**
 * Returns true only if `Accept` lists the problem type explicitly. Wildcards get the default format, for compatibility.
 */
export function wantsProblem(accept: string | undefined): boolean {
  return /(?:^|,)\s*application\/problem\+json\s*(?:;(?!\s*q=0(?:\.0*)?\s*(?:,|$))|,|$)/i.test(accept ?? '')
}

/** How long the socket stays open so that the client can read the error response. */
const LINGER_MS = 1000

const PARSER_ERRORS: Readonly<Record<string, readonly [status: string, why: string]>> = {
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
 * Sends JSON errors for requests that Node's HTTP parser rejects, instead of a bare status line. The connection is then
 * closed, because the start of the next request cannot be found.
 */
export function handleParserErrors(server: Server): void {
  const latest = new WeakMap<Duplex, ServerResponse>()
  const rejected = new WeakSet<Duplex>()
  const reject = (socket: Duplex, status: string, why: string): void => {
    // More data on a rejected connection raises further parser errors, so respond only once.
    if (rejected.has(socket)) return
    rejected.add(socket)
    const response = latest.get(socket)
    // Do not write an error into the middle of a response that has already started.
    if (!socket.writable || (response?.headersSent === true && !response.writableFinished)) {
      socket.destroy()
      return
    }
    const body = `${JSON.stringify(errorBody(new CarillonError('INVALID', why)))}\n`
    const head = `HTTP/1.1 ${status}\r\ncontent-type: application/json\r\ncontent-length: ${Buffer.byteLength(body)}\r\nconnection: close\r\n\r\n`
    socket.end(head + body)
    // Closing immediately with unread data would reset the connection, and the client would lose the response.
    const timer = setTimer(LINGER_MS, () => socket.destroy())
    socket.once('close', () => timer.cancel())
  }
  server.on('request', (request: IncomingMessage, response: ServerResponse) => {
    latest.set(request.socket, response)
  })
  server.on('clientError', (error: NodeJS.ErrnoException & { reason?: string }, socket) => {
    const [status, why] = PARSER_ERRORS[error.code ?? ''] ?? [
      '400 Bad Request',
      `Malformed HTTP request: ${error.reason ?? error.message}`,
    ]
    reject(socket, status, why)
  })
  server.on('connect', (_, socket) => {
    socket.on('error', () => undefined)
    reject(socket, '405 Method Not Allowed', 'CONNECT is not allowed, because this server is not a proxy.')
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
