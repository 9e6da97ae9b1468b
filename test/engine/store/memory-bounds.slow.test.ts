/** Small changes to large records must not fill the memory, either at runtime or during replay. */

import { describe, expect, test, vi } from 'vitest'
import { RetryingStore } from '../../../src/engine/store/retrying-store.ts'
import { type Run, TaskRecord } from '../../../src/model/task/record.ts'
import { singleChangeBatch } from '../../../src/protocols/replication/change-batch.ts'
import { Crashed, definition, OPTIONS, StoreFixture } from './fixture.ts'
import { save } from './mesh-states.ts'

const PAYLOAD_BYTES = 10_000
const IDS = Array.from({ length: 40 }, (_, n) => `t${n}`)
const FIVE_RECORDS = 5 * PAYLOAD_BYTES

/** Opens a store whose index has all tasks, and whose journal is empty. */
async function withBacklog(replicated: boolean): Promise<StoreFixture> {
  const bed = new StoreFixture({ replicated, journal: { ...OPTIONS.journal, segmentChangesMax: 1000 } })
  await bed.open({ replicated: false })
  const payload = JSON.stringify('x'.repeat(PAYLOAD_BYTES))
  for (const [n, id] of IDS.entries())
    bed.tasks.created(new TaskRecord<Run>(id, bed.tasks.rangeOf(id), 1, true, definition(id, { n, payload })))
  bed.tasks.journal.closeSegment()
  await bed.settle()
  await bed.close()
  return bed
}

async function change(bed: StoreFixture, ids: readonly string[], dropped = false): Promise<void> {
  bed.holds = () => true
  for (const record of (await bed.run(bed.tasks.load(ids))) as TaskRecord[]) {
    record.fired = 7
    bed.tasks.updated(record, { times: true, dropped })
  }
  bed.holds = () => false
  await bed.settle()
}

/** Leaves a journal that changes every task in one commit, and then drops every second task. */
async function withLargeJournal(replicated: boolean): Promise<StoreFixture> {
  const bed = await withBacklog(replicated)
  await bed.open()
  await change(bed, IDS)
  await change(
    bed,
    IDS.filter((_, n) => n % 2 === 0),
    true,
  )
  bed.crash()
  return bed
}

async function expectRecovered(bed: StoreFixture): Promise<void> {
  await bed.settle()
  const records = await bed.run(bed.tasks.load(IDS))
  expect(records.map(record => record?.fired)).toEqual(IDS.map((_, n) => (n % 2 === 0 ? undefined : 7)))
  expect(bed.failures).toEqual([])
}

describe.each([false, true])('a store with replicated: %s', replicated => {
  test('flushes a segment whose records reach the memory limit', async () => {
    const bed = await withBacklog(replicated)
    await bed.open({ segmentMemoryMax: FIVE_RECORDS })
    for (const id of IDS) {
      await change(bed, [id])
      expect(bed.tasks.size).toBeLessThanOrEqual(5)
    }
  })

  test('replays a journal whose records exceed the memory limit', async () => {
    const bed = await withLargeJournal(replicated)
    const sizes: number[] = []
    bed.onWrite = (_, __, ops) => {
      if (ops.some(op => op.type === 'put' && op.value.length > PAYLOAD_BYTES)) sizes.push(bed.tasks.size)
    }
    await bed.open({ replayBytesMax: FIVE_RECORDS })
    expect(Math.max(...sizes, bed.tasks.size)).toBeLessThanOrEqual(5)
    await expectRecovered(bed)
  })

  test.each([false, true])(
    'loses nothing if that replay crashes at any write (power cut: %s)',
    async powerCut => {
      let crashes = 0
      for (; ; crashes++) {
        const bed = await withLargeJournal(replicated)
        let writes = 0
        bed.onWrite = () => {
          if (writes++ === crashes) queueMicrotask(() => bed.crash({ powerCut }))
        }
        const outcome = await bed.open({ replayBytesMax: FIVE_RECORDS }).catch((error: unknown) => error)
        if (!(outcome instanceof Error)) break
        expect(outcome).toBeInstanceOf(Crashed)
        await bed.open({ replayBytesMax: FIVE_RECORDS })
        await expectRecovered(bed)
      }
      expect(crashes).toBeGreaterThan(8)
    },
  )
})

test('the journal does not grow with the number of large tasks that were dropped', async () => {
  const bed = await withBacklog(false)
  await bed.open({ segmentMemoryMax: PAYLOAD_BYTES })
  for (const id of IDS) await change(bed, [id], true)
  expect((await bed.dump('j')).length).toBeLessThan(8)
})

test('a page for a range copy leaves no records in memory that it has read but not returned', async () => {
  const bed = await withBacklog(true)
  await bed.open()
  // These unflushed tasks sort first, and fill the page.
  for (const id of 'abcdefgh')
    bed.tasks.created(new TaskRecord<Run>(id, bed.tasks.rangeOf(id), 1, true, definition(id)))
  await bed.run(bed.tasks.mesh.pageOf(bed.tasks.rangeOf('a'), undefined, 2))
  await bed.settle()
  expect(bed.tasks.size).toBe(8)
})

test('a turn that ends during startup starts no flush', async () => {
  const bed = await withLargeJournal(true)
  let [isOpen, wasAsked] = [false, false]
  bed.holds = () => {
    wasAsked = true
    return false
  }
  const endTurn = (): void => {
    if (isOpen) return
    bed.tasks.flush()
    bed.clock.setTimer(0.01, endTurn)
  }
  bed.clock.setTimer(0.01, endTurn)
  await bed.open({ replayBytesMax: FIVE_RECORDS })
  isOpen = true
  expect(wasAsked).toBe(false)
  await expectRecovered(bed)
})

test('a replica reads the large records of its deferred changes a few at a time', async () => {
  const [writer, replica] = [new StoreFixture({ replicated: true }, 'writer'), await withBacklog(true)]
  await writer.open()
  for (let range = 0; range < OPTIONS.ranges; range++) save(writer, range)
  await replica.open({ segmentMemoryMax: FIVE_RECORDS })
  for (const [n, id] of IDS.entries())
    writer.tasks.created(new TaskRecord<Run>(id, writer.tasks.rangeOf(id), 1, true, definition(id, { n })))
  const { mesh, actors } = replica.tasks
  writer.wrote = (range, bytes, _dots, { actor, n }) =>
    mesh.defer(
      range,
      singleChangeBatch({ actor: actors.learn(writer.tasks.actors.startIdOf(actor)), n }, [], bytes),
    )
  await change(writer, IDS)
  let [reading, readingMax] = [0, 0]
  const { getMany } = RetryingStore.prototype
  const spy = vi.spyOn(RetryingStore.prototype, 'getMany').mockImplementation(function (
    this: RetryingStore,
    keys,
  ) {
    reading += keys.length
    readingMax = Math.max(readingMax, reading)
    return getMany.call(this, keys).finally(() => {
      reading -= keys.length
    })
  })
  await replica.run(Promise.all(IDS.map(id => mesh.applyDeferred(replica.tasks.rangeOf(id)))))
  spy.mockRestore()
  expect(mesh.hasNoDeferred).toBe(true)
  expect(readingMax).toBeGreaterThan(1)
  expect(readingMax).toBeLessThanOrEqual(5)
})
