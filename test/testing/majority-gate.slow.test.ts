/** A node that lacks a majority starts only the tasks of its own hosts. */

import { expect, test } from 'vitest'
import { meshOf } from './meshes.ts'

const IDS = Array.from({ length: 15 }, (_, i) => `t${i}`)
const handlers = { charge: () => 'done' }

function scheduleAll(mesh, options) {
  return mesh.until(mesh.node.schedule(IDS.map(id => ({ id, name: 'charge', ...options }))))
}

test.each([
  { nodes: 3, minority: [2] },
  { nodes: 5, minority: [3, 4] },
])(
  'the minority of $nodes nodes runs nothing, even right after the partition',
  async ({ nodes, minority }) => {
    const mesh = await meshOf({ nodes, handlers })
    await scheduleAll(mesh, { after: '1m' })
    mesh.partition(minority)
    await mesh.advance('20s')
    await mesh.until(Promise.all(IDS.slice(5).map(id => mesh.node.cancel(id))))
    await mesh.advance('1m')
    mesh.heal()
    await mesh.advance('40s')
    expect(mesh.runs.map(({ task }) => task).sort()).toEqual(IDS.slice(0, 5))
  },
)

test('two of five nodes are not ready', async () => {
  const mesh = await meshOf({ nodes: 5 })
  mesh.partition([3, 4])
  await mesh.advance('45s')
  const [majority, minority] = await mesh.until(Promise.all([mesh.node.status(), mesh.nodes[4].status()]))
  expect(majority.mesh.ready).toBe(true)
  expect(minority.mesh.missing).toContain('only 2 of 5 voting nodes are reachable')
})

test('runs that were queued before the partition wait too', async () => {
  const mesh = await meshOf({ nodes: 3 })
  for (const node of mesh.nodes) node.handle('charge', () => mesh.sleep('5s'), { concurrency: 1 })
  await mesh.until(mesh.node.schedule(Array.from({ length: 60 }, () => ({ name: 'charge' }))))
  await mesh.advance('1s')
  mesh.partition([2])
  const before = mesh.ran({ node: 2 }).length
  await mesh.advance('30s')
  expect(mesh.ran({ node: 2 })).toHaveLength(before)
})

test.each([{ startWithin: '5s' }, { misfire: 'skip' }])(
  'the minority does not end a run with %o as missed while the majority retries it',
  async options => {
    const charge = run => (run.attempt === 1 ? Promise.reject(new Error('declined')) : 'done')
    const mesh = await meshOf({ nodes: 3, handlers: { charge } })
    await scheduleAll(mesh, { after: '30s', retry: { max: 2, base: '3m', jitter: false }, ...options })
    mesh.partition([2])
    await mesh.advance('2m')
    mesh.heal()
    await mesh.advance('2m')
    const results = await mesh.until(Promise.all(IDS.map(id => mesh.node.result(id))))
    expect(results.map(({ state }) => state)).toEqual(IDS.map(() => 'completed'))
  },
)

test('a FIFO queue keeps its order while no node has a majority', async () => {
  const mesh = await meshOf({ nodes: 3, handlers })
  const tasks = IDS.map((_, i) => ({
    name: 'charge',
    payload: i,
    tenant: 'a',
    inOrder: true,
    after: 20_000 + 300 * i,
  }))
  await mesh.until(
    mesh.node.schedule(tasks.map((task, i) => (i % 3 ? task : { ...task, startWithin: '1h' }))),
  )
  mesh.partition([0], [1])
  await mesh.advance('40s')
  mesh.heal()
  await mesh.advance('20s')
  expect([...new Set(mesh.runs.map(({ payload }) => payload))]).toEqual(IDS.map((_, i) => i))
})

test("a host's workflow does not use up its attempts while its first step waits", async () => {
  const mesh = await meshOf({ nodes: 3, handlers: { trip: run => run.step('book', () => 'booked') } })
  const task = { id: 't', name: 'trip', label: 'node-2', after: '20s', timeout: '5s', retry: { max: 2 } }
  await mesh.until(mesh.node.schedule(task))
  mesh.partition([2])
  await mesh.advance('1m')
  mesh.heal()
  expect(await mesh.until(mesh.node.result('t'))).toMatchObject({ result: 'booked' })
})

test('a lone survivor explains the wait, and catches up once when a second node returns', async () => {
  const mesh = await meshOf({ nodes: 3, handlers })
  await scheduleAll(mesh, { after: '20s' })
  await mesh.until(mesh.node.schedule({ id: 'poll', name: 'charge', every: '20s' }))
  mesh.crash(1)
  mesh.crash(2)
  await mesh.advance('70s')
  expect(mesh.runs).toEqual([])
  const { reasons } = await mesh.until(mesh.node.explain('t0'))
  expect(reasons.map(({ code }) => code)).toContain('no-majority')
  await mesh.until(mesh.restart(1))
  await mesh.advance('8s')
  expect(mesh.runs.map(({ task }) => task).sort()).toEqual([...IDS, 'poll'].sort())
})

test.each([{ nodes: 2 }, { nodes: 3, partitions: 'available' }])(
  'a lone survivor runs tasks with %o',
  async options => {
    const mesh = await meshOf({ ...options, handlers })
    await scheduleAll(mesh, { after: '20s' })
    for (let i = 1; i < options.nodes; i++) mesh.crash(i)
    await mesh.advance('1m')
    expect(mesh.runs).toHaveLength(IDS.length)
  },
)

test.each(['node:node-2', 'node-2'])(
  'an isolated host keeps running its failing task with the label %s',
  async label => {
    const mesh = await meshOf({ nodes: 3, handlers: { backup: () => Promise.reject(new Error('no space')) } })
    await mesh.until(mesh.node.schedule({ name: 'backup', every: '5s', label, retry: false }))
    mesh.partition([2])
    await mesh.advance('40s')
    const before = mesh.ran({ node: 2 }).length
    await mesh.advance('20s')
    expect(mesh.ran({ node: 2 }).length - before).toBe(4)
  },
)

test('a first step waits until its task is confirmed', async () => {
  const booked = []
  const trip = run => run.step('book', () => void booked.push(run.taskId)).then(() => run.waitFor('paid'))
  const mesh = await meshOf({ nodes: 3, handlers: { trip } })
  mesh.partition([2])
  const tasks = IDS.flatMap(id => [{ id, name: 'trip' }, { name: 'trip' }])
  await mesh.until(Promise.allSettled(tasks.map(task => mesh.nodes[2].schedule(task))))
  // Only a task with a generated ID is invoked before it is confirmed.
  const invoked = mesh.ran({ node: 2 }).map(({ task }) => task)
  expect(invoked.length).toBeGreaterThan(0)
  expect(invoked.filter(id => IDS.includes(id))).toEqual([])
  expect(booked).toEqual([])
  await mesh.until(mesh.node.schedule(IDS.map(id => ({ id, name: 'trip' }))))
  mesh.heal()
  await mesh.advance('1m')
  expect(booked.sort()).toEqual([...new Set([...IDS, ...booked])].sort())
})
