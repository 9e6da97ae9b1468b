/** All checkers of the standalone simulation. Those with the most informative failures come first. */

import { cancelChecker } from './cancel.ts'
import type { Checker } from './checker.ts'
import { completionChecker } from './completion.ts'
import { corruptionChecker } from './corrupt.ts'
import { duplicatesChecker } from './duplicates.ts'
import { dedupKeysChecker } from './keys.ts'
import { finalStateChecker } from './limits.ts'
import { pendingRetriesChecker } from './pending-retries.ts'
import { recurrenceChecker } from './recurrence.ts'
import { strictChecker } from './strict.ts'
import { timelinessChecker } from './timeliness.ts'

export const CHECKERS: readonly Checker[] = [
  completionChecker,
  strictChecker,
  corruptionChecker,
  cancelChecker,
  duplicatesChecker,
  recurrenceChecker,
  pendingRetriesChecker,
  dedupKeysChecker,
  timelinessChecker,
  finalStateChecker,
]
