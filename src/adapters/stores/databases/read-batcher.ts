/**
 * Batches the reads of one event loop turn into a single statement. Round trips dominate small reads, and startup
 * queries each of 256 ranges. A read never waits beyond the current turn.
 */

interface PendingRead<Query, Result> {
  readonly query: Query
  readonly resolve: (result: Result) => void
  readonly reject: (error: unknown) => void
}

interface ReadBatcherParts<Query, Result> {
  /** Returns one result per query, in the same order. */
  readonly read: (queries: readonly Query[]) => Promise<readonly Result[]>
  /** Returns the maximum number of entries in a query's result. */
  readonly sizeOf: (query: Query) => number
  /** A batch is sent immediately once it covers this many entries. */
  readonly sizeMax: number
}

export class ReadBatcher<Query, Result> {
  readonly #parts: ReadBatcherParts<Query, Result>
  #waiting: Array<PendingRead<Query, Result>> = []
  #size = 0

  constructor(parts: ReadBatcherParts<Query, Result>) {
    this.#parts = parts
  }

  load(query: Query): Promise<Result> {
    return new Promise((resolve, reject) => {
      // Send after all microtasks of this turn have run.
      if (this.#waiting.length === 0) queueMicrotask(() => process.nextTick(() => this.#send()))
      this.#waiting.push({ query, resolve, reject })
      this.#size += this.#parts.sizeOf(query)
      if (this.#size >= this.#parts.sizeMax) this.#send()
    })
  }

  #send(): void {
    const waiting = this.#waiting
    if (waiting.length === 0) return
    this.#waiting = []
    this.#size = 0
    this.#parts.read(waiting.map(({ query }) => query)).then(
      results => {
        for (const [at, { resolve }] of waiting.entries()) resolve(results[at] as Result)
      },
      error => {
        for (const { reject } of waiting) reject(error)
      },
    )
  }
}
