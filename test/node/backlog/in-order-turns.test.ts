/** An `inOrder` queue must not get stuck after manual commands, clock changes or capacity limits. */

import { expect, test } from 'vitest'
import { DEFAULT_OPTIONS } from '../../../src/engine/config.ts'
import { NodeFixture, SHORT_SEGMENTS } from '../fixture.ts'

const TASK = { name: 'sync', tenant: 'acme', inOrder: true } as const
const TINY = { ...SHORT_SEGMENTS, dispatcher: { ...DEFAULT_OPTIONS.dispatcher, queueMax: 8 }, backlogMax: 8 }

/** Starts a node whose handler sleeps for the number of ms in the payload. */
async function started(...options: ConstructorParameters<typeof NodeFixture>): Promise<NodeFixture> {
  const bed = new NodeFixture(...options)
  bed.handle('sync', ({ payload }) => bed.sleep(Number(payload ?? 0)))
  await bed.start()
  return bed
}

test.each(['30s', '1d'])('an inOrder task triggered %s early does not block the queue', async after => {
  const bed = await started()
  const later = await bed.done(bed.node.schedule({ ...TASK, after }))
  await bed.done(bed.node.trigger(later.id))
  await bed.clock.advanceBy(500)
  expect(bed.startsOf(later.id)).toHaveLength(1)
  const next = await bed.done(bed.node.schedule(TASK))
  await bed.clock.advanceBy(5000)
  expect(bed.startsOf(next.id)).toHaveLength(1)
  await bed.stop()
})

test('triggering a paused inOrder task does not block the queue', async () => {
  const bed = await started()
  const paused = await bed.done(bed.node.schedule({ ...TASK, after: 500 }))
  await bed.done(bed.node.pause(paused.id))
  await bed.clock.advanceBy(1000)
  await bed.done(bed.node.trigger(paused.id))
  await bed.clock.advanceBy(1000)
  const next = await bed.done(bed.node.schedule(TASK))
  await bed.clock.advanceBy(5000)
  expect([paused, next].map(({ id }) => bed.startsOf(id).length)).toEqual([1, 1])
  await bed.stop()
})

test('the first task in the queue keeps its turn if it is paused while waiting for capacity', async () => {
  const dispatcher = { ...DEFAULT_OPTIONS.dispatcher, queueMax: 3 }
  const bed = await started({ ...SHORT_SEGMENTS, dispatcher, backlogMax: 2 }, { concurrency: 1 })
  await bed.done(
    bed.node.schedule(Array.from({ length: 8 }, () => ({ ...TASK, inOrder: false, payload: 100 }))),
  )
  const [first, second] = await bed.done(bed.node.schedule([TASK, TASK]))
  await bed.clock.advanceBy(20)
  await bed.done(bed.node.pause(first?.id ?? ''))
  await bed.clock.advanceBy(10_000)
  expect([first, second].map(task => bed.startsOf(task?.id ?? '').length)).toEqual([0, 0])
  await bed.done(bed.node.resume(first?.id ?? ''))
  await bed.clock.advanceBy(10_000)
  expect([first, second].map(task => bed.startsOf(task?.id ?? '').length)).toEqual([1, 1])
  await bed.stop()
})

test.each([
  ['waits', 1, {}],
  ['runs', 0, {}],
  ['runs, for later', 0, { tenant: 'acme', inOrder: true, after: '30s' }],
])('replacing a task that %s does not block the queue', async (_, at, other) => {
  const bed = await started()
  const tasks = await bed.done(bed.node.schedule([{ ...TASK, payload: 1000 }, TASK, TASK]))
  await bed.clock.advanceBy(100)
  const id = tasks[at]?.id ?? ''
  const again = await bed.done(
    bed.node.schedule({ id, name: 'sync', tenant: 'zeta', payload: 3000, ...other }),
  )
  expect(again.status).toBe('replaced')
  await bed.clock.advanceBy(10_000)
  expect(bed.startsOf(tasks[2]?.id ?? '')).toHaveLength(1)
  await bed.stop()
})

test('a manual retry waits for a task in retry backoff, even across a restart', async () => {
  const bed = new NodeFixture()
  const told: string[] = []
  bed.handle('sync', ({ payload, attempt }) => {
    told.push(`${payload}${attempt}`)
    if (told.length <= 2) throw new Error('not yet')
  })
  await bed.start()
  const retry = { kind: 'fixed', base: 20_000, jitter: false } as const
  const [first] = await bed.done(
    bed.node.schedule([
      { ...TASK, payload: 'a', retry: false },
      { ...TASK, payload: 'b', retry },
    ]),
  )
  await bed.clock.advanceBy(1000)
  await bed.done(bed.node.retry(first?.id ?? ''))
  await bed.away(100)
  await bed.clock.advanceBy(60_000)
  expect(told).toEqual(['a1', 'b1', 'b2', 'a2'])
  await bed.stop()
})

test('setting the clock back during downtime does not block new inOrder tasks', async () => {
  const bed = await started()
  await bed.done(bed.node.schedule([100, 100, 100].map(payload => ({ ...TASK, payload }))))
  await bed.clock.advanceBy(50)
  bed.crash()
  bed.clock.jump(-7_200_000)
  await bed.start()
  const next = await bed.done(bed.node.schedule(TASK))
  await bed.clock.advanceBy(60_000)
  expect(bed.startsOf(next.id)).toHaveLength(1)
  await bed.stop()
})

test('inOrder tasks in a long sleep are evicted from memory to make room for other tasks', async () => {
  const dueLoader = { ...DEFAULT_OPTIONS.dueLoader, loadedMax: 20, pageMax: 3 }
  const bed = new NodeFixture({ ...SHORT_SEGMENTS, dueLoader })
  bed.handle('sync', run => run.sleep('3h'))
  bed.handle('other')
  await bed.start()
  for (let i = 0; i < 40; i++) await bed.done(bed.node.schedule({ ...TASK, tenant: `t${i}` }))
  await bed.clock.advanceBy(10_000)
  const later = await bed.done(bed.node.schedule({ name: 'other', after: '10m' }))
  // Additional tasks force the delayed task to be flushed to the index.
  for (let i = 0; i < 10; i++) await bed.done(bed.node.schedule({ name: 'other' }))
  await bed.clock.advanceBy(3_600_000)
  expect(bed.startsOf(later.id)).toHaveLength(1)
  expect((await bed.done(bed.node.status())).tasks.inMemory).toBeLessThan(20)
  await bed.clock.advanceBy(3 * 3_600_000)
  expect((await bed.done(bed.node.status())).counters.completed).toBe(51)
  await bed.stop()
})

test('the per-tenant waiting limit counts tasks in the inOrder queue', async () => {
  const bed = new NodeFixture()
  await bed.start()
  bed.node.handle('sync', () => bed.sleep(10_000), { limit: { waiting: 3, per: 'tenant' } })
  await bed.clock.advanceBy(10)
  for (let i = 0; i < 4; i++) await bed.done(bed.node.schedule(TASK))
  await expect(bed.done(bed.node.schedule(TASK))).rejects.toMatchObject({ code: 'QUEUE_FULL' })
  await bed.stop()
})

test("the waiting limit rejects an immediate task although its caller's clock is ahead", async () => {
  const bed = new NodeFixture()
  await bed.start()
  bed.node.handle('sync', () => bed.sleep(10_000), { limit: { waiting: 3, per: 'tenant' } })
  await bed.clock.advanceBy(10)
  for (let i = 0; i < 4; i++) await bed.done(bed.node.schedule(TASK))
  bed.clock.jump(50)
  const call = bed.node.schedule(TASK)
  bed.clock.jump(-50)
  await expect(bed.done(call)).rejects.toMatchObject({ code: 'QUEUE_FULL' })
  await bed.stop()
})

test('an evicted task wakes although a call has read it in the last minute of its sleep', async () => {
  const bed = new NodeFixture(SHORT_SEGMENTS)
  bed.handle('sync', run => run.sleep('5m'))
  await bed.start()
  const { id } = await bed.done(bed.node.schedule(TASK))
  for (let i = 0; i < 20; i++) {
    await bed.done(bed.node.schedule({ ...TASK, tenant: 'other', after: '1d' }))
    await bed.clock.advanceBy(1000)
  }
  await bed.until(270_000)
  await bed.done(bed.node.task(id))
  await bed.until(310_000)
  expect(bed.startsOf(id)).toHaveLength(2)
  await bed.stop()
})

test.each([
  ['in memory', 1, {}],
  ['in memory and exactly-once', 1, { guarantee: 'exactly-once' }],
  ['evicted', 40, {}],
] as const)(
  'separate retries into a paused queue keep the order of tasks that are %s',
  async (_, count, more) => {
    const bed = new NodeFixture(TINY)
    const order: number[][] = Array.from({ length: count }, () => [])
    let isBroken = true
    bed.handle('sync', ({ tenant, payload }) => {
      if (isBroken) throw new Error('broken')
      order[Number(tenant)]?.push(Number(payload))
    })
    await bed.start()
    const ids: string[][] = []
    for (const tenant of order.keys()) {
      const tasks = [0, 1, 2, 3].map(payload => ({
        ...TASK,
        ...more,
        tenant: `${tenant}`,
        payload,
        retry: false,
      }))
      ids.push((await bed.done(bed.node.schedule(tasks))).map(({ id }) => id))
    }
    await bed.clock.advanceBy(10_000)
    await bed.done(bed.node.pauseQueue('sync'))
    isBroken = false
    for (const position of [2, 3, 1, 0]) {
      for (const ofTenant of ids) await bed.done(bed.node.retry(ofTenant[position] ?? ''))
      await bed.clock.advanceBy(10_000)
    }
    expect(await bed.done(bed.node.queues())).toMatchObject([{ queued: 4 * count, dead: 0 }])
    await bed.done(bed.node.resumeQueue('sync'))
    await bed.clock.advanceBy(10_000)
    expect(order).toEqual(order.map(() => [0, 1, 2, 3]))
    await bed.stop()
  },
)

test('a resumed task returns ahead of a successor that waits for a worker', async () => {
  const bed = await started(SHORT_SEGMENTS, { concurrency: 1 })
  await bed.done(bed.node.schedule({ name: 'sync', payload: 5000 }))
  const tasks = await bed.done(bed.node.schedule([100, 100].map(payload => ({ ...TASK, payload }))))
  const [first, second] = tasks.map(({ id }) => id) as [string, string]
  await bed.done(bed.node.pause(first))
  await bed.clock.advanceBy(1000)
  await bed.done(bed.node.resume(first))
  await bed.until(5050)
  expect([first, second].map(id => bed.startsOf(id).length)).toEqual([1, 0])
  await bed.clock.advanceBy(1000)
  expect(bed.startsOf(second)).toHaveLength(1)
  await bed.stop()
})
