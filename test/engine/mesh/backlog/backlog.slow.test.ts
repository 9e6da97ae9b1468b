/** A backlog that does not fit in memory moves between the nodes together with its ranges. */

import { expect, test, vi } from 'vitest'
import { DEFAULT_OPTIONS } from '../../../../src/engine/config.ts'
import { OrderHorizon } from '../../../../src/engine/runs/backlog/order-horizon.ts'
import { rangeOf } from '../../../../src/lib/hash.ts'
import { rangeOfSequence } from '../../../../src/model/task/ids/ids.ts'
import { matrix } from '../../../support/matrix.ts'
import { RANGES } from '../fixture.ts'
import { EXACTLY_ONCE, idsOf, StrictFixture } from '../strict/strict-fixture.ts'

const OPTIONS = {
  segmentChangesMax: 2,
  engine: {
    dispatcher: { ...DEFAULT_OPTIONS.dispatcher, queueMax: 8 },
    backlogMax: 8,
    dueLoader: { ...DEFAULT_OPTIONS.dueLoader, loadedMax: 100, pageMax: 10 },
  },
}
/** Each range has more tasks than the first page of a scan, so that a new owner also uses their summaries. */
const TASKS = 800

test.each([
  ['at-least-once', false, 10],
  ['exactly-once', false, 10],
  ['at-least-once', true, 10],
  ['at-least-once', false, 400],
  ['exactly-once', false, 400],
])(
  '%s tasks are counted once and run once after their ranges have moved (inOrder: %s, %i tenants)',
  async (guarantee, inOrder, tenants) => {
    const bed = await StrictFixture.start({}, OPTIONS)
    const expectWaiting = async (count: number) => {
      await bed.advance(20_000)
      expect(queuedIn(bed)).toBe(count)
      for (const { engine } of bed.up) expect(engine.status.tasks.inMemory).toBeLessThan(150)
    }
    for (let at = 0; at < TASKS; at += 50) {
      const taskOf = (i: number) => ({
        name: 'work',
        tenant: `t${(at + i) % tenants}`,
        payload: at + i,
        guarantee,
        inOrder,
      })
      await bed.done(bed.api.schedule(Array.from({ length: 50 }, (_, i) => taskOf(i))))
    }
    await expectWaiting(TASKS)
    bed.nodes[2].crash()
    await expectWaiting(TASKS)
    await bed.restart(bed.nodes[2])
    await bed.settled()
    await expectWaiting(TASKS)

    const started: number[] = []
    for (const { api } of bed.up) api.handle('work', run => void started.push(run.payload as number))
    await expectWaiting(0)
    const all = Array.from({ length: TASKS }, (_, i) => i)
    const compare = (a: number, b: number) => (inOrder ? (a % 10) - (b % 10) : a - b)
    expect(started.sort(compare)).toEqual(all.sort(compare))
  },
)

const queuedIn = (bed: StrictFixture): number =>
  bed.up.reduce((sum, { engine }) => sum + engine.status.runs.queued, 0)

test("a node whose queues are full of its own backlogs accepts other nodes' runs of an idle handler", async () => {
  const bed = await StrictFixture.start({}, OPTIONS)
  const { api } = bed.nodes[0]
  for (const name of idsOf('slow', 8)) {
    api.handle(name, () => undefined, { limit: { rate: '1/h' } })
    await bed.done(api.schedule(Array.from({ length: 30 }, (_, i) => ({ name, tenant: `t${i}` }))))
  }
  await bed.advance(2000)
  let started = 0
  api.handle('idle', () => void started++)
  await bed.done(api.schedule(Array.from({ length: 30 }, () => ({ name: 'idle' }))))
  await bed.advance(5000)
  expect(started).toBe(30)
})

test('an owner without a majority does not keep loading strict tasks whose start deadline has passed', async () => {
  const bed = await StrictFixture.start({}, OPTIONS)
  const task = { name: 'work', tenant: 'a', inOrder: true, startWithin: '30s', ...EXACTLY_ONCE }
  const [{ id }] = await bed.done(bed.api.schedule(Array.from({ length: 10 }, () => task)))
  await bed.advance(2000)
  const isolated = bed.ownerOf(id)
  bed.isolate(isolated)
  bed.renewEpoch(id)
  await bed.advance(27_000)
  const load = vi.spyOn(isolated.engine.storage.store, 'loadForEngine')
  await bed.advance(3000)
  expect(load.mock.calls.length).toBeLessThan(10)
  await bed.heal()
  expect(queuedIn(bed)).toBe(0)
})

test('strict tasks whose creation was not committed leave the backlog', async () => {
  const bed = await StrictFixture.start({}, OPTIONS)
  const owner = bed.ownerOf('first')
  const ids = idsOf('task', 600).filter(id => rangeOf(id, RANGES) === rangeOf('first', RANGES))
  await bed.done(owner.api.schedule({ id: 'first', name: 'work', ...EXACTLY_ONCE }))
  bed.slowLinks()
  const scheduled = owner.api.schedule(ids.map(id => ({ id, name: 'work', ...EXACTLY_ONCE })))
  scheduled.catch(() => undefined)
  await bed.until(() => queuedIn(bed) > ids.length)
  bed.isolate(owner)
  bed.renewEpoch('first')
  await bed.advance(1000)
  expect(owner.engine.status.runs.queued).toBe(0)
})

test.each([false, true])(
  'a stored task that a range copy drops is no longer counted (inOrder: %s)',
  async inOrder => {
    const bed = await StrictFixture.start({}, OPTIONS)
    const tasks = Array.from({ length: 100 }, () => ({ name: 'work', tenant: 'a', inOrder }))
    const { id } = (await bed.done(bed.api.schedule(tasks)))[90]
    await bed.advance(2000)
    const { store } = bed.ownerOf(id).engine.storage
    await bed.done(store.load([id]).then(() => store.mesh.drop(rangeOf(id, RANGES), id)))
    await bed.advance(2000)
    expect(queuedIn(bed)).toBe(99)
  },
)

test('an attempt that was lost during a backlog is retried after its range has moved', async () => {
  const bed = await StrictFixture.start({}, OPTIONS)
  const [first, , returning] = bed.nodes
  const ids = idsOf('task', 300).filter(id => bed.ownerOf(id) === returning)
  returning.crash()
  await bed.advance(20_000)
  const disconnect = first.addWorker('doomed', { work: () => new Promise(() => undefined) })
  await bed.done(bed.api.schedule(ids.map(id => ({ id, name: 'work' }))))
  await bed.advance(2000)
  disconnect()
  await bed.advance(2000)
  for (const { store } of bed.up.map(({ engine }) => engine.storage))
    for (const record of [...store.records()]) store.release(record)
  await bed.restart(returning)
  await bed.settled()
  await bed.advance(20_000)
  const started = new Set<string>()
  first.api.handle('work', run => void started.add(run.taskId))
  await bed.advance(20_000)
  expect(started.size).toBe(ids.length)
})

test('a task stays in memory while its outcome waits for contact with the other nodes', async () => {
  const bed = await StrictFixture.start({}, OPTIONS)
  const owner = bed.ownerOf('held')
  const { promise: finished, resolve: finish } = Promise.withResolvers()
  owner.api.handle('held', () => finished)
  await bed.done(bed.api.schedule({ id: 'held', name: 'held' }))
  await bed.advance(2000)
  // These records make the node evict the due tasks that it does not own.
  await bed.done(bed.api.schedule(Array.from({ length: 80 }, () => ({ name: 'work', after: '30s' }))))
  await bed.advance(8000)
  const { owners } = owner.engine.mesh.ranges
  const { store } = owner.engine.storage
  using _doubt = vi.spyOn(owners, 'isInDoubt').mockReturnValue(true)
  finish()
  await bed.until(() => owner.engine.execution.lifecycle.attempts.heldOutcomes.size === 1)
  using _owns = vi.spyOn(owners, 'ownsTask').mockReturnValue(false)
  store.release(store.inMemory('held'))
  expect(store.inMemory('held')).toBeDefined()
})

test('a recurring task stays punctual while its new owner scans a backlog', async () => {
  const bed = await StrictFixture.start({}, OPTIONS)
  const ids = idsOf('task', 600 * RANGES).filter(id => bed.ownerOf(id) === bed.ownerOf('tick'))
  for (let at = 0; at < ids.length; at += 50)
    await bed.done(bed.api.schedule(ids.slice(at, at + 50).map(id => ({ id, name: 'work' }))))
  let ticks = 0
  for (const { api } of bed.up) api.handle('tick', () => void ticks++)
  await bed.done(bed.api.schedule({ id: 'tick', name: 'tick', every: '1s' }))
  await bed.advance(40_000)
  for (const { disk } of bed.up) disk.latencyMs = call => (call === 'read' ? 200 : 0.2)
  bed.ownerOf('tick').crash()
  await bed.advance(14_000)
  ticks = 0
  await bed.advance(8000)
  expect(bed.ownerOf('tick').engine.queueFigures().isLoading).toBe(true)
  expect(ticks).toBe(8)
})

test.each(matrix(['crashes', 'shuts down']))(
  'urgent tasks, small tenants and FIFO queues do not wait for the scan after their owner %s',
  async how => {
    const bed = await StrictFixture.start({}, OPTIONS)
    const owner = bed.ownerOf('urgent')
    const ids = idsOf('task', 1200 * RANGES).filter(id => bed.ownerOf(id) === owner)
    const [small, other] = ids.splice(0, 2)
    const tenant = idsOf('t', 100).find(
      each => rangeOfSequence('other', each, RANGES) === rangeOf('urgent', RANGES),
    )
    for (let at = 0; at < ids.length; at += 50)
      await bed.done(
        bed.api.schedule(ids.slice(at, at + 50).map(id => ({ id, name: 'work', payload: 'plain' }))),
      )
    await bed.done(
      bed.api.schedule([
        { id: 'urgent', name: 'work', priority: 5, payload: 'urgent' },
        { id: small, name: 'work', tenant: 'small', payload: 'small' },
        { id: other, name: 'other', payload: 'other' },
        ...Array.from({ length: 20 }, (_, payload) => ({ name: 'other', tenant, inOrder: true, payload })),
      ]),
    )
    // These tasks make the replicas flush and evict the earlier ones.
    for (let i = 0; i < 20; i++) await bed.done(bed.api.schedule({ name: 'work', payload: 'plain' }))
    await bed.advance(40_000)
    const others = bed.othersThan(owner)
    for (const { disk } of others) disk.latencyMs = call => (call === 'read' ? 100 : 0.2)
    if (how === 'crashes') owner.crash()
    else await bed.done(owner.engine.stop(0))
    const successor = () =>
      others.find(({ engine }) => engine.mesh.ranges.owners.owns(rangeOf('urgent', RANGES)))
    await bed.until(() => successor() !== undefined)
    const started = { work: [], other: [] }
    for (const name of ['work', 'other'])
      successor().api.handle(name, run => void started[name].push(run.payload), { concurrency: 1 })
    await bed.advance(10_000)
    expect(successor().engine.queueFigures().isLoading).toBe(true)
    expect(started.work.slice(0, 50)).toEqual(expect.arrayContaining(['urgent', 'small']))
    expect(started.other).toContain('other')
    expect(started.other.filter(each => each !== 'other')).toEqual(Array.from({ length: 20 }, (_, i) => i))
  },
)

/**
 * Restarts the owner of the task `last`, slows down its reads, and gives the handler `other` a waiting limit. That handler
 * has enough delayed tasks to reach the limit, so the owner must read its queue to learn that only some of them are due.
 */
async function scanningOwner() {
  const bed = await StrictFixture.start({}, OPTIONS)
  for (const task of [{ name: 'work' }, { name: 'other', after: 1 }, { name: 'other', after: '1d' }])
    for (let at = 0; at < 3000; at += 50)
      await bed.done(bed.api.schedule(Array.from({ length: 50 }, () => task)))
  await bed.advance(6000)
  const owner = bed.ownerOf('last')
  owner.crash()
  owner.disk.latencyMs = call => (call === 'read' ? 30 : 0.2)
  await bed.restart(owner)
  await bed.settled()
  expect(owner.engine.isLoading).toBe(true)
  owner.disk.latencyMs = call => (call === 'read' ? 800 : 0.2)
  owner.api.handle('other', () => new Promise(() => undefined), { limit: { waiting: 1600 } })
  await bed.advance(100)
  return { bed, owner }
}

test('a call that must check a waiting limit outlasts a long scan, and is not overtaken', async () => {
  const { bed, owner } = await scanningOwner()
  const { api } = bed.up.find(node => node !== owner)
  const outcome = api.schedule({ id: 'last', name: 'other' }).catch(error => error)
  const isCancelled = api.cancel('last').catch(error => error)
  await bed.advance(90_000)
  expect(owner.engine.isLoading).toBe(true)
  owner.disk.latencyMs = () => 0.2
  expect(await bed.done(outcome)).toMatchObject({ status: 'created' })
  expect(await bed.done(isCancelled)).toBe(true)
})

test.each(matrix(['the owner', 'another node']))(
  'only related calls through %s wait behind a call that must check a waiting limit',
  async via => {
    const { bed, owner } = await scanningOwner()
    const { api } = via === 'the owner' ? owner : bed.up.find(node => node !== owner)
    const neighbours = Array.from({ length: 1000 }, (_, i) => `n${i}`).filter(
      id => rangeOf(id, RANGES) === rangeOf('last', RANGES),
    )
    const answered = []
    const track = (label, call) => call.finally(() => answered.push(label))
    const related = [
      track('schedule', api.schedule({ id: 'last', name: 'other' })),
      track('get', api.task('last')),
      track('cancel', api.cancel('last')),
    ]
    const unrelated = [track('unrelated', api.task(neighbours[0]))]
    for (const id of neighbours.slice(1, 6)) {
      await bed.advance(1130)
      unrelated.push(track('unrelated', api.schedule({ id, name: 'work', after: '1h' })))
    }
    await bed.advance(5000)
    expect(owner.engine.execution.recordCache.hasUnreadTasks).toBe(true)
    expect(answered).toEqual(unrelated.map(() => 'unrelated'))
    owner.disk.latencyMs = () => 0.2
    expect(await bed.done(Promise.all(related))).toMatchObject([{ status: 'created' }, { id: 'last' }, true])
  },
)

test('a FIFO queue stays in order behind a call that must check a waiting limit', async () => {
  const { bed, owner } = await scanningOwner()
  const [{ api }] = bed.othersThan(owner)
  const tenant = idsOf('t', 1000).find(
    each => rangeOfSequence('other', each, RANGES) === rangeOf('last', RANGES),
  )
  const task = { name: 'other', tenant, inOrder: true }
  const answered = []
  // Only the first task is due, so the later calls need no count.
  const calls = [
    () => api.schedule(task),
    () => api.schedule({ ...task, key: 'second', after: '1h' }),
    () => api.schedule({ ...task, after: '1h' }),
  ].map(async (call, i) => {
    await new Promise(resolve => bed.clock.setTimer(i / 100, resolve))
    answered.push((await call()).status)
  })
  await bed.advance(10_000)
  expect([owner.engine.isLoading, answered]).toEqual([true, []])
  owner.disk.latencyMs = () => 0.2
  await bed.done(Promise.all(calls))
  expect(answered).toEqual(['created', 'created', 'created'])
})

test('a strict call outlasts a slow startup', async () => {
  const bed = await StrictFixture.start({}, OPTIONS)
  for (let at = 0; at < 3000; at += 50)
    await bed.done(bed.api.schedule(Array.from({ length: 50 }, () => ({ name: 'work' }))))
  await bed.advance(6000)
  const owner = bed.ownerOf('last')
  owner.crash()
  owner.disk.latencyMs = call => (call === 'read' ? 30 : 0.2)
  const { promise: finished, resolve: finishStartup } = Promise.withResolvers()
  const { start } = OrderHorizon.prototype
  using _ = vi.spyOn(OrderHorizon.prototype, 'start').mockImplementation(function (ranges) {
    return finished.then(() => start.call(this, ranges))
  })
  const restarted = owner.start({ join: bed.nodes.map(({ host }) => host.address) })
  await bed.until(() => owner.engine.mesh?.ranges.owners.owns(rangeOf('last', RANGES)) === true)
  owner.disk.latencyMs = call => (call === 'read' ? 800 : 0.2)
  const [{ api }] = bed.othersThan(owner)
  const outcome = api.schedule({ id: 'last', name: 'other', ...EXACTLY_ONCE }).catch(error => error)
  await bed.advance(90_000)
  expect(owner.engine.hasStarted).toBe(false)
  owner.disk.latencyMs = () => 0.2
  finishStartup()
  await bed.done(restarted)
  expect(await bed.done(outcome)).toMatchObject({ status: 'created' })
})
