/** Tenants beyond the limit on lanes are served, limited and counted like the other tenants. */

import { expect, test, vi } from 'vitest'
import { below, pickOf, SeededRandom } from '../../../sim/seeded-random.ts'
import { SimulatedStore } from '../../../sim/simulated-store.ts'
import { watchAlerts } from '../../../src/adapters/alerts/node-alerts.ts'
import type { LocalNode } from '../../../src/api/local-node.ts'
import { DEFAULT_OPTIONS } from '../../../src/engine/config.ts'
import { matrix } from '../../support/matrix.ts'
import { NodeFixture, SHORT_SEGMENTS } from '../fixture.ts'

/** The first 64 tenants of a handler and priority get a lane. */
const TINY = {
  ...SHORT_SEGMENTS,
  dispatcher: { ...DEFAULT_OPTIONS.dispatcher, queueMax: 8 },
  backlogMax: 8,
  dueLoader: { ...DEFAULT_OPTIONS.dueLoader, loadedMax: 40, pageMax: 10 },
}

interface Task {
  readonly tenant: string
  readonly payload: number
}

const times = <T>(length: number, make: (i: number) => T): T[] => Array.from({ length }, (_, i) => make(i))

/** Returns the tasks of `count` tenants. The payloads of each tenant count from 0. */
const tenants = (prefix: string, count: number, tasksEach: number): Task[] =>
  times(count, i => times(tasksEach, payload => ({ tenant: `${prefix}${i}`, payload }))).flat()

async function started(): Promise<NodeFixture> {
  const bed = new NodeFixture(TINY, { concurrency: 1 })
  await bed.start()
  return bed
}

async function fill(bed: NodeFixture, tasks: readonly object[]): Promise<string[]> {
  const ids: string[] = []
  for (let at = 0; at < tasks.length; at += 20) {
    const batch = tasks.slice(at, at + 20).map(task => ({ name: 'work', ...task }))
    ids.push(...(await bed.done(bed.node.schedule(batch))).map(({ id }) => id))
  }
  await bed.clock.advanceBy(2000)
  return ids
}

function record(bed: NodeFixture, options: object = {}, ms = 0): Task[] {
  const order: Task[] = []
  bed.node.handle<number>(
    'work',
    ({ tenant = '', payload }) => {
      order.push({ tenant, payload })
      return ms > 0 ? bed.sleep(ms) : undefined
    },
    options,
  )
  return order
}

const byTenant = (tasks: readonly Task[]): Record<string, number[]> =>
  Object.fromEntries(
    Array.from(
      Map.groupBy(tasks, task => task.tenant),
      ([tenant, own]) => [tenant, own.map(task => task.payload)],
    ),
  )

test.each(['none', 'shutdown', 'crash'])(
  'each tenant starts one task in each round (restart: %s)',
  async how => {
    const bed = await started()
    const tasks = [...tenants('early', 80, 6), ...tenants('large', 2, 300), ...tenants('late', 300, 3)]
    await fill(bed, tasks)
    if (how === 'shutdown') await bed.stop()
    if (how === 'crash') bed.crash()
    if (how !== 'none') await bed.start()
    await bed.clock.advanceBy(10_000)
    const order = record(bed)
    await bed.clock.advanceBy(20_000)
    expect(byTenant(order)).toEqual(byTenant(tasks))
    expect(order.map(task => task.payload)).toEqual(tasks.map(task => task.payload).sort((a, b) => a - b))
    expect(bed.engine.status.runs.queued).toBe(0)
    await bed.stop()
  },
)

test('a stream of new tenants does not prolong a round', async () => {
  const bed = await started()
  await fill(bed, tenants('old', 200, 2))
  const order: string[] = []
  let created = 0
  bed.node.handle('work', async ({ tenant = '' }) => {
    if (order.push(tenant) < 300)
      await bed.node.schedule(times(4, () => ({ name: 'work', tenant: `new${created++}` })))
  })
  await bed.clock.advanceBy(20_000)
  expect(order).toHaveLength(400 + created)
  // The first round began while the first 64 tenants were adding 4 tenants each.
  expect(order.indexOf('old20', order.indexOf('old20') + 1)).toBeLessThan(200 + 5 * 64 + 20)
  await bed.stop()
})

test('throttled tenants neither delay the others nor cause reads', async () => {
  const bed = await started()
  await fill(bed, tenants('slow', 400, 3))
  const order = record(bed, { concurrency: 10, limit: { rate: '1/h', per: 'tenant' } })
  await fill(bed, tenants('quick', 50, 1))
  await bed.clock.advanceBy(5000)
  expect(byTenant(order)).toEqual(byTenant([...tenants('slow', 400, 1), ...tenants('quick', 50, 1)]))
  expect(bed.engine.status.tasks.inMemory).toBeLessThan(30)
  using cursor = vi.spyOn(SimulatedStore.prototype, 'cursor')
  await bed.clock.advanceBy(5000)
  await fill(bed, tenants('last', 1, 1))
  expect(order.at(-1)?.tenant).toBe('last0')
  expect(cursor.mock.calls.filter(([{ gte }]) => gte[0] === 'w'.charCodeAt(0)).length).toBeLessThan(3)
  await bed.clock.advanceBy(2 * 3_600_000 + 60_000)
  expect(byTenant(order.filter(task => task.tenant.startsWith('slow')))).toEqual(
    byTenant(tenants('slow', 400, 3)),
  )
  await bed.stop()
})

test('a waiting limit follows a long queue without reading it again', async () => {
  const bed = await started()
  const order = record(bed, { limit: { waiting: 400, per: 'tenant' } }, 60_000)
  await fill(bed, tenants('other', 100, 1))
  const ids = await fill(bed, tenants('a', 1, 400))
  for (const id of ids.slice(200, 210)) await bed.done(bed.node.cancel(id))
  await bed.clock.advanceBy(1000)
  using cursor = vi.spyOn(SimulatedStore.prototype, 'cursor')
  await fill(bed, tenants('a', 1, 10))
  await expect(fill(bed, [{ tenant: 'a0' }])).rejects.toMatchObject({ code: 'QUEUE_FULL' })
  expect(cursor.mock.calls.filter(([{ gte }]) => gte[0] === 'w'.charCodeAt(0))).toEqual([])
  await bed.clock.advanceBy(110 * 60_000)
  const startedCount = order.filter(task => task.tenant === 'a0').length
  expect(startedCount).toBeGreaterThan(5)
  await fill(bed, tenants('a', 1, startedCount))
  await expect(fill(bed, [{ tenant: 'a0' }])).rejects.toMatchObject({ code: 'QUEUE_FULL' })
  await bed.stop()
})

test('a waiting limit counts all tasks of a tenant immediately after a restart', async () => {
  const bed = await started()
  await fill(bed, [...tenants('other', 300, 3), ...tenants('a', 1, 100), ...tenants('b', 1, 90)])
  await bed.away(1000)
  bed.node.handle('work', () => bed.sleep(600_000), { limit: { waiting: 99, per: 'tenant' } })
  await bed.clock.advanceBy(5)
  expect(bed.engine.execution.recordCache.hasUnreadTasks).toBe(true)
  const schedule = (tenant: string) => bed.done(bed.node.schedule({ name: 'work', tenant }), 10_000)
  await expect(schedule('a0')).rejects.toMatchObject({ code: 'QUEUE_FULL' })
  await schedule('b0')
  await bed.stop()
})

test('a waiting limit counts all tasks of a tenant', async () => {
  const bed = await started()
  bed.node.handle('work', () => bed.sleep(600_000), { limit: { waiting: 100, per: 'tenant' } })
  await fill(bed, tenants('other', 100, 2))
  const ids = await fill(bed, [
    ...times(60, () => ({ tenant: 'a' })),
    ...times(40, () => ({ tenant: 'a', priority: -1 })),
  ])
  await expect(fill(bed, [{ tenant: 'a' }])).rejects.toMatchObject({ code: 'QUEUE_FULL' })
  await fill(bed, [{ tenant: 'b' }])
  await bed.done(bed.node.cancel(ids[30]))
  await fill(bed, [{ tenant: 'a' }])
  await expect(fill(bed, [{ tenant: 'a' }])).rejects.toMatchObject({ code: 'QUEUE_FULL' })
  await bed.stop()
})

test.each([false, true])(
  'the alert about a missing handler omits the tasks of a paused tenant (inOrder: %s)',
  async inOrder => {
    const bed = await started()
    const sent: string[] = []
    watchAlerts(bed.engine, {
      clock: bed.clock,
      deliver: async (_, { text }) => void sent.push(text),
      log: () => undefined,
    })
    const alert = { command: 'true', on: ['never-ran'], neverRanMs: 60_000 }
    await bed.done((bed.node as unknown as LocalNode).settings.update('alerts', 'ops', () => alert))
    await fill(
      bed,
      [...tenants('other', 100, 1), ...tenants('paused', 1, 70)].map(task => ({ ...task, inOrder })),
    )
    await bed.done(bed.node.pauseQueue('work', { tenant: 'paused0' }))
    await bed.clock.advanceBy(150_000)
    expect(sent).toEqual([expect.stringContaining(': 100 runs have waited')])
    await bed.stop()
  },
)

test('the age of a queue includes its tenants beyond the limit', async () => {
  const bed = await started()
  const first = await fill(bed, tenants('first', 80, 1))
  const from = bed.now
  await fill(bed, tenants('old', 100, 1))
  await bed.clock.advanceBy(60_000)
  await fill(bed, tenants('new', 100, 1))
  for (const id of first) await bed.done(bed.node.cancel(id))
  const [{ oldestQueuedMs, queued }] = await bed.done(bed.node.queues())
  expect(queued).toBe(200)
  expect(Math.abs((oldestQueuedMs ?? 0) - (bed.now - from))).toBeLessThan(1000)
  await bed.stop()
})

test('a forecast for a tenant beyond the limit is partial, and has no start time during a pause', async () => {
  const bed = await started()
  bed.node.handle('work', () => bed.sleep(1000))
  await fill(bed, tenants('other', 100, 2))
  const ids = await fill(bed, tenants('a', 1, 50))
  const [early, late] = [
    await bed.done(bed.node.forecast(ids[5])),
    await bed.done(bed.node.forecast(ids[45])),
  ]
  expect(late).toMatchObject({ isPartial: true, startsAt: expect.anything() })
  expect(late.position).toBeGreaterThanOrEqual((early.position ?? 0) + 40)
  await bed.done(bed.node.pauseQueue('work', { tenant: 'a0' }))
  expect((await bed.done(bed.node.forecast(ids[45]))).startsAt).toBeNull()
  await bed.stop()
})

test('no key in the store contains the name of a tenant', async () => {
  const bed = await started()
  using write = vi.spyOn(SimulatedStore.prototype, 'write')
  await fill(bed, tenants('secret', 200, 2))
  const keys = write.mock.calls.flatMap(([ops]) => ops).map(({ key }) => Buffer.from(key).toString('latin1'))
  expect(keys.filter(key => key.startsWith('w')).length).toBeGreaterThan(200)
  expect(keys.filter(key => key.includes('secret'))).toEqual([])
  await bed.stop()
})

test('the tenants keep their order while the disk is full', async () => {
  const bed = await started()
  const tasks = tenants('t', 200, 3)
  await fill(bed, tasks)
  bed.disk.full(true)
  const order = record(bed)
  await bed.clock.advanceBy(10_000)
  bed.disk.full(false)
  await bed.clock.advanceBy(20_000)
  expect(byTenant(order)).toEqual(byTenant(tasks))
  await bed.stop()
})

test.each(times(12, i => i))(
  'tenants keep their order and their counts while tasks arrive, are cancelled and are paused (seed %i)',
  async seed => {
    const random = new SeededRandom(`tenants ${seed}`)
    const bed = await started()
    const names = times(pickOf(random, [80, 200]), i => `t${i}`)
    const tasks = new Map<string, Task>()
    const paused = new Set<string>()
    let payload = 0
    const add = async (count: number): Promise<void> => {
      const batch = times(count, () => ({ tenant: pickOf(random, names), payload: payload++ }))
      const results = await bed.done(bed.node.schedule(batch.map(task => ({ name: 'work', ...task }))))
      for (const [i, { id }] of results.entries()) tasks.set(id, batch[i])
    }
    for (let i = 0; i < 25; i++) await add(20)
    const limit = pickOf(random, [undefined, { concurrency: 1 }, { rate: '5/s' }])
    const order = record(bed, { concurrency: 4, limit: limit && { ...limit, per: 'tenant' } }, 5)
    const cancelled = new Set<number>()
    for (let step = 0; step < 300; step++) {
      const choice = below(random, 10)
      const tenant = pickOf(random, names)
      const id = pickOf(random, [...tasks.keys()].slice(-400))
      if (choice < 4) await add(1 + below(random, 10))
      else if (choice < 6) {
        cancelled.add((tasks.get(id) as Task).payload)
        await bed.done(bed.node.cancel(id))
      } else if (choice < 7) await bed.done(bed.node.task(id))
      else if (choice < 8 && step > 20) {
        paused.add(tenant)
        await bed.done(bed.node.pauseQueue('work', { tenant }))
      } else await bed.clock.advanceBy(below(random, 10))
    }
    await bed.clock.advanceBy(20_000)
    const isKept = (task: Task): boolean => !cancelled.has(task.payload)
    const hasRun = new Set(order.map(task => task.payload))
    const left = [...tasks.values()].filter(task => isKept(task) && !hasRun.has(task.payload))
    expect(left.filter(task => !paused.has(task.tenant))).toEqual([])
    expect(bed.engine.status.runs.queued).toBe(left.length)
    for (const tenant of paused) await bed.done(bed.node.resumeQueue('work', { tenant }))
    await bed.clock.advanceBy(20_000)
    expect(byTenant(order.filter(isKept))).toEqual(byTenant([...tasks.values()].filter(isKept)))
    expect(bed.engine.status.runs.queued).toBe(0)
    expect(bed.engine.execution.recordCache.backlog.overflowsOf('work')).toEqual([])
    await bed.stop()
  },
)

/** Returns a node on which 400 tenants have used up their rate, and a handler without a worker has all resident lanes. */
async function withThrottledTenants(): Promise<{ bed: NodeFixture; order: Task[] }> {
  const bed = await started()
  await fill(
    bed,
    tenants('absent', 100, 1).map(task => ({ ...task, name: 'absent' })),
  )
  await fill(bed, tenants('throttled', 400, 70))
  const order = record(bed, { limit: { rate: '1/h', per: 'tenant' } })
  await bed.clock.advanceBy(60_000)
  expect(order.splice(0)).toHaveLength(400)
  return { bed, order }
}

test.each(
  matrix([
    { tasksEach: 2, limit: {} },
    { tasksEach: 3, limit: {} },
    { tasksEach: 2, limit: { cost: () => 1 } },
  ]),
)(
  'throttled tenants with $tasksEach tasks keep no lane and no run in memory ($limit)',
  async ({ tasksEach, limit }) => {
    const bed = await started()
    await fill(bed, tenants('slow', 600, tasksEach))
    const order = record(bed, { concurrency: 10, limit: { ...limit, rate: '1/h', per: 'tenant' } })
    await bed.clock.advanceBy(60_000)
    expect(order).toHaveLength(600)
    const [overflow] = bed.engine.execution.recordCache.backlog.overflowsOf('work')
    // The first 64 tenants have ordinary lanes.
    expect(overflow.list.size).toBeGreaterThan((600 - 80) * (tasksEach - 1))
    expect(bed.engine.status.tasks.inMemory).toBeLessThan(80)
    expect(bed.engine.status.runs.queued).toBe(600 * (tasksEach - 1))
    await bed.clock.advanceBy((tasksEach - 1) * 3_600_000)
    expect(byTenant(order)).toEqual(byTenant(tenants('slow', 600, tasksEach)))
    await bed.stop()
  },
)

test('two handlers share the tokens of a limit while its tenants are parked', async () => {
  const bed = await started()
  const runs: string[] = []
  for (const name of ['a', 'b']) {
    await fill(
      bed,
      tenants('t', 100, 20).map(task => ({ ...task, name })),
    )
    const limit = { name: 'shared', rate: '1/m', per: 'tenant' } as const
    bed.node.handle(name, ({ tenant }) => void runs.push(`${name} ${tenant}`), { limit })
  }
  await bed.clock.advanceBy(19.9 * 60_000)
  expect(runs).toHaveLength(2000)
  expect(new Set(runs).size).toBe(200)
  await bed.stop()
})

test('the first status call counts the tasks of any number of parked tenants', async () => {
  const bed = await started()
  await fill(bed, [...tenants('two', 1100, 2), ...tenants('three', 1100, 3)])
  record(bed, { concurrency: 100, limit: { rate: '1/h', per: 'tenant' } })
  await bed.clock.advanceBy(60_000)
  expect((await bed.done(bed.node.status())).limits).toMatchObject([{ waiting: 3300 }])
  await bed.stop()
})

test('tenants that share a concurrency limit between two handlers cause no reads while they wait', async () => {
  const bed = await started()
  for (const name of ['a', 'b']) {
    await fill(
      bed,
      tenants('t', 150, 3).map(task => ({ ...task, name })),
    )
    const limit = { name: 'shared', concurrency: 1, per: 'tenant' } as const
    bed.node.handle(name, () => bed.sleep(60_000), { concurrency: 1000, limit })
  }
  await bed.clock.advanceBy(10_000)
  const before = bed.disk.cursorCount
  await bed.clock.advanceBy(10_000)
  expect(bed.disk.cursorCount - before).toBeLessThan(10)
  await bed.clock.advanceBy(6 * 60_000)
  expect(bed.engine.status.runs.queued).toBe(0)
  await bed.stop()
})

test('cancelling the queued runs of open lanes removes the overflow', async () => {
  const bed = await started()
  const ids = await fill(bed, tenants('t', 200, 1))
  record(bed, {}, 1000)
  await bed.clock.advanceBy(100_500)
  for (const id of ids) await bed.done(bed.node.cancel(id))
  await bed.clock.advanceBy(5000)
  expect(bed.engine.execution.recordCache.backlog.overflowsOf('work')).toEqual([])
  await bed.stop()
})

test('the pass for a few new tenants does not read past all throttled tenants', async () => {
  const { bed, order } = await withThrottledTenants()
  const before = bed.disk.cursorCount
  await fill(bed, tenants('new', 20, 1))
  expect(order).toHaveLength(20)
  expect(bed.disk.cursorCount - before).toBeLessThan(100)
  await bed.stop()
})

test('the status of a limit counts all waiting tasks of its throttled tenants', async () => {
  const { bed } = await withThrottledTenants()
  const waiting = async () => (await bed.done(bed.node.status())).limits?.[0].waiting
  expect(await waiting()).toBe(400 * 69)
  await fill(bed, tenants('throttled', 100, 1))
  using cursor = vi.spyOn(SimulatedStore.prototype, 'cursor')
  expect(await waiting()).toBe(400 * 69 + 100)
  expect(cursor.mock.calls.filter(([{ gte }]) => gte[0] === 'w'.charCodeAt(0))).toEqual([])
  await bed.stop()
})

test("the status of a limit counts the inOrder tasks behind a throttled tenant's first task", async () => {
  const bed = await started()
  record(bed, { limit: { rate: '1/h', per: 'tenant' } })
  await fill(
    bed,
    tenants('a', 1, 10).map(task => ({ ...task, inOrder: true })),
  )
  expect((await bed.done(bed.node.status())).limits).toMatchObject([{ waiting: 9 }])
  await bed.stop()
})

test('a waiting limit counts an overflow that appears while the call waits after a restart', async () => {
  const bed = await started()
  // The other handlers' tasks fill the journal, and keep both scans busy until the call has begun.
  const absent = times(300, i => ({ name: `absent${i}` }))
  await fill(bed, [...tenants('other', 64, 3), ...absent, ...absent, ...tenants('a', 1, 1000), ...absent])
  await bed.stop()
  bed.disk.latencyMs = call => (call === 'read' ? 10 : 0.2)
  await bed.start()
  bed.node.handle('work', () => bed.sleep(600_000), { limit: { waiting: 1000, per: 'tenant' } })
  await bed.clock.advanceBy(5)
  expect(bed.engine.execution.recordCache.backlog.overflowsOf('work')).toEqual([])
  await expect(bed.done(bed.node.schedule({ name: 'work', tenant: 'a0' }), 60_000)).rejects.toMatchObject({
    code: 'QUEUE_FULL',
  })
  await bed.stop()
})
