/**
 * Batches the reads of one event loop turn into a single statement. Round trips dominate small reads, and startup
 * queries each of 256 ranges. A read never waits beyond the current turn.
 */

interface Waiting<Question, Answer> {
  readonly question: Question
  readonly resolve: (answer: Answer) => void
  readonly reject: (error: unknown) => void
}

interface GatheredReadsParts<Question, Answer> {
  /** Returns one result per query, in the same order. */
  readonly read: (questions: readonly Question[]) => Promise<readonly Answer[]>
  /** Returns the maximum number of entries in a query's result. */
  readonly sizeOf: (question: Question) => number
  /** A batch is sent immediately once it covers this many entries. */
  readonly sizeMax: number
}

export class GatheredReads<Question, Answer> {
  readonly #parts: GatheredReadsParts<Question, Answer>
  #waiting: Array<Waiting<Question, Answer>> = []
  #size = 0

  constructor(parts: GatheredReadsParts<Question, Answer>) {
    this.#parts = parts
  }

  ask(question: Question): Promise<Answer> {
    return new Promise((resolve, reject) => {
      // Send after all microtasks of this turn have run.
      if (this.#waiting.length === 0) queueMicrotask(() => process.nextTick(() => this.#send()))
      this.#waiting.push({ question, resolve, reject })
      this.#size += this.#parts.sizeOf(question)
      if (this.#size >= this.#parts.sizeMax) this.#send()
    })
  }

  #send(): void {
    const waiting = this.#waiting
    if (waiting.length === 0) return
    this.#waiting = []
    this.#size = 0
    this.#parts.read(waiting.map(({ question }) => question)).then(
      answers => {
        for (const [at, { resolve }] of waiting.entries()) resolve(answers[at] as Answer)
      },
      error => {
        for (const { reject } of waiting) reject(error)
      },
    )
  }
}
