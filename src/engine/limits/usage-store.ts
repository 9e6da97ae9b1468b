/**
 * Stores the recent usage of rate limits on this node, with one key for each limit and tenant. Changes that arrive
 * during a write are combined into the next write. A node without rate limits never reads or writes these keys.
 */

import { isCarillonError, isTransientStoreError } from '../../errors.ts'
import { parseChecksummedJson, toChecksummedJson } from '../../lib/checksum.ts'
import { hashText } from '../../model/task/ids/derived-ids.ts'
import { areSharedStarts, type SharedStarts } from '../../model/wire/limits.ts'
import type { Clock } from '../../ports/clock.ts'
import { PLACEHOLDER_VALUE, type StoreOp } from '../../ports/store.ts'
import { RATE_USAGE_KEYS, RATE_USAGE_MARKER_KEY } from '../store/keys.ts'
import type { Identity } from '../store/meta.ts'
import type { SharedStore } from '../store/retrying-store.ts'

interface UsageStoreParts {
  readonly clock: Pick<Clock, 'now'>
  readonly store: {
    readonly shared: SharedStore
    /** Undefined until the store has started. */
    readonly identity: Pick<Identity, 'hasRateUsage'> | undefined
    readonly writesBlockedBy: Error | undefined
  }
  readonly failed: (error: unknown) => void
  readonly requestTurnEnd: () => void
}

/** The ages in `copy` are relative to `at`, which is in epoch ms. */
interface StoredUsage {
  readonly at: number
  readonly copy: SharedStarts
}

const PAGE_SIZE = 1000

export class UsageStore {
  readonly #parts: UsageStoreParts
  /** The changes for the next write, by limit key. Undefined deletes the key. */
  readonly #unwritten = new Map<string, StoredUsage | undefined>()
  #changeCount = 0
  #syncedCount = 0
  #isWriting = false

  constructor(parts: UsageStoreParts) {
    this.#parts = parts
  }

  /** True if an earlier process has stored snapshots. */
  get wasUsed(): boolean {
    return this.#parts.store.identity?.hasRateUsage === true
  }

  /** Calls `found` for each stored snapshot, and then `done`. */
  load(found: (copy: SharedStarts, agoMs: number) => void, done: () => void): void {
    this.#readAll(found).then(done, error => this.#onError(error))
  }

  async #readAll(found: (copy: SharedStarts, agoMs: number) => void): Promise<void> {
    const { store, clock } = this.#parts
    const cursor = store.shared.cursor(RATE_USAGE_KEYS)
    try {
      for (let page = await cursor.next(PAGE_SIZE); page.length > 0; page = await cursor.next(PAGE_SIZE))
        for (const [, bytes] of page) {
          const { at, copy } = parseChecksummedJson(bytes, 'the stored usage of a rate limit', checkedUsage)
          found(copy, Math.max(0, clock.now() - at))
        }
    } finally {
      await cursor.close()
    }
  }

  set(key: string, copy: SharedStarts | undefined): void {
    this.#unwritten.set(key, copy && { at: this.#parts.clock.now(), copy })
    this.#changeCount++
  }

  /** True while the storage is full or unreachable. */
  get isBlocked(): boolean {
    return this.#parts.store.writesBlockedBy !== undefined
  }

  /** Returns a function that checks whether the changes so far are synced. */
  trackChanges(): () => boolean {
    const count = this.#changeCount
    return () => this.#syncedCount >= count
  }

  flush(): void {
    if (this.#isWriting || this.#unwritten.size === 0) return
    const count = this.#changeCount
    const ops = Array.from(this.#unwritten, ([name, usage]): StoreOp => {
      // The name contains the tenant, and an encrypted store does not encrypt keys.
      const key = Buffer.concat([RATE_USAGE_KEYS.gte, Buffer.from(hashText(name))])
      return usage === undefined
        ? { type: 'del', key }
        : { type: 'put', key, value: toChecksummedJson(usage) }
    })
    if (this.#syncedCount === 0)
      ops.push({ type: 'put', key: RATE_USAGE_MARKER_KEY, value: PLACEHOLDER_VALUE })
    this.#unwritten.clear()
    this.#isWriting = true
    this.#parts.store.shared.write(ops, { sync: true }).then(
      () => {
        this.#isWriting = false
        this.#syncedCount = count
        this.#parts.requestTurnEnd()
      },
      error => this.#onError(error),
    )
  }

  /** The store retries transient errors itself, and reports them only while the node stops. */
  #onError(error: unknown): void {
    if (!isTransientStoreError(error) && !isCarillonError(error, 'CLOSED')) this.#parts.failed(error)
  }
}

function checkedUsage(value: unknown): StoredUsage {
  const { at, copy } = (value ?? {}) as Partial<StoredUsage>
  if (!Number.isFinite(at) || !areSharedStarts([copy]))
    throw new TypeError('expected a time and a list of starts')
  return value as StoredUsage
}
