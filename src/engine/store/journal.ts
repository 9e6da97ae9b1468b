/**
 * The journal: every change is written here and synced before any caller is told of it.
 *
 * Group commit: changes are appended to a blob; a commit seals the blob and writes it as one synced value, and changes that come
 * meanwhile go into the next. A commit starts at once when none is under way, so a single change waits for one sync, and under
 * load a blob has thousands. Two buffers take turns, since allocating megabytes for each commit costs more than the sync.
 *
 * Rules: `afterSync` calls back after the sync that covers everything appended before the call, in order. A failed sync is
 * never retried: it ends the engine. On a full disk nothing of the blob counts until the store was opened again and took the same
 * bytes.
 *
 * Blobs form segments. A segment is closed when it is large; the task store moves the live records of the oldest closed one to
 * the index, and drops it (spill.ts).
 */

import { CarillonError, invariant, storeFailed } from '../../errors.ts'
import { ByteWriter } from '../../lib/bytes.ts'
import { EarliestTimer } from '../../lib/earliest-timer.ts'
import { withFullStop } from '../../lib/full-stop.ts'
import { Buckets } from '../../lib/histogram.ts'
import type { Clock, Timer } from '../../ports/clock.ts'
import { type Actor, beginBlob, beginEntry, ENTRY, endEntry, sealBlob } from './journal-blob.ts'
import { journalKey } from './keys.ts'
import type { StateChanges } from './range-states.ts'
import type { RetryingStore } from './retrying-store.ts'

export interface JournalOptions {
  /** `sync`: every commit is synced before it counts. `interval`: it counts when written, and is synced every intervalMs. */
  readonly durability: 'sync' | 'interval'
  readonly intervalMs: number
  /** A segment is closed beyond this many bytes or changes. More: fewer spills, more memory and a longer start. */
  readonly segmentBytesMax: number
  readonly segmentChangesMax: number
  /** A segment of at least idleChangesMin changes is closed after idleMs without a change: less memory, and a shorter start. */
  readonly idleMs: number
  readonly idleChangesMin: number
  /**
   * A closed segment is spilled after this time, ms, or when another is closed: tasks that end meanwhile are never written to the
   * index. More: fewer writes of such tasks, more memory and a longer start.
   */
  readonly restMs: number
  /** How long a lazy change waits for others to be written with, ms. More: fewer writes, more to repeat after a crash. */
  readonly lazyMs: number
  /** How long callers wait on a full disk before they are told, ms. */
  readonly fullPatienceMs: number
}

interface JournalHost {
  /** The disk has failed: the engine must stop. Called once. */
  failed(error: CarillonError): void
  /** Callers were told outside of a turn that a write is done: the host ends a turn, as a run may start now. */
  requestTurnEnd(): void
}

/** Blobs of earlier boots are the first segment; a boot's own begin with the second. */
export const ADOPTED_SEGMENT = 1

export interface JournalSegment {
  readonly number: number
  readonly firstSeq: number
  lastSeq: number
  /** Monotonic ms; of earlier boots -Infinity. */
  closedAt: number
  bytes: number
  changes: number
  /** By range, the last n of this actor up to the end of this segment; set when it is closed. */
  vector: Float64Array
  /** In a mesh: the changes of the ranges' states in this segment; set when it is closed. */
  states: StateChanges | undefined
}

type AdoptedSegment = Pick<JournalSegment, 'firstSeq' | 'lastSeq' | 'bytes' | 'changes' | 'states'>

/** The bounds of the time of a commit, ms: a sync takes a tenth on a good disk, and seconds on one that fails. */
const COMMIT_BOUNDS_MS = [0.25, 0.5, 1, 2.5, 5, 10, 25, 50, 100, 250, 500, 1000, 5000]

/** Called without an error once synced; with STORE_FULL, STORE_UNREACHABLE or STORE_FAILED if that is not known to have happened. */
export type AfterSync = (error?: CarillonError) => void

export class Journal {
  readonly #store: RetryingStore
  readonly #clock: Clock
  readonly #options: JournalOptions
  readonly #host: JournalHost
  readonly actor: Actor
  /** No typed array: what is read from one would be a fraction to V8, and boxed in each record. */
  readonly #n: number[]
  /** In a mesh: called when a segment is closed. */
  readonly #states: (() => StateChanges) | undefined
  #out = new ByteWriter(64 * 1024)
  #spare = new ByteWriter(64 * 1024)
  #entryAt = -1
  #changes = 0
  /** The number of lazy changes, and until when they wait, monotonic ms. */
  #lazy = 0
  #lazyUntil = 0
  readonly #lazyWake: EarliestTimer
  #seq: number
  #syncedSeq: number
  #segment: JournalSegment
  #closed: JournalSegment[] = []
  #waiting: AfterSync[] = []
  #committing: AfterSync[] = []
  /** When the first of each was called, monotonic ms. */
  #waitingSince = 0
  #committingSince = 0
  #busy = false
  #dead: CarillonError | undefined
  #patience: Timer | undefined
  #writesWait: CarillonError | undefined
  /** The write under way is synced. */
  #isSyncing = false
  #unsynced = false
  #syncTimer: Timer | undefined
  #syncDue = false
  #committedAt = 0
  commits = 0
  bytesWritten = 0
  /** From the start of a commit until it is written, and synced if it is to be. */
  readonly commitMs = new Buckets(COMMIT_BOUNDS_MS)

  constructor(
    ports: { store: RetryingStore; clock: Clock },
    options: JournalOptions,
    host: JournalHost,
    start: { actor: Actor; seq: number; ranges: number; states?: (() => StateChanges) | undefined },
  ) {
    this.#store = ports.store
    this.#clock = ports.clock
    this.#options = options
    this.#host = host
    this.#lazyWake = new EarliestTimer(ports.clock, () => host.requestTurnEnd())
    this.actor = start.actor
    this.#states = start.states
    this.#seq = start.seq
    this.#syncedSeq = start.seq - 1
    this.#n = new Array<number>(start.ranges).fill(0)
    this.#segment = newSegment(ADOPTED_SEGMENT + 1, start.seq)
    beginBlob(this.#out)
  }

  /** The number of the segment that the next change belongs to. */
  get segment(): number {
    return this.#segment.number
  }

  /** Bytes of journal that wait for a spill. */
  get bytes(): number {
    let sum = this.#segment.bytes
    for (const segment of this.#closed) sum += segment.bytes
    return sum
  }

  /** The number of the last blob that is synced, with all before it. */
  get syncedSeq(): number {
    return this.#syncedSeq
  }

  get segmentsWaiting(): number {
    return this.#closed.length
  }

  /** The oldest closed segment, once it may be spilled. */
  get oldestRested(): JournalSegment | undefined {
    const [oldest, next] = this.#closed
    if (oldest === undefined || next !== undefined) return oldest
    return this.#clock.monotonic() - oldest.closedAt >= this.#options.restMs ? oldest : undefined
  }

  /** Why writes wait; undefined: they go on. Callers are told after a while. */
  setFull(why: CarillonError | undefined): void {
    const isNew = this.#writesWait === undefined
    this.#writesWait = why
    if (why === undefined) this.#patience?.cancel()
    else if (isNew) this.#armPatience()
  }

  /** The n of the range's next change. */
  nextN(range: number): number {
    return (this.#n[range] as number) + 1
  }

  /** The blob that has the latest change, or will have it. */
  get appendedSeq(): number {
    return this.#changes > 0 ? this.#seq : this.#seq - 1
  }

  /** Opens a change of a range: the caller writes its body to the returned writer, then calls end(). */
  begin(range: number): ByteWriter {
    invariant(this.#entryAt < 0, 'one change is written at a time')
    const n = (this.#n[range] as number) + 1
    this.#n[range] = n
    this.#entryAt = beginEntry(this.#out, ENTRY.change, range, n)
    return this.#out
  }

  /** Opens a change of another actor, or a batch of them. */
  beginOther(
    range: number,
    n: number,
    startId: Uint8Array,
    kind: typeof ENTRY.remoteChange | typeof ENTRY.remoteBatch = ENTRY.remoteChange,
  ): ByteWriter {
    invariant(this.#entryAt < 0, 'one change is written at a time')
    this.#entryAt = beginEntry(this.#out, kind, range, n)
    this.#out.bytes(startId)
    return this.#out
  }

  /** Opens an entry that is no change. */
  beginPlain(kind: number, range: number): ByteWriter {
    invariant(this.#entryAt < 0, 'one change is written at a time')
    this.#entryAt = beginEntry(this.#out, kind, range, 0)
    return this.#out
  }

  append(kind: number, range: number, body: Uint8Array = NO_BODY): void {
    this.beginPlain(kind, range).bytes(body)
    this.endEntry()
  }

  /** The open entry from a position on; valid until the next one. */
  viewFrom(position: number): Uint8Array {
    return this.#out.view(position)
  }

  /** Ends the change, and returns its n. */
  end(range: number): number {
    this.endEntry()
    return this.#n[range] as number
  }

  endEntry(): void {
    invariant(this.#entryAt >= 0, 'what is ended was begun')
    endEntry(this.#out, this.#entryAt)
    this.#entryAt = -1
    this.#changes++
  }

  /** Calls back once everything appended so far is synced; at the next turn if it is already. */
  afterSync(callback: AfterSync): void {
    if (this.#dead !== undefined) {
      const error = this.#dead
      this.#clock.defer(() => callback(error))
      return
    }
    if (this.#changes > 0 || this.#wantsSync) {
      if (this.#waiting.length === 0) this.#waitingSince = this.#clock.monotonic()
      this.#waiting.push(callback)
    } else if (this.#busy) {
      // Those that were told already wait anew.
      if (this.#committing.length === 0) this.#committingSince = this.#clock.monotonic()
      this.#committing.push(callback)
    } else this.#clock.defer(() => callback())
  }

  /** A sync is due that neither an earlier write nor the one under way provides. */
  get #wantsSync(): boolean {
    return this.#syncDue && (this.#busy ? !this.#isSyncing : this.#unsynced)
  }

  /**
   * Syncs the next commit whatever the durability, since other nodes will rely on the changes so far. To be called before
   * afterSync.
   */
  syncNext(): void {
    this.#syncDue = true
  }

  /** Changes appended until `endLazy()` gets the returned number are lazy: they may wait to be written together with later changes. */
  beginLazy(): number {
    if (this.#lazy === 0) this.#lazyUntil = this.#clock.monotonic() + this.#options.lazyMs
    return this.#changes
  }

  endLazy(before: number): void {
    this.#lazy += this.#changes - before
  }

  /** All pending changes are lazy, and still wait. */
  get isLazy(): boolean {
    const isAlone = this.#lazy > 0 && this.#lazy === this.#changes
    return isAlone && this.#waiting.length === 0 && this.#clock.monotonic() < this.#lazyUntil
  }

  /** A caller waits for a lazy change: it is written with the next flush. */
  endLazyWait(): void {
    this.#lazyUntil = Number.NEGATIVE_INFINITY
  }

  /** Starts a commit if there are changes and none is under way. */
  flush(): void {
    if (this.#busy || this.#dead !== undefined) return
    if (this.isLazy) return this.#lazyWake.by(this.#lazyUntil)
    if (this.#changes === 0) {
      if (this.#waiting.length > 0) this.#syncEmpty()
      return
    }
    invariant(this.#entryAt < 0, 'no commit in the middle of a change')
    this.#busy = true
    const seq = this.#seq++
    const out = this.#out
    const blob = sealBlob(out, seq, this.actor)
    this.#out = this.#spare
    this.#spare = out
    beginBlob(this.#out)
    this.#committing = this.#waiting
    this.#committingSince = this.#waitingSince
    this.#waiting = []
    this.#account(blob.length)
    this.#write(seq, blob)
  }

  /** Resolves once everything appended so far is synced; rejects if that failed. */
  drain(): Promise<void> {
    return new Promise((resolve, reject) => {
      this.afterSync(error => (error === undefined ? resolve() : reject(error)))
      this.flush()
    })
  }

  /** Closes the segment early if no change came for a while. To be called now and then. */
  closeIdle(): void {
    const { idleMs, idleChangesMin } = this.#options
    if (this.#busy || this.#changes > 0 || this.#segment.changes < idleChangesMin) return
    if (this.#clock.monotonic() - this.#committedAt >= idleMs) this.#rotate()
  }

  /** The oldest segment is spilled, and its blobs may be deleted. Returns the first seq that still counts. */
  dropOldest(): { segment: JournalSegment; firstSeq: number } {
    const segment = this.#closed.shift()
    invariant(segment !== undefined, 'there is a segment to drop')
    return { segment, firstSeq: segment.lastSeq + 1 }
  }

  /** Blobs of earlier boots that replay has read: a segment like others. */
  adopt(segment: AdoptedSegment): void {
    const vector = new Float64Array(this.#n.length)
    this.#closed.unshift({ ...segment, number: ADOPTED_SEGMENT, vector, closedAt: Number.NEGATIVE_INFINITY })
  }

  /** Stops the timers; a write under way goes on. */
  stop(): void {
    this.#patience?.cancel()
    this.#syncTimer?.cancel()
    this.#lazyWake.cancel()
  }

  #account(bytes: number): void {
    this.commits++
    this.#committedAt = this.#clock.monotonic()
    this.bytesWritten += bytes
    const segment = this.#segment
    segment.lastSeq = this.#seq - 1
    segment.bytes += bytes
    segment.changes += this.#changes
    this.#changes = 0
    this.#lazy = 0
    const { segmentBytesMax, segmentChangesMax } = this.#options
    if (segment.bytes >= segmentBytesMax || segment.changes >= segmentChangesMax) this.#rotate()
  }

  #rotate(): void {
    this.#segment.vector = Float64Array.from(this.#n)
    this.#segment.states = this.#states?.()
    this.#segment.closedAt = this.#clock.monotonic()
    this.#closed.push(this.#segment)
    this.#segment = newSegment(this.#segment.number + 1, this.#seq)
  }

  #write(seq: number, blob: Uint8Array): void {
    const sync = this.#options.durability === 'sync' || this.#syncDue
    this.#syncDue = false
    this.#isSyncing = sync
    this.#store.write([{ type: 'put', key: journalKey(seq), value: blob }], sync).then(
      () => {
        this.commitMs.record(this.#clock.monotonic() - this.#committedAt)
        this.#written(sync)
      },
      (error: unknown) => this.#fail(error),
    )
  }

  #written(synced: boolean): void {
    if (synced) this.#syncedSeq = this.#seq - 1
    else this.#armSync()
    this.#busy = false
    const callbacks = this.#committing
    this.#committing = []
    for (const callback of callbacks) callback()
    if (callbacks.length > 0) this.#host.requestTurnEnd()
    this.flush()
  }

  /** The next commit after intervalMs is synced, and with it all earlier ones; an empty one if no change comes. */
  #armSync(): void {
    this.#unsynced = true
    if (this.#syncTimer !== undefined) return
    this.#syncTimer = this.#clock.setTimer(this.#options.intervalMs, () => {
      this.#syncTimer = undefined
      if (!this.#unsynced || this.#dead !== undefined) return
      this.#unsynced = false
      this.#syncDue = true
      if (this.#changes > 0) this.flush()
      else if (!this.#busy) this.#syncEmpty()
    })
  }

  #syncEmpty(): void {
    this.#busy = true
    this.#syncDue = false
    this.#isSyncing = true
    this.#committing = this.#waiting
    this.#committingSince = this.#waitingSince
    this.#waiting = []
    this.#store.write([], true).then(
      () => this.#written(true),
      (error: unknown) => this.#fail(error),
    )
  }

  /** Callers are told fullPatienceMs after the first call that waits for the same commit. */
  #armPatience(): void {
    const now = this.#clock.monotonic()
    const isCommitting = this.#committing.length > 0
    const since = isCommitting ? this.#committingSince : this.#waiting.length > 0 ? this.#waitingSince : now
    const ms = Math.max(0, since + this.#options.fullPatienceMs - now)
    this.#patience = this.#clock.setTimer(ms, () => {
      if (this.#writesWait !== undefined) this.#tell(notYetWritten(this.#writesWait), !isCommitting)
      this.#armPatience()
    })
  }

  /** Callers that have waited for long are told that their change may or may not be kept. */
  #tell(error: CarillonError, all = true): void {
    const callbacks = all ? [...this.#committing, ...this.#waiting] : this.#committing
    this.#committing = []
    if (all) this.#waiting = []
    for (const callback of callbacks) callback(error)
  }

  #fail(cause: unknown): void {
    if (this.#dead !== undefined) return
    const error = storeFailed('Cannot write the journal', cause)
    this.#dead = error
    this.stop()
    this.#tell(error)
    this.#host.failed(error)
  }
}

function newSegment(number: number, firstSeq: number): JournalSegment {
  return {
    number,
    firstSeq,
    lastSeq: firstSeq - 1,
    closedAt: Number.POSITIVE_INFINITY,
    bytes: 0,
    changes: 0,
    vector: new Float64Array(0),
    states: undefined,
  }
}

const NO_BODY = new Uint8Array(0)

/** The refusal of a call whose change waits for the store. */
export function notYetWritten(why: CarillonError): CarillonError {
  const kept =
    'The change is buffered in memory and will be written when storage recovers, unless the node stops first. Retrying with the same id or key is safe.'
  return new CarillonError(why.code, `${withFullStop(why.message)} ${kept}`, { cause: why })
}
