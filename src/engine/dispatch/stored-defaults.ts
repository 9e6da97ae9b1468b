/**
 * Stores the handler defaults that workers have declared. Startup wakes workflows and retries lost attempts before any
 * worker has connected, so it needs the defaults from before the restart.
 */

import { isTransientStoreError } from '../../errors.ts'
import { toChecksummedJson, tryParseChecksummedJson } from '../../lib/checksum.ts'
import { type HandlerDefaults, isHandlerDefaults } from '../../model/task/handler-defaults.ts'
import { processLabelIn } from '../../model/task/policy-text.ts'
import { HANDLER_DEFAULTS_KEY } from '../store/keys.ts'
import type { SharedStore } from '../store/retrying-store.ts'

/** Beyond this number of queues, the defaults that changed longest ago are forgotten. */
export const STORED_DEFAULTS_MAX = 1000

export class StoredDefaults {
  readonly #store: () => Pick<SharedStore, 'write'>
  readonly #failed: (error: unknown) => void
  #byQueue = new Map<string, HandlerDefaults>()
  #lastWrite = Promise.resolve()
  #isWriteQueued = false
  #isStopped = false

  constructor(store: () => Pick<SharedStore, 'write'>, failed: (error: unknown) => void) {
    this.#store = store
    this.#failed = failed
  }

  /** Returns the stored defaults by queue. A corrupt value is ignored, because the workers will declare theirs again. */
  start(bytes: Uint8Array | undefined): ReadonlyMap<string, HandlerDefaults> {
    const stored = tryParseChecksummedJson(bytes)
    if (Array.isArray(stored))
      this.#byQueue = new Map(
        stored.filter(each => typeof each?.[0] === 'string' && isHandlerDefaults(each[1])),
      )
    return this.#byQueue
  }

  stop(): void {
    this.#isStopped = true
  }

  set(queue: string, defaults: HandlerDefaults | undefined): void {
    // The queue of one process does not outlive that process.
    if (processLabelIn(queue) !== undefined) return
    this.#byQueue.delete(queue)
    if (defaults !== undefined) this.#byQueue.set(queue, defaults)
    if (this.#byQueue.size > STORED_DEFAULTS_MAX)
      this.#byQueue.delete(this.#byQueue.keys().next().value as string)
    if (this.#isWriteQueued) return
    this.#isWriteQueued = true
    this.#lastWrite = this.#lastWrite.then(() => this.#write())
  }

  async #write(): Promise<void> {
    this.#isWriteQueued = false
    if (this.#isStopped) return
    try {
      const value = toChecksummedJson([...this.#byQueue])
      await this.#store().write([{ type: 'put', key: HANDLER_DEFAULTS_KEY, value }], { sync: true })
    } catch (error) {
      if (!this.#isStopped && !isTransientStoreError(error)) this.#failed(error)
    }
  }
}
