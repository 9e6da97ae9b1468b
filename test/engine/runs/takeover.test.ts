/** Tests what happens to active runs when a record is copied or its range changes owner. */

import { expect, test } from 'vitest'
import { type LiveRecord, LiveRun } from '../../../src/engine/runs/live-run.ts'
import type { Ownership } from '../../../src/engine/runs/ownership.ts'
import { Takeover, type TakeoverParts } from '../../../src/engine/runs/takeover.ts'
import { definitionOf, recordOf } from '../../support/tasks.ts'

test('a run that a merge removes is withdrawn, reported and not restarted', () => {
  const record = recordOf(definitionOf(), 1000) as unknown as LiveRecord
  const [here, elsewhere] = [2000, 3000].map(instant => {
    const run = new LiveRun(record, instant, true)
    return Object.assign(run, { state: 'running', attempt: 1, actor: 1, n: 1 })
  }) as [LiveRun, LiveRun]
  const told: unknown[] = []
  let mayRun = true
  const ownership: Partial<Ownership> = { owns: () => true, mayRunElsewhere: () => mayRun }
  const takeover = new Takeover({
    store: { recordIn: () => record },
    lifecycle: {
      withdrawRun: (run: LiveRun, reason: string) => told.push([reason, run.instant]),
      attempts: { heldOutcomes: new Set(), lostWithNode: () => told.push('lost') },
      majority: { stops: () => false },
      steps: { barrier: { blocks: () => false }, late: { merged: () => undefined } },
    },
    ownership: () => ownership,
    reconciler: { isEmpty: true },
    handover: () => undefined,
    forgotten: (of: LiveRecord, run: LiveRun) => told.push(['forgotten', of.id, run.instant]),
    endedElsewhere: () => told.push('ended'),
    requestTurnEnd: () => undefined,
  } as unknown as TakeoverParts)
  expect(takeover.mayRunElsewhere(elsewhere)).toBe(true)
  takeover.applied({ record, ended: [], forgotten: [here, elsewhere] })
  expect(told).toEqual([
    ['elsewhere', 2000],
    ['forgotten', record.id, 2000],
    ['elsewhere', 3000],
    ['forgotten', record.id, 3000],
  ])
  // The owner would normally restart the runs of a node that is gone.
  mayRun = false
  takeover.restartLost()
  expect([told.length, takeover.watched, here.state]).toEqual([4, 0, 'unknown'])
})

// Node A is replaced during a run, and owner B starts the next attempt without journaling it yet. A copy of the record
// would attribute that attempt to A's dead incarnation. A's new store could then start the run again while B still
// executes it.
test('trace 73: local attempts are journaled before their record is copied', () => {
  const record = recordOf(definitionOf(), 1000) as unknown as LiveRecord
  const begun = (instant: number, place: LiveRun['place']): LiveRun =>
    Object.assign(new LiveRun(record, instant, true), { state: 'running', attempt: 2, actor: 1, n: 1, place })
  const [here, elsewhere, held] = [begun(2000, 'sent'), begun(3000, 'idle'), begun(4000, 'idle')]
  record.runs.push(here, elsewhere, held)
  const written: LiveRun[] = []
  let owns = true
  const takeover = new Takeover({
    store: { recordIn: () => record },
    lifecycle: {
      attempts: { heldOutcomes: new Set([held]) },
      writer: { writeRunning: (runs: readonly LiveRun[]) => written.push(...runs) },
    },
    ownership: () => ({ owns: () => owns }),
  } as unknown as TakeoverParts)
  takeover.beforeCopy(record.range, record.id)
  expect(written).toEqual([here, held])
  // A former owner has already journaled its attempts when it released the range.
  owns = false
  takeover.beforeCopy(record.range, record.id)
  expect(written).toEqual([here, held])
})

test('a claimed but unstarted run is requeued when its range is released', () => {
  const record = recordOf(definitionOf(), 1000) as unknown as LiveRecord
  // The second was claimed by another node while it waited here.
  for (const actor of [1, 2]) {
    const run = new LiveRun(record, 2000, true)
    record.runs.push(Object.assign(run, { state: 'running', attempt: 1, actor, n: 1, place: 'claiming' }))
  }
  const written: unknown[] = []
  const takeover = new Takeover({
    store: { rangeRecords: () => [record], actorOf: () => 1 },
    dispatcher: { withdraw: (each: LiveRun) => Object.assign(each, { place: 'idle' }) },
    lifecycle: {
      context: { host: { recovery: { storeSuspicions: () => undefined } } },
      attempts: { heldOutcomes: new Set() },
      writer: {
        writeRunning: () => undefined,
        writeRun: ({ state, attempt, returned }: LiveRun) => written.push([state, attempt, returned]),
      },
    },
  } as unknown as TakeoverParts)
  takeover.release(record.range)
  // Otherwise the next owner would count the attempt as lost and could fail the run as poison.
  expect(written).toEqual([['queued', 0, 1]])
})
