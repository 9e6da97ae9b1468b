/** `queues()` and its metrics on a standalone node. */

import { expect, test } from 'vitest'
import { findWrongCounts } from '../../../sim/count-scan.ts'
import { below, pickOf, SeededRandom } from '../../../sim/seeded-random.ts'
import { RateLimitError } from '../../../src/api/limits/rate-limit-error.ts'
import { DEFAULT_OPTIONS } from '../../../src/engine/config.ts'
import { HANDLERS_MAX } from '../../../src/engine/events/events.ts'
import { NO_TASKS, QUEUE_STATES } from '../../../src/model/task/controls/queues.ts'
import { NodeFixture, SHORT_SEGMENTS } from '../fixture.ts'

const TINY = {
  store: { ...SHORT_SEGMENTS.store, ranges: 2 },
  dispatcher: { ...DEFAULT_OPTIONS.dispatcher, queueMax: 8 },
  backlogMax: 8,
  dueLoader: { ...DEFAULT_OPTIONS.dueLoader, loadedMax: 40, pageMax: 10 },
}

const times = <T>(length: number, make: (i: number) => T): T[] => Array.from({ length }, (_, i) => make(i))
const rowOf = async (bed: NodeFixture, name = 'job') =>
  (await bed.done(bed.node.queues())).find(row => row.name === name)!
const samplesOf = (bed: NodeFixture, name: string) =>
  bed.engine.metrics().find(each => each.name === name)!.samples

test('each task counts in one state, and the metrics agree', async () => {
  const bed = new NodeFixture()
  bed.handle('idle')
  await bed.start()
  bed.node.handle('job', async run => {
    if (run.payload === 'fail') throw new Error('down')
    if (run.payload === 'sleep') await run.sleep('1d')
    if (run.payload === 'hang') await new Promise(() => undefined)
  })
  await bed.done(
    bed.node.schedule([
      { name: 'job', after: '1d', id: 'later' },
      { name: 'job', after: '1d', id: 'paused' },
      { name: 'job', payload: 'fail', retry: false },
      { name: 'job', payload: 'fail', retry: { base: '1h' } },
      { name: 'job', payload: 'sleep' },
      { name: 'job', payload: 'hang' },
      { name: 'job', label: 'gpu' },
      { name: 'job', key: 'completed' },
    ]),
  )
  await bed.done(bed.node.schedule({ name: 'dependent', id: 'dependent', when: { all: ['later'] } }))
  await bed.done(bed.node.pause('paused'))
  await bed.done(bed.node.send('later', 'early', 1))
  await bed.clock.advanceBy(3000)
  const list = await bed.done(bed.node.queues())
  expect([list.partial, list.reasons]).toEqual([false, []])
  expect(list).toMatchObject([
    { name: 'dependent', ...NO_TASKS, scheduled: 1 },
    { name: 'idle', ...NO_TASKS, oldestQueuedMs: null, drainMs: 0 },
    { name: 'job', ...Object.fromEntries(QUEUE_STATES.map(state => [state, 1])), drainMs: null },
  ])
  expect(samplesOf(bed, 'carillon_queue_tasks').map(({ value }) => value)).toEqual(
    list.flatMap(row => QUEUE_STATES.map(state => row[state])),
  )
})

test.each([{}, { after: '5m' }, { inOrder: true }, { inOrder: true, after: '5m' }])(
  'a backlog of %o has its count and age without being in memory, also after a crash',
  async options => {
    const bed = new NodeFixture(TINY)
    await bed.start()
    const dueAt = bed.now + ('after' in options ? 300_000 : 0)
    await bed.done(bed.node.schedule(times(300, i => ({ name: 'job', tenant: `t${i % 3}`, ...options }))))
    if ('after' in options) expect(await rowOf(bed)).toMatchObject({ ...NO_TASKS, scheduled: 300 })
    await bed.until(dueAt + 60_000)
    for (let boot = 0; boot < 2; boot++) {
      expect(bed.engine.status.tasks.inMemory).toBeLessThan(60)
      expect(await rowOf(bed)).toMatchObject({
        ...NO_TASKS,
        queued: 300,
        partial: false,
        oldestQueuedMs: expect.closeTo(bed.now - dueAt, -2),
      })
      bed.crash()
      await bed.start()
      await bed.clock.advanceBy(10_000)
    }
    expect((await rowOf(bed)).inPerSecond).toBe(0)
  },
)

test.each([2, 4])('the counts equal a full scan while tasks enter and leave memory (seed %i)', async seed => {
  const random = new SeededRandom(`queues ${seed}`)
  const bed = new NodeFixture(TINY, { concurrency: 2 })
  bed.handle('job', async run => {
    await bed.sleep(500)
    if (run.payload === 1) throw new Error('down')
    if (run.payload === 2) await run.sleep('70s')
  })
  await bed.start()
  const id = () => `t${below(random, 400)}`
  const task = () => ({
    id: id(),
    name: pickOf(random, ['job', 'job', 'unserved']),
    payload: below(random, 3),
    ...pickOf(random, [{}, { after: 1 + below(random, 90_000) }, { after: '2s' }, { every: '80s' }]),
  })
  const verbs = ['task', 'task', 'cancel', 'pause', 'resume', 'trigger', 'retry'] as const
  for (let step = 0; step < 120; step++) {
    for (let i = 0; i < 6; i++) {
      bed.node.schedule(task()).catch(() => undefined)
      bed.node[pickOf(random, verbs)](id()).catch(() => undefined)
    }
    await bed.clock.advanceBy(pickOf(random, [0.5, 3, 300, 8000]))
    expect(findWrongCounts(bed.engine, bed.disk), `step ${step}`).toEqual([])
    if (below(random, 40) > 0) continue
    bed.crash()
    await bed.start()
  }
})

test.each(['sleep', 'message'])('the age of a workflow starts when its wait ends (%s)', async kind => {
  const bed = new NodeFixture()
  await bed.start()
  bed.node.handle(
    'job',
    async run => {
      if (run.payload === 'hang') await new Promise(() => undefined)
      await (kind === 'sleep' ? run.sleep('100s') : run.waitFor('go'))
    },
    { limit: { concurrency: 1 } },
  )
  await bed.done(
    bed.node.schedule([
      { name: 'job', id: 'a' },
      { name: 'job', payload: 'hang', after: '30s' },
    ]),
  )
  await bed.clock.advanceBy(100_000)
  if (kind === 'message') await bed.done(bed.node.send('a', 'go', 1))
  await bed.clock.advanceBy(20_000)
  expect(await rowOf(bed)).toMatchObject({ queued: 1, oldestQueuedMs: expect.closeTo(20_000, -3.5) })
})

test('inOrder tasks count as queued when their sleep ends, even if they leave memory', async () => {
  const bed = new NodeFixture(TINY)
  bed.handle('job', run => run.sleep('100s'))
  await bed.start()
  await bed.done(bed.node.schedule(times(50, i => ({ name: 'job', inOrder: true, tenant: `t${i}` }))))
  await bed.clock.advanceBy(20_000)
  expect(await rowOf(bed)).toMatchObject({ ...NO_TASKS, sleeping: 50 })
  await bed.done(bed.node.pauseQueue('job'))
  await bed.clock.advanceBy(100_000)
  expect(bed.engine.status.tasks.inMemory).toBeLessThan(25)
  expect(await rowOf(bed)).toMatchObject({ ...NO_TASKS, queued: 50 })
  await bed.done(bed.node.resumeQueue('job'))
  await bed.clock.advanceBy(5000)
  expect(await rowOf(bed)).toMatchObject(NO_TASKS)
})

test.each([
  [{ inOrder: true }, 'job', 'sleeping'],
  [{ after: '5s' }, 'unhandled', 'queued'],
])('reading tasks of %o that have left memory changes no count', async (options, name, state) => {
  const bed = new NodeFixture(TINY)
  bed.handle('job', run => run.sleep('1h'))
  await bed.start()
  const tasks = await bed.done(bed.node.schedule(times(50, i => ({ name, tenant: `t${i}`, ...options }))))
  await bed.clock.advanceBy(20_000)
  for (const { id } of tasks) await bed.done(bed.node.explain(id).then(() => bed.node.runs(id)))
  expect(await rowOf(bed, name)).toMatchObject({ ...NO_TASKS, [state]: 50 })
})

test('a run that is requeued after a flush stored its start is queued, and loses no attempt', async () => {
  const lifecycle = { ...DEFAULT_OPTIONS.lifecycle, lazyStartMs: 60_000, lazyStartMsMax: 60_000 }
  const bed = new NodeFixture({ ...TINY, lifecycle })
  bed.handle('job', async () => {
    await bed.sleep(20_000)
    if (bed.now < 30_000) throw new RateLimitError({ retryAfter: '1s' })
  })
  await bed.start()
  await bed.done(bed.node.schedule(times(8, () => ({ name: 'job' }))))
  await bed.clock.advanceBy(10_000)
  await bed.done(bed.node.pauseQueue('job'))
  await bed.clock.advanceBy(30_000)
  for (const record of [...bed.engine.storage.store.records()]) bed.engine.storage.store.release(record)
  expect(bed.engine.status.tasks.inMemory).toBeLessThan(8)
  expect(await rowOf(bed)).toMatchObject({ ...NO_TASKS, queued: 8 })
  expect(findWrongCounts(bed.engine, bed.disk)).toEqual([])
  await bed.done(bed.node.resumeQueue('job'))
  await bed.clock.advanceBy(5000)
  expect(bed.entered.map(({ attempt }) => attempt)).toEqual(times(16, () => 1))
})

test.each([{}, { inOrder: true, tenant: 'acme' }])(
  'cancelling the oldest tasks of a backlog of %o lowers its age',
  async options => {
    const bed = new NodeFixture(TINY)
    await bed.start()
    const tasks = times(100, () => ({ name: 'job', ...options }))
    const oldest = await bed.done(bed.node.schedule(tasks))
    await bed.until(60_000)
    await bed.done(bed.node.schedule(tasks))
    await bed.done(Promise.all(oldest.map(({ id }) => bed.node.cancel(id))))
    await bed.until(70_000)
    expect(await rowOf(bed)).toMatchObject({ queued: 100, oldestQueuedMs: expect.closeTo(10_000, -2) })
  },
)

test.each([{}, { inOrder: true, tenant: 'acme' }])(
  'manually retried tasks of %o count their age from the retry, also after a crash',
  async options => {
    const bed = new NodeFixture(TINY)
    bed.handle('job', () => Promise.reject(new Error('down')))
    await bed.start()
    const tasks = times(100, () => ({ name: 'job', retry: false as const, ...options }))
    const dead = await bed.done(bed.node.schedule(tasks))
    await bed.clock.advanceBy(600_000)
    await bed.done(bed.node.pauseQueue('job'))
    const retriedAt = bed.now
    await bed.done(Promise.all(dead.map(({ id }) => bed.node.retry(id))), 10_000)
    for (let boot = 0; boot < 2; boot++) {
      await bed.clock.advanceBy(20_000)
      expect(await rowOf(bed)).toMatchObject({
        queued: 100,
        oldestQueuedMs: expect.closeTo(bed.now - retriedAt, -3.5),
      })
      bed.crash()
      await bed.start()
    }
  },
)

test.each([
  ['before', () => ({})],
  ['after', () => ({})],
  ['after', () => ({ inOrder: true, tenant: 'acme' })],
  ['after', (i: number) => ({ inOrder: true, tenant: `t${i}` })],
])(
  'retried tasks do not inherit the age of earlier retries that were queued %s them (%#)',
  async (place, optionsOf) => {
    const bed = new NodeFixture(TINY)
    bed.handle('job', () => Promise.reject(new Error('down')))
    await bed.start()
    const tasks = times(300, i => ({ name: 'job', retry: false as const, ...optionsOf(i) }))
    const ids = (await bed.done(bed.node.schedule(tasks))).map(({ id }) => id)
    if (place === 'after') ids.reverse()
    await bed.clock.advanceBy(600_000)
    await bed.done(bed.node.pauseQueue('job'))
    const retriedAt: number[] = []
    for (const group of [ids.slice(0, 150), ids.slice(150)]) {
      retriedAt.push(bed.now)
      await bed.done(Promise.all(group.map(id => bed.node.retry(id))), 10_000)
      await bed.clock.advanceBy(60_000)
    }
    expect((await rowOf(bed))?.oldestQueuedMs).toBeCloseTo(bed.now - retriedAt[0], -3.5)
    await bed.done(Promise.all(ids.slice(0, 150).map(id => bed.node.cancel(id))), 10_000)
    await bed.clock.advanceBy(1000)
    expect((await rowOf(bed))?.oldestQueuedMs).toBeCloseTo(bed.now - retriedAt[1], -3.5)
  },
)

test('a manual retry does not hide the age of the backlog behind it', async () => {
  const bed = new NodeFixture(TINY)
  bed.handle('job', () => Promise.reject(new Error('down')))
  await bed.start()
  await bed.done(bed.node.schedule({ name: 'job', id: 'dead', retry: false }))
  await bed.clock.advanceBy(600_000)
  await bed.done(bed.node.pauseQueue('job'))
  await bed.done(bed.node.schedule(times(100, () => ({ name: 'job' }))))
  await bed.clock.advanceBy(60_000)
  await bed.done(bed.node.retry('dead'))
  expect(await rowOf(bed)).toMatchObject({ queued: 101, oldestQueuedMs: expect.closeTo(60_000, -3.5) })
})

test('inOrder tasks count their age from the end of their retry delay', async () => {
  const bed = new NodeFixture(TINY)
  bed.handle('job', () => Promise.reject(new Error('down')))
  await bed.start()
  const retry = { base: '5m', jitter: false }
  await bed.done(bed.node.schedule(times(50, i => ({ name: 'job', inOrder: true, tenant: `t${i}`, retry }))))
  await bed.clock.advanceBy(20_000)
  await bed.done(bed.node.pauseQueue('job'))
  await bed.clock.advanceBy(300_000)
  expect(await rowOf(bed)).toMatchObject({ queued: 50, oldestQueuedMs: expect.closeTo(20_000, -3.5) })
})

test('a row shows pauses and the current concurrency', async () => {
  const bed = new NodeFixture()
  await bed.start()
  bed.node.handle('job', () => Promise.reject(new RateLimitError({ retryAfter: '1h' })), {
    limit: { concurrency: 4 },
  })
  await bed.clock.advanceBy(100)
  expect(await rowOf(bed)).toMatchObject({ pauses: [], concurrency: 4, blockedReason: null })
  await bed.done(bed.node.setLimit('job', { concurrency: 2 }))
  await bed.done(bed.node.pauseQueue('job', { tenant: 'acme' }))
  await bed.done(bed.node.schedule({ name: 'job' }))
  await bed.clock.advanceBy(2000)
  expect(await rowOf(bed)).toMatchObject({
    pauses: [{ tenant: 'acme', until: null }],
    concurrency: 2,
    blockedReason: expect.stringContaining('rate limit error'),
  })
})

test('the rates predict when the queue is empty', async () => {
  const bed = new NodeFixture()
  await bed.start()
  bed.node.handle('job', () => bed.sleep(200), { limit: { concurrency: 1 } })
  const produce = async (seconds: number) => {
    for (let i = 0; i < seconds; i++) {
      void bed.node.schedule(times(2, () => ({ name: 'job' })))
      await bed.clock.advanceBy(1000)
    }
  }
  await bed.done(bed.node.schedule(times(360, () => ({ name: 'job' }))))
  await produce(70)
  expect(await rowOf(bed)).toMatchObject({
    inPerSecond: expect.closeTo(2, 0),
    outPerSecond: expect.closeTo(5, 0),
    drainMs: expect.closeTo(50_000, -4),
  })
  await produce(55)
  expect(await rowOf(bed)).toMatchObject({ queued: 0, drainMs: 0 })
  await bed.clock.advanceBy(70_000)
  expect(await rowOf(bed)).toMatchObject({ inPerSecond: 0, outPerSecond: 0 })
})

test('handlers beyond the label limit have their own rows, and share one metric label', async () => {
  const bed = new NodeFixture()
  await bed.start()
  await bed.done(bed.node.schedule(times(HANDLERS_MAX + 50, i => ({ name: `h${i}` }))))
  expect(await bed.done(bed.node.queues())).toHaveLength(HANDLERS_MAX + 50)
  const queued = samplesOf(bed, 'carillon_queue_tasks').filter(({ labels }) => labels.state === 'queued')
  expect(queued.map(({ value }) => value)).toEqual([...times(HANDLERS_MAX, () => 1), 50])
  await bed.done(bed.node.schedule({ name: 'a' }))
  expect(samplesOf(bed, 'carillon_queue_in_rate').map(({ labels }) => labels.handler)).toEqual(
    queued.map(({ labels }) => labels.handler),
  )
})

test("a process reports its failover engines' tasks, and keeps their counters after they stop", async () => {
  const [host, standIn] = [new NodeFixture(), new NodeFixture()]
  for (const bed of [host, standIn]) {
    bed.handle('job', () => Promise.reject(new Error('down')))
    await bed.start()
    await bed.done(bed.node.schedule(times(3, () => ({ name: 'job', retry: false as const }))))
    await bed.clock.advanceBy(1000)
  }
  const values = () =>
    ['carillon_dead_tasks', 'carillon_tasks_created_total'].map(name => samplesOf(host, name)[0].value)
  host.engine.standIns.add(standIn.engine)
  expect(values()).toEqual([6, 6])
  expect((await host.done(host.node.status())).tasks.dead).toBe(6)
  await standIn.stop()
  expect(values()).toEqual([3, 6])
})
