/** Stores a JSON value under one key, outside the journal. Changes during a write share the next write. */

import { isTransientStoreError } from '../../errors.ts'
import { toChecksummedJson } from '../../lib/checksum.ts'
import type { SharedStore } from './retrying-store.ts'

export interface ValueWriterParts {
  readonly store: () => Pick<SharedStore, 'write'>
  readonly failed: (error: unknown) => void
}

export class ValueWriter {
  /** Resolves after the sync, or with false if the write failed. */
  lastWrite = Promise.resolve(true)
  readonly #parts: ValueWriterParts
  readonly #key: Uint8Array
  readonly #currentValue: () => unknown
  #isWriteQueued = false
  #isStopped = false

  constructor(parts: ValueWriterParts, key: Uint8Array, currentValue: () => unknown) {
    this.#parts = parts
    this.#key = key
    this.#currentValue = currentValue
  }

  save(): void {
    if (this.#isWriteQueued) return
    this.#isWriteQueued = true
    this.lastWrite = this.lastWrite.then(() => this.#write())
  }

  stop(): void {
    this.#isStopped = true
  }

  async #write(): Promise<boolean> {
    this.#isWriteQueued = false
    if (this.#isStopped) return false
    try {
      const value = toChecksummedJson(this.#currentValue())
      await this.#parts.store().write([{ type: 'put', key: this.#key, value }], { sync: true })
      return true
    } catch (error) {
      if (!this.#isStopped && !isTransientStoreError(error)) this.#parts.failed(error)
      return false
    }
  }
}
