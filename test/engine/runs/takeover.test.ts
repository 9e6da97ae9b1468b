/** What a copy of a record says of its runs, and what comes of those that it no longer has. */

import { expect, test } from 'vitest'
import { type LiveRecord, LiveRun } from '../../../src/engine/runs/live-run.ts'
import type { Ownership } from '../../../src/engine/runs/ownership.ts'
import { Takeover, type TakeoverParts } from '../../../src/engine/runs/takeover.ts'
import { definitionOf, recordOf } from '../../support/tasks.ts'

test('a run that its record has forgotten is taken back, told of, and nothing more is written of it', () => {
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
      attempts: { lostWithNode: () => told.push('lost') },
    },
    ownership: () => ownership,
    rollCall: { isEmpty: true },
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
  // Who owns would start again what a node was at that has gone.
  mayRun = false
  takeover.restartLost()
  expect([told.length, takeover.watched, here.state]).toEqual([4, 0, 'unknown'])
})

// Trace 73. A is replaced while a run goes on there. B owns, and starts the next attempt, which the journal does
// not have yet. A's new store copies the record: two attempts, and the latest word is A's. What B writes as it
// ceases is of the same attempt, and of two such words that of the greater start stays. If that is A's, whose start
// is over, the new store begins the run again, beside B. (rule 8)
test('before a record is copied the attempts that run here are written, so that the copy names who is at them', () => {
  const record = recordOf(definitionOf(), 1000) as unknown as LiveRecord
  const begun = (instant: number, place: LiveRun['place']): LiveRun =>
    Object.assign(new LiveRun(record, instant, true), { state: 'running', attempt: 2, actor: 1, n: 1, place })
  const [here, elsewhere] = [begun(2000, 'sent'), begun(3000, 'idle')]
  record.runs.push(here, elsewhere)
  const written: LiveRun[] = []
  let owns = true
  const takeover = new Takeover({
    store: { recordIn: () => record },
    lifecycle: { writer: { writeRunning: (runs: readonly LiveRun[]) => written.push(...runs) } },
    ownership: () => ({ owns: () => owns }),
  } as unknown as TakeoverParts)
  takeover.beforeCopy(record.range, record.id)
  expect(written).toEqual([here])
  // Who ceased to act has written them as it did.
  owns = false
  takeover.beforeCopy(record.range, record.id)
  expect(written).toEqual([here])
})

test('a run whose start is written, and whose handler is not entered when the range is released, is given back', () => {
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
      writer: {
        writeRunning: () => undefined,
        writeRun: ({ state, attempt, returned }: LiveRun) => written.push([state, attempt, returned]),
      },
    },
  } as unknown as TakeoverParts)
  takeover.release(record.range)
  // Else the next owner would hold the attempt for lost, and set the task aside.
  expect(written).toEqual([['queued', 0, 1]])
})
