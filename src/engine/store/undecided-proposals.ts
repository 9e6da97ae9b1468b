/**
 * The proposals that this process had submitted to Raft when their tenure ended. Any later holder of the epoch may publish them, and
 * several holders may do so concurrently.
 *
 * Invariant: only the process that proposed the end of a strict run emits its event, and only once. Tested by
 * test/engine/mesh/strict-events.test.ts.
 */

import type { Run } from '../../model/task/record.ts'

/** The changes `from <= n < below` of one actor. */
interface Undecided {
  readonly actor: number
  readonly from: number
  readonly below: number
  /** The ends whose events were emitted. A range copy can deliver an end again. */
  readonly emitted: Set<string>
}

/** Each range remembers this many tenures. The next tenure decides the proposals of all earlier ones. */
const TENURES_MAX = 4

export class UndecidedProposals {
  readonly #byRange = new Map<number, Undecided[]>()

  add(range: number, actor: number, from: number, below: number): void {
    const earlier = this.#byRange.get(range) ?? []
    this.#byRange.set(
      range,
      [...earlier, { actor, from, below, emitted: new Set<string>() }].slice(-TENURES_MAX),
    )
  }

  /** Returns true once for a run whose end belongs to one of these proposals. */
  takeEnd(range: number, { actor, n, instant }: Run): boolean {
    const found = this.#byRange
      .get(range)
      ?.find(each => each.actor === actor && each.from <= n && n < each.below)
    if (found === undefined) return false
    const key = `${n} ${instant}`
    if (found.emitted.has(key)) return false
    found.emitted.add(key)
    return true
  }
}
