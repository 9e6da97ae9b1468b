/**
 * A slot's head is the record that every write updates with compare-and-set. A new holder also updates it, which fences
 * out the previous holder's writes.
 *
 * A batch that is too large for one call is first staged in chunks as an intent. It commits when the head references
 * the intent. Its operations are then applied, and a new holder completes any intent that it finds. Each step updates
 * the head, so a suspended holder cannot resume a batch after another holder has taken over.
 *
 *   version   the epoch, the step number and the mark of the last write, separated by spaces
 *   body      empty, or the number of staged chunks in decimal
 *
 * Chunks are keyed by index. Together they contain the encoded operations (entry-ops.ts).
 */

import { CarillonError } from '../../../../errors.ts'
import { fromLatin1, toLatin1, tryDecode } from '../../../../lib/bytes.ts'
import type { Lease } from '../lease.ts'
import type { EntryOp, RecordDriver, RecordName } from './driver.ts'
import {
  decodeEntryOps,
  encodeEntryOps,
  listKeys,
  readValues,
  splitIntoCalls,
  splitIntoChunks,
} from './entry-ops.ts'

const NO_STAGED_BATCH = new Uint8Array(0)

interface HeadVersion {
  /** The stored version string, or undefined if the head does not exist yet. */
  readonly text: string | undefined
  readonly epoch: number
  readonly step: number
  /** The ID of the slot's last write. */
  readonly mark: string
}

export class SlotHead {
  readonly #driver: RecordDriver
  readonly #lease: Lease
  readonly #name: RecordName
  /** The version that this holder last wrote. */
  #version = parseVersion(undefined)

  constructor(driver: RecordDriver, lease: Lease) {
    this.#driver = driver
    this.#lease = lease
    this.#name = { kind: 'head', id: lease.slot }
  }

  get mark(): string {
    return this.#version.mark
  }

  /**
   * Reads the ID of the slot's last write from the database. Returns undefined if the database has lost this node's
   * writes or another node has taken the slot.
   */
  async storedMark(): Promise<string | undefined> {
    const { step } = this.#version
    const stored = parseVersion((await this.#driver.record(this.#name))?.version)
    return stored.step >= step && stored.epoch <= Number(this.#lease.epoch) ? stored.mark : undefined
  }

  /** Fences out in-flight writes and completes any partial batch. Rejects with STORE_LOCKED if the slot was lost. */
  async take(): Promise<void> {
    for (;;) {
      const found = await this.#driver.record(this.#name)
      const version = parseVersion(found?.version)
      // The stored epoch is ahead of this node's lease. If another node has taken the slot, raiseEpoch throws.
      // Otherwise the database lost a lease update, and raising the epoch catches up.
      if (version.epoch > Number(this.#lease.epoch)) await this.#lease.raiseEpoch()
      else if (await this.#tryTakeOver(version, found?.body ?? NO_STAGED_BATCH)) return
    }
  }

  /**
   * Writes a batch. Returns false if the head changed unexpectedly, in which case the batch may be committed or partly
   * applied.
   */
  async write(mark: string, parts: readonly EntryOp[]): Promise<boolean> {
    const { limits } = this.#driver
    if (splitIntoCalls(parts, limits).length <= 1) return this.#compareAndSet(mark, NO_STAGED_BATCH, parts)
    const staged = splitIntoChunks(encodeEntryOps(parts), limits.valueBytes).map(
      (value, at): EntryOp => ({ type: 'put', area: 'intent', key: toDecimalBytes(at), value }),
    )
    const intent = toDecimalBytes(staged.length)
    return (
      (await this.#apply(staged, NO_STAGED_BATCH)) &&
      (await this.#compareAndSet(mark, intent, [])) &&
      (await this.#apply(parts, intent)) &&
      this.#deleteStagedBatch(staged.map((_, at) => toDecimalBytes(at)))
    )
  }

  async #tryTakeOver(version: HeadVersion, intent: Uint8Array): Promise<boolean> {
    if (!(await this.#compareAndSet(version.mark, intent, [], version))) return false
    if (intent.length > 0) {
      const parts = await this.#readStagedBatch(intent)
      if (parts === undefined || !(await this.#apply(parts, intent))) return false
    }
    return this.#deleteStagedBatch(await listKeys(this.#driver, this.#name.id, 'intent'))
  }

  /**
   * Reads the staged operations. Returns undefined if the head has changed, because a new holder may have replaced the
   * chunks.
   */
  async #readStagedBatch(intent: Uint8Array): Promise<EntryOp[] | undefined> {
    const keys = Array.from({ length: Number(toLatin1(intent)) }, (_, at) => toDecimalBytes(at))
    const chunks = await readValues(this.#driver, this.#name.id, 'intent', keys)
    if ((await this.#driver.record(this.#name))?.version !== this.#version.text) return undefined
    const isComplete = chunks.length > 0 && chunks.every(chunk => chunk !== undefined)
    const parts = isComplete ? tryDecode(() => decodeEntryOps(Buffer.concat(chunks))) : undefined
    if (parts !== undefined) return parts
    throw new CarillonError(
      'STORE_CORRUPT',
      `Storage error at ${this.#driver.name}: the last write batch is unreadable. Restore the database from a backup.`,
    )
  }

  /**
   * Deletes the write-ahead chunks of a large batch. The first deletion also removes the head record's reference to
   * them.
   */
  #deleteStagedBatch(keys: readonly Uint8Array[]): Promise<boolean> {
    return this.#apply(
      keys.map(key => ({ type: 'del', area: 'intent', key })),
      NO_STAGED_BATCH,
    )
  }

  /**
   * Applies the operations in as many driver calls as needed. Each call stores `intent`, the reference to any
   * write-ahead chunks, in the head record.
   */
  async #apply(parts: readonly EntryOp[], intent: Uint8Array): Promise<boolean> {
    for (const call of splitIntoCalls(parts, this.#driver.limits))
      if (!(await this.#compareAndSet(this.mark, intent, call))) return false
    return true
  }

  async #compareAndSet(
    mark: string,
    body: Uint8Array,
    parts: readonly EntryOp[],
    before = this.#version,
  ): Promise<boolean> {
    const { epoch } = this.#lease
    // Never reuse a step number, even one that the server has lost.
    const step = Math.max(before.step, this.#version.step) + 1
    const text = `${epoch} ${step} ${mark}`
    if (!(await this.#driver.swap(this.#name, before.text, { version: text, body }, parts))) return false
    this.#version = { text, epoch: Number(epoch), step, mark }
    return true
  }
}

function parseVersion(text: string | undefined): HeadVersion {
  const [epoch = 0, step = 0, ...mark] = text?.split(' ') ?? []
  return { text, epoch: Number(epoch), step: Number(step), mark: mark.join(' ') }
}

function toDecimalBytes(number: number): Uint8Array {
  return fromLatin1(String(number))
}
