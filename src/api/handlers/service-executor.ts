/**
 * Executes the runs of an HTTP handler. The engine ends an at-most-once run as `unknown` at its timeout, so the timeout
 * of such a run must only cover the time in which the service may be working.
 *
 * The run therefore counts as started only when its connection is open. It returns to its queue as unstarted if the
 * service has refused it with a 429.
 */

import { setTimer } from '../../adapters/system/native-time.ts'
import type { AbortReason } from '../../model/wire/worker-protocol.ts'
import type { Executor, ExecutorHost, HandlerRun } from './run.ts'

/** How long an at-most-once run keeps trying to connect. It gets no second attempt, and the service may be starting. */
export const CONNECT_MS_MAX = 10_000
/** A run that has not begun to connect after this time is stuck in its middleware, so its timeout must begin. */
const START_DELAY_MS_MAX = 10_000

/** Receives the progress of an at-most-once run's requests. */
export interface RequestObserver {
  /** Call this before the first try to connect. The caller then limits the time until the connection is open. */
  connecting(): void
  /** Call this before a request is written to an open connection. */
  connected(): void
  /** Call this if the service has done no work for a request, and has asked for a later one. */
  refused(): void
}

const observers = new WeakMap<HandlerRun, RequestObserver>()

/** Returns undefined unless the run is at-most-once. */
export function requestObserverOf(run: HandlerRun): RequestObserver | undefined {
  return observers.get(run)
}

export class ServiceExecutor implements Executor {
  readonly #inner: Executor

  constructor(inner: Executor) {
    this.#inner = inner
  }

  start(run: HandlerRun, host: ExecutorHost): void {
    if (run.message.isOnce !== true) return this.#inner.start(run, host)
    let [isStarted, sentCount, refusedCount] = [false, 0, 0]
    const begin = (): void => {
      timer.cancel()
      if (!isStarted) host.started(run)
      isStarted = true
    }
    const timer = setTimer(START_DELAY_MS_MAX, begin)
    observers.set(run, {
      connecting: () => timer.cancel(),
      connected: () => {
        sentCount++
        begin()
      },
      refused: () => void refusedCount++,
    })
    this.#inner.start(run, {
      started: () => undefined,
      ended: (_, kind, body, isAsync) => {
        begin()
        const isRefused = kind === 'failed' && refusedCount > 0 && refusedCount === sentCount
        host.ended(run, isRefused ? 'unstarted' : kind, isRefused ? undefined : body, isAsync)
      },
    })
  }

  abort(run: HandlerRun, reason: AbortReason): void {
    this.#inner.abort(run, reason)
  }
}
