/** Crosses every operator action with every kind of task and state on one node. The long test uses a mesh. */

import { test } from 'vitest'
import { COMBINATIONS, checkIncident } from './operator-actions/incident.ts'

test.each(COMBINATIONS)('"%s" is safe for %s tasks', (action, state) => checkIncident(action, state, 1))
