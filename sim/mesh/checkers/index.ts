/** All checkers of the mesh simulation. Those with the most informative failures come first. */

import { backfill, freeze, skip, when } from '../timing/timing-checkers.ts'
import { AUDIT_CHECKERS } from './audit.ts'
import { boots } from './boots.ts'
import { singleBootstrap } from './bootstrap.ts'
import { cancel } from './cancel.ts'
import type { MeshChecker } from './checker.ts'
import { convergence } from './convergence.ts'
import { duplicates } from './duplicates.ts'
import { durability } from './durability.ts'
import { falseAlarm } from './false-alarm.ts'
import { flow } from './flow.ts'
import { keys } from './keys.ts'
import { noLeakedTimers } from './leaked-timers.ts'
import { limits } from './limits.ts'
import { oneView } from './one-view.ts'
import { recurrence } from './recurrence.ts'
import { requests } from './requests.ts'
import { pastRuns } from './run-history.ts'
import { sagas } from './sagas.ts'
import { steps } from './steps.ts'
import { strict } from './strict.ts'
import { timeliness } from './timeliness.ts'
import { viewIds } from './view-ids.ts'

/** The checkers of user-visible task behaviour. */
export const TASK_CHECKERS: readonly MeshChecker[] = [
  strict,
  keys,
  durability,
  cancel,
  duplicates,
  requests,
  timeliness,
  recurrence,
  convergence,
  pastRuns,
  steps,
  sagas,
  ...AUDIT_CHECKERS,
  flow,
  freeze,
  skip,
  backfill,
  when,
  limits,
]

/**
 * Returns all checkers. Declaring a member unreachable counts as a false alarm if the member has been healthy for
 * `windowMs`.
 */
export function meshCheckers(windowMs: number): MeshChecker[] {
  const ofMembership = [singleBootstrap, boots, viewIds, falseAlarm(windowMs), oneView, noLeakedTimers]
  return [...ofMembership, ...TASK_CHECKERS]
}
