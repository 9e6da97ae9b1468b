/**
 * Keeps the stored checkpoint of the backlog current (backlog-checkpoint.ts). A node without a large backlog stores none.
 *
 * A checkpoint is written whenever a journal segment closes. A task that has changed since the checkpoint is therefore
 * still in the journal, and replay finds it.
 */

import { BACKLOG_CHECKPOINT_KEY } from '../store/keys.ts'
import { ValueWriter } from '../store/value-writer.ts'
import { type BacklogCheckpoint, decodeCheckpoint } from './backlog-checkpoint.ts'
import type { EngineContext } from './context.ts'
import { type BacklogSource, describeBacklog } from './describe-backlog.ts'
import type { RecordCache } from './record-cache.ts'

interface CheckpointWriterParts extends BacklogSource, Pick<EngineContext, 'store' | 'clock' | 'failed'> {
  readonly recordCache: Pick<RecordCache, 'waiting' | 'isCatchingUp' | 'orderedTasks'>
  /** Returns when the next timer of a task is due, in epoch ms. */
  readonly nextDueAt: () => number
}

/** A smaller backlog is scanned about as quickly as a checkpoint is loaded. The value is a fraction of `backlogMax`. */
const LARGE_BACKLOG_FRACTION = 1 / 4
/** The weight of the listed tasks, as a fraction of `backlogMax`. */
const LISTED_FRACTION = 1 / 8
/** Delayed tasks join the backlog without closing a segment. They cause at most one checkpoint in this time. */
const GROWTH_INTERVAL_MS = 5000

export class CheckpointWriter {
  readonly #parts: CheckpointWriterParts
  readonly #largeSize: number
  readonly #listedWeight: number
  readonly #writer: ValueWriter
  /** The value of the next write. Null replaces an earlier checkpoint. */
  #unwritten: BacklogCheckpoint | null = null
  #isStored = false
  #last = { segment: -1, size: 0, at: Number.NEGATIVE_INFINITY }
  #isFinished = false

  constructor(backlogMax: number, parts: CheckpointWriterParts) {
    this.#parts = parts
    this.#largeSize = backlogMax * LARGE_BACKLOG_FRACTION
    this.#listedWeight = backlogMax * LISTED_FRACTION
    const writerParts = { store: () => parts.store.shared, failed: parts.failed }
    this.#writer = new ValueWriter(writerParts, BACKLOG_CHECKPOINT_KEY, () => {
      const value = this.#unwritten
      this.#unwritten = null
      return value
    })
  }

  /** Returns the checkpoint of the previous engine. */
  start(bytes: Uint8Array | undefined): BacklogCheckpoint | undefined {
    const checkpoint = decodeCheckpoint(bytes, this.#parts.store.identity.meta)
    this.#isStored = checkpoint !== undefined
    return checkpoint
  }

  /** Called at the end of each turn. */
  update(): void {
    if (!this.#isActive) return
    const { store, clock, recordCache } = this.#parts
    const { segment, size, at } = this.#last
    const hasGrown =
      recordCache.waiting > size + this.#largeSize && clock.monotonic() >= at + GROWTH_INTERVAL_MS
    if (store.journal.segment !== segment || hasGrown) this.#save()
  }

  /** Writes the last checkpoint. Call this before a stopping node gives up its ranges, which empties the lanes. */
  finish(): void {
    if (this.#isActive) this.#save()
    this.#isFinished = true
  }

  stop(): void {
    this.#writer.stop()
  }

  /** The lanes are incomplete during a scan, so the previous checkpoint stays. */
  get #isActive(): boolean {
    const { recordCache, store } = this.#parts
    if (!this.#isStored && recordCache.waiting <= this.#largeSize) return false
    return !this.#isFinished && !recordCache.isCatchingUp && store.writesBlockedBy === undefined
  }

  #save(): void {
    const { store, clock, recordCache } = this.#parts
    this.#last = { segment: store.journal.segment, size: recordCache.waiting, at: clock.monotonic() }
    this.#unwritten = recordCache.waiting > this.#largeSize ? this.#describe() : null
    this.#writer.save()
    this.#isStored = this.#unwritten !== null
  }

  #describe(): BacklogCheckpoint {
    const { store, clock, recordCache, nextDueAt } = this.#parts
    const now = clock.now()
    const { ids, levels } = describeBacklog(this.#parts, this.#listedWeight, now)
    const at = Math.floor(Math.min(now, nextDueAt()))
    const fifoLevels = recordCache.orderedTasks.waitingLevels()
    return { boot: store.identity.meta.boot, at, ids, levels, fifoLevels }
  }
}
