/** Spreads the periodic visits of a large map over several calls. A limit per tenant has an entry for each tenant. */

/** A map of up to this size is visited in one call. */
const SLICE_MIN = 1024
/** With one call for each heartbeat, all entries are visited well before a silent holder expires (permit-pool.ts). */
const SLICES_MAX = 32

export class SlicedScan<T> {
  readonly #all: ReadonlyMap<string, T>
  #rest: Iterator<T> | undefined
  /** True if the last call left entries unvisited. */
  wasPartial = false

  constructor(all: ReadonlyMap<string, T>) {
    this.#all = all
  }

  /** Yields the next slice. It continues through all entries until `mayStop` returns true. */
  *next(mayStop: () => boolean): Generator<T> {
    const { size } = this.#all
    const sliceSize = Math.max(SLICE_MIN, size / SLICES_MAX)
    if (size <= sliceSize) this.#rest = undefined
    let count = 0
    while (count < size && !(count >= sliceSize && mayStop())) {
      this.#rest ??= this.#all.values()
      const { done, value } = this.#rest.next()
      if (done === true) this.#rest = undefined
      else {
        count++
        yield value
      }
    }
    this.wasPartial = count < size
  }
}
