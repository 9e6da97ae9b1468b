/** Another node changes a run while it waits at the crash recovery gate. */

import { expect, test } from 'vitest'
import { VirtualClock } from '../../../../sim/virtual-clock.ts'
import { Events } from '../../../../src/engine/events/events.ts'
import { Recovery, type RecoveryParts } from '../../../../src/engine/runs/crashes/crash-recovery.ts'
import { type LiveRecord, LiveRun } from '../../../../src/engine/runs/live-run.ts'
import { definitionOf, recordOf } from '../../../support/tasks.ts'

// Both sides of a partition created the task. One side failed an attempt, while the other holds the run at the gate
// after a crash. The merge makes the run `retrying`, so the gate rejects it.
test('the task of a rejected run is rescheduled after the gate has finished', async () => {
  const clock = new VirtualClock()
  const told: string[] = []
  const recovery = new Recovery({
    clock,
    events: new Events(),
    lifecycle: { adopt: ({ id }: LiveRecord) => told.push(`${id} is taken up`) },
    ownership: () => ({ acts: () => true }),
    now: () => clock.now(),
    requestTurnEnd: () => undefined,
  } as unknown as RecoveryParts)
  const record = recordOf(definitionOf(), 1000) as unknown as LiveRecord
  const run = Object.assign(new LiveRun(record, 1000, false), { precaution: 'written', state: 'retrying' })
  recovery.enter(run, go => {
    told.push(`go: ${go}`)
    recovery.onRejected(run)
    told.push('the gate is done')
  })
  await clock.advanceBy(10)
  expect(told).toEqual(['go: false', 'the gate is done', `${record.id} is taken up`])
  recovery.onRejected(run)
  record.gone = true
  await clock.advanceBy(10)
  expect(told).toHaveLength(3)
})
