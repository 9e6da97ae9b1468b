/**
 * Monitors free storage space. The node rejects new tasks while free space is below a reserve or writes are blocked.
 */

import { CarillonError } from '../errors.ts'
import type { Space } from '../ports/store.ts'
import type { Events } from './events/events.ts'

interface SpaceOptions {
  /** New tasks are rejected when the disk has fewer free bytes than this reserve. */
  readonly freeBytesMin: number
  /** Caps the `freeBytesMin` reserve at this fraction of the disk size. */
  readonly freeShareMax: number
  /** The database name to show in messages. Undefined if the store is on disk. */
  readonly database?: string | undefined
}

export const SPACE_DEFAULTS: Omit<SpaceOptions, 'database'> = {
  freeBytesMin: 128 * 2 ** 20,
  freeShareMax: 0.25,
}

/**
 * Below this much free space, every new task triggers a check, because the disk could fill up between two periodic
 * checks.
 */
const FREQUENT_CHECK_BELOW_BYTES = 2 ** 30
/**
 * The minimum reserve on small disks, capped at half of the disk. The store needs free space in order to reclaim space.
 */
const RESERVE_BYTES_MIN = 32 * 2 ** 20
/** New tasks are accepted again only when free space reaches this multiple of the reserve, which prevents flapping. */
const HYSTERESIS_FACTOR = 1.2
/** One burst of runs can fill a smaller store between two checks, so its history is always limited. */
const SMALL_STORE_BYTES = 2 ** 30
const SMALL_STORE_HISTORY_SHARE = 1 / 8
/** The share of a nearly full store that the run history keeps. A smaller history is not what has filled the store. */
const SCARCE_HISTORY_SHARE = 1 / 64
/** The rest of the reserve is for the open segment, and for the flush, which writes before it deletes. */
const JOURNAL_RESERVE_SHARE = 1 / 8

/** Returns the free bytes below which a store of this size accepts no new tasks. */
export function reserveOf(totalBytes: number, { freeBytesMin, freeShareMax }: SpaceOptions): number {
  return Math.min(
    freeBytesMin,
    Math.max(totalBytes * freeShareMax, Math.min(RESERVE_BYTES_MIN, totalBytes / 2)),
  )
}

/** `location` is a phrase such as 'in redis://host'. */
export function noSpaceError(freeBytes: number, location: string): CarillonError {
  return new CarillonError(
    'STORE_FULL',
    `Not enough space for new tasks: ${freeBytes} bytes are free ${location}. Free some space and try again.`,
  )
}

export class DiskSpaceMonitor {
  readonly #options: SpaceOptions
  readonly #read: () => Promise<Space>
  readonly #events: Events
  #space: Space = { freeBytes: Number.POSITIVE_INFINITY, totalBytes: Number.POSITIVE_INFINITY }
  #isLow = false
  /** The error that currently blocks writes, if any. */
  #writeError: CarillonError | undefined
  #reportedFull = false
  #pendingCheck: Promise<void> | undefined

  constructor(options: SpaceOptions, read: () => Promise<Space>, events: Events) {
    this.#options = options
    this.#read = read
    this.#events = events
  }

  /** Null if the storage backend does not report its free space. */
  get freeBytes(): number | null {
    const { freeBytes } = this.#space
    return Number.isFinite(freeBytes) ? freeBytes : null
  }

  /** Infinity if the storage backend does not report its size. */
  get totalBytes(): number {
    return this.#space.totalBytes
  }

  /** True if new tasks are rejected for lack of space, or are about to be. */
  get isScarce(): boolean {
    return this.#space.freeBytes < HYSTERESIS_FACTOR * reserveOf(this.#space.totalBytes, this.#options)
  }

  /** While space is scarce, runs wait if more than this much of the journal awaits its flush. */
  get journalBytesMax(): number {
    return JOURNAL_RESERVE_SHARE * reserveOf(this.#space.totalBytes, this.#options)
  }

  /** The space that the run history may take from tasks. The recent results get as much again. */
  get historyBytesMax(): number {
    const { totalBytes } = this.#space
    if (this.isScarce) return totalBytes * SCARCE_HISTORY_SHARE
    return totalBytes < SMALL_STORE_BYTES ? totalBytes * SMALL_STORE_HISTORY_SHARE : Number.POSITIVE_INFINITY
  }

  /**
   * True if only new tasks are rejected, and not acknowledged ones as from the inbox. Those may use half of the reserve,
   * because only their runs free any space.
   */
  get admitsAcknowledged(): boolean {
    const { freeBytes, totalBytes } = this.#space
    return (
      this.#isLow && this.#writeError === undefined && freeBytes >= reserveOf(totalBytes, this.#options) / 2
    )
  }

  setWriteError(why: CarillonError | undefined): void {
    this.#writeError = why
    this.#reportChange()
  }

  check(): Promise<void> {
    this.#pendingCheck ??= this.#check().finally(() => {
      this.#pendingCheck = undefined
    })
    return this.#pendingCheck
  }

  async #check(): Promise<void> {
    this.#space = await this.#read()
    const { freeBytes, totalBytes } = this.#space
    const reserve = reserveOf(totalBytes, this.#options)
    this.#isLow = freeBytes < (this.#isLow ? HYSTERESIS_FACTOR * reserve : reserve)
    this.#reportChange()
  }

  /** The error with which to reject new tasks, or undefined if they are accepted. */
  get rejection(): CarillonError | undefined {
    // Space is getting low, so refresh the reading in the background. Errors are ignored here, because the periodic
    // check reports them.
    if (this.#space.freeBytes < FREQUENT_CHECK_BELOW_BYTES) this.check().catch(() => undefined)
    const why = this.#writeError
    if (why !== undefined) {
      return new CarillonError(why.code, `New tasks are rejected until storage recovers: ${why.message}`, {
        cause: why,
      })
    }
    return this.#isLow ? noSpaceError(this.#space.freeBytes, this.#location) : undefined
  }

  get #location(): string {
    const { database } = this.#options
    return database === undefined ? 'on the disk of the data directory' : `in ${database}`
  }

  /** Records a `store-full` event when the node starts or stops rejecting new tasks. */
  #reportChange(): void {
    const full = this.#writeError !== undefined || this.#isLow
    if (full === this.#reportedFull) return
    this.#reportedFull = full
    const why =
      this.#options.database === undefined || !full
        ? {}
        : {
            why:
              this.#writeError?.message ?? `only ${this.#space.freeBytes} bytes are free ${this.#location}`,
          }
    this.#events.record({ type: 'store-full', full, freeBytes: this.#space.freeBytes, ...why })
  }
}
