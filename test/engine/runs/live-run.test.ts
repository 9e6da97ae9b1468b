import { expect, test } from 'vitest'
import { continueRunning, LiveRun } from '../../../src/engine/runs/live-run.ts'
import { TaskRecord } from '../../../src/model/task/record.ts'
import { returnUnstarted } from '../../../src/model/task/transitions.ts'
import { definition } from '../store/fixture.ts'

test('the attempt count does not become negative when two nodes return the same attempt', () => {
  const run = new LiveRun(new TaskRecord<LiveRun>('task', 0, 1, true, definition('task')), 0, false)
  // The merged state of the other node, whose worker has returned the attempt.
  Object.assign(run, { state: 'queued', attempt: 0, returned: 1 })
  continueRunning(run)
  returnUnstarted(run, true)
  expect([run.attempt, run.startCount]).toEqual([0, 2])
})
