/**
 * Holds the requests of callers that are unlikely to return, in typed arrays. Each `requestId` is such a caller, and so
 * is each run that schedules follow-ups. A packed span needs 44 bytes, and a caller's objects need about 20 times as much.
 */

/** Consecutive requests of one caller that made consecutive changes. */
export interface PackedSpan {
  readonly from: number
  readonly to: number
  /** The time of the span's latest request, in epoch ms. */
  readonly at: number
  readonly range: number
  readonly actor: number
  /** The number of the change that request `from` made. */
  readonly dotN: number
}

interface Caller {
  /** 16 hexadecimal digits. */
  readonly name: string
  readonly spans: Iterable<PackedSpan>
}

/** The columns of a row. A `count` of 0 marks a row that was taken. */
const WORD = { callerHigh: 0, callerLow: 1, count: 2, range: 3, actor: 4 } as const
const DOUBLE = { from: 0, at: 1, dotN: 2 } as const
const WORDS_PER_ROW = 5
const DOUBLES_PER_ROW = 3
const DIGITS_PER_WORD = 8

export function isPackableName(caller: string): boolean {
  return /^[0-9a-f]{16}$/.test(caller)
}

export class PackedRequests {
  #tables: Table[] = []

  get isEmpty(): boolean {
    return this.#tables.length === 0
  }

  get bytes(): number {
    return this.#tables.reduce((sum, { bytes }) => sum + bytes, 0)
  }

  get spanCount(): number {
    return this.#tables.reduce((sum, { rowCount }) => sum + rowCount, 0)
  }

  /** Adds callers that are not packed yet. They expire together. */
  add(callers: readonly Caller[]): void {
    if (callers.length > 0) this.#tables.push(new Table(callers))
  }

  /** Removes and returns the caller's spans. */
  take(caller: string): PackedSpan[] {
    const [high, low] = wordsOf(caller)
    const spans: PackedSpan[] = []
    for (const table of this.#tables) table.take(high, low, spans)
    return spans
  }

  *inRange(range: number): Iterable<readonly [caller: string, span: PackedSpan]> {
    for (const table of this.#tables) yield* table.inRange(range)
  }

  /** Yields the spans by caller, one table at a time, because all callers' objects need not fit in memory. */
  *tables(): Iterable<ReadonlyMap<string, readonly PackedSpan[]>> {
    for (const table of this.#tables) {
      const callers = new Map<string, PackedSpan[]>()
      for (const [caller, span] of table.inRange(undefined))
        callers.set(caller, [...(callers.get(caller) ?? []), span])
      yield callers
    }
  }

  dropBefore(at: number): void {
    this.#tables = this.#tables.filter(({ newestAt }) => newestAt >= at)
  }
}

/** One row for each span, sorted by the first word of the caller. */
class Table {
  readonly #words: Uint32Array
  readonly #doubles: Float64Array
  readonly rowCount: number
  readonly newestAt: number

  constructor(callers: readonly Caller[]) {
    const rows = callers.flatMap(({ name, spans }) => {
      const [high, low] = wordsOf(name)
      return Array.from(spans, span => ({ high, low, span }))
    })
    rows.sort((a, b) => a.high - b.high)
    this.rowCount = rows.length
    this.#words = new Uint32Array(rows.length * WORDS_PER_ROW)
    this.#doubles = new Float64Array(rows.length * DOUBLES_PER_ROW)
    this.newestAt = rows.reduce((newest, { span }) => Math.max(newest, span.at), Number.NEGATIVE_INFINITY)
    for (const [row, { high, low, span }] of rows.entries()) {
      this.#words.set([high, low, span.to - span.from + 1, span.range, span.actor], row * WORDS_PER_ROW)
      this.#doubles.set([span.from, span.at, span.dotN], row * DOUBLES_PER_ROW)
    }
  }

  get bytes(): number {
    return this.#words.byteLength + this.#doubles.byteLength
  }

  take(high: number, low: number, into: PackedSpan[]): void {
    let row = 0
    for (let end = this.rowCount; row < end; ) {
      const middle = (row + end) >>> 1
      if (this.#word(middle, WORD.callerHigh) < high) row = middle + 1
      else end = middle
    }
    for (; row < this.rowCount && this.#word(row, WORD.callerHigh) === high; row++) {
      if (this.#word(row, WORD.callerLow) !== low || this.#word(row, WORD.count) === 0) continue
      into.push(this.#spanAt(row))
      this.#words[row * WORDS_PER_ROW + WORD.count] = 0
    }
  }

  /** Without a range, returns all spans. */
  inRange(range: number | undefined): Array<readonly [caller: string, span: PackedSpan]> {
    const found: Array<readonly [string, PackedSpan]> = []
    for (let row = 0; row < this.rowCount; row++) {
      if (this.#word(row, WORD.count) === 0) continue
      if (range !== undefined && this.#word(row, WORD.range) !== range) continue
      const caller = digitsOf(this.#word(row, WORD.callerHigh)) + digitsOf(this.#word(row, WORD.callerLow))
      found.push([caller, this.#spanAt(row)])
    }
    return found
  }

  #spanAt(row: number): PackedSpan {
    const from = this.#double(row, DOUBLE.from)
    return {
      from,
      to: from + this.#word(row, WORD.count) - 1,
      at: this.#double(row, DOUBLE.at),
      range: this.#word(row, WORD.range),
      actor: this.#word(row, WORD.actor),
      dotN: this.#double(row, DOUBLE.dotN),
    }
  }

  #word(row: number, column: number): number {
    return this.#words[row * WORDS_PER_ROW + column] as number
  }

  #double(row: number, column: number): number {
    return this.#doubles[row * DOUBLES_PER_ROW + column] as number
  }
}

function wordsOf(caller: string): [high: number, low: number] {
  return [
    Number.parseInt(caller.slice(0, DIGITS_PER_WORD), 16),
    Number.parseInt(caller.slice(DIGITS_PER_WORD), 16),
  ]
}

function digitsOf(word: number): string {
  return word.toString(16).padStart(DIGITS_PER_WORD, '0')
}
