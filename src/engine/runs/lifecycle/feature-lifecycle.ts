/** The lifecycle as features see it. They cannot import the class, because the class creates them. */

import type { RunDispatcher } from '../../dispatch/dispatcher.ts'
import type { LiveRecord, LiveRun } from '../live-run.ts'
import type { ActionRecorder } from '../repair/action-recorder.ts'
import type { Occurrences } from '../schedules/occurrences.ts'
import type { TaskCalendarRules } from '../schedules/schedule-exceptions.ts'
import type { MajorityGate } from '../start-rules/majority-gate.ts'
import type { Attempts } from './attempts.ts'
import type { Cancellation } from './cancellation.ts'
import type { LifecycleCore } from './core.ts'
import type { Expiry } from './expiry.ts'
import type { MissedRuns } from './missed-runs.ts'

export interface FeatureLifecycle extends LifecycleCore {
  readonly dispatcher: RunDispatcher<LiveRun>
  readonly occurrences: Occurrences
  readonly exceptions: TaskCalendarRules
  readonly attempts: Attempts
  readonly cancellation: Cancellation
  readonly missedRuns: MissedRuns
  readonly expiry: Expiry
  readonly actions: ActionRecorder
  readonly majority: MajorityGate
  readonly corrector: { check(record: LiveRecord): void }
}
