/**
 * Executes runs by sending signed POST requests to a service. The response body is the result. The service may receive
 * a run more than once, with the same `idempotency-key` (see docs/guides/http-handlers.md).
 *
 * The status alone decides the outcome. A 429, or a 503 with Retry-After, pauses the handler and uses no attempt. The
 * engine enforces the timeout, as for every handler (see also service-executor.ts).
 *
 * Invariant: an at-most-once run is never resent after a request that may have reached the service. Tested by
 * test/node/handlers/http-handler.long.test.ts.
 */

import { createHmac } from 'node:crypto'
import type * as http from 'node:http'
import { NATIVE_TIME, setTimer, wallNow } from '../../adapters/system/native-time.ts'
import { parseKeepingDigits } from '../../lib/json.ts'
import { RETRY_AFTER_MS_MAX, reportTooManyRequests } from '../../lib/retry-permit.ts'
import { jsonByteLength, TRUNCATION_MARKER, truncateMiddle } from '../../lib/text.ts'
import { sleep } from '../../lib/time/try-again.ts'
import { boundedPauseMs } from '../../model/wire/limits.ts'
import { RESULT_BYTES_MAX } from '../../model/wire/worker-protocol.ts'
import { RateLimitError } from '../limits/rate-limit-error.ts'
import { parseRetryAfter } from '../limits/retry-after.ts'
import type { AnyHandler } from './inline-executor.ts'
import type { HandlerRun } from './run.ts'
import { OutcomeUnknownError } from './run-errors.ts'
import { CONNECT_MS_MAX, requestObserverOf } from './service-executor.ts'

export interface HttpTarget {
  readonly url: URL
  readonly secret: string | undefined
  readonly headers: Readonly<Record<string, string>>
}

interface ServiceResponse {
  readonly status: number
  readonly headers: http.IncomingHttpHeaders
  readonly body: string
  /** False if the body was too long to keep, or if the connection broke in the body. */
  readonly isWhole: boolean
}

/** How far a request progressed, which determines whether it is safe to resend. */
interface RequestState {
  /** True if the request reused a keep-alive connection. */
  readonly isReused: boolean
  /** True once connected. From then on, the service may have received the request. */
  readonly isConnected: boolean
}

/** Error codes for a connection that the peer has closed. */
const CONNECTION_CLOSED_CODES: readonly string[] = ['ECONNRESET', 'EPIPE']
/** Maximum number of characters from an error response to include in the error message. */
const REASON_LENGTH_MAX = 500
const CONNECT_RETRY_DELAY_MS = 250
/** The last try to connect gets at least this long. */
const CONNECT_TRY_MS_MIN = 500
/** The 4xx statuses that allow a retry. 409 means that the service is still processing an earlier attempt. */
const RETRYABLE_STATUSES: readonly number[] = [408, 409, 425, 429]

export class HttpHandler {
  readonly #target: HttpTarget

  constructor(target: HttpTarget) {
    this.#target = target
  }

  readonly handle: AnyHandler = async run => {
    const answer = await this.#post(run)
    const { status } = answer
    if (status >= 200 && status < 300) return resultOf(answer)
    const error = this.#statusError(answer)
    // Never resend an at-most-once run after a 503. A proxy also returns that status if the service crashed after
    // doing the work.
    const isBusy = status === 429 || (status === 503 && run.message.isOnce !== true)
    const retryAfter = isBusy ? retryAfterMs(answer.headers['retry-after']) : undefined
    if (retryAfter !== undefined) {
      requestObserverOf(run)?.refused()
      throw new RateLimitError({ retryAfter, message: error.message })
    }
    if (status === 429) reportTooManyRequests(run, undefined)
    throw error
  }

  async #post(run: HandlerRun): Promise<ServiceResponse> {
    const body = Buffer.from(run.payload === undefined ? '' : JSON.stringify(run.payload))
    const { isOnce = false, isLast = false } = run.message
    requestObserverOf(run)?.connecting()
    const connectUntil = isOnce ? wallNow() + CONNECT_MS_MAX : undefined
    // The service may already have closed an idle connection, which a last attempt cannot risk.
    let mayReuse = !isLast
    for (;;) {
      const { state, answer } = this.#send(run, body, mayReuse, connectUntil)
      try {
        return await answer
      } catch (error) {
        if (run.signal.aborted) throw run.signal.reason
        const { isReused, isConnected } = state()
        const { code = '' } = error as NodeJS.ErrnoException
        // The service probably closed the idle keep-alive connection, so retry on a new connection.
        if (isReused && CONNECTION_CLOSED_CODES.includes(code)) {
          mayReuse = false
          continue
        }
        if (!isConnected && wallNow() + CONNECT_RETRY_DELAY_MS < (connectUntil ?? 0)) {
          await sleep(NATIVE_TIME, CONNECT_RETRY_DELAY_MS, run.signal)
          run.signal.throwIfAborted()
          continue
        }
        const failed = new Error(`No response from ${this.#target.url.origin}: ${errorMessageOf(error)}`, {
          cause: error,
        })
        throw isOnce && isConnected ? new OutcomeUnknownError(failed) : failed
      }
    }
  }

  /** `answer` rejects only if no status has arrived. */
  #send(
    run: HandlerRun,
    body: Buffer,
    mayReuse: boolean,
    connectUntil: number | undefined,
  ): { state: () => RequestState; answer: Promise<ServiceResponse> } {
    const { url } = this.#target
    // A static import of node:http would also load fetch and WebSocket in every process that imports the package.
    const client = process.getBuiltinModule(url.protocol === 'https:' ? 'node:https' : 'node:http')
    // The global agent has the proxy settings of the process.
    const { options } = client.globalAgent as { readonly options?: http.AgentOptions }
    const request = client.request(url, {
      method: 'POST',
      agent: mayReuse ? undefined : new client.Agent({ ...options, keepAlive: false }),
      headers: this.#headers(run, body),
      signal: run.signal,
    })
    let isConnected = false
    const giveUp = (): void => void request.destroy(new Error(`no connection within ${CONNECT_MS_MAX} ms`))
    const timer =
      connectUntil === undefined
        ? undefined
        : setTimer(Math.max(CONNECT_TRY_MS_MIN, connectUntil - wallNow()), giveUp)
    const onConnected = (): void => {
      isConnected = true
      timer?.cancel()
      requestObserverOf(run)?.connected()
    }
    request.once('close', () => timer?.cancel())
    request.once('socket', socket => {
      const connected = url.protocol === 'https:' ? 'secureConnect' : 'connect'
      if (socket.connecting) socket.prependOnceListener(connected, onConnected)
      else onConnected()
    })
    const answer = new Promise<ServiceResponse>((resolve, reject) => {
      request.on('error', reject)
      // The promise now follows the response, and ignores later errors of the request.
      request.once('response', response => resolve(readResponse(response)))
    })
    request.end(body)
    return { state: () => ({ isReused: request.reusedSocket, isConnected }), answer }
  }

  #headers(run: HandlerRun, body: Buffer): http.OutgoingHttpHeaders {
    const { secret, headers } = this.#target
    const { idempotencyKey: key, fence, attempt, scheduledAt, tenant } = run
    const at = Math.floor(Date.now() / 1000)
    return {
      'user-agent': 'carillon',
      // An empty body is not JSON, so frameworks would reject it.
      ...(body.length > 0 && { 'content-type': 'application/json' }),
      ...headers,
      'content-length': body.length,
      'idempotency-key': key,
      'carillon-attempt': attempt,
      'carillon-scheduled-at': new Date(scheduledAt).toISOString(),
      ...(run.backfilled ? { 'carillon-backfilled': 1 } : {}),
      ...(fence === undefined ? {} : { 'carillon-fence': fence }),
      // Percent-encode the tenant, because header values must be ASCII.
      ...(tenant === undefined ? {} : { 'carillon-tenant': encodeURIComponent(tenant) }),
      ...(run.message.meta && { 'carillon-meta': encodeURIComponent(run.message.meta) }),
      ...(secret === undefined
        ? {}
        : { 'carillon-signature': signatureOf(secret, { at, key, fence, body }) }),
    }
  }

  #statusError({ status, body }: ServiceResponse): Error {
    const reason = body.trim().slice(0, REASON_LENGTH_MAX)
    const text = `${this.#target.url.origin} responded with HTTP ${status}${reason === '' ? '' : `: ${reason}`}`
    const isTransient = status >= 500 || RETRYABLE_STATUSES.includes(status)
    return Object.assign(new Error(text), isTransient ? {} : { retryable: false })
  }
}

interface SignedFields {
  /** The signing time, in epoch seconds. */
  readonly at: number
  readonly key: string
  readonly fence: string | undefined
  readonly body: Buffer
}

/** Signs a request. The signed string is unambiguous, because only the body can contain a newline. */
function signatureOf(secret: string, { at, key, fence = '', body }: SignedFields): string {
  const mac = createHmac('sha256', secret).update(`${at}\n${key}\n${fence}\n`).update(body)
  return `t=${at},v1=${mac.digest('hex')}`
}

/** Converts a Retry-After header to milliseconds. Returns undefined if the header is missing or malformed. */
export function retryAfterMs(header: string | undefined): number | undefined {
  const ms = parseRetryAfter(header, wallNow())
  return ms === undefined ? undefined : boundedPauseMs(Math.min(RETRY_AFTER_MS_MAX, ms))
}

/** Never rejects. Reads even a long body to its end, because a service may stop its work if the client disconnects. */
async function readResponse(response: http.IncomingMessage): Promise<ServiceResponse> {
  const { statusCode: status = 0, headers } = response
  const chunks: Buffer[] = []
  let bytes = 0
  let isWhole = true
  try {
    for await (const chunk of response as AsyncIterable<Buffer>) {
      if (bytes > RESULT_BYTES_MAX) isWhole = false
      else chunks.push(chunk)
      bytes += chunk.length
    }
  } catch {
    isWhole = false
  }
  return { status, headers, body: decoderFor(headers).decode(Buffer.concat(chunks)), isWhole }
}

/** The decoder drops a byte order mark. JSON is always UTF-8 (RFC 8259). */
function decoderFor(headers: http.IncomingHttpHeaders): InstanceType<typeof TextDecoder> {
  const [, charset] = /charset="?([\w-]+)/i.exec(headers['content-type'] ?? '') ?? []
  try {
    return new TextDecoder(hasJsonType(headers) ? undefined : charset)
  } catch {
    return new TextDecoder()
  }
}

function hasJsonType(headers: http.IncomingHttpHeaders): boolean {
  return /[/+]json\b/i.test(headers['content-type'] ?? '')
}

/** The service has done its work, so every body is a result: as JSON if possible, or else as text that marks its gaps. */
function resultOf({ headers, body, isWhole }: ServiceResponse): unknown {
  if (!isWhole) return truncateMiddle(body + TRUNCATION_MARKER, RESULT_BYTES_MAX)
  if (body === '') return undefined
  const value = hasJsonType(headers) ? parseKeepingDigits(body) : undefined
  return value !== undefined && jsonByteLength(value) <= RESULT_BYTES_MAX
    ? value
    : truncateMiddle(body, RESULT_BYTES_MAX)
}

function errorMessageOf(error: unknown): string {
  // Node.js throws an AggregateError if all addresses of a host fail. Report the first error.
  const { errors } = error as { errors?: readonly unknown[] }
  const first = errors?.[0] ?? error
  return first instanceof Error ? first.message : String(first)
}
