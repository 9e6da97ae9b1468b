/**
 * Holds back the handlers that create follow-up tasks while the request log is full. A mesh remembers each follow-up as
 * a request, and cannot reject it, because its run has already ended. Other handlers continue.
 */

import { handlerOf } from '../../model/task/policy/policy-text.ts'
import type { Timer } from '../../ports/clock.ts'
import type { EngineContext } from './context.ts'

interface FollowUpBackpressureParts
  extends Pick<EngineContext, 'clock' | 'store' | 'now' | 'requestTurnEnd'> {
  readonly log: ((line: string) => void) | undefined
}

const CHECK_INTERVAL_MS = 1000

export class FollowUpBackpressure {
  readonly #parts: FollowUpBackpressureParts
  readonly #heldHandlers = new Set<string>()
  #timer: Timer | undefined
  #hasWarned = false

  constructor(parts: FollowUpBackpressureParts) {
    this.#parts = parts
  }

  holds(queue: string): boolean {
    return this.#heldHandlers.size > 0 && this.#heldHandlers.has(handlerOf(queue))
  }

  /** Call this when a run of the handler has created follow-ups. */
  created(handler: string): void {
    if (!this.#parts.store.options.replicated || !this.#isLogFull) return
    if (this.#heldHandlers.size === 0) this.#checkLater()
    this.#heldHandlers.add(handlerOf(handler))
    if (this.#hasWarned) return
    this.#hasWarned = true
    this.#parts.log?.(
      `Handlers that create follow-up tasks, such as "${handler}", must wait whenever the remembered requests exceed their memory limit. Raise maxMemory to avoid these waits.`,
    )
  }

  stop(): void {
    this.#timer?.cancel()
  }

  get #isLogFull(): boolean {
    return this.#parts.store.requestIdRefusal(this.#parts.now(), 'follow-up') !== undefined
  }

  #checkLater(): void {
    this.#timer = this.#parts.clock.setTimer(CHECK_INTERVAL_MS, () => {
      if (this.#isLogFull) return this.#checkLater()
      this.#heldHandlers.clear()
      this.#parts.requestTurnEnd()
    })
  }
}
