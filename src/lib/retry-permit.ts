/** Lets `fetchOnce()` count its retries against the limits of the run or step that it receives, and pause them. */

/** A global symbol, because a handlers file and the CLI may load different copies of the package. */
export const RETRY_PERMIT = Symbol.for('carillon.retryPermit')

/** Permission for one call. Call `begin` just before the call, and `release` after the call or instead of it. */
export interface CallPermit {
  begin(): void
  release(): void
}

interface RetryPermits {
  [RETRY_PERMIT]?(signal: AbortSignal): Promise<CallPermit | undefined> | undefined
}

/** Waits until the limits of a run or step context allow another request. Other objects have no limits. */
export function retryPermitOf(
  context: object,
  signal: AbortSignal,
): Promise<CallPermit | undefined> | undefined {
  const permits: RetryPermits = context
  return permits[RETRY_PERMIT]?.(signal)
}

/** Reports a 429 response to the run or step context. The argument is the `Retry-After` delay in ms, if any. */
export const BACK_OFF = Symbol.for('carillon.backOff')

/** The pause after a rate limit error that gives no delay. */
export const DEFAULT_PAUSE_MS = 1000
/** A longer `Retry-After` delay is probably a mistake. */
export const RETRY_AFTER_MS_MAX = 3_600_000

export function reportTooManyRequests(context: object, retryAfterMs: number | undefined): void {
  const target: { [BACK_OFF]?(retryAfterMs: number | undefined): void } = context
  target[BACK_OFF]?.(retryAfterMs)
}
