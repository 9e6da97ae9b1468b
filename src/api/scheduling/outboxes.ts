/**
 * Lets `cancel()` find a task whose outbox row has committed. Only an outbox relay can read that row, so a cancellation
 * first waits for the relays that use the same node or client.
 */

import { parseRunId } from '../../model/task/ids/ids.ts'

/** Symbols from the registry, because an application can load the outbox module and the node from different builds. */
export const OUTBOXES = Symbol.for('carillon.outboxes')
/** A `schedule()` option that lets the call pass the cancellations that wait for it. */
export const FROM_OUTBOX = Symbol.for('carillon.fromOutbox')

/** Resolves when the committed rows have been relayed. Never rejects. */
type CatchUp = () => Promise<void>

export class Outboxes {
  /** The namespace of the store's URL, or '' if it has none. Undefined unless the store is a database. */
  namespace: string | undefined
  readonly #relays = new Set<CatchUp>()
  /** For each waiting cancellation, a promise that resolves when the cancellation has been sent or aborted. */
  readonly #waiting = new Set<Promise<unknown>>()

  get hasRelay(): boolean {
    return this.#relays.size > 0
  }

  connect(catchUp: CatchUp): { readonly scheduleOptions: object; readonly disconnect: () => void } {
    this.#relays.add(catchUp)
    return { scheduleOptions: { [FROM_OUTBOX]: true }, disconnect: () => void this.#relays.delete(catchUp) }
  }

  /** Whether the task can have an outbox row. Every task of `enqueue()` has a key. */
  mayHave(id: string): boolean {
    return this.hasRelay && id.startsWith('key-') && parseRunId(id) === undefined
  }

  /** Calls `send` when the committed rows have been relayed, or when the signal has aborted. */
  afterCatchUp<T>(send: () => Promise<T>, signal: AbortSignal | undefined): Promise<T> {
    const { promise, resolve } = Promise.withResolvers<unknown>()
    if (signal?.aborted === true) return send()
    signal?.addEventListener('abort', resolve)
    void Promise.all([...this.#relays].map(catchUp => catchUp())).then(resolve)
    this.#waiting.add(promise)
    return promise.then(() => {
      signal?.removeEventListener('abort', resolve)
      this.#waiting.delete(promise)
      return send()
    })
  }

  /** Returns undefined if no cancellation is waiting. */
  whenSent(): Promise<unknown> | undefined {
    return this.#waiting.size === 0 ? undefined : Promise.all(this.#waiting)
  }
}

/** Returns undefined for an HTTP client. */
export function outboxesOf(node: object): Outboxes | undefined {
  return (node as { readonly [OUTBOXES]?: Outboxes })[OUTBOXES]
}
