/** Tests the queue of blobs that reach `blobBytesMax` while another blob is being written. */

import { expect, test } from 'vitest'
import { VirtualClock } from '../../../../sim/virtual-clock.ts'
import { Journal, type JournalOptions } from '../../../../src/engine/store/journal/journal.ts'
import { JOURNAL_ENTRY_KIND, openBlob } from '../../../../src/engine/store/journal/journal-blob.ts'
import { RetryingStore } from '../../../../src/engine/store/retrying-store.ts'
import type { Store, StoreOp } from '../../../../src/ports/store.ts'
import { OPTIONS } from '../fixture.ts'

const LARGE_BYTES = 1000

/** A journal whose store completes a write only when the test says so. */
class JournalFixture {
  readonly clock = new VirtualClock()
  readonly journal: Journal
  readonly acknowledged: Array<number | string> = []
  /** The entries of each completed write, as they were in its buffer at completion. */
  readonly written: Array<{ entries: number[]; sync: boolean }> = []
  readonly inFlight: Array<(error?: Error) => void> = []

  constructor(options: Partial<JournalOptions> = {}) {
    const { clock } = this
    const write = (ops: readonly StoreOp[], { sync }: { sync: boolean }): Promise<void> =>
      new Promise((resolve, reject) => {
        this.inFlight.push(error => {
          if (error !== undefined) return reject(error)
          const entries = ops.flatMap(op => (op.type === 'put' ? [...openBlob(op.value).entries()] : []))
          this.written.push({ entries: entries.map(({ body }) => body.u8()), sync })
          resolve()
        })
      })
    const store = new RetryingStore({ write } as unknown as Store, clock, 1000, () => undefined)
    this.journal = new Journal(
      { store, clock },
      { ...OPTIONS.journal, blobBytesMax: LARGE_BYTES, ...options },
      { failed: () => undefined, requestTurnEnd: () => undefined },
      {
        actor: { index: 0, store: new Uint8Array(16), boot: 1, startId: new Uint8Array(8) },
        seq: 1,
        ranges: 1,
      },
    )
  }

  /** Appends one entry in a turn of its own, and waits for its commit. */
  turn(n: number, bytes: number = LARGE_BYTES): void {
    this.journal.append(JOURNAL_ENTRY_KIND.record, 0, new Uint8Array(bytes).fill(n))
    this.awaitCommit(n)
    this.journal.flush()
  }

  awaitCommit(n: number): void {
    this.journal.afterSync(error => this.acknowledged.push(error?.code ?? n))
  }

  async completeWrite(error?: Error): Promise<void> {
    await this.clock.advanceBy(0)
    expect(this.inFlight).toHaveLength(1)
    this.inFlight.shift()?.(error)
    await this.clock.advanceBy(0)
  }
}

test('full blobs are written one at a time, and each is acknowledged after its own write', async () => {
  const bed = new JournalFixture()
  for (const n of [1, 2, 3]) bed.turn(n)
  for (const n of [4, 5]) bed.turn(n, 10)
  await bed.completeWrite()
  // This blob reuses the first blob's buffer.
  bed.turn(6)
  bed.turn(7)
  for (const [i, expected] of [[1], [1, 2], [1, 2, 3], [1, 2, 3, 4, 5, 6]].entries()) {
    expect(bed.acknowledged).toEqual(expected)
    expect(bed.journal.syncedSeq).toBe(i + 1)
    await bed.completeWrite()
  }
  expect(bed.written.map(({ entries }) => entries)).toEqual([[1], [2], [3], [4, 5, 6], [7]])
})

test('a caller that has appended nothing waits for the last queued blob', async () => {
  const bed = new JournalFixture()
  for (const n of [1, 2, 3]) bed.turn(n)
  bed.awaitCommit(4)
  await bed.completeWrite()
  await bed.completeWrite()
  expect(bed.acknowledged).toEqual([1, 2])
  await bed.completeWrite()
  expect(bed.acknowledged).toEqual([1, 2, 3, 4])
})

test('with interval durability, a requested sync covers the queued blobs', async () => {
  const bed = new JournalFixture({ durability: 'interval' })
  for (const n of [1, 2, 3]) bed.turn(n)
  bed.journal.syncNext()
  bed.awaitCommit(4)
  for (let i = 0; i < 3; i++) await bed.completeWrite()
  expect(bed.written.map(({ sync }) => sync)).toEqual([false, false, true])
  expect(bed.acknowledged).toEqual([1, 2, 3, 4])
})

test('a failed write rejects the callers of the queued blobs, which are never written', async () => {
  const bed = new JournalFixture()
  for (const n of [1, 2, 3]) bed.turn(n)
  await bed.completeWrite(new Error('I/O error'))
  bed.journal.flush()
  await bed.clock.advanceBy(0)
  expect(bed.acknowledged).toEqual(['STORE_FAILED', 'STORE_FAILED', 'STORE_FAILED'])
  expect(bed.inFlight).toEqual([])
})
