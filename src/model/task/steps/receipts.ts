/**
 * Receipts link a wait to the message that it consumed. Both entries store the receipt, a hash of the message's key, in their
 * otherwise unused field `ms`. Entries of earlier releases have no receipt.
 *
 * Attempts on two sides of a partition may pair waits and messages differently, and the merge keeps one result per wait. Two rules then
 * restore one consumption per message. Both are derived from the merged entries, so all replicas agree without another write.
 *
 * - A consumed message whose receipt no wait holds is pending again.
 * - Of several waits with the same receipt the first one counts. The others wait again.
 *
 * Both sides may also restart the run, and the merge keeps one restart's payload. Each restart therefore lists the receipts that led to its
 * payload. A message that is missing from the surviving list is pending again, if its body was small enough to be retained.
 */

import { hash64 } from '../../../lib/hash.ts'
import type { StepEntry } from './entries.ts'

/** Hashes a message's key into its receipt, which is a positive integer of about 48 bits. */
export function receiptOf({ key }: StepEntry): number {
  const { hi, lo } = hash64(key)
  return (hi & 0xffff) * 2 ** 32 + lo + 1
}

/** The largest body that a consumed message retains across restarts. A run remembers about 256 such messages. */
export const RETAINED_MESSAGE_BYTES_MAX = 512
/** While a member is unreachable, larger bodies are retained too, up to this total. */
export const PARTITION_MESSAGES_BYTES_MAX = 256 * 1024

/**
 * Returns the key of the metadata entry that lists the messages consumed before a workflow restart. The argument is the
 * first entry after that restart.
 */
export function consumedMessagesNoteKey({ body }: StepEntry): string {
  const { hi, lo } = hash64(body)
  return `/consumed ${hi}.${lo}`
}

export function hasReceipt({ kind, state, ms }: StepEntry): boolean {
  return ms > 0 && state === 'done' && (kind === 'wait' || kind === 'message')
}

/**
 * An index of a run's completed `waitFor` calls by receipt, which is a hash that identifies the message that each call
 * consumed.
 */
export class Receipts {
  readonly #waitsByReceipt = new Map<number, readonly StepEntry[]>()

  add(wait: StepEntry): void {
    this.#waitsByReceipt.set(wait.ms, [...this.#waitsWithSameReceipt(wait), wait])
  }

  remove(wait: StepEntry): void {
    this.#waitsByReceipt.set(
      wait.ms,
      this.#waitsWithSameReceipt(wait).filter(({ key }) => key !== wait.key),
    )
  }

  isConsumed(message: StepEntry): boolean {
    return this.#waitsWithSameReceipt(message).length > 0
  }

  /** Returns true if an earlier wait has consumed the same message. */
  isDuplicate(wait: StepEntry): boolean {
    return this.#waitsWithSameReceipt(wait).some(
      ({ order, key }) => order < wait.order || (order === wait.order && key < wait.key),
    )
  }

  #waitsWithSameReceipt({ ms }: StepEntry): readonly StepEntry[] {
    return this.#waitsByReceipt.get(ms) ?? []
  }
}
