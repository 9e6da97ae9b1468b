/**
 * Stores the handler defaults that workers have declared. Startup wakes workflows and retries lost attempts before any
 * worker has connected, so it needs the defaults from before the restart.
 */

import { tryParseChecksummedJson } from '../../lib/checksum.ts'
import { type HandlerDefaults, isHandlerDefaults } from '../../model/task/policy/handler-defaults.ts'
import { processLabelIn } from '../../model/task/policy/policy-text.ts'
import { HANDLER_DEFAULTS_KEY } from '../store/keys.ts'
import type { SharedStore } from '../store/retrying-store.ts'
import { ValueWriter } from '../store/value-writer.ts'

/** Beyond this number of queues, the defaults that changed longest ago are forgotten. */
export const STORED_DEFAULTS_MAX = 1000

export class StoredDefaults {
  readonly #writer: ValueWriter
  #byQueue = new Map<string, HandlerDefaults>()

  constructor(store: () => Pick<SharedStore, 'write'>, failed: (error: unknown) => void) {
    this.#writer = new ValueWriter({ store, failed }, HANDLER_DEFAULTS_KEY, () => [...this.#byQueue])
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
    this.#writer.stop()
  }

  set(queue: string, defaults: HandlerDefaults | undefined): void {
    // The queue of one process does not outlive that process.
    if (processLabelIn(queue) !== undefined) return
    this.#byQueue.delete(queue)
    if (defaults !== undefined) this.#byQueue.set(queue, defaults)
    if (this.#byQueue.size > STORED_DEFAULTS_MAX)
      this.#byQueue.delete(this.#byQueue.keys().next().value as string)
    this.#writer.save()
  }
}
