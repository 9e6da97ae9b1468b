/** A checker verifies one invariant of a mesh simulation, using only its recorded history and plan. */

import type { FailureKind } from '../../failures.ts'
import type { MeshHistory } from '../history.ts'
import type { MeshPlan } from '../planner.ts'

export interface MeshChecker {
  readonly name: string
  /** Calls `fail` for each violation in the history. `kind` defaults to `safety`. */
  check(history: MeshHistory, plan: MeshPlan, fail: (text: string, kind?: FailureKind) => void): void
}

export function formatSeconds(ms: number): string {
  return `${(ms / 1000).toFixed(3)} s`
}
