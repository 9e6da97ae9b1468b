/** Proves with injected bugs that each check of the repair simulation can fail. CI runs the mix without them. */

import { expect, test } from 'vitest'
import {
  IGNORES_QUEUE_PAUSES,
  NEVER_RESUMES,
  OMITS_CANCELLATIONS,
  REORDERS_FIFO_TASKS,
  REPEATS_CHANGES,
} from '../../sim/mutants/repair-mutants.ts'
import { runRepairs } from '../../sim/repairs/world.ts'

test.each([
  ['a repeated change is detected', REPEATS_CHANGES, 'retry', 3, /^changed-once: .* was retried 2 times/],
  [
    'an omitted change is detected',
    OMITS_CANCELLATIONS,
    'cancel',
    4,
    /^changed-once: 24 tasks of the tenant cancel remain/,
  ],
  ['a wrong order is detected', REORDERS_FIFO_TASKS, 'pauseAndResume', 4, /^order: /],
  [
    'an endless operation is detected',
    NEVER_RESUMES,
    'retry',
    3,
    /^operations: the bulk retry took more than/,
  ],
  ['a run in a paused queue is detected', IGNORES_QUEUE_PAUSES, 'pauseQueue', 4, /^paused-queue: /],
] as const)('%s', async (_, mutant, incident, seed, report) => {
  expect((await runRepairs({ seed }, [incident])).faults).toEqual([])
  expect((await runRepairs({ seed, mutant }, [incident])).faults).toContainEqual(
    expect.stringMatching(report),
  )
})
