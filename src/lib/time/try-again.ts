/** General helpers for retrying, polling and sleeping. The retry policy for runs is in model/task/policy/retry.ts. */

import type { Clock } from '../../ports/clock.ts'

type Timers = Pick<Clock, 'monotonic' | 'setTimer'>

export interface Backoff {
  readonly firstMs: number
  readonly maxMs: number
}

/**
 * Returns the exponential backoff after `pauses` earlier delays. `jitter`, in [0, 1), reduces it by up to half so that
 * callers do not retry simultaneously.
 */
export function backoffMs({ firstMs, maxMs }: Backoff, pauses: number, jitter = 1): number {
  return Math.min(maxMs, firstMs * 2 ** pauses) * (0.5 + jitter / 2)
}

/** Resolves after `ms`, or as soon as the signal aborts. */
export function sleep(clock: Pick<Clock, 'setTimer'>, ms: number, signal?: AbortSignal): Promise<void> {
  return new Promise(resolve => {
    if (signal?.aborted === true) return resolve()
    const end = (): void => {
      timer.cancel()
      signal?.removeEventListener('abort', end)
      resolve()
    }
    const timer = clock.setTimer(ms, end)
    signal?.addEventListener('abort', end)
  })
}

interface PollOptions {
  readonly pauseMs: number
  /** Total time limit. Unlimited by default. */
  readonly forMs?: number
}

/** Polls `isDone` until it returns true, the time limit expires or the signal aborts. */
export async function waitUntil(
  clock: Timers,
  isDone: () => boolean | Promise<boolean>,
  { pauseMs, forMs = Number.POSITIVE_INFINITY, signal }: PollOptions & { readonly signal?: AbortSignal },
): Promise<void> {
  const until = clock.monotonic() + forMs
  while (!(await isDone()) && clock.monotonic() < until && signal?.aborted !== true)
    await sleep(clock, Math.min(pauseMs, until - clock.monotonic()), signal)
}

interface TryAgainOptions extends PollOptions {
  /** Returns true if the error is worth retrying. By default, every error is retried. */
  readonly isTransient?: (error: unknown) => boolean
  /** Called once, with the first error that is retried. */
  readonly onFirstRetry?: (error: Error) => void
}

/**
 * Retries `work` until it succeeds. Rejects on a non-transient error, or with the latest error `forMs` after the first
 * failure.
 */
export async function tryAgain<T>(
  clock: Timers,
  work: () => Promise<T>,
  { pauseMs, forMs = Number.POSITIVE_INFINITY, isTransient, onFirstRetry }: TryAgainOptions,
): Promise<T> {
  let until: number | undefined
  for (let isFirst = true; ; isFirst = false) {
    try {
      return await work()
    } catch (error) {
      until ??= clock.monotonic() + forMs
      if (isTransient?.(error) === false || clock.monotonic() >= until) throw error
      if (isFirst) onFirstRetry?.(error instanceof Error ? error : new Error(String(error)))
    }
    await sleep(clock, pauseMs)
  }
}
