/** A mesh undoes a step that completes after a timeout. */

import { describe } from 'vitest'
import { testTimedOutSteps } from './timed-out-steps.ts'

describe.each(['at-least-once', 'exactly-once'])('with the %s guarantee', guarantee =>
  testTimedOutSteps(3, guarantee),
)
