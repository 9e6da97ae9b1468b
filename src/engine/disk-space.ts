/** How much room the disk has: below a reserve, or while writes wait for room, no new work is taken. */

import { CarillonError } from '../errors.ts'
import type { Space } from '../ports/store.ts'
import type { Events } from './events/events.ts'

interface SpaceOptions {
  /** New work is refused below this much free space, bytes. */
  readonly freeBytesMin: number
  /** But never more than this share of the disk. */
  readonly freeShareMax: number
  /** Of a database, as messages show it; undefined: a disk. */
  readonly database?: string | undefined
}

/** Below this much each call for new work has the space looked at: so little is filled within the second between two looks. */
const WATCHED_BYTES = 2 ** 30
/** Of the smallest disks this much has to stay free, or half of them: the store needs it to give space back. */
const RESERVE_BYTES_MIN = 32 * 2 ** 20
/** So much more has to be free before new work is taken again, or it would be refused and taken in turns. */
const AGAIN = 1.2

export class SpaceWatch {
  readonly #options: SpaceOptions
  readonly #read: () => Promise<Space>
  readonly #events: Events
  #space: Space = { freeBytes: Number.POSITIVE_INFINITY, totalBytes: Number.POSITIVE_INFINITY }
  #isLow = false
  /** Why writes wait, if they do. */
  #writesWait: CarillonError | undefined
  #told = false
  #looking: Promise<void> | undefined

  constructor(options: SpaceOptions, read: () => Promise<Space>, events: Events) {
    this.#options = options
    this.#read = read
    this.#events = events
  }

  /** Null: the disk does not say. */
  get freeBytes(): number | null {
    const { freeBytes } = this.#space
    return Number.isFinite(freeBytes) ? freeBytes : null
  }

  writesWait(why: CarillonError | undefined): void {
    this.#writesWait = why
    this.#tell()
  }

  look(): Promise<void> {
    this.#looking ??= this.#look().finally(() => {
      this.#looking = undefined
    })
    return this.#looking
  }

  async #look(): Promise<void> {
    this.#space = await this.#read()
    const { freeBytes, totalBytes } = this.#space
    const { freeBytesMin, freeShareMax } = this.#options
    const reserve = Math.min(
      freeBytesMin,
      Math.max(totalBytes * freeShareMax, Math.min(RESERVE_BYTES_MIN, totalBytes / 2)),
    )
    this.#isLow = freeBytes < (this.#isLow ? AGAIN * reserve : reserve)
    this.#tell()
  }

  /** Why no new work is taken, if so. */
  get refusal(): CarillonError | undefined {
    // An error is told by the next look that somebody waits for.
    if (this.#space.freeBytes < WATCHED_BYTES) this.look().catch(() => undefined)
    const why = this.#writesWait
    if (why !== undefined) {
      return new CarillonError(why.code, `New tasks are rejected until storage recovers: ${why.message}`, {
        cause: why,
      })
    }
    if (!this.#isLow) return undefined
    return new CarillonError(
      'STORE_FULL',
      `Not enough space for new tasks: ${this.#space.freeBytes} bytes are free ${this.#place}. Free some space and try again.`,
    )
  }

  get #place(): string {
    const { database } = this.#options
    return database === undefined ? 'on the disk of the data directory' : `in ${database}`
  }

  /** Told when new work is refused, and when it is taken again. */
  #tell(): void {
    const full = this.#writesWait !== undefined || this.#isLow
    if (full === this.#told) return
    this.#told = full
    const why =
      this.#options.database === undefined || !full
        ? {}
        : { why: this.#writesWait?.message ?? `only ${this.#space.freeBytes} bytes are free ${this.#place}` }
    this.#events.record({ type: 'store-full', full, freeBytes: this.#space.freeBytes, ...why })
  }
}
