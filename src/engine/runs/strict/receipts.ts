/**
 * Receipts: make the delivery of a strict follow-up to another range happen once, however late it is repeated.
 *
 * The source range delivers a follow-up until it receives the acknowledgement. After a long partition the task may have run and been
 * forgotten by then. The target therefore writes a receipt together with the task, and ignores deliveries while the receipt exists.
 *
 * Invariant: a receipt is dropped only after the source has committed the removal of its outbox entry. A delivery that is old enough to
 * have outlived its receipt is accepted only if the holder of the source's epoch confirms that the entry still exists.
 */

import { ByteReader, utf8Of } from '../../../lib/bytes.ts'
import { EarliestTimer } from '../../../lib/time/earliest-timer.ts'
import { Definition } from '../../../model/task/definition.ts'
import { hashText } from '../../../model/task/ids/derived-ids.ts'
import { isStrict } from '../../../model/task/policy/policy.ts'
import { stagedId, stagedPrefix } from '../../../model/task/staged.ts'
import { OUTBOX_IDS_MAX } from '../../../model/wire/calls/workflows.ts'
import type { CallRequest, CallResponses } from '../../../model/wire/calls.ts'
import { removeStagedItem, writeStagedItem } from '../../store/strict/staged-records.ts'
import type { TaskStore } from '../../store/task-store.ts'
import { notCommittedError } from '../commit-log.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import type { StrictParts } from './parts.ts'

const CHECK_INTERVAL_MS = 60_000
/**
 * A receipt outlives its outbox entry by this time, because a last delivery may still be in flight. The time ends just before the
 * next check, which then deletes the receipt.
 */
const RETENTION_MS = CHECK_INTERVAL_MS - 1000

export function receiptIdOf(store: TaskStore<LiveRun>, id: string): string {
  return stagedId(
    stagedPrefix(store.rangeOf(id), store.identity.meta.ranges, 'receipt'),
    'receipt',
    hashText(id),
  )
}

/** Writes the receipt for the follow-up `id`, which the range `source` has delivered. `now`: epoch ms. */
export function writeReceipt(store: TaskStore<LiveRun>, id: string, source: number, now: number): void {
  const bytes = Buffer.from(JSON.stringify([source, id]))
  writeStagedItem(store, store.rangeOf(id), { kind: 'receipt', key: hashText(id), bytes }, now)
}

export class DeliveryReceipts {
  readonly #parts: StrictParts
  /**
   * The deduplication receipts that await cleanup, each with the monotonic time from which it may be deleted. The time
   * is undefined until the sender confirms that it will not redeliver.
   */
  readonly #receiptExpiries = new Map<LiveRecord, number | undefined>()
  readonly #timer: EarliestTimer

  constructor(parts: StrictParts) {
    this.#parts = parts
    this.#timer = new EarliestTimer(parts.clock, () => this.#check())
  }

  stop(): void {
    this.#timer.stop()
  }

  /**
   * Starts tracking a loaded receipt. If the receipt is evicted before the next check, it is reloaded when it is due.
   */
  track(receipt: LiveRecord): void {
    const { clock, ownership } = this.#parts
    if (receipt.gone || this.#receiptExpiries.has(receipt) || !ownership().owns(receipt.range)) return
    this.#receiptExpiries.set(receipt, undefined)
    this.#timer.fireBy(clock.monotonic() + CHECK_INTERVAL_MS)
  }

  /** Whether the source still has the follow-up that it delivers. Undefined if the delivery needs no check. */
  verify(bytes: Uint8Array, source: number): Promise<boolean> | undefined {
    const { clock } = this.#parts
    const { id, policy, madeAt } = new Definition(new ByteReader(bytes), bytes.length)
    if (!isStrict(policy) || Math.abs(clock.now() - madeAt) < CHECK_INTERVAL_MS) return undefined
    return this.#queryOutbox(source, [id]).then(
      ({ ids }) => ids.length > 0,
      () => false,
    )
  }

  #queryOutbox(source: number, ids: readonly string[]): Promise<CallResponses['outbox']> {
    const { store, ask } = this.#parts
    return ask<'outbox'>({ method: 'outbox', id: stagedPrefix(source, store.identity.meta.ranges), ids })
  }

  /** Called on the source range's owner. Returns the follow-ups among `ids` that it may still deliver. */
  async undelivered({ id, ids }: CallRequest<'outbox'>): Promise<CallResponses['outbox']> {
    const { store, ownership } = this.#parts
    const range = store.rangeOf(id)
    const isHolder = await new Promise<boolean>(resolve =>
      ownership().confirm(store.changeTargetIn(range, true), resolve),
    )
    if (!isHolder) throw notCommittedError('void')
    await store.mesh.loadIn(range, ids)
    return { ids: ids.filter(each => store.stored(range, each)?.gone === false) }
  }

  #check(): void {
    const { store, clock, ownership } = this.#parts
    const now = clock.monotonic()
    const bySource = new Map<number, Array<readonly [id: string, receipt: LiveRecord]>>()
    for (const [receipt, dropAt] of this.#receiptExpiries) {
      const { range, id, gone, definition } = receipt
      if (gone || store.stored(range, id) !== receipt || !ownership().owns(range))
        this.#receiptExpiries.delete(receipt)
      else if (dropAt === undefined) {
        const [source, followUp] = JSON.parse(utf8Of(definition.payload)) as [number, string]
        const receipts = bySource.get(source) ?? []
        receipts.push([followUp, receipt])
        bySource.set(source, receipts)
      } else if (dropAt <= now && this.#receiptExpiries.delete(receipt)) removeStagedItem(store, [receipt])
    }
    for (const [source, receipts] of bySource)
      while (receipts.length > 0) this.#querySource(source, new Map(receipts.splice(0, OUTBOX_IDS_MAX)))
    if (this.#receiptExpiries.size > 0) this.#timer.fireBy(now + CHECK_INTERVAL_MS)
  }

  #querySource(source: number, receipts: Map<string, LiveRecord>): void {
    const { clock } = this.#parts
    this.#queryOutbox(source, [...receipts.keys()]).then(
      ({ ids }) => {
        for (const each of ids) receipts.delete(each)
        for (const receipt of receipts.values())
          if (this.#receiptExpiries.has(receipt))
            this.#receiptExpiries.set(receipt, clock.monotonic() + RETENTION_MS)
      },
      // The next check asks again.
      () => undefined,
    )
  }
}
