/** Handlers, steps and single calls share a named limit. */

import { expect, test } from 'vitest'
import { defineHandler, type Run } from '../../../src/index.ts'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

const tasks = (name: string, length: number, more: object = {}) =>
  Array.from({ length }, () => ({ name, ...more }))

/** Records requests, each as often as it costs. */
function partnerOf(mesh: TestMesh) {
  const times: number[] = []
  return {
    times,
    call: (cost = 1): void => void times.push(...Array<number>(cost).fill(mesh.now)),
    peak: (): number =>
      Math.max(...times.map(from => times.filter(at => at >= from && at < from + 1000).length)),
    spanMs: (): number => Math.max(...times) - Math.min(...times),
  }
}

test.each([1, 3])('runs, steps and calls on %i nodes use one rate fully and never exceed it', async nodes => {
  const mesh = await meshOf({ nodes })
  const partner = partnerOf(mesh)
  for (const node of mesh.nodes) {
    node.handle('plain', () => partner.call(), { limit: { name: 'partner', rate: '20/s' } })
    node.handle('fixed', () => partner.call(4), { limit: { name: 'partner', cost: 4 } })
    node.handle('computed', (run: Run<number>) => partner.call(run.payload), {
      limit: { name: 'partner', cost: n => n },
    })
    node.handle('steps', run => run.step('call', () => partner.call(), { limit: 'partner' }))
  }
  await mesh.advance('5s')
  await mesh.node.schedule([
    ...tasks('plain', 40),
    ...tasks('fixed', 10),
    ...tasks('computed', 20, { payload: 2 }),
    ...tasks('steps', 40),
  ])
  await Promise.all(Array.from({ length: 40 }, () => mesh.node.withLimit('partner', () => partner.call())))
  await mesh.advance('12s')
  expect(partner.times).toHaveLength(200)
  expect(partner.peak()).toBe(20)
  expect(partner.spanMs()).toBeLessThan(11_000)
})

test.each([1, 3])('cheap runs on %i nodes do not starve runs that cost the whole limit', async nodes => {
  const mesh = await meshOf({ nodes })
  for (const node of mesh.nodes) {
    node.handle('cheap', () => 0, { limit: { name: 'partner', rate: '10/s' } })
    node.handle('costly', () => 0, { limit: { name: 'partner', cost: 10 } })
  }
  await mesh.advance('5s')
  await mesh.node.schedule([...tasks('cheap', 200), ...tasks('costly', 3)])
  await mesh.advance('10s')
  expect(mesh.ran({ handler: 'costly' })).toHaveLength(3)
})

test('a cancelled costly run stops blocking the runs behind it', async () => {
  const mesh = await meshOf()
  const { node } = mesh
  node.handle('cheap', () => 0, { limit: { name: 'partner', rate: '10/h' } })
  node.handle('costly', () => 0, { limit: { name: 'partner', cost: 10 } })
  for (const [id, name] of [
    ['a', 'cheap'],
    ['b', 'costly'],
    ['c', 'cheap'],
  ] as const) {
    await node.schedule({ id, name })
    await mesh.advance('1s')
  }
  expect(JSON.stringify(await node.explain('c'))).toMatch(
    /shared limit \S+partner\S+ has reached its rate limit of 10\/h/,
  )
  await node.cancel('b')
  await mesh.advance('2s')
  expect(mesh.runs.map(run => run.task)).toEqual(['a', 'c'])
})

test.each([undefined, 'work'])(
  'step retries count without a second concurrency slot (step limit: %s)',
  async limit => {
    const mesh = await meshOf()
    const partner = partnerOf(mesh)
    const flaky = ({ attempt }: { attempt: number }): void => {
      partner.call()
      if (attempt < 3) throw new Error('busy')
    }
    mesh.node.handle('work', run => run.step('call', flaky, { limit, retry: { max: 3, base: 1 } }), {
      limit: { rate: '5/s', concurrency: 2 },
    })
    await mesh.node.schedule(tasks('work', 10))
    await mesh.advance('7s')
    expect(partner.times).toHaveLength(30)
    expect(partner.peak()).toBe(5)
  },
)

test('withLimit shares concurrency with runs, and frees its slot after an error or abort', async () => {
  const mesh = await meshOf()
  const { node } = mesh
  node.handle('work', () => mesh.sleep('1s'), { limit: { name: 'db', concurrency: 1 } })
  await node.schedule(tasks('work', 10))
  await mesh.advance(100)
  const controller = new AbortController()
  const aborted = node.withLimit('db', () => 0, { signal: controller.signal })
  controller.abort()
  await expect(aborted).rejects.toMatchObject({ code: 'ABORTED' })
  await expect(node.withLimit('db', () => Promise.reject(new Error('down')))).rejects.toThrow('down')
  expect(await node.withLimit('db', () => mesh.ran({ outcome: 'running' }))).toEqual([])
  expect(mesh.runs.length).toBeLessThan(6)
  await mesh.advance('10s')
  expect(mesh.ran({ outcome: 'completed' })).toHaveLength(10)
})

test('withLimit reuses the slot of an enclosing run, step or call', async () => {
  const mesh = await meshOf()
  const { node } = mesh
  const query = () => node.withLimit('db', () => mesh.sleep('1s'))
  node.handle('plain', query, { limit: { name: 'db', concurrency: 1 } })
  node.handle('steps', run => run.step('query', query, { limit: 'db' }))
  node.handle('other', () => 0, { limit: { name: 'api', concurrency: 9 } })
  node.handle('nested', () => node.withLimit('db', () => node.withLimit('api', query)), { limit: 'api' })
  await node.schedule(['plain', 'steps', 'nested'].flatMap(name => tasks(name, 2)))
  await mesh.advance(5500)
  expect(mesh.ran({ outcome: 'completed' })).toHaveLength(5)
  await mesh.advance('1s')
  expect(mesh.ran({ outcome: 'completed' })).toHaveLength(6)
})

test('each tenant has its own share across handlers', async () => {
  const mesh = await meshOf()
  mesh.node.handle('a', () => 0, { limit: { name: 'shop', rate: '2/m', per: 'tenant' } })
  mesh.node.handle('b', () => 0, { limit: 'shop' })
  await mesh.node.schedule(
    ['a', 'b'].flatMap(name => ['x', 'y'].flatMap(tenant => tasks(name, 2, { tenant }))),
  )
  await mesh.advance('30s')
  expect(mesh.runs).toHaveLength(4)
  await mesh.advance('35s')
  expect(mesh.runs).toHaveLength(8)
})

test.each([1, 3])('a rate set at run time on %i nodes applies until it expires', async nodes => {
  const work = defineHandler({ limit: { name: 'partner', rate: '2/s' } }, () => 0)
  const mesh = await meshOf({ nodes, handlers: { work } })
  await mesh.advance('5s')
  const { until } = await mesh.node.setLimit('partner', { rate: '10/s', for: '5s' })
  await mesh.node.schedule(tasks('work', 100))
  await mesh.advance(2900)
  expect(mesh.runs).toHaveLength(30)
  expect((await mesh.node.status()).limits).toMatchObject([
    { name: 'partner', rate: '10/s', changedUntil: until, handlers: ['work'], waiting: 70 },
  ])
  await mesh.advance('4s')
  const before = mesh.runs.length
  await mesh.advance('3s')
  expect(mesh.runs.length - before).toBe(6)
})

test('unknown names and impossible costs are rejected with the remedy', async () => {
  const mesh = await meshOf()
  const { node } = mesh
  const early = await node.schedule({ name: 'work', payload: 6 })
  node.handle('work', () => 0, { limit: { name: 'partner', rate: '5/s', cost: n => n } })
  const unknown = /Unknown limit "prtner"\. Known limits: partner\. Check the name/
  const tooHigh = /A cost of 6 exceeds the whole limit "partner" of 5\/s\. Lower/
  expect(() => node.handle('a', () => 0, { limit: 'prtner' })).toThrow(unknown)
  expect(() => node.handle('a', () => 0, { limit: { name: 'partner', cost: 6 } })).toThrow(tooHigh)
  expect(() => node.handle('a', () => 0, { limit: { concurrency: 9, cost: 6 } })).toThrow('Add a rate')
  await expect(node.schedule({ name: 'work', payload: 6 })).rejects.toThrow(tooHigh)
  await expect(node.schedule({ name: 'work', payload: -1 })).rejects.toThrow('whole number')
  await expect(mesh.until(early.result())).rejects.toThrow(tooHigh)
  await expect(node.withLimit('prtner', () => 0)).rejects.toThrow(unknown)
  await expect(node.withLimit('partner', () => 0, { cost: 6 })).rejects.toThrow(tooHigh)
  await expect(node.setLimit('prtner', { rate: '1/s' })).rejects.toThrow(unknown)
  node.handle('steps', run => run.step('call', () => 0, { limit: 'prtner' }))
  await expect(mesh.until((await node.schedule({ name: 'steps', retry: false })).result())).rejects.toThrow(
    unknown,
  )
})

test('runs and steps that are cancelled while they wait never start and take no tokens', async () => {
  const mesh = await meshOf()
  const { node } = mesh
  const partner = partnerOf(mesh)
  node.handle('computed', () => partner.call(), { limit: { name: 'partner', rate: '1/5s', cost: () => 1 } })
  node.handle('steps', run => run.step('call', () => partner.call(), { limit: 'partner' }))
  await node.withLimit('partner', () => partner.call())
  const waiting = await node.schedule([{ name: 'computed' }, { name: 'steps' }])
  await mesh.advance('1s')
  for (const { id } of waiting) await node.cancel(id)
  await node.schedule({ name: 'computed', timeout: '1s', retry: false })
  await mesh.advance('20s')
  expect(partner.times).toHaveLength(2)
  expect(partner.spanMs()).toBeLessThan(5500)
})

test('an occasional slow request does not exceed the rate at the server', async () => {
  const mesh = await meshOf()
  const partner = partnerOf(mesh)
  let count = 0
  const work = () => mesh.sleep(++count === 45 ? 300 : 5).then(() => partner.call())
  mesh.node.handle('work', work, { limit: { name: 'partner', rate: '20/s' } })
  await mesh.node.schedule(tasks('work', 100))
  await mesh.advance('5s')
  expect(partner.times).toHaveLength(100)
  expect(partner.peak()).toBe(20)
})

test.each([1, 3])(
  'runs with a cost function on %i nodes wait in the queue, and pay only once',
  async nodes => {
    const mesh = await meshOf({ nodes })
    await mesh.node.schedule(tasks('sms', 20, { payload: 2, startWithin: '25s' }))
    mesh.node.handle('sms', () => 0, { limit: { rate: '6/15s', cost: n => n } })
    await mesh.advance('10s')
    expect((await mesh.node.status()).runs.running).toBe(0)
    await mesh.advance('30s')
    expect(mesh.runs).toHaveLength(6)
  },
)

test('a queued run pays for its latest payload', async () => {
  const mesh = await meshOf()
  mesh.node.handle('sms', () => 0, { limit: { rate: '5/h', cost: n => n } })
  await mesh.node.schedule({ name: 'sms', payload: 2 })
  for (const payload of [5, 3]) {
    await mesh.node.schedule({ name: 'sms', key: 'a', debounce: '1s', payload })
    await mesh.advance('5s')
  }
  expect(mesh.runs.map(run => run.payload)).toEqual([2, 3])
})

test('more runs than one round of cost queries are all counted', async () => {
  const mesh = await meshOf()
  mesh.node.handle('sms', () => 0, { limit: { rate: '2200/m', cost: n => n } })
  await mesh.node.schedule(tasks('sms', 1200, { payload: 2 }))
  await mesh.advance('10s')
  expect(mesh.runs).toHaveLength(1100)
})
