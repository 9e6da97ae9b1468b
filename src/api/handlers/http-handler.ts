/**
 * Executes runs by sending signed POST requests to a service. The response body is the result. The service may receive
 * a run more than once, with the same `idempotency-key` (see docs/guides/http-handlers.md).
 *
 * A 429 pauses the handler in the whole mesh, and a 503 with Retry-After pauses the handler in this process. Neither uses
 * an attempt.
 *
 * Invariant: an at-most-once run is never resent after a request that may have reached the service. Tested by
 * test/node/handlers/http-handler.long.test.ts.
 */

import { createHmac } from 'node:crypto'
import type * as http from 'node:http'
import { NATIVE_TIME, setTimer, wallNow } from '../../adapters/system/native-time.ts'
import { CarillonError } from '../../errors.ts'
import { RETRY_AFTER_MS_MAX, reportTooManyRequests, retryPermitOf } from '../../lib/retry-permit.ts'
import { sleep } from '../../lib/time/try-again.ts'
import { boundedPauseMs } from '../../model/wire/limits.ts'
import { RESULT_BYTES_MAX } from '../../model/wire/worker-protocol.ts'
import { RateLimitError } from '../limits/rate-limit-error.ts'
import { parseRetryAfter } from '../limits/retry-after.ts'
import type { AnyHandler } from './inline-executor.ts'
import type { HandlerRun } from './run.ts'
import { isRetryable, OutcomeUnknownError } from './run-errors.ts'

export interface HttpTarget {
  readonly url: URL
  readonly secret: string | undefined
  readonly headers: Readonly<Record<string, string>>
  readonly timeoutMs: number
}

interface ServiceResponse {
  readonly status: number
  readonly headers: http.IncomingHttpHeaders
  readonly body: string
}

/** How far a request progressed, which determines whether it is safe to resend. */
interface RequestState {
  /** True if the request reused a keep-alive connection. */
  readonly isReused: boolean
  /** True once connected. From then on, the service may have received the request. */
  readonly isConnected: boolean
  readonly isAnswered: boolean
}

/** Error codes for a connection that the peer has closed. */
const CONNECTION_CLOSED_CODES: readonly string[] = ['ECONNRESET', 'EPIPE']
/** Maximum number of characters from an error response to include in the error message. */
const REASON_LENGTH_MAX = 500
/** How long an at-most-once run keeps trying to connect. It gets no second attempt, and the service may be starting. */
const CONNECT_RETRY_MS_MAX = 10_000
const CONNECT_RETRY_DELAY_MS = 250
/** The 4xx statuses that allow a retry. 409 means that the service is still processing an earlier attempt. */
const RETRYABLE_STATUSES: readonly number[] = [408, 409, 425, 429]

export class HttpHandler {
  readonly #target: HttpTarget
  readonly #agent: http.Agent
  /** An agent without keep-alive, which avoids idle connections that the service may already have closed. */
  readonly #noKeepAliveAgent: http.Agent
  readonly #request: typeof http.request
  /** The time from the last Retry-After header, in epoch ms. No request is sent before this time. */
  #pausedUntil = 0

  constructor(target: HttpTarget) {
    // A static import of node:http would also load fetch and WebSocket in every process that imports the package.
    const { Agent, request } = process.getBuiltinModule(
      target.url.protocol === 'https:' ? 'node:https' : 'node:http',
    )
    this.#target = target
    this.#agent = new Agent({ keepAlive: true })
    this.#noKeepAliveAgent = new Agent()
    this.#request = request
  }

  readonly handle: AnyHandler = async run => {
    for (let isRepeat = false; ; isRepeat = true) {
      const waits = isRepeat || this.#pausedUntil > wallNow()
      await this.#waitForRetryAfter(run)
      const permit = waits ? await retryPermitOf(run, run.signal) : undefined
      permit?.begin()
      const answer = await this.#post(run).finally(() => permit?.release())
      const { status } = answer
      if (status >= 200 && status < 300) return resultOf(answer)
      const waitMs =
        status === 429 || status === 503 ? retryAfterMs(answer.headers['retry-after']) : undefined
      if (status === 429) {
        // A last attempt waits here instead, because an at-most-once run cannot restart.
        if (waitMs !== undefined && run.message.isLast !== true)
          throw new RateLimitError({ retryAfter: waitMs, message: this.#statusError(answer).message })
        reportTooManyRequests(run, waitMs)
      }
      if (waitMs !== undefined) this.#pausedUntil = Math.max(this.#pausedUntil, wallNow() + waitMs)
      // Never resend an at-most-once run after a 503. A proxy also returns that status if the service crashed after
      // doing the work.
      const mayBeDone = status === 503 && run.message.isOnce === true
      if (waitMs === undefined || mayBeDone) throw this.#statusError(answer)
    }
  }

  /** Closes the keep-alive connections. */
  close(): void {
    this.#agent.destroy()
  }

  async #waitForRetryAfter(run: HandlerRun): Promise<void> {
    for (let leftMs = this.#pausedUntil - wallNow(); leftMs > 0; leftMs = this.#pausedUntil - wallNow()) {
      run.log(
        `${this.#target.url.origin} is busy. Waiting ${Math.ceil(leftMs / 1000)} s, as requested by its Retry-After header.`,
      )
      await sleep(NATIVE_TIME, leftMs, run.signal)
      run.signal.throwIfAborted()
    }
  }

  async #post(run: HandlerRun): Promise<ServiceResponse> {
    const body = Buffer.from(run.payload === undefined ? '' : JSON.stringify(run.payload))
    const { isOnce = false, isLast = false } = run.message
    const connectUntil = wallNow() + (isOnce ? Math.min(CONNECT_RETRY_MS_MAX, this.#target.timeoutMs) : 0)
    let agent = isLast ? this.#noKeepAliveAgent : this.#agent
    for (;;) {
      const { state, answer } = this.#send(run, body, agent)
      try {
        return await answer
      } catch (error) {
        if (run.signal.aborted) throw run.signal.reason
        const { isReused, isConnected, isAnswered } = state()
        const { code = '' } = error as NodeJS.ErrnoException
        // The service probably closed the idle keep-alive connection, so retry on a new connection.
        if (isReused && !isAnswered && CONNECTION_CLOSED_CODES.includes(code)) {
          agent = this.#noKeepAliveAgent
          continue
        }
        if (!isConnected && wallNow() + CONNECT_RETRY_DELAY_MS < connectUntil) {
          await sleep(NATIVE_TIME, CONNECT_RETRY_DELAY_MS, run.signal)
          run.signal.throwIfAborted()
          continue
        }
        const failed =
          error instanceof CarillonError
            ? error
            : new Error(`No response from ${this.#target.url.origin}: ${errorMessageOf(error)}`, {
                cause: error,
              })
        throw isOnce && isConnected && isRetryable(error) ? new OutcomeUnknownError(failed) : failed
      }
    }
  }

  #send(
    run: HandlerRun,
    body: Buffer,
    agent: http.Agent,
  ): { state: () => RequestState; answer: Promise<ServiceResponse> } {
    const { url, timeoutMs } = this.#target
    const { signal } = run
    const request = this.#request(url, {
      method: 'POST',
      agent,
      headers: this.#headers(run, body),
    })
    let isConnected = false
    let isAnswered = false
    const answer = new Promise<ServiceResponse>((resolve, reject) => {
      const stop = (): void => void request.destroy(new CarillonError('ABORTED', 'The run was aborted.'))
      const timer = setTimer(timeoutMs, () => {
        const why = `${url.origin} did not respond within ${timeoutMs} ms. Check the service, or increase the handler's timeout option.`
        request.destroy(new CarillonError('TIMEOUT', why))
      })
      if (signal.aborted) stop()
      else signal.addEventListener('abort', stop, { once: true })
      request.once('close', () => {
        timer.cancel()
        signal.removeEventListener('abort', stop)
      })
      request.once('error', reject)
      request.once('socket', socket => {
        const connected = url.protocol === 'https:' ? 'secureConnect' : 'connect'
        if (socket.connecting) socket.once(connected, () => (isConnected = true))
        else isConnected = true
      })
      request.once('response', response => {
        isAnswered = true
        const { statusCode: status = 0, headers } = response
        const chunks: Buffer[] = []
        let bytes = 0
        response.on('data', (chunk: Buffer) => {
          bytes += chunk.length
          if (bytes > RESULT_BYTES_MAX) request.destroy(responseTooLargeError())
          else chunks.push(chunk)
        })
        response.once('error', reject)
        response.once('end', () => resolve({ status, headers, body: Buffer.concat(chunks).toString() }))
      })
    })
    request.end(body)
    return { state: () => ({ isReused: request.reusedSocket, isConnected, isAnswered }), answer }
  }

  #headers(run: HandlerRun, body: Buffer): http.OutgoingHttpHeaders {
    const { secret, headers } = this.#target
    const { idempotencyKey: key, fence, attempt, scheduledAt, tenant } = run
    const at = Math.floor(Date.now() / 1000)
    return {
      'user-agent': 'carillon',
      ...headers,
      'content-type': 'application/json',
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

function resultOf({ headers, body }: ServiceResponse): unknown {
  if (body === '') return undefined
  if (!/[/+]json\b/.test(headers['content-type'] ?? '')) return body
  try {
    return JSON.parse(body)
  } catch (cause) {
    // Do not retry, because the service has already done the work.
    throw Object.assign(
      new Error(
        `The response has a JSON content type, but its body is not valid JSON: ${errorMessageOf(cause)}`,
      ),
      {
        retryable: false,
      },
    )
  }
}

function responseTooLargeError(): Error {
  const error = new CarillonError(
    'INVALID',
    `The response exceeds the result limit of ${RESULT_BYTES_MAX} bytes. Return a smaller body.`,
  )
  return Object.assign(error, { retryable: false })
}

function errorMessageOf(error: unknown): string {
  // Node.js throws an AggregateError if all addresses of a host fail. Report the first error.
  const { errors } = error as { errors?: readonly unknown[] }
  const first = errors?.[0] ?? error
  return first instanceof Error ? first.message : String(first)
}
