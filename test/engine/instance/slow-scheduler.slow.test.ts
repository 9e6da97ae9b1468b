/** Calls wait for a scheduler that is slow, but whose database is healthy. */

import { beforeAll, describe, expect, test, vi } from 'vitest'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import { GatewayClient } from '../../../src/engine/client/gateway-client.ts'
import { OrderHorizon } from '../../../src/engine/runs/backlog/order-horizon.ts'
import { RetryingStore } from '../../../src/engine/store/retrying-store.ts'
import { matrix } from '../../support/matrix.ts'
import { loadModules, type Member, onSharedDatabase, type SharedDatabase } from './shared-database.ts'

beforeAll(loadModules)

/** Delays all writes of the engines until `ms` from now. Lease renewals are not affected. */
function delayWrites(db: SharedDatabase, ms: number) {
  const { write } = RetryingStore.prototype
  const until = db.history.now + ms
  return vi.spyOn(RetryingStore.prototype, 'write').mockImplementation(async function (
    this: RetryingStore,
    ...args
  ) {
    if (db.history.now < until) await db.sleep(until - db.history.now)
    return write.apply(this, args)
  })
}

/** Delays each write of the engines by the time that `delayMs` returns. */
function delayEachWrite(db: SharedDatabase, delayMs: () => number) {
  const { write } = RetryingStore.prototype
  return vi.spyOn(RetryingStore.prototype, 'write').mockImplementation(async function (
    this: RetryingStore,
    ...args
  ) {
    const ms = delayMs()
    if (ms > 0) await db.sleep(ms)
    return write.apply(this, args)
  })
}

/** Makes the last step of an engine's load take `ms` longer. */
function delayLoad(db: SharedDatabase, ms: number) {
  const { start } = OrderHorizon.prototype
  return vi.spyOn(OrderHorizon.prototype, 'start').mockImplementation(async function (
    this: OrderHorizon,
    ...args
  ) {
    await db.sleep(ms)
    return start.apply(this, args)
  })
}

describe('a slow commit', () => {
  test.each(['at-least-once', 'exactly-once'])('delays the call for an %s task', guarantee =>
    onSharedDatabase(async db => {
      const node = await db.node()
      await node.schedule({ name: 'work', payload: 'first', guarantee })
      await db.sleep(60_000)
      using _ = delayWrites(db, 40_000)
      const from = db.history.now
      expect(await node.schedule({ name: 'work', key: 'a', payload: 'slow', guarantee })).toBe('created')
      expect(db.history.now - from).toBeGreaterThanOrEqual(40_000)
      await db.sleep(10_000)
      expect(db.ran).toEqual(['first', 'slow'])
    }),
  )

  test('fails the call once the database is unreachable', () =>
    onSharedDatabase(async db => {
      const node = await db.node()
      await node.schedule({ name: 'work' })
      using _ = delayWrites(db, 12_000)
      const failure = node.schedule({ name: 'work', after: '1d' }).catch(error => error.code)
      await db.sleep(11_000)
      db.server.connections[0]?.interrupt('refused')
      expect(await failure).toBe('STORE_UNREACHABLE')
    }))
})

describe.each(matrix([2, 1, 3]))('with %i schedulers,', schedulers => {
  const KEYS = ['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h']
  const GUARANTEES = ['at-least-once', 'exactly-once']

  async function startSchedulers(db: SharedDatabase, guarantee: string): Promise<Member[]> {
    const nodes: Member[] = []
    for (let i = 0; i < schedulers; i++) {
      nodes.push(await db.node({ schedulers }))
      await db.sleep(30_000)
    }
    for (const id of KEYS) await nodes[0].schedule({ id, name: 'work', after: '1d', guarantee })
    await db.sleep(10_000)
    return nodes
  }

  /** Resolves to the status or the error code of each call. */
  function scheduleAll(node: Member, prefix: string, guarantee: string): Promise<string[]> {
    return Promise.all(
      KEYS.map(key =>
        node
          .schedule({ name: 'work', key: prefix + key, payload: prefix + key, guarantee })
          .catch(error => error.code),
      ),
    )
  }

  test.each(GUARANTEES)('a commit of 80 seconds delays the calls for %s tasks', guarantee =>
    onSharedDatabase(async db => {
      const [node] = await startSchedulers(db, guarantee)
      using _ = delayWrites(db, 80_000)
      const early = scheduleAll(node, 'early-', guarantee)
      await db.sleep(8000)
      const late = scheduleAll(node, 'late-', guarantee)
      expect([...(await early), ...(await late)]).toEqual(Array(16).fill('created'))
      await db.sleep(20_000)
      expect(db.ran.toSorted()).toEqual(['early-', 'late-'].flatMap(prefix => KEYS.map(key => prefix + key)))
    }),
  )

  test.each([
    ['at-most-once', 7, 7],
    ['exactly-once', 1, 10],
    ['exactly-once', 20, 20],
  ])('%s tasks run although every write takes %i to %i seconds', (guarantee, from, to) =>
    onSharedDatabase(async db => {
      const [node] = await startSchedulers(db, guarantee)
      const random = new SeededRandom('writes')
      using _ = delayEachWrite(db, () => 1000 * (from + (to - from) * random.float()))
      const outcomes = scheduleAll(node, '', guarantee)
      expect(await Promise.race([outcomes, db.sleep(20_000 * to)])).toEqual(KEYS.map(() => 'created'))
      for (let i = 0; i < 20 && db.ran.length < KEYS.length; i++) await db.sleep(1000 * to)
      expect(db.ran.toSorted()).toEqual(KEYS)
    }),
  )

  test.runIf(schedulers === 3).each([0, 1, 2])(
    'exactly-once tasks run if scheduler %i crashes while every write takes 7 seconds',
    victim =>
      onSharedDatabase(async db => {
        const nodes = await startSchedulers(db, 'exactly-once')
        await db.node({ schedulers })
        const web = await db.client()
        await web.call(api => api.ready())
        using _ = delayEachWrite(db, () => 7000)
        nodes[victim].host.exit()
        await db.sleep(120_000)
        const outcomes = scheduleAll(web, '', 'exactly-once')
        expect(await Promise.race([outcomes, db.sleep(150_000)])).toEqual(KEYS.map(() => 'created'))
        for (let i = 0; i < 20 && db.ran.length < KEYS.length; i++) await db.sleep(7000)
        expect(db.ran.toSorted()).toEqual(KEYS)
      }),
  )

  describe.each(GUARANTEES)('calls for %s tasks that have waited', guarantee => {
    const cases = Array.from({ length: schedulers }, (_, victim) => [70, victim])
    // The stored requests of an engine that keeps aging cover ten minutes.
    test.each(schedulers === 1 ? [...cases, [700, 0]] : cases)(
      'for %i seconds survive a crash of scheduler %i',
      (seconds, victim) =>
        onSharedDatabase(async db => {
          const nodes = await startSchedulers(db, guarantee)
          await db.node({ schedulers })
          const web = await db.client()
          await web.call(api => api.ready())
          // The victim's own pause ends.
          await db.sleep(40_000)
          using _ = delayWrites(db, seconds * 1000 + 1000)
          // Without a key, only the request log prevents a second task.
          const outcomes = [
            ...KEYS.map(payload =>
              web.schedule({ name: 'work', payload, guarantee, after: `${seconds + 20}s` }),
            ),
            ...KEYS.map(id => web.cancel(id)),
          ].map(outcome => outcome.catch(error => error.code))
          await db.sleep(seconds * 1000)
          nodes[victim].host.exit()
          expect(await Promise.all(outcomes)).toEqual([...KEYS.map(() => 'created'), ...KEYS.map(() => true)])
          await db.sleep(30_000)
          expect(db.ran.toSorted()).toEqual(KEYS)
        }),
    )
  })

  test.skipIf(schedulers === 1).each(GUARANTEES)(
    'a frozen owner fails the waiting calls for %s tasks',
    guarantee =>
      onSharedDatabase(async db => {
        const [node, ...others] = await startSchedulers(db, guarantee)
        using _ = delayWrites(db, 300_000)
        const codes: string[] = []
        for (const key of KEYS)
          node.schedule({ name: 'work', key, guarantee }).catch(error => codes.push(error.code))
        await db.sleep(21_000)
        expect(codes).toEqual([])
        for (const { host } of others) host.process.stop(true)
        await db.sleep(40_000)
        expect(codes).toContain('NOT_DURABLE')
      }),
  )

  test.each(GUARANTEES)('an outage fails the waiting calls for %s tasks', guarantee =>
    onSharedDatabase(async db => {
      const [node] = await startSchedulers(db, guarantee)
      using _ = delayWrites(db, 22_000)
      const outcomes = scheduleAll(node, '', guarantee)
      await db.sleep(21_000)
      for (const connection of db.server.connections) connection.interrupt('refused')
      const from = db.history.now
      expect(await outcomes).not.toContain('created')
      expect(db.history.now - from).toBeLessThan(30_000)
    }),
  )
})

describe.each([1, 2])('a load of 80 seconds after a takeover, with %i schedulers,', schedulers => {
  const IDS = ['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h']

  /** Makes the calls during the successor's load, and returns their outcomes. */
  async function duringLoad(
    db: SharedDatabase,
    call: (web: Member, id: string) => Array<Promise<unknown>>,
  ): Promise<unknown[]> {
    const first = await db.node({ schedulers })
    for (let i = 0; i < schedulers; i++) {
      await db.sleep(30_000)
      await db.node({ schedulers })
    }
    const web = await db.client()
    await web.call(async api => api.handle('limited', () => undefined, { limit: { waiting: 100 } }))
    await web.call(api => api.ready())
    for (const id of IDS) await web.schedule({ id, name: 'work', after: '1d', guarantee: 'exactly-once' })
    using _ = delayLoad(db, 80_000)
    await first.host.close(1000)
    await db.sleep(3000)
    const from = db.history.now
    const outcomes = await Promise.all(IDS.flatMap(id => call(web, id)))
    expect(db.history.now - from).toBeGreaterThan(70_000)
    return outcomes
  }

  test('delays the calls about at-most-once and exactly-once tasks', () =>
    onSharedDatabase(async db => {
      const outcomes = await duringLoad(db, (web, id) => [
        web.cancel(id),
        web.schedule({ key: id, name: 'work', payload: id, guarantee: 'at-most-once' }),
      ])
      expect(outcomes).toEqual(IDS.flatMap(() => [true, 'created']))
      await db.sleep(10_000)
      expect(db.ran.toSorted()).toEqual(IDS)
    }))

  test('delays the new tasks of a queue with a waiting limit', () =>
    onSharedDatabase(async db => {
      const outcomes = await duringLoad(db, (web, key) => [web.schedule({ key, name: 'limited' })])
      expect(outcomes).toEqual(IDS.map(() => 'created'))
    }))
})

test.each(['journal', 'index'])(
  'a waiting call survives the crash of a scheduler whose %s has range copies',
  place =>
    onSharedDatabase(async db => {
      const ids = Array.from({ length: 20 }, (_, i) => `t${i}`)
      const first = await db.node({ schedulers: 2 })
      for (const id of ids) await first.schedule({ id, name: 'work', after: '1d' })
      const second = await db.node({ schedulers: 2 })
      await db.sleep(60_000)
      // An idle journal with this many changes is flushed.
      const fillers = Array.from({ length: 3000 }, (_, i) => ({ id: `f${i}`, name: 'work', after: '1d' }))
      if (place === 'index') await first.call(api => api.schedule(fillers))
      await db.node({ schedulers: 2 })
      await db.sleep(10_000)
      using _ = delayWrites(db, 71_000)
      const outcomes = Promise.all(ids.map(id => first.cancel(id).catch(error => error.code)))
      await db.sleep(70_000)
      second.host.exit()
      expect(await outcomes).toEqual(ids.map(() => true))
    }),
)

test.each([0, 1])('a list that waits for scheduler %i survives the crash of its gateway', slow =>
  onSharedDatabase(async db => {
    const gateway = await db.node({ schedulers: 3 })
    const web = await db.client()
    await web.call(api => api.ready())
    const nodes = [gateway]
    while (nodes.length < 4) nodes.push(await db.node({ schedulers: 3 }))
    await db.sleep(60_000)
    const store = nodes[slow].host.instance.engine.ports.store
    const [write, recovered] = [store.write.bind(store), db.sleep(101_000)]
    store.write = (...args) => recovered.then(() => write(...args))
    const tasks = Array.from({ length: 40 }, (_, i) => ({ id: `t${i}`, name: 'work', every: '1d' }))
    const results = web.call(api => api.schedule(tasks)).catch(error => error.results)
    await db.sleep(95_000)
    // A flush discards the expired requests.
    for (const node of nodes.slice(0, 3))
      void node.call(() => node.host.instance.engine.shutdown.flushJournal(Number.POSITIVE_INFINITY))
    await db.sleep(5000)
    gateway.host.exit()
    expect((await results).map(({ status, code }) => status ?? code)).toEqual(tasks.map(() => 'created'))
  }),
)

test('a waiting call fails once its sessions have kept ending for a minute', () =>
  onSharedDatabase(async db => {
    await db.node()
    using attach = vi.spyOn(GatewayClient.prototype, 'attach')
    const web = await db.client()
    await web.schedule({ id: 'a', name: 'work', after: '1d' })
    const client = attach.mock.contexts[0] as GatewayClient
    using _ = delayWrites(db, 300_000)
    const outcome = web.cancel('a').catch(error => error.code)
    await db.sleep(70_000)
    const outcomes: unknown[] = []
    for (let i = 0; i < 4; i++) {
      await web.call(
        async () => client.session && client.failOver(client.session, 'the test ended the session'),
      )
      outcomes.push(await Promise.race([outcome, db.sleep(25_000)]))
    }
    expect(outcomes).toEqual([undefined, undefined, undefined, 'NOT_CONNECTED'])
  }))

test('close() sends the calls that wait for the window', () =>
  onSharedDatabase(async db => {
    const node = await db.node()
    const web = await db.client()
    await web.call(api => api.ready())
    const tasks = Array.from({ length: 2500 }, (_, i) => ({ id: `t${i}`, name: 'work', after: '1d' }))
    const list = web.call(api => api.schedule(tasks))
    const cancelled = web.cancel('t2499')
    await web.host.close(5000)
    expect([(await list).length, await cancelled]).toEqual([2500, true])
    expect(await node.task('t2498')).toMatchObject({ state: 'scheduled' })
  }))
