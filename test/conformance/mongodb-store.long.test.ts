import { randomBytes } from 'node:crypto'
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import type {
  DatabaseStore,
  DatabaseStoreOptions,
} from '../../src/adapters/stores/databases/database-store.ts'
import { databaseStore } from '../../src/adapters/stores/databases/kinds.ts'
import { connect } from '../../src/adapters/stores/databases/mongodb/driver.ts'
import { isTransientStoreError } from '../../src/errors.ts'
import type { StoreOp } from '../../src/ports/store.ts'
import { eventually } from '../support/loopback-nodes.ts'
import { isShortRun } from '../support/matrix.ts'
import { hasMongo, MongoServer } from '../support/mongo-server.ts'
import { canMount, mountSmallDisk } from '../support/small-disk.ts'
import { TcpProxy } from '../support/tcp-proxy.ts'
import { NEVER_MS, put, textAt } from './database.ts'
import { fullStoreConformance } from './full-store.ts'
import { recordDriverConformance } from './record-driver.ts'

async function opened(url: string, options: Partial<DatabaseStoreOptions> = {}): Promise<DatabaseStore> {
  const store = await databaseStore(url, options)
  await store.open()
  onTestFinished(() => store.close())
  return store
}

/** Writes as a node does, by reopening and retrying after each transient error. */
async function written(store: DatabaseStore, ops: readonly StoreOp[]): Promise<void> {
  for (let isFirst = true; ; isFirst = false) {
    try {
      if (!isFirst) await store.reopen()
      return await store.write(ops, { sync: true })
    } catch (error) {
      if (!isTransientStoreError(error)) throw error
    }
  }
}

/**
 * Lets a second store take over the slot while the first store has an open write transaction. The first store's commit
 * is delayed until `arrive` is called.
 */
async function takenInMidWrite(server: MongoServer, url: string, user = '') {
  const proxy = await TcpProxy.to(server.port)
  onTestFinished(() => proxy.stop())
  const first = await opened(url.replace(`:${server.port}`, `:${proxy.port}`), { renewMs: NEVER_MS })
  await first.write([put('a', 'first'), put('b', 'first')], { sync: true })
  const arrive = proxy.holdFrom('commitTransaction')
  const late = first
    .write([put('a', 'late'), put('b', 'late')], { sync: true })
    .catch((error: unknown) => error)
  const transactions = async () => (await server.command({ serverStatus: 1 }, { user })).transactions
  await expect.poll(() => proxy.isHolding).toBe(true)
  // Earlier tests may have left open transactions.
  expect((await transactions()).currentInactive).toBeGreaterThanOrEqual(1)
  let next: DatabaseStore | undefined
  const isOpen = async (): Promise<boolean> => {
    next = await opened(url).catch(error =>
      isTransientStoreError(error) ? undefined : Promise.reject(error),
    )
    return next !== undefined
  }
  await eventually(isOpen, 'the next one has the slot', 120_000)
  return { first, next: next as DatabaseStore, late, arrive }
}

/** Stops the server from aborting transactions after its default limit of one minute. */
const PATIENT = { setParameter: 1, transactionLifetimeLimitSeconds: 3600 }

describe.runIf(hasMongo)('on a replica set of one', () => {
  let server: MongoServer

  beforeAll(async () => {
    server = await MongoServer.start()
    await server.command(PATIENT)
  })

  afterAll(() => server?.stop())

  test.each([
    'minPoolSize=20',
    'minPoolSize=5&maxPoolSize=0',
    'maxPoolSize=1&waitQueueTimeoutMS=5000',
    'w=0&retryWrites=false&retryReads=false',
    'readPreference=secondary&maxStalenessSeconds=90&readPreferenceTags=dc:east',
    'readConcernLevel=linearizable&timeoutMS=20000&socketTimeoutMS=20000',
    'raw=true&promoteValues=false&promoteLongs=false',
    'useBigInt64=true&compressors=zlib',
  ])('works with the URL options %s', async options => {
    const url = server.database()
    const store = await opened(`${url}${url.includes('?') ? '&' : '?'}${options}`)
    await store.write([put('a', '1'), put('b', '2')], { sync: true })
    expect(await textAt(store, 'b')).toBe('2')
    expect(await store.cursor({ gte: Buffer.from('a'), lt: Buffer.from('c') }).next(5)).toHaveLength(2)
  })

  recordDriverConformance(
    'MongoDB',
    async () => {
      const url = server.database()
      return { connect: () => connect(url) }
    },
    { runs: isShortRun ? 2 : 10 },
  )

  test('a write that is in flight when its lease expires is not applied and does not block the next holder', async () => {
    const { first, next, late, arrive } = await takenInMidWrite(server, server.database())
    await next.write([put('b', 'next')], { sync: true })
    arrive()
    expect(await late).toMatchObject({ code: expect.stringMatching(/^STORE_(LOCKED|UNREACHABLE)$/) })
    await expect(written(first, [put('a', 'later')])).rejects.toMatchObject({ code: 'STORE_LOCKED' })
    expect([await textAt(next, 'a'), await textAt(next, 'b')]).toEqual(['first', 'next'])
  })

  test('a write waits for a slow server', async () => {
    // Use a separate server. On the shared one, the lock would wait an hour for transactions that earlier tests
    // abandoned.
    const server = await MongoServer.start()
    onTestFinished(() => server.stop())
    const store = await opened(server.database())
    await server.command({ fsync: 1, lock: true })
    const writing = store.write([put('a', 'slow')], { sync: true })
    writing.catch(() => undefined)
    // Five seconds exceeds the timeout for detecting a lost connection.
    const slow = { currentOp: 1, 'command.autocommit': false, secs_running: { $gte: 5 } }
    try {
      await expect.poll(async () => (await server.command(slow)).inprog, { interval: 500 }).not.toEqual([])
    } finally {
      await server.command({ fsyncUnlock: 1 })
    }
    await writing
    expect(await textAt(store, 'a')).toBe('slow')
  })

  test('replaces silently dropped connections and detects an unresponsive server', async () => {
    const proxy = await TcpProxy.to(server.port)
    onTestFinished(() => proxy.stop())
    const store = await opened(server.database().replace(`:${server.port}`, `:${proxy.port}`))
    await written(store, [put('a', 'before')])
    proxy.forget()
    await written(store, [put('a', 'forgotten')])
    proxy.isMute = true
    await expect(store.write([put('b', 'silent')], { sync: true })).rejects.toMatchObject({
      code: 'STORE_UNREACHABLE',
    })
    proxy.isMute = false
    await written(store, [put('b', 'after')])
    expect([await textAt(store, 'a'), await textAt(store, 'b')]).toEqual(['forgotten', 'after'])
  })

  test('a value may be larger than a document', async () => {
    const url = server.database()
    const [key, value] = [Buffer.from('large'), randomBytes(17 * 1024 * 1024)]
    const store = await opened(url)
    await store.write([{ type: 'put', key, value }], { sync: true })
    await store.close()
    expect(value.equals((await (await opened(url)).get(key)) as Uint8Array)).toBe(true)
  })

  test('detects a dump restored to another database as a copy', async () => {
    const original = await opened(server.urlOf('original'))
    await original.shared.keep({ name: 'mesh', secrets: ['a'.repeat(32)] })
    expect(await original.shared.isCopy()).toBe(false)
    await original.close()
    const pipeline = [{ $out: { db: 'copy', coll: 'carillon' } }]
    await server.command({ aggregate: 'carillon', pipeline, cursor: {} }, { database: 'original' })
    expect(await (await opened(server.urlOf('copy'))).shared.isCopy()).toBe(true)
  })
})

describe.runIf(hasMongo)('on a dedicated server', () => {
  test('loses no acknowledged write when two successive primaries of three members are killed', async () => {
    const server = await MongoServer.start({ members: 3 })
    onTestFinished(() => server.stop())
    // Weaker URL options must not reduce durability.
    const url = `${server.database()}&w=1&readPreference=secondary`
    const store = await opened(url)
    let count = 0
    let isOver = false
    const writing = (async () => {
      for (; !isOver; count++)
        await written(store, [put(`key ${count}`, 'x'), put('count', String(count + 1))])
    })()
    const goesOn = (from = count) => eventually(() => count > from + 20, 'it writes', 120_000)
    await goesOn()
    const first = await server.primary()
    await server.crash(first)
    await goesOn()
    await server.up(first)
    await server.crash(await server.primary())
    await goesOn()
    isOver = true
    await writing
    await store.close()
    const next = await opened(url)
    expect(await textAt(next, 'count')).toBe(String(count))
    const values = await next.getMany(Array.from({ length: count }, (_, at) => Buffer.from(`key ${at}`)))
    expect(values).not.toContain(undefined)
  })

  test('the readWrite role suffices, and a wrong password or missing privilege fails at startup', async () => {
    const server = await MongoServer.start({ hasUsers: true })
    onTestFinished(() => server.stop())
    await server.command({ createUser: 'root', pwd: 'root', roles: ['root'] })
    const user = 'root:root@'
    await server.command(PATIENT, { user })
    await server.command(
      { createUser: 'ann', pwd: 'hidden', roles: ['readWrite'] },
      { database: 'app', user },
    )
    const urlOf = (database: string, who: string): string => server.urlOf(database).replace('//', `//${who}`)
    for (const [url, why] of [
      [urlOf('app', 'ann:hidden2@'), /mongodb:\/\/ann@127.0.0.1:\d+\/app: Authentication failed/],
      [urlOf('app', ''), /requires authentication/],
      [`${urlOf('other', 'ann:hidden@')}&authSource=app`, /not authorized on other/],
    ] as const) {
      const refusal = await opened(url).catch(error => error)
      expect([refusal.constructor.name, refusal.message]).toEqual([
        'DatabaseConfigError',
        expect.stringMatching(why),
      ])
      expect(refusal.message).not.toContain('hidden')
    }
    const { next, late, arrive } = await takenInMidWrite(server, urlOf('app', 'ann:hidden@'), user)
    arrive()
    await late
    expect(await textAt(next, 'a')).toBe('first')
    expect(await next.shared.isCopy()).toBe(false)
    expect((await next.space()).totalBytes).toBeLessThan(Number.POSITIVE_INFINITY)
  })

  test('rejects a standalone server and explains how to enable a replica set', async () => {
    const server = await MongoServer.start({ standsAlone: true })
    onTestFinished(() => server.stop())
    await expect(opened(server.database())).rejects.toMatchObject({
      code: 'UNSUPPORTED',
      message: expect.stringContaining('--replSet rs0'),
    })
  })
})

describe.runIf(hasMongo && canMount)('on a small disk', () => {
  fullStoreConformance(async () => {
    const server = await MongoServer.start({ smallDisk: mountSmallDisk(768 * 2 ** 20) })
    onTestFinished(() => server.stop())
    // Half of the disk is the margin. The journal and the oplog need their share of the rest.
    return { location: { store: await server.database() }, capacityBytes: 300 * 2 ** 20 }
  })
})
