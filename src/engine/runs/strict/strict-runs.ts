/**
 * Coordinates at-most-once and exactly-once (strict) runs in a mesh. Reacts when Raft commits a change, and when this
 * node's confirmed ownership of a range (its tenure) begins or ends.
 */

import { isStrict } from '../../../model/task/policy/policy.ts'
import type { PublishedChange } from '../../store/mesh-records.ts'
import type { RecordCache } from '../backlog/record-cache.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import type { Takeover } from '../takeover.ts'
import { AttemptHandover } from './attempt-handover.ts'
import type { StrictParts } from './parts.ts'
import { DeliveryReceipts } from './receipts.ts'
import { StagedInput } from './staged-input.ts'

export interface StrictRunsParts extends StrictParts {
  readonly recordCache: RecordCache
  readonly takeover: Takeover
  readonly requestTurnEnd: () => void
}

export class StrictRuns {
  readonly #parts: StrictRunsParts
  readonly stagedInput: StagedInput
  readonly handover: AttemptHandover
  readonly receipts: DeliveryReceipts
  /** The ranges whose Raft-confirmed ownership this node gained or lost in this turn. */
  readonly #changedRanges = new Set<number>()

  constructor(parts: StrictRunsParts) {
    this.#parts = parts
    this.stagedInput = new StagedInput(parts)
    this.handover = new AttemptHandover(parts, this.stagedInput)
    this.receipts = new DeliveryReceipts(parts)
  }

  stop(): void {
    this.handover.stop()
    this.receipts.stop()
  }

  get hasStarted(): boolean {
    return this.#parts.recordCache.hasStarted
  }

  served(range: number): void {
    this.#changedRanges.add(range)
    this.#parts.requestTurnEnd()
  }

  tenureEnded(range: number): void {
    this.served(range)
  }

  /**
   * Dequeues the runs of a record whose uncommitted changes were discarded. Attempts that are already on a worker
   * continue.
   */
  discarded(draft: LiveRecord): void {
    const { lifecycle, recordCache } = this.#parts
    for (const run of draft.runs) lifecycle.dispatcher.withdraw(run)
    recordCache.discarded(draft)
  }

  /** Called when a staged record or a receipt is loaded into memory. */
  staged(record: LiveRecord): void {
    if (record.definition.kind === 'receipt') this.receipts.track(record)
    else if (!record.gone) this.stagedInput.scheduleProcessing(record.range)
  }

  /** Emits the events of a change that this node has published, and starts the tasks that had to wait for it. */
  published(published: PublishedChange<LiveRun>): void {
    const { lifecycle, takeover, recordCache } = this.#parts
    const { record, before, draft } = published
    if (record.outbox) return
    lifecycle.reporter.published(published)
    this.handover.changed(record)
    // Process the change like one from another node, unless this node's lifecycle made it and so has already handled
    // it.
    if (draft === undefined || !isStrict(record.definition.policy))
      takeover.applied({ ...published, ended: [] })
    else if (before !== undefined) recordCache.disarm(before)
  }

  /** Reprocesses the records of ranges whose Raft-confirmed ownership has changed. Called at the end of each turn. */
  endTurn(): void {
    if (this.#changedRanges.size === 0) return
    const { store, lifecycle, recordCache, ownership } = this.#parts
    const ranges = [...this.#changedRanges].filter(range => ownership().owns(range))
    this.#changedRanges.clear()
    this.handover.detach()
    recordCache.acquiring(ranges)
    for (const range of ranges) {
      const drafts = store.mesh.drafts.in(range)?.records.values() ?? []
      for (const record of new Set([
        ...drafts,
        ...Array.from(store.rangeRecords(range), each => store.workingCopyOf(each)),
      ]))
        if (!record.gone) lifecycle.adopt(record)
    }
    recordCache.acquired(ranges)
    lifecycle.steps.held.acquired(ranges)
  }
}
