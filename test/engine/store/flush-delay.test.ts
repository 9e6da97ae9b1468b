/** A closed journal segment waits before it is flushed, so tasks that finish meanwhile never reach the index. */

import { beforeEach, expect, test } from 'vitest'
import { taskIdOf } from '../../../src/engine/store/keys.ts'
import { StoreChecker } from './checker.ts'
import { OPTIONS, StoreFixture } from './fixture.ts'
import { carryOut, IDS } from './scripts.ts'

const REST_MS = 1000

let bed: StoreFixture
let judge: StoreChecker
let indexed: Set<string>

beforeEach(async () => {
  bed = new StoreFixture({ journal: { ...OPTIONS.journal, restMs: REST_MS } })
  indexed = new Set()
  bed.onWrite = (_, __, ops) => {
    for (const { type, key } of ops) if (type === 'put' && key[0] === 0x74) indexed.add(taskIdOf(key))
  }
  await bed.open()
  judge = new StoreChecker(bed, IDS)
})

test('only tasks that outlive the flush delay are written to the index', async () => {
  await carryOut(bed, judge, [
    ['+a +b +c +d +e', 'settle'],
    ['>a >b', 'settle'],
    ['.a .b', 'settle'],
  ])
  expect([...indexed]).toEqual([])
  await bed.clock.advanceBy(REST_MS)
  await bed.settle()
  expect([...indexed].sort()).toEqual(['c', 'd', 'e'])
  expect(bed.tasks.journal.segmentsWaiting).toBe(0)
  await judge.check()
})

test('closing the next segment ends the flush delay', async () => {
  await carryOut(bed, judge, [
    ['+a +b +c +d +e', 'settle'],
    ['=a =b =c =d =e', 'settle'],
  ])
  expect([...indexed].sort()).toEqual(['a', 'b', 'c', 'd', 'e'])
  expect(bed.tasks.journal.segmentsWaiting).toBe(1)
})

test('a delayed segment is replayed and flushed immediately after a crash', async () => {
  await carryOut(bed, judge, [['+a +b +c +d +e', 'settle']])
  bed.crash()
  await bed.open()
  await judge.restarted()
  await bed.settle()
  expect([...indexed].sort()).toEqual(['a', 'b', 'c', 'd', 'e'])
})
