/**
 * Admits FIFO sequences to the lane cursors after a restart or a takeover. An admitted sequence is checked in every turn,
 * until its cursor has read its next task. The other sequences wait here in arrival order, and cost nothing per turn.
 *
 * Invariants:
 * - The work of a turn does not grow with the number of sequences that need a read.
 * - A level (a queue name and a priority) with waiting sequences has an admitted one. No level waits for another, and
 *   the admitted sequence keeps the level's priority floor in place.
 */

import type { FifoSequence } from './fifo-sequence.ts'

/** The levels share this many admissions. That fills several rounds of the cursors (lane-cursors.ts). */
const ADMITTED_MAX = 128

interface Level {
  readonly key: string
  readonly waiting: Set<FifoSequence>
  /** Points at the first waiting sequence. A new iterator would skip all deleted entries again. */
  readonly next: Iterator<FifoSequence, undefined>
  admitted: number
}

export class SequenceReads {
  readonly #levels = new Map<string, Level>()
  readonly #levelOf = new Map<FifoSequence, Level>()
  readonly #wake: (sequence: FifoSequence) => void
  /** The number of sequences that wait for admission. */
  waitingCount = 0

  /** `wake` receives each sequence whose wait has ended. */
  constructor(wake: (sequence: FifoSequence) => void) {
    this.#wake = wake
  }

  /** Returns false if the sequence must wait. Call `release` when it no longer needs a read. */
  admit(sequence: FifoSequence): boolean {
    const key = `${sequence.level?.priority} ${sequence.level?.queue}`
    if (this.#levelOf.get(sequence)?.key !== key) {
      this.release(sequence)
      const level = this.#levels.get(key) ?? this.#addLevel(key)
      this.#levelOf.set(sequence, level)
      if (level.waiting.size === 0 && this.#hasRoom(level)) level.admitted++
      else {
        level.waiting.add(sequence)
        this.waitingCount++
      }
    }
    return !this.isWaiting(sequence)
  }

  isWaiting(sequence: FifoSequence): boolean {
    return this.#levelOf.get(sequence)?.waiting.has(sequence) === true
  }

  release(sequence: FifoSequence): void {
    const level = this.#levelOf.get(sequence)
    if (level === undefined) return
    this.#levelOf.delete(sequence)
    if (level.waiting.delete(sequence)) this.waitingCount--
    else level.admitted--
    while (level.waiting.size > 0 && this.#hasRoom(level)) {
      const next = level.next.next().value as FifoSequence
      level.waiting.delete(next)
      this.waitingCount--
      level.admitted++
      this.#wake(next)
    }
    if (level.admitted === 0) this.#levels.delete(level.key)
  }

  #hasRoom({ admitted }: Level): boolean {
    return admitted < ADMITTED_MAX / this.#levels.size
  }

  #addLevel(key: string): Level {
    const waiting = new Set<FifoSequence>()
    const level = { key, waiting, next: waiting.values(), admitted: 0 }
    this.#levels.set(key, level)
    return level
  }
}
