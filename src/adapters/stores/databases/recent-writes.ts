/**
 * The latest writes of a store in a database, which are made again where the server has lost them.
 *
 * Each has a mark, of its holder and with a number, and names the mark before it; the server keeps the latest one. So a server that is at an
 * earlier mark lacks exactly the writes that follow it here. What is not synced is always kept; of the rest, as much as a replica may lag behind.
 */

export interface Statement {
  /** Of what it brings. */
  readonly bytes: number
  readonly sync: boolean
}

/** A statement in its place among the others. */
export interface Step<S extends Statement> {
  readonly statement: S
  readonly number: number
  readonly mark: string
  readonly before: string
  /** Also where its caller does not ask for it. */
  readonly sync: boolean
  /** Monotonic ms. */
  readonly at: number
}

/** Less: a replica that lags behind more has lost for good what it lacks. More: as much memory under load. */
const BYTES_MAX = 32 * 1024 * 1024
const KEPT_MS = 60_000
/** Memory of a step beside its statement, about. */
const STEP_BYTES = 500

export class RecentWrites<S extends Statement> {
  readonly #holder: string
  /** The mark that the server had before the first of them. */
  readonly #base: string
  /** After this time the server has synced a write of its own accord. */
  readonly #syncedMs: number
  /** By number. */
  readonly #steps = new Map<number, Step<S>>()
  #count = 0
  /** The number of the last one that was let go. */
  #gone = 0
  #lastMark: string
  #bytes = 0
  #unsyncedBytes = 0
  #synced = 0
  /** The number of the last one that the server has carried out. */
  written = 0

  constructor(holder: string, base: string, syncedMs = Number.POSITIVE_INFINITY) {
    this.#holder = holder
    this.#base = base
    this.#lastMark = base
    this.#syncedMs = syncedMs
  }

  add(statement: S): Step<S> {
    const bytes = statement.bytes + STEP_BYTES
    this.#bytes += bytes
    this.#unsyncedBytes += bytes
    // What is not synced can't be let go.
    const sync = statement.sync || this.#unsyncedBytes > BYTES_MAX / 2
    const number = ++this.#count
    const mark = `${this.#holder} ${number}`
    const step = { statement, number, mark, before: this.#lastMark, sync, at: performance.now() }
    this.#lastMark = mark
    this.#steps.set(number, step)
    return step
  }

  /** The server has this one, and all before it. */
  carriedOut({ number, sync }: Pick<Step<S>, 'number' | 'sync'>): void {
    this.written = number
    if (!sync) return
    this.#synced = number
    this.#unsyncedBytes = 0
    this.trim()
  }

  /** Lets go what nobody needs any more. To be called now and then, when the server has just shown that it has all of them. */
  trim(): void {
    const now = performance.now()
    for (const { number, statement, at } of this.#steps.values()) {
      const isSynced = number <= this.#synced || (number <= this.written && now - at > this.#syncedMs)
      if (!isSynced || (this.#bytes <= BYTES_MAX && now - at <= KEPT_MS)) return
      this.#bytes -= statement.bytes + STEP_BYTES
      this.#steps.delete(number)
      this.#gone = number
    }
  }

  /** The one that was added last, while nobody knows whether the server has it. */
  get pending(): Step<S> | undefined {
    const step = this.#steps.get(this.#count)
    return step !== undefined && step.number > this.written ? step : undefined
  }

  /** It never happens: its caller may write it again. */
  withdrawPending(): void {
    const { pending } = this
    if (pending === undefined) return
    this.#steps.delete(pending.number)
    this.#lastMark = pending.before
    const bytes = pending.statement.bytes + STEP_BYTES
    this.#bytes -= bytes
    this.#unsyncedBytes -= bytes
  }

  /** The number of a write by its mark; -1: it is of another holder. */
  numberOf(mark: string): number {
    if (mark === this.#base) return 0
    return mark.startsWith(`${this.#holder} `) ? Number(mark.slice(this.#holder.length + 1)) : -1
  }

  /** The writes that a server with this mark lacks; undefined: more than are kept. */
  after(mark: string): readonly Step<S>[] | undefined {
    const from = this.numberOf(mark)
    if (from < this.#gone) return undefined
    return [...this.#steps.values()].filter(({ number }) => number > from)
  }
}
