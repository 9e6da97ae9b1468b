/**
 * Limits how many FIFO sequences use a reader of stored tasks. An admitted sequence is checked repeatedly, until the
 * reader has passed its next task. The other sequences of its group wait here in arrival order, and are not checked.
 *
 * Invariants:
 * - The work of a turn does not grow with the number of sequences in a group.
 * - A group with waiting sequences has an admitted one, so no group waits for another.
 */

import type { FifoSequence } from './fifo-sequence.ts'

/** The groups share this many admissions. That fills several rounds of the cursors (lane-cursors.ts). */
const ADMITTED_MAX = 128

type GroupKey = string | number

interface Group {
  readonly key: GroupKey
  readonly waiting: Set<FifoSequence>
  /** Points at the first waiting sequence. A new iterator would skip all deleted entries again. */
  readonly next: Iterator<FifoSequence, undefined>
  admitted: number
}

export class SequenceWaits {
  readonly #groups = new Map<GroupKey, Group>()
  readonly #groupOf = new Map<FifoSequence, Group>()
  readonly #wake: (sequence: FifoSequence) => void
  /** The number of sequences that wait for admission. */
  waitingCount = 0

  /** `wake` receives each sequence that is admitted after a wait. */
  constructor(wake: (sequence: FifoSequence) => void) {
    this.#wake = wake
  }

  /** True if every group has more sequences than admissions. */
  get isCrowded(): boolean {
    return this.waitingCount > 0 && this.#groups.values().every(({ waiting }) => waiting.size > 0)
  }

  /** Returns false if the sequence must wait. Call `release` when it no longer needs the reader. */
  admit(sequence: FifoSequence, key: GroupKey): boolean {
    if (this.#groupOf.get(sequence)?.key !== key) {
      this.release(sequence)
      const group = this.#groups.get(key) ?? this.#addGroup(key)
      this.#groupOf.set(sequence, group)
      if (group.waiting.size === 0 && this.#hasRoom(group)) group.admitted++
      else {
        group.waiting.add(sequence)
        this.waitingCount++
      }
    }
    return !this.isWaiting(sequence)
  }

  /** Returns true if the sequence is admitted or waits for admission. */
  has(sequence: FifoSequence): boolean {
    return this.#groupOf.has(sequence)
  }

  isWaiting(sequence: FifoSequence): boolean {
    return this.#groupOf.get(sequence)?.waiting.has(sequence) === true
  }

  /** Returns true if the sequence waits in a group with at least the average number of waiting sequences. */
  isInLongWait(sequence: FifoSequence): boolean {
    const waiting = this.#groupOf.get(sequence)?.waiting
    return waiting?.has(sequence) === true && waiting.size * this.#groups.size >= this.waitingCount
  }

  release(sequence: FifoSequence): void {
    const group = this.#groupOf.get(sequence)
    if (group === undefined) return
    this.#groupOf.delete(sequence)
    if (group.waiting.delete(sequence)) this.waitingCount--
    else group.admitted--
    while (group.waiting.size > 0 && this.#hasRoom(group)) {
      const next = group.next.next().value as FifoSequence
      group.waiting.delete(next)
      this.waitingCount--
      group.admitted++
      this.#wake(next)
    }
    if (group.admitted === 0) this.#groups.delete(group.key)
  }

  #hasRoom({ admitted }: Group): boolean {
    return admitted < ADMITTED_MAX / this.#groups.size
  }

  #addGroup(key: GroupKey): Group {
    const waiting = new Set<FifoSequence>()
    const group = { key, waiting, next: waiting.values(), admitted: 0 }
    this.#groups.set(key, group)
    return group
  }
}
