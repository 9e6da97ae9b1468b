/**
 * Reads that are called in one turn go to the database as one statement: each answer takes a while, however little is asked, and a start asks about each of
 * 256 ranges. No read waits for others that are not called yet.
 */

interface Waiting<Question, Answer> {
  readonly question: Question
  readonly resolve: (answer: Answer) => void
  readonly reject: (error: unknown) => void
}

interface GatheredReadsParts<Question, Answer> {
  /** One answer for each question, in their order. */
  readonly read: (questions: readonly Question[]) => Promise<readonly Answer[]>
  /** Entries that its answer has at most. */
  readonly sizeOf: (question: Question) => number
  /** No further question is added to a statement of so many entries. */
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
      // After all promises of this turn.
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
