/** A map that keeps each value for at least one period and at most three. It ignores new keys beyond its limit for a period. */

export class RecentValues<V> {
  readonly #now: () => number
  readonly #periodMs: number
  readonly #keysMax: number
  #current = new Map<string, V>()
  #previous = new Map<string, V>()
  #periodEndsAt = Number.NEGATIVE_INFINITY

  constructor(now: () => number, periodMs: number, keysMax: number) {
    this.#now = now
    this.#periodMs = periodMs
    this.#keysMax = keysMax
  }

  /** Does not read the clock, so it can be false although all values have expired. */
  get isEmpty(): boolean {
    return this.#current.size + this.#previous.size === 0
  }

  get(key: string): V | undefined {
    if (this.isEmpty) return undefined
    this.#expire()
    return this.#current.get(key) ?? this.#previous.get(key)
  }

  set(key: string, value: V): void {
    this.#expire()
    if (this.#previous.delete(key) || this.#current.size < this.#keysMax || this.#current.has(key))
      this.#current.set(key, value)
  }

  #expire(): void {
    const now = this.#now()
    if (now < this.#periodEndsAt) return
    this.#previous = now < this.#periodEndsAt + this.#periodMs ? this.#current : new Map()
    this.#current = new Map()
    this.#periodEndsAt = now + this.#periodMs
  }
}
