/** Compares a snapshot with a copy of a plain map while random writes and index flushes continue. */

import { expect, test } from 'vitest'
import { taskKey } from '../../../src/engine/store/keys.ts'
import { utf8Of } from '../../../src/lib/bytes.ts'
import { NEVER } from '../../../src/model/task/record.ts'
import { StoreChecker } from './checker.ts'
import { StoreFixture } from './fixture.ts'
import { save } from './mesh-states.ts'

test.each([false, true])('a snapshot does not change while it is read (replicated: %s)', async replicated => {
  const bed = new StoreFixture({ replicated })
  await bed.open()
  if (replicated) for (const range of [0, 1]) save(bed, range)
  const { tasks, random } = bed
  const writer = new StoreChecker(bed, [])
  const model = new Map<string, string>()
  let version = 0
  const write = async (count: number): Promise<void> => {
    for (let i = 0; i < count; i++) {
      const id = `task-${Math.floor(random.float() * 40)}`
      const [record] = await bed.run(tasks.load([id]))
      if (record !== undefined && random.float() < 0.4) {
        record.next = NEVER
        tasks.updated(record, { times: true, dropped: true })
        model.delete(id)
      } else {
        const payload = String(version++)
        writer.create(id, record, { payload })
        model.set(id, payload)
      }
      tasks.flush()
      await bed.clock.advanceBy(random.float() * 5)
    }
  }
  for (let round = 0; round < 20; round++) {
    await write(20)
    const [snapshot, expected] = [tasks.snapshots.take([0, 1]), [...model]]
    const read: Array<[string, string]> = []
    for (const range of [0, 1]) {
      const records = snapshot.records(range, '', 3)
      for (let next = await bed.run(records.next()); !next.done; next = await bed.run(records.next())) {
        const { id, definition } = next.value
        read.push([id, utf8Of(definition.payload)])
        await write(2)
        expect((await bed.run(snapshot.get(range, id)))?.definition.payload).toEqual(definition.payload)
      }
    }
    expect(read.sort()).toEqual(expected.sort())
    snapshot.close()
    await expect(bed.run(snapshot.get(0, 'task-0'))).rejects.toMatchObject({ code: 'NOT_OWNER' })
  }
  expect(tasks.size, 'some records are only in the index').toBeLessThan(model.size)
})

test('a snapshot fails once the overwritten records exceed its share of the memory budget', async () => {
  const bed = new StoreFixture({ snapshotBytesMax: 2000 })
  await bed.open()
  const snapshot = bed.tasks.snapshots.take([0, 1])
  const preserve = (range: number, count: number) =>
    bed.run(snapshot.preserve(Array.from({ length: count }, (_, i) => taskKey(range, `task-${i}`))))
  await preserve(0, 10)
  snapshot.releaseRangesBelow(1)
  await preserve(1, 10)
  expect(await bed.run(snapshot.get(1, 'task-0'))).toBeUndefined()
  await preserve(1, 20)
  await expect(bed.run(snapshot.get(1, 'task-0'))).rejects.toThrow('too many tasks changed')
})
