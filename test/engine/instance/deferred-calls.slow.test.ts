import { beforeAll, describe, expect, test, vi } from 'vitest'
import { NEVER_DEFERRED } from '../../../src/api/contracts/constants.ts'
import { defineHandler } from '../../../src/api/handlers/define-handler.ts'
import { InboxWriter } from '../../../src/engine/instance/inbox-writer.ts'
import { Instance } from '../../../src/engine/instance/instance.ts'
import { CarillonError } from '../../../src/errors.ts'
import { loadModules, type Member, onSharedDatabase, type SharedDatabase } from './shared-database.ts'

const DEFERS = { defers: true }
const MINUTE_MS = 60_000

beforeAll(loadModules)

const later = (id: string, payload?: unknown) => ({ id, name: 'work', after: '1d', payload })

async function connected(db: SharedDatabase, options = {}): Promise<Member> {
  const client = await db.client(options)
  await client.call(api => api.ready())
  return client
}

/** Makes the database keep the inbox's rows, as if the scheduler had died before it deleted them. */
function keepRows({ server }: SharedDatabase) {
  const rows = new Map(server.inbox)
  return () => {
    for (const [id, bytes] of rows) server.inbox.set(id, bytes)
  }
}

describe('I9: a deferred call takes effect once', () => {
  test('every kind of task is deferred without a scheduler, and exists once a node has started', () =>
    onSharedDatabase(async db => {
      const web = await db.client(DEFERS)
      await db.sleep(100)
      const from = db.history.now
      const tasks = [
        { name: 'work', payload: 'plain' },
        { name: 'work', payload: 'strict', guarantee: 'exactly-once' },
        { name: 'work', payload: 'keyed', key: 'a' },
        { name: 'work', payload: 'repeated key', key: 'a' },
        { name: 'work', payload: 'older', key: 'b', debounce: '1s' },
        { name: 'work', payload: 'newer', key: 'b', debounce: '1s' },
        { id: 'daily', name: 'other', cron: '0 9 * * *', jitter: 'auto' },
        { id: 'dependent', name: 'other', when: { all: ['daily'] } },
      ]
      for (const task of tasks) expect(await web.schedule(task)).toBe('deferred')
      for (const _ of [1, 2])
        expect(await web.schedule({ name: 'work', payload: 'request' }, { requestId: 'r' })).toBe('deferred')
      const list = await web.call(api => api.schedule([later('x'), { name: 'work', payload: 'listed' }]))
      expect(list).toMatchObject([{ status: 'deferred' }, { status: 'deferred' }])
      expect(db.history.now - from).toBeLessThan(500)
      await web.host.close(1000)
      await db.sleep(60 * MINUTE_MS)
      const node = await db.node()
      await db.sleep(5000)
      expect(db.ran.toSorted()).toEqual(['keyed', 'listed', 'newer', 'plain', 'request', 'strict'])
      for (const id of ['daily', 'dependent', 'x']) expect(await node.task(id)).toMatchObject({ id })
      expect(db.rowCount).toBe(0)
    }))

  test.each([
    ['wakes', 3000],
    ['is replaced', 30_000],
  ])('calls that were sent to a frozen scheduler run once if it %s', (_, frozenMs) =>
    onSharedDatabase(async db => {
      const [node] = [await db.node(), await db.node()]
      const web = await connected(db, DEFERS)
      expect(await web.schedule(later('reminder'))).toBe('created')
      node.host.process.stop(true)
      const from = db.history.now
      const first = [
        web.schedule({ name: 'work', payload: 'plain', guarantee: 'at-most-once' }),
        web.schedule({ id: 'named', name: 'work', payload: 'named' }),
        web.cancel('reminder'),
      ]
      expect(await Promise.all(first)).toEqual(['deferred', 'deferred', 'deferred'])
      expect(await web.schedule(later('reminder', 'new'))).toBe('deferred')
      // Only the first calls wait.
      expect(db.history.now - from).toBeLessThan(1100)
      await db.sleep(frozenMs)
      node.host.process.stop(false)
      await db.sleep(5000)
      expect(db.ran.toSorted()).toEqual(['named', 'plain'])
      expect(await web.task('reminder')).toMatchObject({ state: 'scheduled', payload: 'new' })
      expect(await web.cancel('reminder')).toBe(true)
    }),
  )

  test('a call whose response was lost is not repeated by a scheduler that starts an hour later', () =>
    onSharedDatabase(async db => {
      const node = await db.node()
      const web = await connected(db, DEFERS)
      // The client's messages still arrive, but it receives none.
      using _ = vi.spyOn(web.host.instance.peers.events, 'frame').mockReturnValue()
      const call = web.schedule({ id: 'once', name: 'work', payload: 1 })
      await db.sleep(800)
      node.host.exit()
      expect([await call, db.ran]).toEqual(['deferred', [1]])
      await db.sleep(60 * MINUTE_MS)
      await db.node()
      await db.sleep(5000)
      expect([db.ran, db.rowCount]).toEqual([[1], 0])
    }))

  test('rows that are read again after a restart change nothing, even if their caller has made later calls', () =>
    onSharedDatabase(async db => {
      const web = await db.client(DEFERS)
      await web.schedule({ id: 'once', name: 'work', payload: 1 })
      await web.cancel('reminder')
      const restoreRows = keepRows(db)
      const node = await db.node()
      await db.sleep(3000)
      for (const id of ['reminder', 'other']) expect(await web.schedule(later(id))).toBe('created')
      await node.host.close(1000)
      restoreRows()
      await db.sleep(60 * MINUTE_MS)
      await db.node()
      await db.sleep(5000)
      expect([db.ran, db.rowCount]).toEqual([[1], 0])
      expect(await web.task('reminder')).toMatchObject({ state: 'scheduled' })
    }))

  test('a call is executed although the scheduler has forgotten later requests of its caller', () =>
    onSharedDatabase(async db => {
      const web = await db.client(DEFERS)
      await web.schedule({ id: 'late', name: 'work', payload: 1 })
      await web.cancel('reminder')
      const restoreRows = keepRows(db)
      db.clearRows()
      const node = await db.node()
      await db.sleep(3000)
      await web.schedule(later('reminder'))
      await db.sleep(2 * MINUTE_MS)
      node.host.instance.engine.storage.store.requests.sweep(db.history.clock.now())
      for (const _ of [1, 2]) {
        restoreRows()
        expect(await node.task('reminder')).toBeNull()
        await db.sleep(1000)
      }
      expect([db.ran, db.rowCount]).toEqual([[1], 0])
    }))

  test('a queue limit does not reject deferred tasks, and their IDs are free once they have run', () =>
    onSharedDatabase(async db => {
      const web = await db.client(DEFERS)
      for (let i = 0; i < 5; i++) await web.schedule({ id: `t${i}`, name: 'work', payload: i })
      const work = defineHandler(
        { limit: { concurrency: 1, waiting: 1 } },
        run => void db.ran.push(run.payload),
      )
      const restoreRows = keepRows(db)
      db.clearRows()
      const node = await db.node({ handlers: { work } })
      await db.sleep(3000)
      restoreRows()
      await db.sleep(15_000)
      expect(db.ran).toHaveLength(5)
      expect(await node.task('t0')).toBeNull()
    }))

  test.each([1, 3])('a rejected task becomes one dead letter, with %i schedulers', schedulers =>
    onSharedDatabase(async db => {
      const web = await db.client(DEFERS)
      await web.schedule(later('x', 'first'))
      await web.schedule({ ...later('x', 'strict'), guarantee: 'exactly-once' })
      await web.schedule({ name: 'work', cron: '@daily', except: ['missing'], payload: 'recurring' })
      const restoreRows = keepRows(db)
      const nodes: Member[] = []
      while (nodes.length < schedulers) nodes.push(await db.node({ schedulers }))
      await db.sleep(10_000)
      restoreRows()
      await db.sleep(15_000)
      const dead = await nodes[0].call(api => Array.fromAsync(api.tasks({ state: 'dead' })))
      const strict = dead.find(({ payload }) => payload === 'strict')
      expect(dead.map(({ payload }) => payload).sort()).toEqual(['recurring', 'strict'])
      expect([db.ran, db.rowCount, strict.policy.guarantee]).toEqual([[], 0, 'exactly-once'])
      expect(await nodes[0].call(api => api.runs(strict.id))).toMatchObject([{ error: { code: 'CONFLICT' } }])
      for (const { id } of dead) await nodes[0].call(api => api.retry(id))
      await db.sleep(5000)
      expect(db.ran.toSorted()).toEqual(['recurring', 'strict'])
    }),
  )

  test('a call that the scheduler rejects changes no task, and blocks no later call', () =>
    onSharedDatabase(async db => {
      const web = await db.client(DEFERS)
      await web.schedule(later('x', 1))
      await web.schedule({ ...later('x', 2), guarantee: 'at-most-once' })
      await web.schedule(later('y'))
      const node = await db.node()
      expect([await node.task('x'), await node.task('y')]).toMatchObject([{ payload: 1 }, { id: 'y' }])
      expect(db.rowCount).toBe(0)
    }))
})

describe.each([1, 3])('I10: deferred calls keep their order, with %i schedulers', schedulers => {
  const startNodes = async (db: SharedDatabase): Promise<Member[]> => {
    const nodes: Member[] = []
    while (nodes.length < schedulers) nodes.push(await db.node({ schedulers }))
    await db.sleep(5000)
    return nodes
  }

  test('the calls of two processes take effect in order, before any overdue task runs', () =>
    onSharedDatabase(async db => {
      const nodes = await startNodes(db)
      for (let i = 0; i < 8; i++)
        await nodes[0].schedule({ id: `old${i}`, name: 'work', after: '5m', payload: 'old' })
      await Promise.all(nodes.map(({ host }) => host.close(5000)))
      const webs = [await db.client(DEFERS), await db.client(DEFERS)]
      for (let i = 0; i < 8; i++) {
        const [a, b] = i % 2 === 0 ? webs : webs.toReversed()
        await a.schedule({ name: 'work', tenant: 'acme', inOrder: true, payload: i })
        await a.schedule({ id: `t${i}`, name: 'work', payload: 'cancelled' })
        expect(await b.cancel(`t${i}`)).toBe('deferred')
        await a.schedule(later(`t${i}`, 'a'))
        await b.schedule(later(`t${i}`, 'b'))
        await b.cancel(`old${i}`)
      }
      await db.sleep(10 * MINUTE_MS)
      const [node] = await Promise.all(nodes.map(() => db.node({ schedulers })))
      await db.sleep(20_000)
      expect(db.ran).toEqual([0, 1, 2, 3, 4, 5, 6, 7])
      for (let i = 0; i < 8; i++) expect(await node.task(`t${i}`)).toMatchObject({ payload: 'b' })
    }))

  test('I11: a later call by a process without the option follows a deferred call that no scheduler has noticed', () =>
    onSharedDatabase(async db => {
      const script = await db.client(DEFERS)
      const rows: Array<() => void> = []
      for (const call of [
        () => script.schedule(later('a')),
        () => script.cancel('b'),
        () => script.schedule(later('c')),
      ]) {
        await call()
        rows.push(keepRows(db))
        db.clearRows()
      }
      await script.host.close(1000)
      await startNodes(db)
      const web = await connected(db)
      await web.schedule(later('b', 'old'))
      await db.sleep(2 * MINUTE_MS)
      rows[0]()
      expect(await web.cancel('a')).toBe(true)
      rows[1]()
      expect(await web.schedule(later('b', 'new'))).toBe('created')
      rows[2]()
      expect(await web.task('c')).toMatchObject({ state: 'scheduled' })
      await db.sleep(20_000)
      expect([await web.task('a'), await web.task('b')]).toMatchObject([null, { payload: 'new' }])
    }))
})

test('I11: a deferred call is sent to a late scheduler only if another call could overtake its row', () =>
  onSharedDatabase(async db => {
    const node = await db.node()
    const web = await connected(db, DEFERS)
    const received = vi.spyOn(node.host.instance.engine.requests.sessionHost, 'schedule')
    node.host.process.stop(true)
    for (const id of ['sent', 'unsent']) expect(await web.schedule(later(id))).toBe('deferred')
    using _ = vi.spyOn(InboxWriter.prototype, 'defer').mockImplementation(() => db.sleep(500))
    const calls = Promise.all([web.schedule(later('paused')), web.call(api => api.pause('paused'))])
    await db.sleep(100)
    node.host.process.stop(false)
    await calls
    expect(received.mock.calls.map(([, , [task]]) => task.id)).toEqual(['sent', 'paused'])
    expect(await web.task('paused')).toMatchObject({ state: 'paused' })
  }))

test('I10: a task whose direct copy was rejected does not outlive its cancellation', () =>
  onSharedDatabase(async db => {
    const work = defineHandler({ limit: { concurrency: 1, waiting: 1 } }, () => db.sleep(10 * MINUTE_MS))
    const node = await db.node({ handlers: { work } })
    const web = await connected(db, DEFERS)
    for (const _ of [1, 2]) await web.schedule({ name: 'work' }).then(() => db.sleep(MINUTE_MS))
    const deaf = vi.spyOn(web.host.instance.peers.events, 'frame').mockReturnValue()
    const calls = [web.schedule({ id: 'x', name: 'work' }), web.cancel('x')]
    expect(await Promise.all(calls)).toEqual(['deferred', 'deferred'])
    deaf.mockRestore()
    expect([await node.task('x'), db.rowCount]).toEqual([null, 0])
  }))

test.each([
  ['at-least-once', 'exactly-once'],
  ['exactly-once', 'at-least-once'],
])('I10: the next engine does not repeat a replacement that a cancelled %s task had rejected', (from, to) =>
  onSharedDatabase(async db => {
    const first = await db.node()
    const web = await connected(db, DEFERS)
    await web.schedule({ ...later('x'), guarantee: from })
    await db.sleep(3000)
    await first.host.close(1000)
    expect(await web.schedule({ ...later('x'), guarantee: to })).toBe('deferred')
    expect(await web.cancel('x')).toBe('deferred')
    const restoreRows = keepRows(db)
    const second = await db.node()
    expect(await second.task('x')).toBeNull()
    await second.host.close(1000)
    restoreRows()
    expect(await (await db.node()).task('x')).toBeNull()
  }),
)

test.each([
  ['cancellation', 'at-least-once'],
  ['replacement', 'at-least-once'],
  ['replacement', 'exactly-once'],
  ['cancellation', 'exactly-once'],
])('I10: the next engine does not undo the %s that overtook a rejected %s task', (kind, guarantee) =>
  onSharedDatabase(async db => {
    const work = defineHandler({ limit: { concurrency: 1, waiting: 1 } }, () => db.sleep(10 * MINUTE_MS))
    const node = await db.node({ handlers: { work } })
    const web = await connected(db, DEFERS)
    for (const _ of [1, 2]) await web.schedule({ name: 'work' }).then(() => db.sleep(MINUTE_MS))
    const deaf = vi.spyOn(web.host.instance.peers.events, 'frame').mockReturnValue()
    const calls = [
      web.schedule({ id: 'x', name: 'work', payload: 'old', guarantee }),
      kind === 'cancellation' ? web.cancel('x') : web.schedule({ ...later('x', 'new'), guarantee }),
    ]
    await db.sleep(500)
    node.host.process.stop(true)
    expect(await Promise.all(calls)).toEqual(['deferred', 'deferred'])
    node.host.exit()
    deaf.mockRestore()
    const next = await db.node({ handlers: {} })
    expect((await next.task('x'))?.payload).toBe(kind === 'cancellation' ? undefined : 'new')
  }),
)

test('a backup has the deferred calls that no scheduler has noticed, or says that it may lack tasks', () =>
  onSharedDatabase(async db => {
    const web = await db.client(DEFERS)
    await web.schedule(later('x'))
    const restoreRows = keepRows(db)
    db.clearRows()
    const node = await db.node()
    await db.sleep(2 * MINUTE_MS)
    const backUp = () =>
      node.call(async api => {
        const { id, snapshots } = await api.openBackup()
        const { tasks } = await api.readBackup(id, { node: snapshots[0].node })
        await api.closeBackup(id)
        return [tasks.map(({ view }) => view.id), snapshots[0].isUnsure === true]
      })
    const full = new CarillonError('STORE_FULL', 'The database is full.')
    const refusal = vi.spyOn(node.host.instance.engine, 'writeRefusal', 'get').mockReturnValue(full)
    restoreRows()
    expect(await backUp()).toEqual([[], true])
    refusal.mockRestore()
    expect(await backUp()).toEqual([['x'], false])
  }))

test('I11: the dry run of a retry follows a deferred cancellation', () =>
  onSharedDatabase(async db => {
    const web = await db.client(DEFERS)
    await web.cancel('x')
    const restoreRows = keepRows(db)
    db.clearRows()
    const node = await db.node()
    await node.schedule(later('x'))
    await db.sleep(2 * MINUTE_MS)
    restoreRows()
    await expect(node.call(api => api.retry('x', { dryRun: true }))).rejects.toThrow(/already finished/)
  }))

test('I11: while a deferred call cannot be executed, only the changes to its task are rejected', () =>
  onSharedDatabase(async db => {
    const web = await db.client(DEFERS)
    await web.schedule(later('x', 'deferred'))
    const restoreRows = keepRows(db)
    db.clearRows()
    const node = await db.node()
    for (const id of ['x', 'other']) await node.schedule(later(id, 'old'))
    const full = new CarillonError('STORE_FULL', 'The database is full.')
    const refusal = vi.spyOn(node.host.instance.engine, 'writeRefusal', 'get').mockReturnValue(full)
    restoreRows()
    await expect(node.cancel('x')).rejects.toMatchObject({ code: 'STORE_FULL' })
    expect(await node.task('x')).toMatchObject({ payload: 'old' })
    expect(await node.cancel('other')).toBe(true)
    refusal.mockRestore()
    expect(await node.cancel('x')).toBe(true)
    expect([await node.task('x'), db.rowCount]).toEqual([null, 0])
  }))

describe('I12: calls that waited through a deploy', () => {
  test.each([{ debounce: '5s' }, { debounce: { wait: '5s', max: '20s' } }, { after: '5s' }])(
    'the latest payload wins, whichever process reconnects first (%j)',
    timing =>
      onSharedDatabase(async db => {
        const webs = [await db.client(), await db.client(), await db.client()]
        const calls: Promise<string>[] = []
        for (const version of [0, 1, 2]) {
          for (const task of [0, 1, 2])
            calls.push(
              webs[(task + version) % 3].schedule({
                id: `t${task}`,
                name: 'work',
                payload: version,
                ...timing,
              }),
            )
          await db.sleep(500)
        }
        await db.node()
        await Promise.all(calls)
        await db.sleep(10_000)
        expect(db.ran).toEqual([2, 2, 2])
      }),
  )

  test('an older deferred call does not repeat a task that has run with a later payload', () =>
    onSharedDatabase(async db => {
      const webs = [await db.client(DEFERS), await db.client(DEFERS)]
      await webs[0].schedule({ id: 'x', name: 'work', payload: 'older' })
      const restoreRows = keepRows(db)
      db.clearRows()
      await webs[1].schedule({ id: 'x', name: 'work', payload: 'newer' })
      const node = await db.node()
      await db.sleep(3000)
      restoreRows()
      expect(await node.task('x')).toBeNull()
      await node.host.close(1000)
      restoreRows()
      await db.node()
      await db.sleep(3000)
      expect([db.ran, db.rowCount]).toEqual([['newer'], 0])
    }))

  test.each([
    ['cancel', 'schedule', { payload: 'new' }],
    ['schedule', 'cancel', null],
  ])('a %s() call precedes the later %s() call of another process', (first, second, task) =>
    onSharedDatabase(async db => {
      const node = await db.node()
      const webs = [await connected(db), await connected(db)]
      await node.schedule(later('x', 'old'))
      await node.host.close(1000)
      const call = (web: Member, method: string) =>
        method === 'cancel' ? web.cancel('x') : web.schedule(later('x', 'new'))
      const earlier = call(webs[0], first)
      await db.sleep(500)
      webs[0].host.process.stop(true)
      const latest = call(webs[1], second)
      await db.node()
      await latest
      webs[0].host.process.stop(false)
      await earlier
      expect([await webs[1].task('x')]).toMatchObject([task])
    }),
  )

  test('a call that has waited behind a full window keeps its time', () =>
    onSharedDatabase(async db => {
      const webs = [await db.client(), await db.client()]
      const list = Array.from({ length: 600 }, (_, i) => later(`t${i}`))
      const calls = [webs[0].call(api => api.schedule(list)), webs[0].schedule(later('x', 'older'))]
      await db.sleep(2000)
      calls.push(webs[1].schedule(later('x', 'newer')))
      webs[0].host.process.stop(true)
      await db.node()
      await calls[2]
      webs[0].host.process.stop(false)
      await Promise.all(calls)
      expect(await webs[1].task('x')).toMatchObject({ payload: 'newer' })
    }))

  test.each([
    ['cancellation', (web: Member) => web.cancel('x'), 2000],
    ['call that is too old to keep its time', () => undefined, 8000],
  ])('behind a full window, an earlier %s does not supersede a later call', (_, earlier, waitMs) =>
    onSharedDatabase(async db => {
      const node = await db.node()
      const web = await connected(db)
      await node.host.close(1000)
      const list = Array.from({ length: 600 }, (_, i) => later(`t${i}`))
      const calls = [web.call(api => api.schedule(list)), web.schedule(later('x', 'older')), earlier(web)]
      await db.sleep(10_000)
      calls.push(web.schedule(later('x', 'newer'), { requestId: 'r' }))
      await db.sleep(waitMs)
      await db.node()
      await Promise.all(calls)
      expect(await web.task('x')).toMatchObject({ payload: 'newer' })
    }),
  )

  test('a task that was cancelled and scheduled again survives an older replacement', () =>
    onSharedDatabase(async db => {
      const webs = [await db.client(), await db.client()]
      const earlier = webs[0].schedule(later('x', 'oldest'))
      await db.sleep(500)
      webs[0].host.process.stop(true)
      const calls = [webs[1].schedule(later('x', 1)), webs[1].cancel('x'), webs[1].schedule(later('x', 2))]
      await db.node()
      await Promise.all(calls)
      webs[0].host.process.stop(false)
      await earlier
      expect(await webs[1].task('x')).toMatchObject({ payload: 2 })
    }))

  test('a call that has not waited replaces the task, although its clock is behind', () =>
    onSharedDatabase(async db => {
      const node = await db.node()
      const web = await connected(db)
      using _ = vi
        .spyOn(web.host.process.clock, 'now')
        .mockImplementation(() => db.history.clock.now() - 20_000)
      await node.host.close(1000)
      const successor = await db.node()
      await web.task('x')
      await successor.schedule(later('x', 1))
      expect(await web.schedule(later('x', 2))).toBe('replaced')
    }))
})

describe('plain tasks without the option', () => {
  test.each([
    ['wakes', 1000],
    ['is replaced', 30_000],
  ])('they are stored while the scheduler is frozen, and run once if it %s', (_, frozenMs) =>
    onSharedDatabase(async db => {
      const [node] = [await db.node(), await db.node()]
      const web = await connected(db)
      node.host.process.stop(true)
      const from = db.history.now
      expect(await web.schedule({ name: 'work', payload: 'sent' })).toBe('created')
      expect(await web.schedule({ name: 'work', payload: 'unsent', guarantee: 'at-most-once' })).toBe(
        'created',
      )
      expect(db.history.now - from).toBeLessThan(2100)
      await db.sleep(frozenMs)
      node.host.process.stop(false)
      await db.sleep(3000)
      expect([db.ran.toSorted(), db.rowCount]).toEqual([['sent', 'unsent'], 0])
    }),
  )

  test('a task that was both sent and stored stays cancelled', () =>
    onSharedDatabase(async db => {
      const node = await db.node()
      const web = await connected(db)
      await db.sleep(5 * MINUTE_MS)
      node.host.process.stop(true)
      const { id } = await web.call(api => api.schedule({ name: 'work', after: '5m' }))
      const cancelled = web.cancel(id)
      await db.sleep(500)
      node.host.process.stop(false)
      expect(await cancelled).toBe(true)
      await db.sleep(1000)
      expect(db.rowCount).toBe(0)
      await db.sleep(10 * MINUTE_MS)
      expect(db.ran).toEqual([])
    }))

  test('they wait for a scheduler that delays them, but responds', () =>
    onSharedDatabase(async db => {
      const node = await db.node()
      const web = await connected(db)
      const isBehind = vi
        .spyOn(node.host.instance.engine.storage.store, 'isBehind', 'get')
        .mockReturnValue(true)
      const answered = vi.fn()
      const call = web.schedule({ name: 'work' }).then(answered)
      await db.sleep(8000)
      expect(answered).not.toHaveBeenCalled()
      isBehind.mockRestore()
      await call
    }))
})

describe('the first process with the option', () => {
  test('before it, calls about tasks do not read the inbox', () =>
    onSharedDatabase(async db => {
      const node = await db.node()
      await db.sleep(5000)
      const reads = vi.spyOn(node.host.instance.engine.requests.inbox.deferredCalls.passes, 'read')
      await node.schedule(later('x'))
      expect([await node.task('x'), await node.cancel('x')]).toMatchObject([{ id: 'x' }, true])
      expect([reads.mock.calls.length, db.server.inbox.size]).toEqual([0, 0])
    }))

  test('it defers no call until the running scheduler knows about it', () =>
    onSharedDatabase(async db => {
      const node = await db.node()
      await db.sleep(5000)
      node.host.process.stop(true)
      const web = await db.client(DEFERS)
      const call = web.schedule(later('x'))
      await db.sleep(3000)
      expect(db.server.inbox.size).toBe(0)
      node.host.process.stop(false)
      await call
      await db.sleep(1000)
      node.host.process.stop(true)
      const script = await db.client(DEFERS)
      const from = db.history.now
      expect(await script.cancel('x')).toBe('deferred')
      expect(db.history.now - from).toBeLessThan(1100)
    }))
})

test('I11: only the calls about its task wait for a deferred call whose scheduler is absent', () =>
  onSharedDatabase(async db => {
    const ids = Array.from({ length: 20 }, (_, i) => `t${i}`)
    const web = await db.client(DEFERS)
    for (const id of ids) await web.schedule(later(id, 'deferred'))
    const restoreRows = keepRows(db)
    db.clearRows()
    const nodes = [await db.node({ schedulers: 2 }), await db.node({ schedulers: 2 })]
    await db.sleep(20_000)
    const engines = nodes.map(({ host }) => host.instance.engine)
    const [{ mesh, network, storage }] = engines
    const isOwn = (id: string) => mesh.ranges.owners.nodeFor(storage.store.rangeOf(id)) === network.self
    const [own, foreign] = [ids.find(isOwn), ids.find(id => !isOwn(id))]
    const absent = vi.spyOn(mesh.versionGate.accepted, 'has').mockReturnValue(false)
    const unread = vi.spyOn(engines[1].requests.inbox.deferredCalls.passes, 'read').mockResolvedValue()
    restoreRows()
    const replaced = nodes[0].schedule(later(foreign, 'latest'))
    const from = db.history.now
    expect(await nodes[0].schedule(later(own))).toBe('replaced')
    expect(db.history.now - from).toBeLessThan(500)
    await db.sleep(5000)
    absent.mockRestore()
    unread.mockRestore()
    expect(await replaced).toBe('replaced')
    expect([await web.task(foreign), db.rowCount]).toMatchObject([{ payload: 'latest' }, 0])
  }))

describe('exact answers', () => {
  test('calls wait for a frozen scheduler without the option, and for the HTTP API', () =>
    onSharedDatabase(async db => {
      const node = await db.node()
      const [web, server] = [await connected(db), await connected(db, DEFERS)]
      await web.schedule(later('a'))
      node.host.process.stop(true)
      const calls = [
        web.schedule(later('b')),
        server.call(api => api.scheduleEach([later('c')])),
        server.call(api => api.cancel('a', { [NEVER_DEFERRED]: true })),
      ]
      await db.sleep(3000)
      expect(db.rowCount).toBe(0)
      node.host.process.stop(false)
      expect(await Promise.all(calls)).toMatchObject(['created', [{ status: 'created' }], true])
    }))

  test('a slow bulk cancellation is not deferred, because its precondition would be lost', () =>
    onSharedDatabase(async db => {
      const node = await db.node(DEFERS)
      await node.schedule(later('x'))
      const { commands } = node.host.instance.engine.requests.services
      const execute = commands.execute.bind(commands)
      commands.execute = (...args) => db.sleep(3000).then(() => execute(...args))
      const inserts = vi.spyOn(db.server.inbox, 'set')
      const { id } = await node.call(api => api.bulk.start('cancel', { name: 'work' }))
      expect(await node.call(api => api.bulk.wait(id))).toMatchObject({ changed: 1 })
      expect(inserts).not.toHaveBeenCalled()
    }))

  test('the audit log records the deferred calls that have changed something', () =>
    onSharedDatabase(async db => {
      const web = await db.client(DEFERS)
      await web.schedule({ id: 'daily', name: 'work', cron: '0 9 * * *' })
      await web.schedule(later('x'))
      await web.cancel('x')
      await web.cancel('missing')
      const node = await db.node()
      await db.sleep(5000)
      const { entries } = await node.call(api => api.audit())
      expect(entries.map(({ by, call, id }) => [by, call, id])).toEqual([
        ['app:p0', 'cancel', 'x'],
        ['app:p0', 'schedule', 'daily'],
      ])
    }))
})

describe('the version gate', () => {
  const UPGRADE_STEP = expect.stringContaining('Upgrade every node to 0.6.1 first, or stop all nodes')

  /** Makes the schedulers announce their state as version 0.5.0 does. */
  function withOldSchedulers(): Disposable {
    const { get } = Object.getOwnPropertyDescriptor(Instance.prototype, 'state')
    return vi.spyOn(Instance.prototype, 'state', 'get').mockImplementation(function (this: Instance) {
      const state = get.call(this)
      return state.role === 'scheduler' ? { ...state, readsDeferredCalls: undefined } : state
    })
  }

  test('a node does not start beside a scheduler of version 0.5.0', () =>
    onSharedDatabase(async db => {
      using _ = withOldSchedulers()
      const old = await db.node()
      await expect(db.node()).rejects.toMatchObject({ code: 'OTHER_VERSION', message: UPGRADE_STEP })
      expect(await old.schedule(later('x'))).toBe('created')
    }))

  test('a client neither calls nor defers to a scheduler of version 0.5.0', () =>
    onSharedDatabase(async db => {
      const old = await db.node()
      const web = await connected(db, DEFERS)
      using _ = withOldSchedulers()
      await old.host.close(5000)
      const next = await db.node()
      await db.sleep(5000)
      await expect(web.call(api => api.schedule(later('x')))).rejects.toMatchObject({
        code: 'OTHER_VERSION',
        message: UPGRADE_STEP,
      })
      expect([await next.task('x'), db.rowCount]).toEqual([null, 0])
    }))
})
