/**
 * A histogram of latencies in ms with a bounded relative error: each power of two is cut into 64 equal buckets, so a
 * percentile is wrong by at most 1.6 %. It always takes 32 KiB.
 */

const BUCKETS_PER_POWER_OF_TWO = 64
/** The histogram covers values from 2^-10 ms (about a microsecond) to 2^50 ms. */
const EXPONENT_MIN = -10
const EXPONENT_COUNT = 60

export class Histogram {
  readonly #counts = new Float64Array(EXPONENT_COUNT * BUCKETS_PER_POWER_OF_TWO)
  #count = 0
  #max = 0

  /** Adds a sample. A negative value counts as 0. */
  record(value: number): void {
    const at = bucketOf(value)
    this.#counts[at] = (this.#counts[at] as number) + 1
    this.#count++
    if (value > this.#max) this.#max = value
  }

  get max(): number {
    return this.#max
  }

  /** Counts the recorded values that are at least `value`, to bucket precision. */
  countAtLeast(value: number): number {
    let count = 0
    for (let at = bucketOf(this.#max), first = bucketOf(value); at >= first; at--)
      count += this.#counts[at] as number
    return count
  }

  /** The value that `percent` of the recorded ones do not exceed; 0 if nothing was recorded. */
  percentile(percent: number): number {
    let left = Math.ceil((this.#count * percent) / 100)
    if (this.#count === 0) return 0
    for (let at = 0; at < this.#counts.length; at++) {
      const count = this.#counts[at] as number
      left -= count
      if (left <= 0 && count > 0) return Math.min(this.#max, upperBoundOf(at))
    }
    return this.#max
  }
}

const bits = new DataView(new ArrayBuffer(8))

function bucketOf(value: number): number {
  if (!(value >= 2 ** EXPONENT_MIN)) return 0
  // The float's exponent selects the power of two, and its top mantissa bits select the bucket within it.
  bits.setFloat64(0, value)
  const high = bits.getUint32(0)
  const exponent = (high >>> 20) - 1023 - EXPONENT_MIN
  return Math.min(
    EXPONENT_COUNT * BUCKETS_PER_POWER_OF_TWO - 1,
    exponent * BUCKETS_PER_POWER_OF_TWO + (((high & 0xfffff) * BUCKETS_PER_POWER_OF_TWO) >>> 20),
  )
}

function upperBoundOf(bucket: number): number {
  const exponent = Math.floor(bucket / BUCKETS_PER_POWER_OF_TWO)
  return (
    2 ** (exponent + EXPONENT_MIN) *
    (1 + ((bucket % BUCKETS_PER_POWER_OF_TWO) + 1) / BUCKETS_PER_POWER_OF_TWO)
  )
}

// --- A histogram with fixed bounds, for exported metrics. Most values are small, so a linear search from the lowest
// bound is fast.

export class Buckets {
  /** Inclusive upper bounds of the buckets, in ascending order. */
  readonly bounds: readonly number[]
  /** Count per bucket, not cumulative. The extra last bucket counts values above all bounds. */
  readonly counts: Float64Array
  #sum = 0

  constructor(bounds: readonly number[]) {
    this.bounds = bounds
    this.counts = new Float64Array(bounds.length + 1)
  }

  /** Adds a sample. A negative value counts as 0. */
  record(value: number): void {
    const { bounds, counts } = this
    let at = 0
    while (at < bounds.length && value > (bounds[at] as number)) at++
    counts[at] = (counts[at] as number) + 1
    if (value > 0) this.#sum += value
  }

  /** Returns a histogram with the samples of both. The bounds must be equal. */
  plus(other: Buckets): Buckets {
    const total = new Buckets(this.bounds)
    total.counts.set(this.counts.map((count, at) => count + (other.counts[at] as number)))
    total.#sum = this.#sum + other.#sum
    return total
  }

  get sum(): number {
    return this.#sum
  }
}
