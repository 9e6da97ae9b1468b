/** The engine frees the frames in which tasks arrive, and writes only the recent results that the journal will lose. */

import { expect, onTestFinished, test } from 'vitest'
import { DEFAULT_OPTIONS } from '../../../src/engine/config.ts'
import { PACING_DELAY_MS_MAX } from '../../../src/engine/store/requests/request-pacer.ts'
import { TaskStore } from '../../../src/engine/store/task-store.ts'
import { MeshFixture } from '../../engine/mesh/fixture.ts'
import { collectGarbage } from '../../support/collect-garbage.ts'
import { NodeFixture, SHORT_SEGMENTS } from '../fixture.ts'

const MIB = 1024 * 1024

/** Returns a function that measures the frames of created tasks that are still alive. A spy would retain its arguments. */
function watchFrames() {
  const frames = []
  const { created } = TaskStore.prototype
  TaskStore.prototype.created = function (record) {
    frames.push(new WeakRef(record.definition.source.buffer))
    created.call(this, record)
  }
  onTestFinished(() => {
    TaskStore.prototype.created = created
  })
  return async () => {
    await collectGarbage()
    return [...new Set(frames.map(frame => frame.deref()))].reduce(
      (sum, frame) => sum + (frame?.byteLength ?? 0),
      0,
    )
  }
}

const withJournal = journal => ({
  store: { ...DEFAULT_OPTIONS.store, journal: { ...DEFAULT_OPTIONS.store.journal, ...journal } },
})

test('a waiting task does not keep the payloads of the other tasks in its list', async () => {
  const liveBytes = watchFrames()
  const bed = new NodeFixture(SHORT_SEGMENTS)
  bed.handle('work', ({ payload }) => (typeof payload === 'number' ? payload : undefined))
  await bed.start()
  const waiting = []
  for (let i = 0; i < 20; i++) {
    const list = [
      { name: 'work', payload: 'x'.repeat(MIB / 8) },
      { name: 'work', payload: i, after: '20s' },
    ]
    waiting.push((await bed.done(bed.node.schedule(list)))[1])
  }
  await bed.until(10_000)
  expect(await liveBytes()).toBeLessThan(MIB / 2)
  await bed.until(21_000)
  expect(await bed.done(Promise.all(waiting.map(task => task.result())))).toEqual([...waiting.keys()])
  await bed.stop()
})

test('finished tasks keep at most 8 MiB of large payloads, and release the rest within seconds', async () => {
  const liveBytes = watchFrames()
  const bed = new NodeFixture(withJournal({ segmentBytesMax: 100 * MIB }))
  bed.handle('work', () => 'done')
  await bed.start()
  const tasks = []
  for (let i = 0; i < 180; i++)
    tasks.push(await bed.done(bed.node.schedule({ name: 'work', payload: 'x'.repeat(MIB / 8) })))
  await bed.clock.advanceBy(20)
  expect(await liveBytes()).toBeLessThan(9 * MIB)
  await bed.clock.advanceBy(4000)
  expect(await liveBytes()).toBeLessThan(MIB)
  for (const task of tasks) expect(await bed.done(task.result())).toBe('done')
  await bed.stop()
})

/** Too large for the run history, so that only the recent results can return it. */
const resultOf = i => String(i).padEnd(5000)
const SMALL_SEGMENTS = withJournal({ segmentChangesMax: 16 })
/** Three tasks finish several segments after their creation. */
const taskOf = i => ({ name: 'work', payload: i, after: [0, 5, 10].includes(i) ? 50 : 0 })

test.each([30, 33, 36, 39])('all %i results survive a crash between index flushes', async count => {
  const bed = new NodeFixture(SMALL_SEGMENTS)
  bed.handle('work', ({ payload }) => resultOf(payload))
  await bed.start()
  const ids = []
  for (let i = 0; i < count; i++) {
    ids.push((await bed.done(bed.node.schedule(taskOf(i)))).id)
    await bed.clock.advanceBy(5)
  }
  await bed.clock.advanceBy(100)
  bed.crash()
  await bed.start()
  for (const [i, id] of ids.entries())
    expect(await bed.done(bed.node.result(id))).toMatchObject({ result: resultOf(i) })
  expect(bed.entered).toHaveLength(count)
  await bed.stop()
})

test.each([1, 3])('all results survive a crash of all %i mesh nodes between index flushes', async nodes => {
  const bed = new MeshFixture(nodes, { routed: true, segmentChangesMax: 16 })
  bed.handle('work', ({ payload }) => resultOf(payload))
  await bed.found()
  const ids = []
  for (let i = 0; i < 39; i++) {
    ids.push((await bed.done(bed.nodes[0].api.schedule(taskOf(i)))).id)
    await bed.advance(5)
  }
  await bed.advance(200)
  for (const node of bed.nodes) node.crash()
  for (const node of bed.nodes) await bed.restart(node)
  await bed.advance(20_000)
  for (const [i, id] of ids.entries())
    expect(await bed.done(bed.nodes[0].api.result(id))).toMatchObject({ result: resultOf(i) })
  expect(bed.entered).toHaveLength(ids.length)
  await bed.stop()
})

test('a new task does not keep the payloads of the duplicates in its list', async () => {
  const bed = new NodeFixture()
  await bed.start()
  const known = ['a', 'b'].map(key => ({ name: 'work', key, payload: 'x'.repeat(MIB / 8) }))
  await bed.done(bed.node.schedule(known))
  const liveBytes = watchFrames()
  for (let i = 0; i < 10; i++)
    await bed.done(bed.node.schedule([...known, { name: 'work', key: `new-${i}` }]))
  expect(await liveBytes()).toBeLessThan(MIB / 2)
  await bed.stop()
})

test('the part of a list that exceeds the memory for unflushed tasks is rejected, and can be sent again', async () => {
  const store = { ...DEFAULT_OPTIONS.store, segmentMemoryMax: MIB / 4, unflushedBytesMax: MIB }
  const bed = new NodeFixture({ store })
  await bed.start()
  const list = Array.from({ length: 12 }, () => ({ name: 'work', payload: 'x'.repeat(MIB / 8) }))
  const { code, results } = await bed.done(bed.node.schedule(list).catch(error => error))
  expect(code).toBe('TOO_MANY')
  const rejected = list.filter((_, i) => results[i] !== 'created')
  expect(rejected).toHaveLength(4)
  await bed.clock.advanceBy(3000)
  await bed.done(bed.node.schedule(rejected))
  let runs = 0
  bed.node.handle('work', () => void runs++)
  await bed.clock.advanceBy(3000)
  expect(runs).toBe(list.length)
  await bed.stop()
})

test('a full request log rejects only new request IDs, until the old ones have expired', async () => {
  const bed = new NodeFixture({ store: { ...DEFAULT_OPTIONS.store, unflushedBytesMax: 20 * 1024 } })
  bed.handle('work', () => undefined)
  await bed.start()
  const schedule = requestId =>
    bed.done(
      bed.node.schedule({ name: 'work' }, { requestId }).then(
        ({ status }) => status,
        ({ code }) => code,
      ),
      PACING_DELAY_MS_MAX + 1000,
    )
  for (let i = 0; i < 20; i++) expect(await schedule(`call-${i}`)).toBe('created')
  expect(await schedule('late')).toBe('TOO_MANY')
  expect(await schedule('call-0')).toBe('created')
  expect(await schedule(undefined)).toBe('created')
  await bed.clock.advanceBy(601_000)
  expect(await schedule('late')).toBe('created')
  await bed.stop()
})
