/**
 * Joins the small reads of one iteration of the event loop. They share a job in the thread pool, which costs more than
 * a lookup. They also end in one turn of the engine, so the resulting changes share a commit and their responses share
 * a frame.
 */

type Values = Array<Uint8Array | undefined>

/** A larger read runs alone, so that it does not delay the small ones. */
const KEYS_PER_READ_MAX = 16
const SHARED_KEYS_MAX = 256

export class SharedReads {
  readonly #read: (keys: Uint8Array[]) => Promise<Values>
  #pending: (PromiseWithResolvers<Values> & { readonly keys: Uint8Array[] }) | undefined

  constructor(read: (keys: Uint8Array[]) => Promise<Values>) {
    this.#read = read
  }

  async getMany(keys: Uint8Array[]): Promise<Values> {
    if (keys.length > KEYS_PER_READ_MAX) return this.#read(keys)
    if (this.#pending === undefined) {
      this.#pending = { keys: [], ...Promise.withResolvers() }
      setImmediate(() => this.start())
    }
    const { keys: all, promise } = this.#pending
    const end = all.push(...keys)
    if (end >= SHARED_KEYS_MAX) this.start()
    try {
      return (await promise).slice(end - keys.length, end)
    } catch (error) {
      if (all.length === keys.length) throw error
      // The damaged key may be another caller's.
      return this.#read(keys)
    }
  }

  /** Starts the waiting reads immediately. */
  start(): void {
    const pending = this.#pending
    this.#pending = undefined
    pending?.resolve(this.#read(pending.keys))
  }
}
