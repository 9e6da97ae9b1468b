import { afterAll, beforeAll, describe, expect, test } from 'vitest'
import { DatabaseStore } from '../../src/adapters/stores/databases/database-store.ts'
import { redisDatabase } from '../../src/adapters/stores/databases/redis/entries.ts'
import { hasRedis, RedisServer } from '../support/redis-server.ts'
import { inboxConformance } from './database.ts'
import { storeConformance } from './store.ts'

describe.runIf(hasRedis)('on a server', () => {
  let server: RedisServer

  beforeAll(async () => {
    server = await RedisServer.start()
  })

  afterAll(() => server.stop())

  inboxConformance('Redis', async () => redisDatabase(await server.database()))

  storeConformance(
    'a store on Redis',
    async () => {
      const url = server.empty()
      const keys = ['holder', 'values', 'keys'].map(name => `{carillon:1}:${name}`)
      const copy = (from: string, to: string): void =>
        void server.cli(
          'eval',
          `for _, key in ipairs(KEYS) do redis.call('del', ARGV[2] .. key)
            if redis.call('exists', ARGV[1] .. key) == 1 then redis.call('copy', ARGV[1] .. key, ARGV[2] .. key) end end`,
          String(keys.length),
          ...keys,
          from,
          to,
        )
      let isSaved = false
      return {
        store: new DatabaseStore(redisDatabase(url)),
        again: () => new DatabaseStore(redisDatabase(url)),
        server: {
          save: async () => {
            copy('', 'saved')
            isSaved = true
          },
          goBack: async () => {
            if (isSaved) copy('saved', '')
          },
        },
        settle: <T>(promise: Promise<T>) => promise,
        dispose: async () => {},
      }
    },
    { runs: 30, canRollBack: true },
  )

  test('writes survive kill -9 of the server, and the store recovers', async () => {
    const store = new DatabaseStore(redisDatabase(server.empty()))
    await store.open()
    const key = (n: number): Uint8Array => Buffer.from(`key ${n}`)
    await store.write([{ type: 'put', key: key(1), value: key(1) }], { sync: true })
    await server.crash()
    await expect(
      store.write([{ type: 'put', key: key(2), value: key(2) }], { sync: true }),
    ).rejects.toMatchObject({
      code: 'STORE_UNREACHABLE',
    })
    await expect(store.reopen()).rejects.toMatchObject({ code: 'STORE_UNREACHABLE' })
    await server.up()
    for (
      let i = 0;
      i < 100 &&
      !(await store.reopen().then(
        () => true,
        () => false,
      ));
      i++
    )
      await new Promise(resolve => setTimeout(resolve, 50))
    await store.write([{ type: 'put', key: key(2), value: key(2) }], { sync: true })
    expect(
      (await store.getMany([key(1), key(2), key(3)])).map(value => value && Buffer.from(value).toString()),
    ).toEqual(['key 1', 'key 2', undefined])
    await store.close()
  })

  test('a holder that lost its slot cannot write', async () => {
    const first = new DatabaseStore(redisDatabase(server.empty()))
    await first.open()
    // Simulate a holder that was suspended for longer than its lease.
    server.cli('hset', '{carillon:1}:holder', 'token', '')
    const second = new DatabaseStore(redisDatabase(server.url))
    await second.open()
    const entry = { type: 'put', key: Buffer.from('a'), value: Buffer.from('first') } as const
    await expect(first.write([entry], { sync: true })).rejects.toMatchObject({ code: 'STORE_LOCKED' })
    await expect(first.reopen()).rejects.toMatchObject({ code: 'STORE_LOCKED' })
    expect(await second.get(entry.key)).toBeUndefined()
    await first.close()
    await second.write([entry], { sync: true })
    await second.close()
  })

  test('a store keeps its slot when reopened during writes', async () => {
    const store = new DatabaseStore(redisDatabase(server.empty()))
    await store.open()
    const put = (n: number): Promise<void> =>
      store.write([{ type: 'put', key: Buffer.from(String(n)), value: new Uint8Array(100_000) }], {
        sync: true,
      })
    // Reopen without a failed write, as happens when a read loses its connection.
    const all: Promise<void>[] = []
    for (let n = 0; n < 60; n++) {
      all.push(put(n))
      if (n % 5 === 0) all.push(store.reopen())
      if (n % 7 === 0) await new Promise(resolve => setTimeout(resolve, 1))
    }
    await Promise.all(all)
    await store.close()
  })

  test('rejects a slot that a live node holds, and names the holder', async () => {
    const first = new DatabaseStore(redisDatabase(server.empty()))
    await first.open()
    const second = new DatabaseStore(redisDatabase(server.url), { waitMs: 1200 })
    await expect(second.open()).rejects.toThrow(new RegExp(`in use by process ${process.pid} on host`))
    const third = new DatabaseStore(redisDatabase(server.url), { slots: 2, waitMs: 1200 })
    await third.open()
    expect(third.slot).toBe(2)
    await Promise.all([first.close(), third.close()])
  })
})

describe.runIf(hasRedis)('rejects server settings that could lose tasks', () => {
  test.each([
    [{ appendonly: 'no' }, /appendonly/],
    [
      { appendonly: 'no', maxmemory: '100mb', 'maxmemory-policy': 'volatile-lru' },
      /ElastiCache.*another database/,
    ],
    [{ appendfsync: 'everysec' }, /appendfsync to always/],
    [{ 'no-appendfsync-on-rewrite': 'yes' }, /no-appendfsync-on-rewrite to no/],
    [{ maxmemory: '100mb', 'maxmemory-policy': 'allkeys-lru' }, /noeviction/],
  ])('%j', async (settings, why) => {
    const server = await RedisServer.start(settings)
    await expect(new DatabaseStore(redisDatabase(server.url)).open()).rejects.toThrow(why)
    if ('appendfsync' in settings) {
      const store = new DatabaseStore(redisDatabase(server.url), { isLax: true })
      await store.open()
      await store.close()
    }
    await server.stop()
  })

  test('the error for a user without INFO lists sufficient ACL rules', async ({ onTestFinished }) => {
    const server = await RedisServer.start()
    onTestFinished(() => server.stop())
    server.cli('acl', 'setuser', 'app', 'on', '>secret', '~*', '+@all', '-@dangerous')
    const database = redisDatabase(`redis://app:secret@127.0.0.1:${server.port}`)
    const error = await new DatabaseStore(database).open().catch(each => each)
    const [, rules = ''] = error.message.split('ACL SETUSER <user> ')
    server.cli('acl', 'setuser', 'app', 'reset', 'on', '>secret', ...rules.split(' '))
    const store = new DatabaseStore(database)
    await store.open()
    const range = { gte: Buffer.from('a'), lt: Buffer.from('b') }
    await store.write([{ type: 'put', key: range.gte, value: range.lt }], { sync: true })
    expect(await store.cursor(range).next(5)).toHaveLength(1)
    await store.clear(range)
    const messages = await store.shared.messages()
    await messages.send([{ to: messages.box, bytes: range.gte }])
    expect(await messages.receive()).toHaveLength(1)
    await messages.close()
    await store.close()
  })

  test('writes fail with STORE_FULL until the server has memory again', async () => {
    const server = await RedisServer.start({ maxmemory: '8mb' })
    const store = new DatabaseStore(redisDatabase(server.url))
    await store.open()
    const put = (n: number) =>
      store.write([{ type: 'put', key: Buffer.from(String(n)), value: new Uint8Array(500_000) }], {
        sync: true,
      })
    let n = 0
    const error = await (async () => {
      for (; n < 100; n++) await put(n)
    })().catch((error: unknown) => error)
    expect(error).toMatchObject({ code: 'STORE_FULL' })
    server.cli('config', 'set', 'maxmemory', '100mb')
    await store.reopen()
    await put(n)
    await store.close()
    await server.stop()
  })
})
