/**
 * Decides whether and when a failed attempt is retried. engine/runs/lifecycle/retries.ts calls this after each failure.
 *
 * With jitter, the delay is uniformly random between 0 and the current backoff, so runs that failed together do not
 * retry together ("full jitter" in M. Brooker, Exponential Backoff And Jitter, AWS 2015). The chosen time is stored
 * with the run, so every owner retries at the same time.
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

/** Returns true if the policy allows another attempt after `attempts` attempts in the current retry round. */
export function mayRetry(
  attempts: number,
  { retry, guarantee }: { readonly retry: RetryPolicy; readonly guarantee: string },
): boolean {
  return guarantee !== 'at-most-once' && attempts < retry.max
}

/** Returns the delay before a retry. `retry` is 0 for the first retry, and `random` is uniform in [0, 1). */
export function retryDelayMs(policy: RetryPolicy, retry: number, random: () => number): number {
  const backoffMs = retryBackoffMs(policy, retry)
  return policy.jitter ? random() * backoffMs : backoffMs
}

/** The delay without jitter: the upper bound of {@link retryDelayMs}. */
export function retryBackoffMs(policy: RetryPolicy, retry: number): number {
  if (policy.kind === 'immediate') return 0
  if (policy.kind === 'fixed') return Math.min(policy.baseMs, policy.maxDelayMs)
  // 2 ** 1024 is Infinity, and 0 * Infinity would be NaN.
  return Math.min(policy.baseMs * 2 ** Math.min(retry, 1000), policy.maxDelayMs)
}
