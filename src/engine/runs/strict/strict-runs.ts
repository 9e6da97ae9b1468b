/**
 * Coordinates strict (at-most-once and exactly-once) runs in a mesh. Reacts to published changes, and to the start and
 * end of a tenure, the period in which this node holds a range's epoch.
 */

import { isStrict } from '../../../model/task/policy.ts'
import { isReceipt } from '../../../model/task/staged.ts'
import type { Published } from '../../store/mesh-records.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import type { RecordCache } from '../record-cache.ts'
import type { Takeover } from '../takeover.ts'
import { AttemptHandover } from './attempt-handover.ts'
import { StrictInbox } from './inbox.ts'
import type { StrictParts } from './parts.ts'
import { Receipts } from './receipts.ts'

export interface StrictRunsParts extends StrictParts {
  readonly recordCache: RecordCache
  readonly takeover: Takeover
  readonly requestTurnEnd: () => void
}

export class StrictRuns {
  readonly #parts: StrictRunsParts
  readonly inbox: StrictInbox
  readonly handover: AttemptHandover
  readonly receipts: Receipts
  /** Ranges whose tenure has begun or ended in this turn. */
  readonly #changed = new Set<number>()

  constructor(parts: StrictRunsParts) {
    this.#parts = parts
    this.inbox = new StrictInbox(parts)
    this.handover = new AttemptHandover(parts, this.inbox)
    this.receipts = new Receipts(parts)
  }

  stop(): void {
    this.handover.stop()
    this.receipts.stop()
  }

  get hasStarted(): boolean {
    return this.#parts.recordCache.hasStarted
  }

  served(range: number): void {
    this.#changed.add(range)
    this.#parts.requestTurnEnd()
  }

  tenureEnded(range: number): void {
    this.served(range)
  }

  /** Takes the runs of a discarded draft out of the queue. Attempts that are with a worker continue, detached. */
  discarded(draft: LiveRecord): void {
    const { lifecycle, recordCache } = this.#parts
    for (const run of draft.runs) lifecycle.dispatcher.withdraw(run)
    recordCache.discarded(draft)
  }

  /** Called when a staged record or a receipt is loaded into memory. */
  staged(record: LiveRecord): void {
    if (isReceipt(record.definition)) this.receipts.track(record)
    else if (!record.gone) this.inbox.scheduleProcessing(record.range)
  }

  /** Emits the events of a change that this node has published, and starts the tasks that had to wait for it. */
  published(published: Published<LiveRun>): void {
    const { lifecycle, takeover, recordCache } = this.#parts
    const { record, before, draft } = published
    if (record.outbox) return
    lifecycle.reporter.published(published)
    this.handover.changed(record)
    // A change made through a local draft has already passed through the lifecycle.
    if (draft === undefined || !isStrict(record.definition.policy))
      takeover.applied({ ...published, ended: [] })
    else if (before !== undefined) recordCache.disarm(before)
  }

  /** Adopts the records of ranges whose tenure began or ended. Called at the end of each turn. */
  endTurn(): void {
    if (this.#changed.size === 0) return
    const { store, lifecycle, recordCache, ownership } = this.#parts
    const ranges = [...this.#changed].filter(range => ownership().owns(range))
    this.#changed.clear()
    this.handover.detach()
    for (const range of ranges) {
      const drafts = store.mesh.drafts.in(range)?.records.values() ?? []
      for (const record of new Set([
        ...drafts,
        ...Array.from(store.rangeRecords(range), each => store.workingCopyOf(each)),
      ]))
        if (!record.gone) lifecycle.adopt(record)
    }
    recordCache.acquired(ranges)
  }
}
