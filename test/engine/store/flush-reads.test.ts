/** Tests reads and replay during a large index flush, which can take seconds on a database. */

import { beforeEach, expect, test } from 'vitest'
import { META_KEY } from '../../../src/engine/store/keys.ts'
import { idTimePrefix } from '../../../src/lib/id-generator.ts'
import { StoreChecker } from './checker.ts'
import { OPTIONS, StoreFixture } from './fixture.ts'

const SEGMENT = 3000

let bed: StoreFixture
let judge: StoreChecker

beforeEach(async () => {
  bed = new StoreFixture({ isInDatabase: true, journal: { ...OPTIONS.journal, segmentChangesMax: SEGMENT } })
  await bed.open()
  judge = new StoreChecker(bed, [])
})

const idOf = (n: number): string => `${idTimePrefix(1e12 + n)}000_${String(n % 1000).padStart(3, '0')}abcdef`

function create(from: number, count: number): void {
  for (let n = from; n < from + count; n++) judge.create(idOf(n), undefined)
}

async function replace(n: number): Promise<void> {
  const [record] = await bed.run(bed.tasks.load([idOf(n)]))
  judge.create(idOf(n), record, { payload: '"replaced"' })
}

/** Starts counting flushed chunks and completed segments. */
function spilled(): { chunks: number; segments: number } {
  const counts = { chunks: 0, segments: 0 }
  bed.onWrite = (_, sync, ops) => {
    if (ops.some(({ key }) => Buffer.compare(key, META_KEY) === 0)) counts.segments++
    else if (!sync && ops.length >= 500) counts.chunks++
  }
  return counts
}

test('neither a call nor the due loader waits for a whole segment to flush', async () => {
  create(0, SEGMENT)
  await bed.settle()
  const counts = spilled()
  create(SEGMENT, SEGMENT)
  bed.tasks.flush()
  await bed.clock.runUntil(() => counts.chunks === 1, 1000)
  expect(bed.tasks.peek(idOf(7))).toBeUndefined()
  const [[record]] = await bed.run(Promise.all([bed.tasks.load([idOf(7)]), bed.tasks.flushBatchWritten()]))
  expect([record?.id, counts.segments]).toEqual([idOf(7), 0])
  expect(counts.chunks).toBeLessThan(3)
})

test('a stale read is discarded if its record was changed, flushed and evicted meanwhile', async () => {
  create(0, SEGMENT)
  await bed.settle()
  const { store } = bed
  const getMany = store.getMany.bind(store)
  const answered = Promise.withResolvers<void>()
  store.getMany = async keys => {
    store.getMany = getMany
    const values = await getMany(keys)
    await answered.promise
    return values
  }
  const slow = bed.tasks.load([idOf(7)])
  const counts = spilled()
  create(SEGMENT, SEGMENT - 1)
  // The latest change is flushed first.
  await replace(7)
  bed.tasks.flush()
  await bed.clock.runUntil(() => counts.chunks === 3, 1000)
  expect([bed.tasks.peek(idOf(7)) === undefined, counts.segments]).toEqual([true, 0])
  answered.resolve()
  expect((await bed.run(slow))[0]?.rev).toBe(2)
})

test.each([0, 2])('replay finds all indexed records after a crash %i chunks into a flush', async chunks => {
  create(0, SEGMENT)
  await bed.settle()
  const counts = spilled()
  for (const n of [0, 1500, SEGMENT - 1]) await replace(n)
  create(SEGMENT, chunks === 0 ? 1000 : SEGMENT)
  bed.tasks.flush()
  await bed.drain()
  await bed.clock.runUntil(() => counts.chunks >= chunks, 1000)
  bed.crash({ powerCut: false })
  await bed.open()
  const records = await bed.run(bed.tasks.load([0, 1, 1500, SEGMENT - 1, SEGMENT, SEGMENT + 999].map(idOf)))
  expect(records.map(record => record?.rev)).toEqual([2, 1, 2, 2, 1, 1])
  await bed.settle()
  // If replay had missed an index entry, the record's old due key would remain.
  expect(await bed.dump('d')).toHaveLength((await bed.dump('t')).length)
})

test('a repeated read returns a record that another caller loaded and released meanwhile', async () => {
  create(0, SEGMENT)
  await bed.settle()
  const { store, tasks } = bed
  const getMany = store.getMany.bind(store)
  const holdNextRead = () => {
    const answered = Promise.withResolvers<void>()
    store.getMany = keys => {
      store.getMany = getMany
      return getMany(keys).then(values => answered.promise.then(() => values))
    }
    return answered.resolve
  }
  const answerFirst = holdNextRead()
  const slow = tasks.load([idOf(7), idOf(8)])
  // The flush of a requested record makes the store repeat the read.
  await replace(7)
  create(SEGMENT, SEGMENT)
  await bed.settle()
  const other = await bed.run(
    tasks.load([idOf(8)]).then(([record]) => Object.assign(record, { pins: record.pins + 1 })),
  )
  const answerSecond = holdNextRead()
  answerFirst()
  await bed.clock.advanceBy(100)
  other.pins--
  tasks.release(other)
  answerSecond()
  expect((await bed.run(slow)).map(record => record?.id)).toEqual([idOf(7), idOf(8)])
})
