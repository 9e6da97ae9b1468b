/**
 * A key hash links a wait to the message that it consumed. Both entries store the hash of the message's key in their
 * otherwise unused field `ms`. Entries of earlier releases have no key hash.
 *
 * Attempts on two sides of a partition may pair waits and messages differently, and the merge keeps one result per wait. Two rules then
 * restore one consumption per message. Both are derived from the merged entries, so all replicas agree without another write.
 *
 * - A consumed message whose key hash no wait holds is pending again.
 * - Of several waits with the same key hash the first one counts. The others wait again.
 *
 * Both sides may also restart the run, and the merge keeps one restart's payload. Each restart therefore lists the key hashes that led to its
 * payload. A message that is missing from the surviving list is pending again, if its body was small enough to be retained.
 */

import { hash64 } from '../../../lib/hash.ts'
import type { StepEntry } from './entries.ts'

/** Hashes a message's key into a positive integer of about 48 bits. */
export function keyHashOf({ key }: StepEntry): number {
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

export function hasKeyHash({ kind, state, ms }: StepEntry): boolean {
  return ms > 0 && state === 'done' && (kind === 'wait' || kind === 'message')
}

/**
 * An index of a run's completed `waitFor` calls by the key hash of the message that each call
 * consumed.
 */
export class ConsumedMessages {
  readonly #waitsByKeyHash = new Map<number, readonly StepEntry[]>()

  add(wait: StepEntry): void {
    this.#waitsByKeyHash.set(wait.ms, [...this.#waitsWithSameKeyHash(wait), wait])
  }

  remove(wait: StepEntry): void {
    this.#waitsByKeyHash.set(
      wait.ms,
      this.#waitsWithSameKeyHash(wait).filter(({ key }) => key !== wait.key),
    )
  }

  isConsumed(message: StepEntry): boolean {
    return this.#waitsWithSameKeyHash(message).length > 0
  }

  /** Returns true if an earlier wait has consumed the same message. */
  isDuplicate(wait: StepEntry): boolean {
    return this.#waitsWithSameKeyHash(wait).some(
      ({ order, key }) => order < wait.order || (order === wait.order && key < wait.key),
    )
  }

  #waitsWithSameKeyHash({ ms }: StepEntry): readonly StepEntry[] {
    return this.#waitsByKeyHash.get(ms) ?? []
  }
}
