/**
 * Runs a store's writes one at a time, in the order of the calls. Small batches that wait together are joined, because
 * each write takes a pass of the event loop.
 */

import type { StoreOp } from '../../ports/store.ts'

/** Performs one write. `sync` is true if any caller that shares the write asked for a sync. */
export type Write = (sync: boolean) => Promise<void>

interface PendingWrite {
  readonly write: Write
  sync: boolean
  readonly done: PromiseWithResolvers<void>
  /** Set if later writes may add their operations to this write until it starts. */
  readonly batch: { ops: readonly StoreOp[]; bytes: number } | undefined
}

/** Writes share a batch up to this size. A larger batch would delay its first write, and need more free space. */
const SHARED_BATCH_BYTES_MAX = 64 * 1024
const KEY_BYTES_ESTIMATE = 64

export class WriteQueue {
  readonly #pending: PendingWrite[] = []
  #loop: Promise<void> | undefined

  /** Resolves when all queued writes have ended. Never rejects. */
  async idle(): Promise<void> {
    await this.#loop
  }

  add(sync: boolean, write: Write): Promise<void> {
    return this.#add(sync, write, undefined)
  }

  /** Joins the operations to the last waiting batch if they fit. Otherwise, `apply` receives them and any that join later. */
  addBatch(
    { ops, valueBytes, sync }: { ops: readonly StoreOp[]; valueBytes: number; sync: boolean },
    apply: (ops: readonly StoreOp[], sync: boolean) => Promise<void>,
  ): Promise<void> {
    const bytes = valueBytes + ops.length * KEY_BYTES_ESTIMATE
    const last = this.#pending.at(-1)
    if (last?.batch !== undefined && last.batch.bytes + bytes <= SHARED_BATCH_BYTES_MAX) {
      last.batch.ops = last.batch.ops.concat(ops)
      last.batch.bytes += bytes
      last.sync ||= sync
      return last.done.promise
    }
    const batch = { ops, bytes }
    return this.#add(sync, isSynced => apply(batch.ops, isSynced), batch)
  }

  #add(sync: boolean, write: Write, batch: PendingWrite['batch']): Promise<void> {
    const done = Promise.withResolvers<void>()
    this.#pending.push({ write, sync, done, batch })
    this.#loop ??= this.#drain()
    return done.promise
  }

  async #drain(): Promise<void> {
    for (let next = this.#pending.shift(); next !== undefined; next = this.#pending.shift())
      await next.write(next.sync).then(next.done.resolve, next.done.reject)
    this.#loop = undefined
  }
}
