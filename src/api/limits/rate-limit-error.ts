/** The error with which a handler, a step or a call reports the rate limit of an external service. */

import { shareIdentity } from '../../class-identity.ts'
import { isDate } from '../../lib/is-date.ts'
import { DEFAULT_PAUSE_MS } from '../../lib/retry-permit.ts'
import type { Duration } from '../../model/task/options/options.ts'
import { boundedPauseMs } from '../../model/wire/limits.ts'
import { checkedCallOptions } from '../calls/call-options.ts'
import { parseRetryAfter, toDelayMs } from './retry-after.ts'

/** Options for {@link RateLimitError}. */
export interface RateLimitErrorOptions {
  /**
   * How long to pause: a duration such as `'30s'`, a number of milliseconds, a `Date`, or the string from a
   * `Retry-After` header. A Unix time is recognised by its size. A malformed value gets the default pause.
   * A pause lasts at least 100 ms and at most 31 days.
   * @default '1s'
   */
  readonly retryAfter?: Duration | Date | null | undefined
  /** The error message. */
  readonly message?: string | undefined
  /** The original error. */
  readonly cause?: unknown
}

/** Identifies the error across copies of the package. The name would not, because many SDKs have a RateLimitError. */
const BRAND = Symbol.for('carillon.rateLimitError')

/**
 * Throw this error when an external service asks you to slow down. Carillon pauses the handler's limits in the
 * whole mesh, or the handler if it has no limit. The run then starts again without using an attempt. An
 * at-most-once run fails instead, because it never starts twice.
 * @example
 * ```ts
 * throw new RateLimitError({ retryAfter: '30s' })
 * ```
 */
export class RateLimitError extends Error {
  /** The error name that appears in the run history. */
  override readonly name: string = 'RateLimitError'
  /** The requested pause, in milliseconds. */
  readonly retryAfterMs: number

  constructor(options?: RateLimitErrorOptions) {
    const { retryAfter, message, cause } = checkedCallOptions(options, ['retryAfter', 'message', 'cause'])
    const ms = millisecondsOf(retryAfter) ?? DEFAULT_PAUSE_MS
    super(message ?? `A rate limit was reached. Retry after ${ms} ms.`, cause === undefined ? {} : { cause })
    this.retryAfterMs = ms
    Object.defineProperty(this, BRAND, { value: ms })
  }
}
shareIdentity(RateLimitError, 'RateLimitError')

/** Returns undefined for a malformed value, because a service's header must not turn the pause into a failure. */
function millisecondsOf(retryAfter: RateLimitErrorOptions['retryAfter']): number | undefined {
  // A test that fakes `Date` also derives its reset times from that clock.
  const now = Date.now()
  const value = isDate(retryAfter) ? retryAfter.getTime() - now : retryAfter
  if (typeof value !== 'number') return parseRetryAfter(String(value ?? ''), now)
  return Number.isFinite(value) ? toDelayMs(value, now) : undefined
}

/** Returns the pause that a RateLimitError requests, or undefined for any other value. Never throws. */
export function requestedPauseMs(error: unknown): number | undefined {
  try {
    const ms: unknown = Object(error)[BRAND]
    return typeof ms === 'number' ? boundedPauseMs(ms) : undefined
  } catch {
    return undefined
  }
}
