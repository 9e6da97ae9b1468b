/** Crosses every operator action with every kind of task and state in a mesh. */

import { test } from 'vitest'
import { isShortRun } from '../support/matrix.ts'
import { COMBINATIONS, checkIncident, ONE_STATE_PER_ACTION } from './operator-actions/incident.ts'

test.each(isShortRun ? ONE_STATE_PER_ACTION : COMBINATIONS)('"%s" is safe for %s tasks', (action, state) =>
  checkIncident(action, state, 3),
)
