import { expect, test } from 'vitest'
import { type Run, TaskRecord } from '../../../src/model/task/record.ts'
import { collectGarbage } from '../../support/collect-garbage.ts'
import { definition, StoreFixture } from './fixture.ts'

/** Creates a task, flushes it to the index and drops it. Returns a weak reference to its payload's buffer. */
async function dropIndexedTask(bed: StoreFixture): Promise<WeakRef<ArrayBufferLike>> {
  const { tasks } = bed
  const record = new TaskRecord<Run>('a', tasks.rangeOf('a'), 1, true, definition('a'))
  tasks.created(record)
  await bed.run(tasks.journal.drain())
  tasks.journal.closeSegment()
  tasks.flush()
  await bed.run(tasks.flushesIdle())
  expect(record.indexedDue).not.toBeNaN()
  tasks.updated(record, { dropped: true })
  return new WeakRef(record.definition.source.buffer)
}

test('a dropped task releases its payload before a flush deletes it from the index', async () => {
  const bed = new StoreFixture()
  bed.holds = () => true
  await bed.open()
  const payload = await dropIndexedTask(bed)
  await collectGarbage()
  expect(bed.tasks.peek('a')).toBe('absent')
  expect(payload.deref()).toBeUndefined()
})
