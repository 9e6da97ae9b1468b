/** A rejection whose response is lost must not let the request take effect after its caller's later requests. */

import { beforeAll, expect, test, vi } from 'vitest'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import { defineHandler } from '../../../src/api/handlers/define-handler.ts'
import { CarillonError } from '../../../src/errors.ts'
import { loadModules, type Member, onSharedDatabase, type SharedDatabase } from './shared-database.ts'

beforeAll(loadModules)

const outcomeOf = (call: Promise<unknown>) => call.catch(error => error.code)

/** Starts a scheduler and a standby whose queue of one task is full, until `unblock` lets the handler finish. */
async function withFullQueue(db: SharedDatabase, task: object, clientOptions = {}) {
  let isBlocked = true
  const work = defineHandler({ limit: { concurrency: 1, waiting: 1 } }, async ({ payload }) => {
    while (isBlocked) await db.sleep(10)
    db.ran.push(payload)
  })
  const scheduler = await db.node({ handlers: { work } })
  const standby = await db.node({ handlers: { work } })
  const web = await db.client(clientOptions)
  await web.call(api => api.ready())
  for (const payload of [1, 2]) await web.schedule({ ...task, payload }).then(() => db.sleep(3000))
  const unblock = () => {
    isBlocked = false
    return db.sleep(400)
  }
  return { scheduler, standby, web, unblock }
}

/** Drops everything that reaches the client. The returned function replaces the scheduler, so that calls are resent. */
function loseResponses(db: SharedDatabase, web: Member, scheduler: Member) {
  const deaf = vi.spyOn(web.host.instance.peers.events, 'frame').mockReturnValue()
  return async () => {
    await db.sleep(200)
    scheduler.host.process.stop(true)
    await db.sleep(200)
    deaf.mockRestore()
  }
}

test.each(['at-least-once', 'exactly-once'])(
  'a resent %s task does not outlive its cancellation',
  guarantee =>
    onSharedDatabase(async db => {
      const task = { name: 'work', guarantee }
      const { scheduler, standby, web, unblock } = await withFullQueue(db, task)
      const failOver = loseResponses(db, web, scheduler)
      const calls = [web.schedule({ ...task, id: 'x', payload: 'x' }), web.cancel('x')].map(outcomeOf)
      await db.sleep(100).then(unblock).then(failOver)
      expect(await Promise.all(calls)).toEqual(['QUEUE_FULL', 'NOT_FOUND'])
      await db.sleep(5000)
      expect([await standby.task('x'), db.ran.includes('x')]).toEqual([null, false])
    }),
)

test.each([
  ['at-least-once', 1],
  ['at-least-once', 400],
  ['exactly-once', 1],
  ['exactly-once', 400],
])('resent %s tasks do not start after their successor in a FIFO queue (%i rejected)', (guarantee, count) =>
  onSharedDatabase(async db => {
    const task = { name: 'work', guarantee, inOrder: true, tenant: 'a' }
    const { scheduler, web, unblock } = await withFullQueue(db, task)
    const failOver = loseResponses(db, web, scheduler)
    const calls = Array.from({ length: count }, () => outcomeOf(web.schedule({ ...task, payload: 3 })))
    await db.sleep(100).then(unblock)
    calls.push(outcomeOf(web.schedule({ ...task, payload: 4 })))
    await failOver()
    expect(await Promise.all(calls)).toEqual([...Array(count).fill('QUEUE_FULL'), 'created'])
    await db.sleep(5000)
    expect([...new Set(db.ran)]).toEqual([1, 2, 4])
  }),
)

test.each([1, 200_000])(
  'a deferred task that met a full queue starts before its successor (%i bytes)',
  bytes =>
    onSharedDatabase(async db => {
      const task = { name: 'work', inOrder: true, tenant: 'a' }
      const { scheduler, web, unblock } = await withFullQueue(db, task, { defers: true })
      const failOver = loseResponses(db, web, scheduler)
      const list = [3, 4, 5, 6].map(n => ({ ...task, payload: `${n}`.repeat(bytes) }))
      const calls = [web.call(api => api.schedule(list))]
      await db.sleep(100).then(unblock)
      calls.push(web.schedule({ ...task, payload: 7 }))
      await failOver()
      await Promise.all(calls)
      await db.sleep(40_000)
      expect([...new Set(db.ran.map(payload => `${payload}`[0]))].join('')).toBe('1234567')
    }),
)

test('a resent command does not change a task that was created after its rejection', () =>
  onSharedDatabase(async db => {
    const { scheduler, standby, web } = await withFullQueue(db, { name: 'work' })
    const failOver = loseResponses(db, web, scheduler)
    const calls = [web.call(api => api.pause('x')), web.schedule({ id: 'x', name: 'work', after: '1d' })]
    const outcomes = Promise.all(calls.map(outcomeOf))
    await failOver()
    expect(await outcomes).toEqual(['NOT_FOUND', 'created'])
    expect(await standby.task('x')).toMatchObject({ state: 'scheduled' })
  }))

test('a command whose read has failed is not resent after a later command', () =>
  onSharedDatabase(async db => {
    const [scheduler, standby, web] = [await db.node(), await db.node(), await db.client()]
    await web.schedule({ id: 'x', name: 'work', after: '1d' })
    const failOver = loseResponses(db, web, scheduler)
    const { store } = scheduler.host.instance.engine.storage
    const spies = [
      vi.spyOn(store, 'peek').mockReturnValue(undefined),
      vi
        .spyOn(store, 'load')
        .mockRejectedValue(new CarillonError('STORE_UNREACHABLE', 'The database is down.')),
    ]
    const calls = [outcomeOf(web.call(api => api.pause('x')))]
    await db.sleep(100)
    for (const spy of spies) spy.mockRestore()
    calls.push(web.call(api => api.resume('x')))
    await failOver()
    expect(await Promise.all(calls)).toEqual(['STORE_UNREACHABLE', false])
    expect(await standby.task('x')).toMatchObject({ state: 'scheduled' })
  }))

test('a rejection that its caller has received costs no write', () =>
  onSharedDatabase(async db => {
    const task = { name: 'work', inOrder: true, tenant: 'a' }
    const { scheduler, web, unblock } = await withFullQueue(db, task)
    using journaled = vi.spyOn(scheduler.host.instance.engine.storage.store, 'journalRequest')
    expect(await outcomeOf(web.schedule(task))).toBe('QUEUE_FULL')
    await unblock()
    expect(await web.schedule(task)).toBe('created')
    expect(journaled).not.toHaveBeenCalled()
  }))

test('the latest rejection is remembered after more than 50,000 others', () =>
  onSharedDatabase(async db => {
    const task = { name: 'work' }
    const { scheduler, web, unblock } = await withFullQueue(db, task)
    const flood = Array.from({ length: 51_000 }, (_, i) => ({ ...task, id: `flood-${i}` }))
    expect(await outcomeOf(web.call(api => api.schedule(flood)))).toBe('QUEUE_FULL')
    const failOver = loseResponses(db, web, scheduler)
    const calls = [web.schedule({ ...task, id: 'x' }), web.cancel('x')].map(outcomeOf)
    await db.sleep(100).then(unblock).then(failOver)
    expect(await Promise.all(calls)).toEqual(['QUEUE_FULL', 'NOT_FOUND'])
  }))

test('a retry that a strict FIFO queue has accepted is never answered as rejected', () =>
  onSharedDatabase(async db => {
    const task = { name: 'work', guarantee: 'exactly-once', inOrder: true, tenant: 'a' }
    const { web, unblock } = await withFullQueue(db, task)
    const list = [
      { ...task, payload: 3 },
      { ...task, payload: 4, after: '1h' },
    ]
    const schedule = (tasks: object[]) => outcomeOf(web.call(api => api.schedule(tasks, { requestId: 'r' })))
    expect(await schedule([list[0], { ...task, payload: 4 }])).toBe('QUEUE_FULL')
    await unblock()
    for (const _ of [1, 2])
      expect(await schedule(list)).toMatchObject([{ status: 'created' }, { status: 'created' }])
  }))

test('cancelling one run does not drop a deferred replacement whose direct copy was rejected', () =>
  onSharedDatabase(async db => {
    const scheduler = await db.node({ handlers: { work: () => db.sleep(600_000) } })
    const web = await db.client({ defers: true })
    await web.call(api => api.ready())
    const task = { id: 'x', name: 'work', every: '1m' }
    await web.schedule({ ...task, payload: 'old' })
    await db.sleep(90_000)
    const [{ id }] = await web.call(api => api.runs('x'))
    const full = vi.spyOn(scheduler.host.instance.engine.storage.store, 'memoryRefusal', 'get')
    full.mockReturnValue(new CarillonError('TOO_MANY', 'The memory is full.'))
    const deaf = vi.spyOn(web.host.instance.peers.events, 'frame').mockReturnValue()
    const calls = Promise.all([web.schedule({ ...task, payload: 'new' }), web.cancel(id)])
    await db.sleep(300)
    full.mockRestore()
    await db.sleep(1500)
    deaf.mockRestore()
    expect((await calls)[0]).toBe('deferred')
    expect(await scheduler.task('x')).toMatchObject({ payload: 'new' })
  }))

test('the retry of a task that a full store has rejected succeeds after its successor', () =>
  onSharedDatabase(async db => {
    const scheduler = await db.node()
    const web = await db.client()
    const task = { name: 'work', inOrder: true, tenant: 'a', key: 'first' }
    await web.schedule({ ...task, key: 'earlier' })
    const full = vi.spyOn(scheduler.host.instance.engine.storage.store, 'memoryRefusal', 'get')
    full.mockReturnValue(new CarillonError('STORE_FULL', 'The disk is full.'))
    expect(await outcomeOf(web.schedule(task))).toBe('STORE_FULL')
    full.mockRestore()
    expect([await web.schedule({ ...task, key: 'second' }), await web.schedule(task)]).toEqual([
      'created',
      'created',
    ])
  }))

/** Makes the scheduler reject new tasks until the returned spy is restored. */
function rejectTasks(scheduler: Member, code = 'STORE_FULL') {
  const refusal = vi.spyOn(scheduler.host.instance.engine.storage.store, 'memoryRefusal', 'get')
  return refusal.mockReturnValue(new CarillonError(code, 'There is no room.'))
}

const REQUEST_IDS = [
  [{ requestId: 'first' }, {}],
  [{}, { requestId: 'second' }],
  [{ requestId: 'first' }, { requestId: 'second' }],
]

test.each(REQUEST_IDS.flatMap(options => [false, true].map(defers => [...options, defers])))(
  'a rejected call with %j does not outlive a cancellation with %j (defer: %s)',
  (first, second, defers) =>
    onSharedDatabase(async db => {
      const { scheduler, standby, web, unblock } = await withFullQueue(db, { name: 'work' }, { defers })
      const failOver = loseResponses(db, web, scheduler)
      const task = { name: 'work', id: 'x', payload: 'x' }
      const calls = [web.schedule(task, first), web.call(api => api.cancel('x', second))].map(outcomeOf)
      await db.sleep(100).then(unblock).then(failOver)
      await Promise.all(calls)
      await db.sleep(40_000)
      expect([await standby.task('x'), db.ran.includes('x')]).toEqual([null, false])
    }),
)

test.each(REQUEST_IDS.flatMap(options => [false, true].map(defers => [...options, defers])))(
  'a rejected task with %j does not start after its successor with %j (defer: %s)',
  (first, second, defers) =>
    onSharedDatabase(async db => {
      const task = { name: 'work', inOrder: true, tenant: 'a' }
      const { scheduler, web, unblock } = await withFullQueue(db, task, { defers })
      const failOver = loseResponses(db, web, scheduler)
      const calls = [outcomeOf(web.schedule({ ...task, payload: 3 }, first))]
      await db.sleep(100).then(unblock)
      calls.push(outcomeOf(web.schedule({ ...task, payload: 4 }, second)))
      await failOver()
      const [outcome] = await Promise.all(calls)
      await db.sleep(40_000)
      expect([outcome, ...new Set(db.ran)]).toEqual(
        defers ? ['deferred', 1, 2, 3, 4] : ['QUEUE_FULL', 1, 2, 4],
      )
    }),
)

test.each(['STORE_FULL', 'STORE_UNREACHABLE', 'TOO_MANY'])(
  'a task that was rejected with %s is not resent after its successor, but its retry succeeds',
  code =>
    onSharedDatabase(async db => {
      const [scheduler, , web] = [await db.node(), await db.node(), await db.client()]
      const task = { name: 'work', inOrder: true, tenant: 'a', key: 'first', payload: 1 }
      await web.call(api => api.ready())
      const failOver = loseResponses(db, web, scheduler)
      const full = rejectTasks(scheduler, code)
      const calls = [outcomeOf(web.schedule(task))]
      await db.sleep(100)
      full.mockRestore()
      calls.push(web.schedule({ ...task, key: 'second', payload: 2 }))
      await failOver()
      expect(await Promise.all(calls)).toEqual([code, 'created'])
      await db.sleep(5000)
      expect([...new Set(db.ran)]).toEqual([2])
      expect(await web.schedule(task)).toBe('created')
    }),
)

test('a retry that was rejected and overtaken can be retried again', () =>
  onSharedDatabase(async db => {
    const [scheduler, web] = [await db.node(), await db.client()]
    const task = { name: 'work', inOrder: true, tenant: 'a', key: 'first' }
    await web.schedule({ ...task, key: 'earlier' })
    for (const code of ['STORE_FULL', 'TOO_MANY']) {
      const full = rejectTasks(scheduler, code)
      expect(await outcomeOf(web.schedule(task))).toBe(code)
      full.mockRestore()
    }
    await web.schedule({ ...task, key: 'second' })
    expect(await web.schedule(task)).toBe('created')
  }))

/** Makes the inbox's gate reject the calls that it holds. */
function failPasses(scheduler: Member) {
  const { passes } = scheduler.host.instance.engine.requests.inbox.deferredCalls
  const error = new CarillonError('STORE_UNREACHABLE', 'The database is down.')
  return vi.spyOn(passes, 'read').mockImplementation(() => Promise.reject(error))
}

test("a call that the inbox's gate has rejected is not resent after a cancellation", () =>
  onSharedDatabase(async db => {
    const [scheduler, standby, web] = [await db.node({ defers: true }), await db.node(), await db.client()]
    await web.call(api => api.ready())
    await db.sleep(15_000)
    const failOver = loseResponses(db, web, scheduler)
    const failing = failPasses(scheduler)
    const calls = [outcomeOf(web.schedule({ name: 'work', id: 'x', after: '1d' }))]
    await db.sleep(100)
    failing.mockRestore()
    calls.push(outcomeOf(web.cancel('x')))
    await failOver()
    expect(await Promise.all(calls)).toEqual(['created', true])
    expect(await standby.task('x')).toBeNull()
  }))

async function gatewayOf(web: Member, schedulers: Member[]) {
  const spies = schedulers.map(({ host }) => vi.spyOn(host.instance.engine.requests.router, 'call'))
  await web.task('probe')
  const isFromWeb = ([session, , request]) => request.id === 'probe' && !session.options.direct
  return schedulers[spies.findIndex(({ mock }) => mock.calls.some(isFromWeb))]
}

const UNKNOWN_OUTCOMES = ['NOT_DURABLE', 'NOT_CONNECTED']

test.each(Array.from({ length: 60 }, (_, seed) => seed))(
  'calls that are not awaited take effect in order through rejections and a failover (seed %i)',
  seed =>
    onSharedDatabase(async db => {
      const random = new SeededRandom(`calls-${seed}`)
      const below = (limit: number) => Math.floor(random.float() * limit)
      const chance = (share: number) => random.float() < share
      const schedulers = seed % 3 === 2 ? 2 : 1
      const nodes = [
        await db.node({ schedulers }),
        await db.node({ schedulers }),
        await db.node({ schedulers }),
      ]
      const web = await db.client({ defers: seed % 2 === 1 })
      await web.call(api => api.ready())
      await db.sleep(15_000)
      const active = nodes.filter(({ host }) => host.instance.engine !== undefined)
      const failOver = loseResponses(db, web, await gatewayOf(web, active))
      const calls = []
      for (let n = 0; n < 30; n++) {
        const spies = chance(0.4)
          ? active.map(node => rejectTasks(node, chance(0.5) ? 'STORE_FULL' : 'TOO_MANY'))
          : []
        const options = chance(0.4) ? { requestId: `call-${n}` } : {}
        const id = chance(0.4) ? undefined : `task-${below(4)}`
        const isCancel = id !== undefined && chance(0.4)
        const task = id === undefined ? { inOrder: true, tenant: 'a' } : { id, after: '1d' }
        const call = isCancel
          ? web.call(api => api.cancel(id, options))
          : web.schedule({ name: 'work', payload: n, ...task }, options)
        calls.push(outcomeOf(call).then(outcome => ({ n, id, isCancel, outcome })))
        await db.sleep(below(50))
        for (const spy of spies) spy.mockRestore()
      }
      await failOver()
      const ended = await Promise.all(calls)
      await db.sleep(60_000)
      const isAccepted = ({ outcome }) => !/^[A-Z_]+$/.test(outcome) || outcome === 'NOT_FOUND'
      const isUnknown = ({ outcome }) => UNKNOWN_OUTCOMES.includes(outcome)
      const ran = [...new Set(db.ran)]
      const queued = ended.filter(call => call.id === undefined)
      expect(ran).toEqual(
        queued
          .filter(call => isAccepted(call) || (isUnknown(call) && ran.includes(call.n)))
          .map(({ n }) => n),
      )
      for (let i = 0; i < 4; i++) {
        const own = ended.filter(call => call.id === `task-${i}` && (isAccepted(call) || isUnknown(call)))
        const last = own.findLastIndex(isAccepted)
        const possible = own.slice(Math.max(0, last)).map(({ n, isCancel }) => (isCancel ? null : n))
        const payload = (await web.task(`task-${i}`))?.payload ?? null
        expect(last < 0 ? [null, ...possible] : possible, JSON.stringify(own)).toContain(payload)
      }
    }, `calls-${seed}`),
)
