/** A backlog keeps its order and its counts, however little of it fits in memory. */

import { expect, test, vi } from 'vitest'
import { below, pickOf, SeededRandom } from '../../../sim/seeded-random.ts'
import { SimulatedStore } from '../../../sim/simulated-store.ts'
import { DEFAULT_OPTIONS } from '../../../src/engine/config.ts'
import { LOW_PRIORITY_INTERVAL } from '../../../src/engine/dispatch/run-queue.ts'
import { TaskStore } from '../../../src/engine/store/task-store.ts'
import { toExportedTask } from '../../../src/model/task/options/export.ts'
import { matrix } from '../../support/matrix.ts'
import { listed, NodeFixture, SHORT_SEGMENTS } from '../fixture.ts'

const TINY = {
  ...SHORT_SEGMENTS,
  dispatcher: { ...DEFAULT_OPTIONS.dispatcher, queueMax: 8 },
  backlogMax: 8,
  dueLoader: { ...DEFAULT_OPTIONS.dueLoader, loadedMax: 40, pageMax: 10 },
}

interface Task {
  payload: number
  priority: number
  tenant: string
}

/** The documented order, for tasks that are all waiting when the worker starts. The payload is the arrival number. */
function modelOrder(tasks: Task[]): number[] {
  let levels = [...Map.groupBy(tasks, task => task.priority)]
    .sort(([a], [b]) => b - a)
    .map(([, ofPriority]) => [...Map.groupBy(ofPriority, task => task.tenant).values()])
  const order: number[] = []
  while (levels.length > 0) {
    const [oldestLower] = levels.slice(1).sort((a, b) => a[0][0].payload - b[0][0].payload)
    const level = ((order.length + 1) % LOW_PRIORITY_INTERVAL === 0 && oldestLower) || levels[0]
    const [first, ...rest] = level.shift() as Task[]
    order.push(first.payload)
    if (rest.length > 0) level.push(rest)
    levels = levels.filter(each => each.length > 0)
  }
  return order
}

const times = <T>(length: number, make: (i: number) => T): T[] => Array.from({ length }, (_, i) => make(i))

async function started(): Promise<NodeFixture> {
  const bed = new NodeFixture(TINY, { concurrency: 1 })
  await bed.start()
  return bed
}

async function fill(bed: NodeFixture, tasks: object[]): Promise<string[]> {
  const ids: string[] = []
  for (let at = 0; at < tasks.length; at += 20) {
    const batch = tasks.slice(at, at + 20).map(task => ({ name: 'work', ...task }))
    ids.push(...(await bed.done(bed.node.schedule(batch))).map(({ id }) => id))
  }
  await bed.clock.advanceBy(2000)
  return ids
}

async function expectWaiting(bed: NodeFixture, count: number): Promise<void> {
  await bed.clock.advanceBy(100)
  const { runs, tasks } = await bed.done(bed.node.status())
  expect(runs.queued).toBe(count)
  expect(tasks.inMemory).toBeLessThanOrEqual(25)
}

async function drain(bed: NodeFixture): Promise<number[]> {
  const order: number[] = []
  bed.handle('work', run => void order.push(run.payload as number))
  await bed.clock.advanceBy(10_000)
  await expectWaiting(bed, 0)
  await bed.stop()
  return order
}

test.each(times(12, i => i))('the start order equals that of an in-memory model (seed %i)', async seed => {
  const random = new SeededRandom(`order ${seed}`)
  const bed = await started()
  const tenants = pickOf(random, [1, 3, 40])
  const tasks = times(300, payload => ({
    payload,
    priority: pickOf(random, [-5, 0, 0, 0, 100]),
    tenant: `t${below(random, 1 + below(random, tenants))}`,
  }))
  const ids = await fill(bed, tasks)
  // A tenant's first task fixes its place in the rotation, so only later tasks are cancelled.
  const isLater = (task: Task) =>
    tasks.find(t => t.tenant === task.tenant && t.priority === task.priority) !== task
  const cancelled = tasks.filter(task => isLater(task) && below(random, 10) === 0)
  for (const { payload } of cancelled) await bed.done(bed.node.cancel(ids[payload]))
  for (let i = 0; i < 40; i++) await bed.done(bed.node.task(pickOf(random, ids)))
  if (seed % 3 === 1) await bed.away(1000)
  if (seed % 3 === 2) {
    bed.crash()
    await bed.start()
  }
  const left = tasks.filter(task => !cancelled.includes(task))
  await expectWaiting(bed, left.length)
  expect(await drain(bed)).toEqual(modelOrder(left))
})

test('tenants beyond the limit on lanes keep their own order, and an urgent task overtakes them', async () => {
  const bed = await started()
  await fill(bed, [
    ...times(1200, payload => ({ payload, tenant: `t${payload % 400}` })),
    { payload: -1, priority: 1 },
  ])
  await expectWaiting(bed, 1201)
  const [first, ...order] = await drain(bed)
  expect(first).toBe(-1)
  expect(order).toHaveLength(1200)
  for (const [tenant, own] of Map.groupBy(order, payload => payload % 400))
    expect(own).toEqual([tenant, tenant + 400, tenant + 800])
})

test('a replacement moves a stored task to its new priority', async () => {
  const bed = await started()
  await fill(
    bed,
    times(200, payload => ({ id: `task-${payload}`, payload })),
  )
  await fill(bed, [{ id: 'task-150', payload: 150, priority: 9 }])
  await expectWaiting(bed, 200)
  expect(await drain(bed)).toEqual([150, ...times(200, i => i).filter(i => i !== 150)])
})

test('throttled tenants and handlers do not delay another tenant', async () => {
  const bed = await started()
  const quick: unknown[] = []
  for (const name of ['a', 'b', 'c', 'd', 'e']) {
    bed.node.handle(name, () => undefined, { limit: { rate: '1/h' } })
    await fill(
      bed,
      times(40, () => ({ name })),
    )
  }
  await fill(
    bed,
    times(200, payload => ({ payload, tenant: payload < 100 ? `slow${payload % 10}` : 'quick' })),
  )
  bed.node.handle('work', run => (run.tenant === 'quick' ? quick.push(run.payload) : bed.sleep(60_000)), {
    concurrency: 50,
    limit: { concurrency: 1, per: 'tenant' },
  })
  await bed.clock.advanceBy(3000)
  expect(quick).toEqual(times(100, i => 100 + i))
  await bed.stop()
})

test('a waiting limit counts the stored tasks of a tenant', async () => {
  const bed = await started()
  bed.node.handle('work', () => bed.sleep(60_000), { limit: { concurrency: 1, waiting: 100, per: 'tenant' } })
  await fill(bed, [{ tenant: 'a' }])
  await fill(
    bed,
    times(100, () => ({ tenant: 'a' })),
  )
  await expect(fill(bed, [{ tenant: 'a' }])).rejects.toThrow(/100/)
  await fill(bed, [{ tenant: 'b' }])
  await bed.stop()
})

test.each([false, true])('stored tasks miss their start deadline on time (inOrder: %s)', async inOrder => {
  const bed = await started()
  await fill(
    bed,
    times(200, i => ({ payload: i, tenant: 'a', inOrder, ...(i % 2 === 1 && { startWithin: '1m' }) })),
  )
  await bed.until(59_000)
  await expectWaiting(bed, 200)
  await bed.until(63_000)
  await expectWaiting(bed, 100)
  expect(await drain(bed)).toEqual(times(100, i => 2 * i))
})

test.each([false, true])('a long FIFO queue keeps its order and its count (restart: %s)', async restarts => {
  const bed = await started()
  const ids = await fill(
    bed,
    times(300, i => ({ payload: i, tenant: `t${i % 2}`, inOrder: true })),
  )
  if (restarts) await bed.away(1000)
  await bed.done(bed.node.cancel(ids[200]))
  await bed.done(bed.node.task(ids[202]))
  await expectWaiting(bed, 299)
  const order = await drain(bed)
  expect(order.filter(i => i % 2 === 0)).toEqual(times(150, i => 2 * i).filter(i => i !== 200))
  expect(order.filter(i => i % 2 === 1)).toEqual(times(150, i => 2 * i + 1))
})

test.each([false, true])('a forecast knows the position of a stored task (inOrder: %s)', async inOrder => {
  const bed = await started()
  const ids = await fill(
    bed,
    times(200, () => ({ tenant: 'a', inOrder })),
  )
  const forecastOf = (i: number) => bed.done(bed.node.forecast(ids[i]))
  const { position } = await forecastOf(1)
  expect(await forecastOf(151)).toMatchObject({ position: position + 150, isPartial: false })
  await bed.stop()
})

test('tasks that are evicted after the clock was set back miss their start deadline on time', async () => {
  const bed = await started()
  const tasks = times(100, () => ({ name: 'work', tenant: 'a', inOrder: true, startWithin: '1m' }))
  await bed.done(bed.node.schedule([{ name: 'work', tenant: 'a', inOrder: true }, ...tasks]))
  bed.clock.jump(-20_000)
  await bed.away(1000)
  await bed.until(63_000)
  await expectWaiting(bed, 1)
  await bed.stop()
})

test.each([false, true])('a backlog keeps its order while the disk is full (restart: %s)', async restarts => {
  const bed = await started()
  await fill(
    bed,
    times(200, payload => ({ payload })),
  )
  const order = new Set<unknown>()
  bed.disk.full(true)
  bed.handle('work', run => void order.add(run.payload))
  await bed.clock.advanceBy(10_000)
  if (restarts) await bed.stop({ graceMs: 10_000 })
  bed.disk.full(false)
  if (restarts) await bed.start()
  await bed.clock.advanceBy(10_000)
  await expectWaiting(bed, 0)
  expect([...order]).toEqual(times(200, i => i))
  await bed.stop()
})

test('a task that arrives again while its stored entry remains is counted once', async () => {
  const bed = await started()
  const ids = await fill(
    bed,
    times(200, payload => ({ payload })),
  )
  const { storage, execution } = bed.engine
  // In a mesh, a range can be deleted and copied back before the sweep has reached its entries.
  await bed.done(
    storage.store.load([ids[100]]).then(([record]) => {
      execution.recordCache.backlog.evicted(record)
      execution.lifecycle.adopt(record)
    }),
  )
  await fill(
    bed,
    times(100, i => ({ payload: 200 + i })),
  )
  expect(await drain(bed)).toEqual(times(300, i => i))
})

test.each([false, true])(
  'FIFO tenants beyond the limit on sequences keep their order (restart: %s)',
  async restarts => {
    const bed = await started()
    const taskOf = (payload: number) => ({
      name: 'work',
      payload,
      tenant: `t${payload % 200}`,
      inOrder: true,
    })
    const ids = await fill(bed, times(600, taskOf))
    if (restarts) await bed.away(1000)
    await bed.done(bed.node.cancel(ids[390]))
    await bed.done(bed.node.task(ids[391]))
    await expectWaiting(bed, 599)
    expect(
      bed.engine.execution.recordCache.orderedTasks.waitingSequences(() => true).length,
    ).toBeLessThanOrEqual(64)
    const order: number[] = []
    // Half of the tenants are blocked by a long run. The others get a new task while older ones still have no sequence.
    bed.node.handle<number>(
      'work',
      async ({ payload }) => {
        if (payload < 100) return bed.sleep(3_600_000)
        order.push(payload)
        if (payload < 200) await bed.node.schedule(taskOf(payload + 600))
      },
      { concurrency: 110 },
    )
    await bed.clock.advanceBy(10_000)
    const expected = times(100, i => times(4, round => 100 + i + 200 * round)).flat()
    expect(order.sort((a, b) => (a % 200) - (b % 200))).toEqual(expected.filter(i => i !== 390))
    await bed.stop()
  },
)

test('waiting and delayed tasks write no empty values, which the LevelDB binding would leak', async () => {
  const bed = await started()
  using write = vi.spyOn(SimulatedStore.prototype, 'write')
  await fill(
    bed,
    times(200, i => (i % 2 === 0 ? {} : { after: '1h' })),
  )
  const puts = write.mock.calls.flatMap(([ops]) => ops).filter(op => op.type === 'put')
  expect(puts.map(({ key }) => String.fromCharCode(key[0]))).toEqual(expect.arrayContaining(['d', 'w']))
  expect(puts.filter(({ value }) => value.length === 0)).toEqual([])
  await bed.stop()
})

test('a FIFO task with a label does not wait for the tenants of another queue', async () => {
  const bed = await started()
  await fill(
    bed,
    times(200, i => ({ tenant: `t${i}`, inOrder: true })),
  )
  await fill(bed, [{ tenant: 'other', inOrder: true, label: 'gpu' }])
  const { dispatcher, recordCache } = bed.engine.execution
  expect(dispatcher.queues.waitingRuns().get('work@gpu')).toBe(1)
  expect(recordCache.orderedTasks.waitingOf('work', 'other')).toBe(0)
  await bed.stop()
})

test('a restart that scans all ranges concurrently reads few large payloads at a time', async () => {
  const dueLoader = { ...DEFAULT_OPTIONS.dueLoader, rangesAtOnce: 16, readBytesMax: 100_000 }
  const bed = new NodeFixture({ ...TINY, dueLoader }, { concurrency: 1 })
  await bed.start()
  await fill(
    bed,
    times(200, i => ({ payload: String(i).padEnd(10_000) })),
  )
  await bed.stop()
  const { loadDue } = TaskStore.prototype
  let [inFlight, most] = [0, 0]
  using _ = vi.spyOn(TaskStore.prototype, 'loadDue').mockImplementation(function (keys) {
    inFlight += keys.length
    most = Math.max(most, inFlight)
    return loadDue.call(this, keys).finally(() => (inFlight -= keys.length))
  })
  await bed.start()
  expect(most).toBeGreaterThan(0)
  expect(most).toBeLessThanOrEqual(32)
  expect(new Set(await drain(bed)).size).toBe(200)
})

test('imported FIFO tasks keep their order if the lookup of the first one is slow', async () => {
  const [source, target] = [await started(), await started()]
  const [first] = await fill(
    source,
    times(5, payload => ({ payload, tenant: 'a', inOrder: true })),
  )
  const tasks = await source.done(listed(source.node.tasks({ whole: true })))
  await source.stop()
  const { load, peek } = TaskStore.prototype
  using _peek = vi.spyOn(TaskStore.prototype, 'peek').mockImplementation(function (id) {
    const found = peek.call(this, id)
    return found === 'absent' ? undefined : found
  })
  using _load = vi.spyOn(TaskStore.prototype, 'load').mockImplementation(async function (ids) {
    if (ids.includes(first)) await target.sleep(50)
    return load.call(this, ids)
  })
  await target.done(target.node.scheduleEach(tasks.map(toExportedTask)))
  expect(await drain(target)).toEqual([0, 1, 2, 3, 4])
})

test.each(matrix([0, 2000]))(
  'a tenant beyond the limit on lanes keeps its order after a pause of %i ms',
  async ms => {
    const bed = await started()
    const round = (payload: number) => times(2000, i => ({ payload, tenant: `t${i}` }))
    const paused = times(20, i => `t${100 * i + 99}`)
    await fill(bed, [...round(0), ...round(1)])
    for (const tenant of paused) await bed.done(bed.node.pauseQueue('work', { tenant }))
    const add = (payload: number) => paused.map(tenant => ({ payload, tenant }))
    await fill(bed, add(2))
    const orders = new Map(paused.map(tenant => [tenant, [] as unknown[]]))
    bed.handle('work', run => {
      orders.get(run.tenant)?.push(run.payload)
      return bed.sleep(1)
    })
    await bed.clock.advanceBy(ms)
    for (const tenant of paused) await bed.done(bed.node.resumeQueue('work', { tenant }))
    await fill(bed, add(3))
    await bed.clock.advanceBy(10_000)
    expect([...orders.values()]).toEqual(paused.map(() => [0, 1, 2, 3]))
    await expectWaiting(bed, 0)
    await bed.stop()
  },
)
