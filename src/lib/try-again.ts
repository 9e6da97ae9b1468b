/** Trying again, and waiting for something: the loops and pauses of all rooms. The retries of runs are in model/task/retry.ts. */

import type { Clock } from '../ports/clock.ts'

type Timers = Pick<Clock, 'monotonic' | 'setTimer'>

export interface Backoff {
  readonly firstMs: number
  readonly mostMs: number
}

/** The pause after so many earlier ones. `chance`, in [0, 1), takes up to half of it off, so that many do not come back at once. */
export function backoffMs({ firstMs, mostMs }: Backoff, pauses: number, chance = 1): number {
  return Math.min(mostMs, firstMs * 2 ** pauses) * (0.5 + chance / 2)
}

/** Resolves after that time, or as soon as the signal aborts. */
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

interface Patience {
  readonly pauseMs: number
  /** Default: for ever. */
  readonly forMs?: number
}

/** Looks now and after each pause, until it is done or the time is over. */
export async function waitUntil(
  clock: Timers,
  isDone: () => boolean | Promise<boolean>,
  { pauseMs, forMs = Number.POSITIVE_INFINITY, signal }: Patience & { readonly signal?: AbortSignal },
): Promise<void> {
  const until = clock.monotonic() + forMs
  while (!(await isDone()) && clock.monotonic() < until && signal?.aborted !== true)
    await sleep(clock, Math.min(pauseMs, until - clock.monotonic()), signal)
}

interface Tries extends Patience {
  /** Whether another try may end otherwise. Default: after each error. */
  readonly mayPass?: (error: unknown) => boolean
  /** Is told once, of the first error that is waited out. */
  readonly waits?: (error: Error) => void
}

/** Rejects with an error that does not pass, or with the last one, `forMs` after the first. */
export async function tryAgain<T>(
  clock: Timers,
  work: () => Promise<T>,
  { pauseMs, forMs = Number.POSITIVE_INFINITY, mayPass, waits }: Tries,
): Promise<T> {
  let until: number | undefined
  for (let isFirst = true; ; isFirst = false) {
    try {
      return await work()
    } catch (error) {
      until ??= clock.monotonic() + forMs
      if (mayPass?.(error) === false || clock.monotonic() >= until) throw error
      if (isFirst) waits?.(error instanceof Error ? error : new Error(String(error)))
    }
    await sleep(clock, pauseMs)
  }
}
