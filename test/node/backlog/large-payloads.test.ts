/** The limits on tasks in memory also bound their bytes, because a task with a large payload counts as several. */

import { expect, test } from 'vitest'
import { DEFAULT_OPTIONS, type EngineOptions } from '../../../src/engine/config.ts'
import { NodeFixture, SHORT_SEGMENTS } from '../fixture.ts'

const UNIT_BYTES = 100
/** Its JSON weighs 10 units. */
const LARGE = 'x'.repeat(10 * UNIT_BYTES - 2)
/** Every limit exceeds the number of tasks in these tests, so only their weight can reach it. */
const OPTIONS: Partial<EngineOptions> = {
  ...SHORT_SEGMENTS,
  payloadUnitBytes: UNIT_BYTES,
  dispatcher: { ...DEFAULT_OPTIONS.dispatcher, queueMax: 400 },
  backlogMax: 400,
  dueLoader: { ...DEFAULT_OPTIONS.dueLoader, loadedMax: 1000, pageMax: 100 },
}
const TASKS = 200

async function scheduleAll(bed: NodeFixture, task: object): Promise<void> {
  await bed.done(bed.node.schedule(Array.from({ length: TASKS }, () => ({ name: 'work', ...task }))))
  // Let the index flush evict the tasks that do not fit.
  await bed.clock.advanceBy(3000)
}

async function tasksInMemory(bed: NodeFixture): Promise<number> {
  return (await bed.done(bed.node.status())).tasks.inMemory
}

function expectEachRanOnce(bed: NodeFixture, count: number): void {
  expect(bed.entered).toHaveLength(count)
  expect(new Set(bed.entered.map(({ task }) => task)).size).toBe(count)
}

test.each([
  ['small', 'x', TASKS],
  // The queue takes 20, and the backlog keeps 10.
  ['large', LARGE, 30],
])(
  'a busy handler keeps only as many %s tasks in memory as fit, and runs all',
  async (_, payload, expected) => {
    const bed = new NodeFixture(OPTIONS, { concurrency: 1 })
    const { promise: released, resolve: release } = Promise.withResolvers<void>()
    bed.handle('work', () => released)
    await bed.start()
    await scheduleAll(bed, { payload })
    expect(await tasksInMemory(bed)).toBe(expected)
    release()
    await bed.clock.advanceBy(5000)
    expectEachRanOnce(bed, TASKS)
    await bed.stop()
  },
)

test('preloaded tasks leave memory again if their queue is full when they become due', async () => {
  const bed = new NodeFixture(OPTIONS, { concurrency: 1 })
  const { promise: released, resolve: release } = Promise.withResolvers<void>()
  bed.handle('work', () => released)
  await bed.start()
  await scheduleAll(bed, { payload: LARGE, after: '5m' })
  await bed.until(305_000)
  // The queue takes 20, the backlog keeps 10, and one task is running.
  expect(await tasksInMemory(bed)).toBeLessThanOrEqual(31)
  release()
  await bed.clock.advanceBy(5000)
  expectEachRanOnce(bed, TASKS)
  await bed.stop()
})

test('a preloaded FIFO task misses its deadline on time while its predecessor is running', async () => {
  const bed = new NodeFixture(OPTIONS)
  bed.handle('work', () => bed.sleep(3_600_000))
  await bed.start()
  const task = { name: 'work', payload: LARGE, tenant: 'a', inOrder: true }
  const [, second] = await bed.done(bed.node.schedule([task, { ...task, after: '5m', startWithin: '10s' }]))
  await bed.until(311_000)
  expect(await bed.done(bed.node.result(second.id))).toMatchObject({ state: 'missed' })
  await bed.stop()
})

test('a tenant with large payloads leaves room in the queue for other tenants', async () => {
  const bed = new NodeFixture(OPTIONS, { concurrency: 1 })
  bed.handle('work', () => bed.sleep(1000))
  await bed.start()
  await scheduleAll(bed, { payload: LARGE, tenant: 'flood' })
  const startedBefore = bed.entered.length
  const { id } = await bed.done(bed.node.schedule({ name: 'work', tenant: 'other' }))
  await bed.clock.advanceBy(3000)
  expect(bed.entered.slice(startedBefore).map(({ task }) => task)).toContain(id)
  await bed.stop()
})

test('preloading pauses at the weight limit, and resumes when the loaded tasks have run', async () => {
  const bed = new NodeFixture(OPTIONS)
  bed.handle('work')
  await bed.start()
  await scheduleAll(bed, { payload: LARGE, after: '5m' })
  expect(await tasksInMemory(bed)).toBe(0)
  await bed.until(289_000)
  // 100 tasks fill the limit, and the last page may exceed it.
  expect(await tasksInMemory(bed)).toBeGreaterThanOrEqual(100)
  expect(await tasksInMemory(bed)).toBeLessThan(100 + 32)
  await bed.until(299_000)
  // Tasks that are due within 10 seconds may also use the reserve of 25%.
  expect(await tasksInMemory(bed)).toBeGreaterThanOrEqual(125)
  expect(await tasksInMemory(bed)).toBeLessThan(125 + 32)
  await bed.until(303_000)
  expectEachRanOnce(bed, TASKS)
  await bed.stop()
})

test.each([
  ['25s', 100],
  ['8s', 150],
])('new tasks that are due in %s leave memory beyond a weight limit, and all run', async (after, max) => {
  const bed = new NodeFixture(OPTIONS)
  bed.handle('work')
  await bed.start()
  await scheduleAll(bed, { payload: LARGE, after })
  expect(await tasksInMemory(bed)).toBeLessThanOrEqual(max)
  await bed.until(Number.parseInt(after, 10) * 1000 + 3000)
  expectEachRanOnce(bed, TASKS)
  await bed.stop()
})

test.each([
  [1000, 25_000, LARGE],
  [50, 25_000, 'x'],
  [50, 300_000, 'x'],
])(
  'FIFO tasks beyond a weight of %i, due in %i ms, leave memory and run in order',
  async (loadedMax, after, payload) => {
    const bed = new NodeFixture({ ...OPTIONS, dueLoader: { ...OPTIONS.dueLoader, loadedMax } })
    bed.handle('work')
    await bed.start()
    const task = { name: 'work', payload, tenant: 'a', inOrder: true, after }
    const tasks = await bed.done(bed.node.schedule(Array.from({ length: TASKS }, () => task)))
    await bed.until(3000)
    expect(await tasksInMemory(bed)).toBeLessThanOrEqual(100)
    await bed.until(after + 5000)
    expect(bed.entered.map(({ task }) => task)).toEqual(tasks.map(({ id }) => id))
    await bed.stop()
  },
)

test('runs that wait for a retry leave memory beyond the weight limit, and do not delay other tasks', async () => {
  const bed = new NodeFixture(OPTIONS)
  bed.handle('work', ({ attempt }) => {
    if (attempt === 1) throw new Error('unavailable')
  })
  bed.handle('other')
  await bed.start()
  const { id } = await bed.done(bed.node.schedule({ name: 'other', after: '5m' }))
  await scheduleAll(bed, { payload: LARGE, retry: { kind: 'fixed', base: '10m', jitter: false } })
  await bed.until(20_000)
  expectEachRanOnce(bed, TASKS)
  expect(await tasksInMemory(bed)).toBeLessThan(100 + 32)
  await bed.until(300_100)
  expect(bed.entered.at(-1)?.task).toBe(id)
  await bed.until(630_000)
  expect(bed.entered).toHaveLength(2 * TASKS + 1)
  await bed.stop()
})

test('a limit on waiting runs is reached even if the payloads are large', async () => {
  const bed = new NodeFixture(OPTIONS, { concurrency: 1 })
  await bed.start()
  bed.node.handle('work', () => bed.sleep(60_000), { limit: { waiting: TASKS - 1 } })
  await bed.clock.advanceBy(10)
  await bed.done(bed.node.schedule({ name: 'work' }))
  await bed.clock.advanceBy(10)
  await bed.done(
    bed.node.schedule(Array.from({ length: TASKS - 1 }, () => ({ name: 'work', payload: LARGE }))),
  )
  await bed.clock.advanceBy(3000)
  await expect(bed.done(bed.node.schedule({ name: 'work' }))).rejects.toMatchObject({ code: 'QUEUE_FULL' })
  await bed.stop()
})

test('recurring tasks weigh more than their payloads, and those that do not fit still run', async () => {
  const bed = new NodeFixture(OPTIONS)
  bed.handle('work', () => undefined)
  await bed.start()
  const task = { name: 'work', every: '1h', anchor: bed.clock.now() + 25_000 }
  await bed.done(bed.node.schedule(Array.from({ length: TASKS }, (_, i) => ({ ...task, id: `user-${i}` }))))
  await bed.clock.advanceBy(3000)
  expect(await tasksInMemory(bed)).toBeLessThanOrEqual(125)
  await bed.clock.advanceBy(30_000)
  expectEachRanOnce(bed, TASKS)
  await bed.stop()
})
