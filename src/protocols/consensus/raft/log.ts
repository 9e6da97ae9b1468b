/** The in-memory Raft log. */

import { InvariantError } from '../../../errors.ts'
import type { Entry, LogBase, Voters } from './messages.ts'

/** Holds the entries after the base, which is the last entry that was compacted into a snapshot. */
export class RaftLog {
  #base: LogBase
  #entries: Entry[]
  #lastVoterChangeIndex: number

  constructor(base: LogBase, entries: readonly Entry[] = []) {
    this.#base = base
    this.#entries = [...entries]
    this.#lastVoterChangeIndex = this.#findLastVoterChange()
  }

  get base(): LogBase {
    return this.#base
  }

  get entries(): readonly Entry[] {
    return this.#entries
  }

  /** Index of the last entry. */
  get last(): number {
    return this.#base.index + this.#entries.length
  }

  get lastTerm(): number {
    return this.#entries.at(-1)?.term ?? this.#base.term
  }

  /** Returns the term of the entry at `index`, or undefined if the entry was compacted or does not exist. */
  termAt(index: number): number | undefined {
    if (index === this.#base.index) return this.#base.term
    return this.#entries[index - this.#base.index - 1]?.term
  }

  /** At most `max` entries from the index on. */
  from(index: number, max = Number.POSITIVE_INFINITY): readonly Entry[] {
    const at = index - this.#base.index - 1
    if (at < 0)
      throw new InvariantError(
        `Raft entry ${index} was read, but the log is compacted up to entry ${this.#base.index}`,
      )
    return this.#entries.slice(at, at + max)
  }

  push(entry: Entry): number {
    this.#entries.push(entry)
    if (entry.kind === 'voters') this.#lastVoterChangeIndex = this.last
    return this.last
  }

  /** Removes the entry at `index` and all later entries. */
  truncateFrom(index: number): void {
    if (index <= this.#base.index)
      throw new InvariantError(
        `the Raft log was truncated from entry ${index}, but its snapshot includes entry ${this.#base.index}`,
      )
    this.#entries.length = index - this.#base.index - 1
    if (index <= this.#lastVoterChangeIndex) this.#lastVoterChangeIndex = this.#findLastVoterChange()
  }

  /** Discards the entries up to `index`, which becomes the new base. */
  compactTo(index: number): void {
    if (index <= this.#base.index) return
    const term = this.termAt(index)
    if (term === undefined)
      throw new InvariantError(
        `the Raft log was compacted up to entry ${index}, but its last entry is ${this.last}`,
      )
    const voters = this.votersAt(index)
    this.#entries = this.#entries.slice(index - this.#base.index)
    this.#base = { index, term, voters }
    this.#lastVoterChangeIndex = Math.max(this.#lastVoterChangeIndex, index)
  }

  /** Resets the log to a snapshot. Later entries are retained if the log matches the snapshot's last entry. */
  restore(base: LogBase): void {
    const isKnown = base.index >= this.#base.index && this.termAt(base.index) === base.term
    this.#entries = isKnown ? this.#entries.slice(base.index - this.#base.index) : []
    this.#base = base
    this.#lastVoterChangeIndex = this.#findLastVoterChange()
  }

  /** Returns the configuration at `index`. A change takes effect when it is appended, not when it is committed. */
  votersAt(index: number): Voters {
    for (let i = Math.min(index, this.#lastVoterChangeIndex) - this.#base.index - 1; i >= 0; i--) {
      const entry = this.#entries[i] as Entry
      if (entry.kind === 'voters') return entry.to
    }
    return this.#base.voters
  }

  get voters(): Voters {
    return this.votersAt(this.last)
  }

  /** Index of the last voter change, or the base index if no later entry changes the voters. */
  get changedAt(): number {
    return this.#lastVoterChangeIndex
  }

  #findLastVoterChange(): number {
    const at = this.#entries.findLastIndex(({ kind }) => kind === 'voters')
    return this.#base.index + at + 1
  }

  /** Returns the last index up to `index` whose term is at most `term`. The two logs cannot match beyond it. */
  lastPossibleMatch(index: number, term: number): number {
    let at = Math.min(index, this.last)
    while (at > this.#base.index && (this.termAt(at) as number) > term) at--
    return at
  }
}
