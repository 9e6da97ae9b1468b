/**
 * Collects a Raft member's output until the host takes it, and tracks which entries are written, synced and delivered. An entry is
 * delivered only when it is both committed and on this member's disk.
 */

import type { RaftLog } from './log.ts'
import type { Entry, LogBase, RaftMessage } from './messages.ts'

/**
 * Raft's persistent term and vote. They must be synced before a vote or acknowledgement that depends on them is sent.
 */
export interface HardState {
  readonly term: number
  readonly vote: string | undefined
}

export interface AddressedMessage {
  readonly to: string
  readonly message: RaftMessage
}

/** A batch of work for the host. The host must call `synced(number)` once the state and the entries are on disk. */
export interface RaftOutput {
  readonly number: number
  /** The new term and vote, or undefined if they are unchanged. */
  readonly state: HardState | undefined
  /** Index of the first of `entries`. They replace all stored entries from this index on. */
  readonly from: number
  readonly entries: readonly Entry[]
  /** Messages that may be sent immediately. */
  readonly messages: readonly AddressedMessage[]
  /** Messages that may be sent only after this output is synced. */
  readonly afterSync: readonly AddressedMessage[]
  /** Index of the first of `committed`, the entries that are ready to be applied. */
  readonly committedFrom: number
  readonly committed: readonly Entry[]
  /** Confirmed reads. Each may be served once the log is applied up to its `index`. */
  readonly reads: ReadonlyArray<{ readonly read: number; readonly index: number }>
  /** Followers that need a snapshot, because the entries they lack were compacted. */
  readonly snapshots: readonly string[]
}

export class OutputBuffer {
  readonly #log: RaftLog
  #lastOutputNumber = 0
  #isStateNew = false
  #firstUnwrittenIndex: number
  #syncedIndex: number
  /** Outputs that are being written, with the last log index of each. */
  #writesInFlight: Array<{ readonly number: number; index: number }> = []
  #deliveredIndex: number
  #messages: AddressedMessage[] = []
  #afterSync: AddressedMessage[] = []
  #confirmedReads: Array<{ readonly read: number; readonly index: number }> = []
  #snapshotRecipients = new Set<string>()

  constructor(log: RaftLog, delivered: number) {
    this.#log = log
    this.#deliveredIndex = delivered
    this.#syncedIndex = log.last
    this.#firstUnwrittenIndex = log.last + 1
  }

  /** All entries up to this index are on disk. */
  get syncedIndex(): number {
    return this.#syncedIndex
  }

  /** All entries up to this index were delivered to the host as committed. */
  get deliveredIndex(): number {
    return this.#deliveredIndex
  }

  /** The number of the output that is being collected. */
  get nextNumber(): number {
    return this.#lastOutputNumber + 1
  }

  describe(): object {
    return { synced: this.#syncedIndex, delivered: this.#deliveredIndex, writing: this.#writesInFlight }
  }

  send(to: string, message: RaftMessage): void {
    this.#messages.push({ to, message })
  }

  sendAfterSync(to: string, message: RaftMessage): void {
    this.#afterSync.push({ to, message })
  }

  /** The term or the vote has changed, and must be written. */
  stateChanged(): void {
    this.#isStateNew = true
  }

  confirmRead(read: number, index: number): void {
    this.#confirmedReads.push({ read, index })
  }

  requestSnapshot(id: string): void {
    this.#snapshotRecipients.add(id)
  }

  /** The log was truncated, so the entries from this index on must be written again. */
  truncated(index: number): void {
    this.#firstUnwrittenIndex = Math.min(this.#firstUnwrittenIndex, index)
    this.#syncedIndex = Math.min(this.#syncedIndex, index - 1)
    for (const each of this.#writesInFlight) each.index = Math.min(each.index, index - 1)
  }

  /** A snapshot on disk has replaced the log up to `base`. */
  restored(base: LogBase): void {
    this.#deliveredIndex = base.index
    this.truncated(base.index + 1)
    this.#syncedIndex = Math.max(this.#syncedIndex, base.index)
    this.#firstUnwrittenIndex = base.index + 1
  }

  take(term: number, vote: string | undefined, commit: number): RaftOutput | undefined {
    const from = this.#firstUnwrittenIndex
    const entries = this.#log.last >= from ? this.#log.from(from) : []
    const upTo = Math.min(commit, this.#syncedIndex)
    const isEmpty =
      !this.#isStateNew &&
      entries.length === 0 &&
      this.#messages.length +
        this.#afterSync.length +
        this.#confirmedReads.length +
        this.#snapshotRecipients.size ===
        0 &&
      upTo <= this.#deliveredIndex
    if (isEmpty) return undefined
    const committedFrom = this.#deliveredIndex + 1
    const output: RaftOutput = {
      number: ++this.#lastOutputNumber,
      state: this.#isStateNew ? { term, vote } : undefined,
      from,
      entries,
      messages: this.#messages,
      afterSync: this.#afterSync,
      committedFrom,
      committed:
        upTo > this.#deliveredIndex ? this.#log.from(committedFrom, upTo - this.#deliveredIndex) : [],
      reads: this.#confirmedReads,
      snapshots: [...this.#snapshotRecipients],
    }
    this.#writesInFlight.push({ number: output.number, index: this.#log.last })
    this.#deliveredIndex = Math.max(this.#deliveredIndex, upTo)
    this.#firstUnwrittenIndex = this.#log.last + 1
    this.#isStateNew = false
    this.#messages = []
    this.#afterSync = []
    this.#confirmedReads = []
    this.#snapshotRecipients = new Set()
    return output
  }

  synced(number: number): void {
    while ((this.#writesInFlight[0]?.number ?? Number.POSITIVE_INFINITY) <= number) {
      const { index } = this.#writesInFlight.shift() as { index: number }
      if (index > this.#syncedIndex) this.#syncedIndex = index
    }
  }
}
