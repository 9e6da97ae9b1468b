/** The periods in which a handler's waiting tasks had no worker. Tasks in the backlog need them to apply `misfire`. */

/** Beyond this number, the shortest gap is forgotten, because it is the least likely to have caused a misfire. */
const GAPS_MAX = 64

interface Gap {
  readonly from: number
  /** Infinity while the gap lasts. */
  until: number
}

const lengthOf = ({ from, until }: Gap): number => until - from

/** All times are in epoch ms. */
export class WorkerGaps {
  readonly #gaps: Gap[] = []

  begin(from: number): void {
    const gaps = this.#gaps
    if (gaps.at(-1)?.until === Number.POSITIVE_INFINITY) return
    if (gaps.length >= GAPS_MAX) {
      const shortest = gaps.reduce((a, b) => (lengthOf(b) < lengthOf(a) ? b : a))
      gaps.splice(gaps.indexOf(shortest), 1)
    }
    gaps.push({ from, until: Number.POSITIVE_INFINITY })
  }

  end(at: number): void {
    const last = this.#gaps.at(-1)
    if (last?.until === Number.POSITIVE_INFINITY) last.until = at
  }

  /** Returns the end of the gap that contains `at`, or undefined if the handler had a worker then. */
  endOf(at: number): number | undefined {
    return this.#gaps.findLast(({ from, until }) => from <= at && at < until)?.until
  }
}
