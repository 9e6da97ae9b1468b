/**
 * Reports when another node has not answered a forwarded call in time. That node may have died, so its slot is worth
 * checking before the next lease renewal. Only one call per node is timed, and an idle node has no timer.
 */

/** Healthy nodes rarely need this long. It is also the minimum interval between two reports about one node. */
export const CALL_OVERDUE_MS = 100

export interface SentCall {
  /** Undefined once the call was answered or lost. */
  readonly inFlight: unknown
}

export class OverdueCalls {
  readonly #onOverdue: () => void
  /** The latest call to each node that has a timer. */
  readonly #latest = new Map<string, SentCall>()

  constructor(onOverdue: () => void) {
    this.#onOverdue = onOverdue
  }

  sent(node: string, call: SentCall): void {
    if (!this.#latest.has(node)) setTimeout(() => this.#check(node, call), CALL_OVERDUE_MS).unref()
    this.#latest.set(node, call)
  }

  #check(node: string, timed: SentCall): void {
    const latest = this.#latest.get(node) as SentCall
    this.#latest.delete(node)
    if (timed.inFlight !== undefined) this.#onOverdue()
    else if (latest.inFlight !== undefined) this.sent(node, latest)
  }
}
