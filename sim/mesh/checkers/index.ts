/** All checkers of the mesh simulation. Those with the most informative failures come first. */

import { periodChecker } from '../timing/periods.ts'
import { backfill, dependencyChecker, freezeChecker, skipChecker } from '../timing/timing-checkers.ts'
import { AUDIT_CHECKERS } from './audit.ts'
import { bootCounterChecker } from './boots.ts'
import { singleBootstrapChecker } from './bootstrap.ts'
import { cancelChecker } from './cancel.ts'
import type { MeshChecker } from './checker.ts'
import { commitsChecker } from './commits.ts'
import { convergenceChecker } from './convergence.ts'
import { countsChecker } from './counts.ts'
import { coalescingChecker, deadlineChecker, existenceChecker, finalStateChecker } from './decisions.ts'
import { duplicatesChecker } from './duplicates.ts'
import { durabilityChecker } from './durability.ts'
import { falseAlarmChecker } from './false-alarm.ts'
import { flowControlChecker } from './flow.ts'
import { dedupKeysChecker } from './keys.ts'
import { noLeakedTimers } from './leaked-timers.ts'
import { resourceLeakChecker } from './limits.ts'
import { minorityChecker, progressChecker } from './majority.ts'
import { viewAgreementChecker } from './one-view.ts'
import { recurrenceChecker } from './recurrence.ts'
import { requestsChecker } from './requests.ts'
import { rollbackChecker } from './rollbacks.ts'
import { runHistoryChecker } from './run-history.ts'
import { sagasChecker } from './sagas.ts'
import { steps } from './steps.ts'
import { strictChecker } from './strict.ts'
import { timelinessChecker } from './timeliness.ts'
import { viewIdsChecker } from './view-ids.ts'

/** Only `minority` also checks workloads other than the decision workload. */
export const DECISION_CHECKERS: readonly MeshChecker[] = [
  finalStateChecker,
  existenceChecker,
  rollbackChecker,
  coalescingChecker,
  minorityChecker,
  progressChecker,
  deadlineChecker,
]

/** The checkers of user-visible task behaviour. */
export const TASK_CHECKERS: readonly MeshChecker[] = [
  strictChecker,
  dedupKeysChecker,
  durabilityChecker,
  cancelChecker,
  duplicatesChecker,
  requestsChecker,
  timelinessChecker,
  recurrenceChecker,
  convergenceChecker,
  runHistoryChecker,
  steps,
  sagasChecker,
  ...AUDIT_CHECKERS,
  ...DECISION_CHECKERS,
  flowControlChecker,
  freezeChecker,
  skipChecker,
  backfill,
  dependencyChecker,
  periodChecker,
  commitsChecker,
  countsChecker,
  resourceLeakChecker,
]

/**
 * Returns all checkers. Declaring a member unreachable counts as a false alarm if the member has been healthy for
 * `windowMs`.
 */
export function meshCheckers(windowMs: number): MeshChecker[] {
  const ofMembership = [
    singleBootstrapChecker,
    bootCounterChecker,
    viewIdsChecker,
    falseAlarmChecker(windowMs),
    viewAgreementChecker,
    noLeakedTimers,
  ]
  return [...ofMembership, ...TASK_CHECKERS]
}
