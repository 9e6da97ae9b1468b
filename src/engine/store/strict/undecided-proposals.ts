/**
 * Tracks the changes that this process had submitted to Raft when it lost a range, so that their outcome is unknown.
 * Any later owner may apply them, and several owners may do so concurrently.
 *
 * Invariant: only the process that proposed the end of a strict run emits its event, and only once. Tested by
 * test/engine/mesh/strict/strict-events.test.ts.
 */

import type { Run } from '../../../model/task/record.ts'

/** The changes `from <= n < below` of one actor. */
interface UndecidedChanges {
  readonly actor: number
  readonly from: number
  readonly below: number
  /**
   * The finished runs whose events were already emitted. This prevents a duplicate event if a range copy delivers the
   * same outcome again.
   */
  readonly emitted: Set<string>
}

/**
 * The number of past ownership periods remembered per range. A few are enough, because each new owner resolves all
 * earlier proposals.
 */
const OWNERSHIP_PERIODS_MAX = 4

export class UndecidedProposals {
  readonly #byRange = new Map<number, UndecidedChanges[]>()

  add(range: number, actor: number, from: number, below: number): void {
    const earlier = this.#byRange.get(range) ?? []
    this.#byRange.set(
      range,
      [...earlier, { actor, from, below, emitted: new Set<string>() }].slice(-OWNERSHIP_PERIODS_MAX),
    )
  }

  /**
   * Returns true if this process proposed the run's outcome and must now emit its event. Later calls for the same
   * outcome return false.
   */
  claimRunEndEvent(range: number, { actor, n, instant }: Run): boolean {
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
