/**
 * Retains a database store's recent writes, so that they can be replayed if the server loses them.
 *
 * Each write has a mark, which consists of the holder's token and a sequence number. The server stores the mark of its
 * last write, so an older mark shows exactly which writes are missing. Unsynced writes are always retained. Synced
 * writes are retained for a limited time to cover replication lag.
 */

export interface Statement {
  /** The size of the statement's data. */
  readonly bytes: number
  readonly sync: boolean
}

/** A statement with its position in the write sequence. */
export interface SequencedWrite<S extends Statement> {
  readonly statement: S
  readonly number: number
  /** The write's ID: the holder's token and the sequence number. */
  readonly mark: string
  /** The ID of the previous write, which the server must have for this write to apply. */
  readonly before: string
  /** Whether to sync. This can be forced even if the caller did not request it. */
  readonly sync: boolean
  /** When the write was added, in monotonic milliseconds. */
  readonly at: number
}

/** The default limit for retained writes. A failover to a replica that lags by more loses writes permanently. */
const RETAINED_BYTES_MAX = 32 * 1024 * 1024
const RETENTION_MS = 60_000
/** Approximate memory overhead per retained write. */
const WRITE_OVERHEAD_BYTES = 500

export class RecentWrites<S extends Statement> {
  readonly #holderToken: string
  /** The ID (mark) of the last write that the server had when this node acquired the slot. */
  readonly #initialWriteId: string
  /** Time after which the server has synced a write without being asked. */
  readonly #durableAfterMs: number
  readonly #bytesMax: number
  /** Retained writes by sequence number. */
  readonly #writes = new Map<number, SequencedWrite<S>>()
  #lastSequence = 0
  /** The sequence number of the last discarded write. */
  #discardedThrough = 0
  #lastWriteId: string
  #bytes = 0
  #unsyncedBytes = 0
  #lastSyncedSequence = 0
  /** The sequence number of the last write that the server has applied. */
  written = 0

  constructor(
    holder: string,
    base: string,
    syncedMs = Number.POSITIVE_INFINITY,
    bytesMax = RETAINED_BYTES_MAX,
  ) {
    this.#bytesMax = bytesMax
    this.#holderToken = holder
    this.#initialWriteId = base
    this.#lastWriteId = base
    this.#durableAfterMs = syncedMs
  }

  add(statement: S): SequencedWrite<S> {
    const bytes = statement.bytes + WRITE_OVERHEAD_BYTES
    this.#bytes += bytes
    this.#unsyncedBytes += bytes
    // Unsynced writes cannot be discarded, so force a sync to bound memory use.
    const sync = statement.sync || this.#unsyncedBytes > this.#bytesMax / 2
    const number = ++this.#lastSequence
    const mark = `${this.#holderToken} ${number}`
    const step = { statement, number, mark, before: this.#lastWriteId, sync, at: performance.now() }
    this.#lastWriteId = mark
    this.#writes.set(number, step)
    return step
  }

  /** Records that the server has applied this write and all earlier ones. */
  markApplied({ number, sync }: Pick<SequencedWrite<S>, 'number' | 'sync'>): void {
    this.written = number
    if (!sync) return
    this.#lastSyncedSequence = number
    this.#unsyncedBytes = 0
    this.trim()
  }

  /**
   * Discards synced writes that exceed the age or size limit. Call this only after confirming that the server has all
   * writes.
   */
  trim(): void {
    const now = performance.now()
    for (const { number, statement, at } of this.#writes.values()) {
      const isSynced =
        number <= this.#lastSyncedSequence || (number <= this.written && now - at > this.#durableAfterMs)
      if (!isSynced || (this.#bytes <= this.#bytesMax && now - at <= RETENTION_MS)) return
      this.#bytes -= statement.bytes + WRITE_OVERHEAD_BYTES
      this.#writes.delete(number)
      this.#discardedThrough = number
    }
  }

  /** The latest write, if the server has not confirmed it yet. */
  get pending(): SequencedWrite<S> | undefined {
    const step = this.#writes.get(this.#lastSequence)
    return step !== undefined && step.number > this.written ? step : undefined
  }

  /** Removes the pending write once it is certain never to apply. Its caller may submit it again. */
  withdrawPending(): void {
    const { pending } = this
    if (pending === undefined) return
    this.#writes.delete(pending.number)
    this.#lastWriteId = pending.before
    const bytes = pending.statement.bytes + WRITE_OVERHEAD_BYTES
    this.#bytes -= bytes
    this.#unsyncedBytes -= bytes
  }

  /** Returns the sequence number in a write ID such as `<holder token> 42`, or -1 if another holder made the write. */
  numberOf(mark: string): number {
    if (mark === this.#initialWriteId) return 0
    return mark.startsWith(`${this.#holderToken} `) ? Number(mark.slice(this.#holderToken.length + 1)) : -1
  }

  /**
   * Given the ID of the server's last write, returns the later writes, which must be replayed. Returns undefined if
   * some of them are no longer retained.
   */
  missingAfter(mark: string): readonly SequencedWrite<S>[] | undefined {
    const from = this.numberOf(mark)
    if (from < this.#discardedThrough) return undefined
    return [...this.#writes.values()].filter(({ number }) => number > from)
  }
}
