/** A checker verifies one invariant of a mesh simulation, using only its recorded history and plan. */

import type { FailureKind } from '../../failures.ts'
import type { MeshHistory } from '../history.ts'
import type { MeshPlan } from '../planner.ts'

export interface MeshChecker {
  readonly name: string
  /** A failure is a safety violation unless `kind` says otherwise. */
  check(history: MeshHistory, plan: MeshPlan, fail: (text: string, kind?: FailureKind) => void): void
}

export function seconds(ms: number): string {
  return `${(ms / 1000).toFixed(3)} s`
}
