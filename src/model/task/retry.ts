/**
 * Whether a run is tried again, and when. engine/runs/lifecycle/retries.ts asks this after each attempt that failed.
 *
 * With jitter the delay is drawn evenly between 0 and the step ("full jitter", M. Brooker, Exponential Backoff And Jitter, AWS
 * 2015), so that callers that failed together do not come back together. The drawn delay is stored with the retry, so that
 * every owner waits for the same instant.
 */

/** The `retry` option of a task, with defaults applied. */
export type RetryPolicy = {
  /** The backoff strategy. */
  readonly kind: 'immediate' | 'fixed' | 'exponential'
  /** The backoff before the first retry, in milliseconds. */
  readonly baseMs: number
  /** The maximum delay between attempts, in milliseconds. */
  readonly maxDelayMs: number
  /** The maximum number of attempts, including the first. */
  readonly max: number
  /** Whether each delay is chosen at random between 0 and the current backoff. */
  readonly jitter: boolean
}

/** Another attempt may follow so many in this retry round. */
export function mayRetry(
  attempts: number,
  { retry, guarantee }: { readonly retry: RetryPolicy; readonly guarantee: string },
): boolean {
  return guarantee !== 'at-most-once' && attempts < retry.max
}

/** `retry` is 0 for the first retry, after the first attempt. `random` is uniform in [0, 1). */
export function retryDelayMs(policy: RetryPolicy, retry: number, random: () => number): number {
  const stepMs = retryStepMs(policy, retry)
  return policy.jitter ? random() * stepMs : stepMs
}

/** The delay without jitter: the upper bound of {@link retryDelayMs}. */
export function retryStepMs(policy: RetryPolicy, retry: number): number {
  if (policy.kind === 'immediate') return 0
  if (policy.kind === 'fixed') return Math.min(policy.baseMs, policy.maxDelayMs)
  // 2 ** 1024 is Infinity, and 0 * Infinity would be NaN.
  return Math.min(policy.baseMs * 2 ** Math.min(retry, 1000), policy.maxDelayMs)
}
