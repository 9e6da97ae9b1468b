/** Lets `fetchOnce()` count its retries against the limits of the run or step that it receives. */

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
