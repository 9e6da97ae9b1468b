/**
 * Tests the store's rules for a Sentinel failover (docs/internals/redis-failover.md). Most tests promote a replica and
 * reconfigure a single sentinel themselves, so that they control the order of events.
 */

import { describe, type TestContext, test } from 'vitest'
import { isSlotAbandoned } from '../../../../../src/adapters/failover/failover.ts'
import {
  type ConnectDatabase,
  type Database,
  DatabaseStore,
  type DatabaseStoreOptions,
} from '../../../../../src/adapters/stores/databases/database-store.ts'
import { redisDatabase } from '../../../../../src/adapters/stores/databases/redis/entries.ts'
import { thisProcess } from '../../../../../src/adapters/system/process-identity.ts'
import { REAL_TIME } from '../../../../../src/adapters/system/real-time.ts'
import { tryAgain } from '../../../../../src/lib/time/try-again.ts'
import { NEVER_MS, put, textAt } from '../../../../conformance/database.ts'
import { eventually } from '../../../../support/loopback-nodes.ts'
import {
  hasSentinel,
  MASTER_NAME,
  Sentinel,
  SentinelSet,
  sentinelUrl,
  stopReplication,
} from '../../../../support/redis-sentinels.ts'
import { RedisServer } from '../../../../support/redis-server.ts'

const HOLDER = '{carillon:1}:holder'
const SYNC = { sync: true }

/** Retries the connection as a starting node does, because a busy machine can exceed the sentinel's timeout. */
function connector(url: string): ConnectDatabase {
  return () => tryAgain(REAL_TIME, redisDatabase(url), { pauseMs: 100, forMs: 60_000 })
}

async function connectDuring({ onTestFinished }, url: string): Promise<Database> {
  const database = await connector(url)()
  onTestFinished(() => database.close())
  return database
}

async function servers({ onTestFinished }: TestContext) {
  const stopLater = <T extends { stop(): Promise<void> }>(server: T): T => {
    onTestFinished(() => server.stop())
    return server
  }
  const old = stopLater(await RedisServer.start())
  const next = stopLater(await RedisServer.standbyOf(old.port))
  const sentinelOf = async (server: RedisServer): Promise<Sentinel> => {
    const sentinel = stopLater(await Sentinel.start(server.port))
    // After four of these periods, the sentinel would demote a replica that the test has promoted.
    sentinel.cli('sentinel', 'debug', 'publish-period', '600000')
    return sentinel
  }
  const sentinel = await sentinelOf(old)
  const url = sentinelUrl([sentinel])
  return {
    ...{ old, next, sentinel, sentinelOf },
    stopReplication: () => stopReplication(old, [next], [sentinel]),
    failOver: (informed = sentinel): void => {
      next.promote()
      informed.cli('sentinel', 'remove', MASTER_NAME)
      informed.cli('sentinel', 'monitor', MASTER_NAME, '127.0.0.1', String(next.port), '2')
    },
    open: async (options: Partial<DatabaseStoreOptions> = {}, at = url): Promise<DatabaseStore> => {
      const store = new DatabaseStore(connector(at), options)
      onTestFinished(() => store.close())
      await store.open()
      return store
    },
    connect: (at = url) => connectDuring({ onTestFinished }, at),
  }
}

const storedValue = (server: RedisServer, key: string): string =>
  server.cli('hget', '{carillon:1}:values', key)

function recovered(store: DatabaseStore): Promise<void> {
  const reopens = (): Promise<boolean> =>
    store.reopen().then(
      () => true,
      () => false,
    )
  return eventually(reopens, 'the store reopens')
}

describe.runIf(hasSentinel)('by default', () => {
  async function withTwoReplicas({ onTestFinished }: TestContext, secondPriority = 100) {
    const set = await SentinelSet.start(2, secondPriority)
    onTestFinished(() => set.stop())
    const lines: string[] = []
    const store = new DatabaseStore(connector(set.url), { tell: line => void lines.push(line) })
    onTestFinished(() => store.close())
    await store.open()
    return { set, store, lines }
  }

  test('no write, claim, inbox change or mesh record is acknowledged before all replicas have it', async context => {
    const { set, store } = await withTwoReplicas(context)
    const connect = () => connectDuring(context, set.url)
    // Concurrent connections would spend each other's timeouts on the CPU time that the driver needs for a client.
    const { inbox } = await connect()
    const [deleter, claimer, founder] = [await connect(), await connect(), await connect()]
    await inbox.insert({ id: 'old', bytes: Buffer.from('row') })
    set.pauseReplica(set.replicas[0])
    // Each wait blocks its connection for a second, so each change has its own connection.
    const changes = [
      store.write([put('a', 'unconfirmed')], SYNC),
      claimer.slots.take(2, { token: 'token', holder: thisProcess(), dead: '', asMesh: false }),
      inbox.insert({ id: 'new', bytes: Buffer.from('row') }),
      deleter.inbox.delete(['old']),
      founder.slots.swapMeshRecord(undefined, 'name'),
    ]
    await Promise.all(changes.map(change => context.expect(change).rejects.toThrow('Only 1 of 2 replicas')))
    set.replicas[0].cli('client', 'unpause')
    await recovered(store)
    await store.write([put('b', 'confirmed')], SYNC)
    context.expect(set.replicas.map(replica => storedValue(replica, 'b'))).toEqual(['confirmed', 'confirmed'])
  })

  test('a replica with priority 0 neither blocks writes nor confirms in place of another replica', async context => {
    const { set, store } = await withTwoReplicas(context, 0)
    const [promotable, unpromotable] = set.replicas as unknown as [RedisServer, RedisServer]
    const knowsPriority = (sentinel: Sentinel): boolean =>
      sentinel.cli('sentinel', 'replicas', MASTER_NAME).includes('slave-priority\n0')
    await eventually(() => set.sentinels.every(knowsPriority), 'the sentinels know the priority')
    set.pauseReplica(promotable)
    await context.expect(store.write([put('a', 'unconfirmed')], SYNC)).rejects.toThrow('Only 1 of 2 replicas')
    promotable.cli('client', 'unpause')
    unpromotable.cli('client', 'pause', '600000', 'write')
    await recovered(store)
    await store.write([put('b', 'confirmed')], SYNC)
    context.expect(set.replicas.map(replica => storedValue(replica, 'b'))).toEqual(['confirmed', ''])
    unpromotable.cli('client', 'unpause')
  })

  test('writes continue after replicas die, with a warning when none is left', async context => {
    const { set, store, lines } = await withTwoReplicas(context)
    for (const replica of set.replicas) {
      context.expect(lines).toEqual([])
      await replica.crash()
      await store.write([put('a', 'acknowledged')], SYNC)
    }
    context.expect(lines).toEqual([context.expect.stringContaining('has no healthy replica')])
  })

  test('a primary that is cut off with one sentinel acknowledges nothing', async context => {
    const { set, store } = await withTwoReplicas(context)
    await Promise.all([...set.sentinels.slice(1), ...set.replicas].map(each => each.stop()))
    await context.expect(store.write([put('a', 'isolated')], SYNC)).rejects.toThrow('Only 0 of 2 replicas')
    const { inbox, close } = await connector(set.url)()
    context.onTestFinished(close)
    const inserted = inbox.insert({ id: 'a', bytes: Buffer.from('row') })
    await context.expect(inserted).rejects.toThrow('Only 0 of 2 replicas')
  })

  test('a user without the WAIT permission gets no acknowledgement', async context => {
    const { set, store } = await withTwoReplicas(context)
    set.primary.cli('acl', 'setuser', 'default', '-wait')
    await context.expect(store.write([put('a', 'unconfirmed')], SYNC)).rejects.toThrow(/NOPERM.*wait/)
  })
})

describe.runIf(hasSentinel)('with min-replicas-to-write', () => {
  /** The long lag keeps the primary accepting writes, as in the first 10 seconds of a partition. */
  const requireReplica = async (server: RedisServer): Promise<void> => {
    server.cli('config', 'set', 'min-replicas-to-write', '1', 'min-replicas-max-lag', '3600')
    await eventually(() => server.cli('info').includes('min_slaves_good_slaves:1'), 'the replica is online')
  }

  test('an isolated primary acknowledges nothing', async context => {
    const { expect } = context
    const { old, next, open, connect } = await servers(context)
    await requireReplica(old)
    const [store, { inbox }] = [await open(), await connect()]
    await store.write([put('a', 'acknowledged')], SYNC)
    expect(storedValue(next, 'a')).toBe('acknowledged')
    next.pause()
    const failed = { code: 'STORE_UNREACHABLE' }
    await expect(store.write([put('b', 'isolated')], SYNC)).rejects.toMatchObject(failed)
    expect(storedValue(old, 'b')).toBe('isolated')
    await expect(store.reopen()).rejects.toMatchObject(failed)
    await expect(inbox.insert({ id: 'a', bytes: Buffer.from('row') })).rejects.toThrow('Only 0 of 1 replicas')
    next.resume()
    await recovered(store)
    await store.write([put('c', 'later')], SYNC)
    expect(storedValue(next, 'c')).toBe('later')
  })

  test('writes resume without a replica when the operator removes the setting', async context => {
    const { expect } = context
    const { old, next, open } = await servers(context)
    const store = await open()
    await requireReplica(old)
    next.pause()
    await expect(store.write([put('a', 'isolated')], SYNC)).rejects.toThrow('Only 0 of 1 replicas')
    old.cli('config', 'set', 'min-replicas-to-write', '0')
    await recovered(store)
    await store.write([put('b', 'later')], SYNC)
  })

  test('a redis:// URL does not wait for a replica', async context => {
    const { old, next, open } = await servers(context)
    const store = await open({}, old.url)
    await requireReplica(old)
    next.pause()
    await store.write([put('a', 'acknowledged')], SYNC)
    context.expect(old.cli('info', 'commandstats')).not.toContain('cmdstat_wait')
  })
})

describe.runIf(hasSentinel)('after a failover', () => {
  test('a lease that looks expired stays with the holder that still uses the old primary', async context => {
    const { expect } = context
    const { next, open, stopReplication, failOver, sentinelOf } = await servers(context)
    const holder = await open()
    await stopReplication()
    next.promote()
    next.cli('hset', HOLDER, 'until', '1')
    // A server that has just started extends all leases anyway.
    await eventually(() => /uptime_in_seconds:([6-9]|\d\d)/.test(next.cli('info')), 'the server is older')
    const rivalUrl = sentinelUrl([await sentinelOf(next)])
    await holder.write([put('a', 'acknowledged')], SYNC)
    const rival = open({ waitMs: 0 }, rivalUrl).catch(error => error)
    const hasRivalActed = (): boolean => next.cli('hmget', HOLDER, 'until', 'grace') !== '1\n0'
    await eventually(hasRivalActed, 'the rival has read the lease')
    failOver()
    expect(await rival).toMatchObject({ code: 'STORE_LOCKED' })
    await expect.poll(() => storedValue(next, 'a')).toBe('acknowledged')
  })

  test('a TCP mesh takes the slot of a silent holder only after the grace period', async context => {
    const { expect } = context
    const { next, open, connect, stopReplication, sentinelOf } = await servers(context)
    await open({ renewMs: NEVER_MS })
    await stopReplication()
    next.promote()
    next.cli('hset', HOLDER, 'addresses', '["127.0.0.1:1"]')
    const { slots } = await connect(sentinelUrl([await sentinelOf(next)]))
    const isAbandoned = async (...fields: string[]): Promise<boolean> => {
      next.cli('hset', HOLDER, ...fields)
      const [held] = await slots.held(1)
      return isSlotAbandoned(held, { isSteady: true, isAway: true, wasSeenLive: true })
    }
    // The renewal is late, but the lease has not expired.
    expect(await isAbandoned('until', String(Date.now() + 3000))).toBe(false)
    expect(await isAbandoned('until', '1')).toBe(false)
    expect(await isAbandoned('grace', '1')).toBe(true)
  })

  test('the lease of a holder that never returns expires', async context => {
    const { next, open, stopReplication, sentinelOf } = await servers(context)
    await (await open({ renewMs: NEVER_MS })).write([put('a', 'replicated')], SYNC)
    await stopReplication()
    next.promote()
    const successor = await open({}, sentinelUrl([await sentinelOf(next)]))
    context.expect(await textAt(successor, 'a')).toBe('replicated')
  })

  test.for(['is unused', 'belongs to a dead holder', 'has an older epoch'] as const)(
    'an idle holder restores its writes if the slot %s on the new primary',
    async (state, context) => {
      const { expect } = context
      const { old, next, open, stopReplication, failOver } = await servers(context)
      if (state === 'belongs to a dead holder') {
        await open({ renewMs: NEVER_MS })
        old.cli('hset', HOLDER, 'until', '1')
      }
      if (state !== 'has an older epoch') await stopReplication()
      const store = await open()
      if (state === 'has an older epoch') await stopReplication()
      await store.reopen()
      await store.write([put('a', 'acknowledged')], SYNC)
      const epoch = (server: RedisServer): number => Number(server.cli('hget', HOLDER, 'epoch'))
      expect([epoch(next) < epoch(old), storedValue(next, 'a')]).toEqual([true, ''])
      await old.crash()
      if (state === 'belongs to a dead holder') {
        // The real holder must not wait for the grace period of the dead holder's lease.
        next.promote()
        next.cli('hset', HOLDER, 'primary', `127.0.0.1:${next.port}`, 'grace', String(Date.now() + 3_600_000))
      }
      failOver()
      await expect.poll(() => storedValue(next, 'a')).toBe('acknowledged')
      await store.write([put('b', 'later')], SYNC)
      expect(storedValue(next, 'b')).toBe('later')
    },
  )

  test('a holder stops with STORE_ROLLED_BACK if it no longer has the lost writes', async context => {
    const { next, open, stopReplication, failOver } = await servers(context)
    const store = await open({ recentWritesBytesMax: 10_000 })
    await stopReplication()
    for (const key of 'abc') await store.write([put(key, key.repeat(6000))], SYNC)
    failOver()
    const code = (): Promise<unknown> => textAt(store, 'a').catch(error => error.code)
    await context.expect.poll(code).toBe('STORE_ROLLED_BACK')
    context.expect(storedValue(next, 'c')).toBe('')
  })

  test('the driver does not resend a write that the store has reported as failed', async context => {
    const { expect } = context
    const { old, next, open, stopReplication, failOver } = await servers(context)
    const store = await open()
    await stopReplication()
    old.pause()
    const failed = { code: 'STORE_UNREACHABLE' }
    const row = { id: 'failed', bytes: Buffer.from('row') }
    await Promise.all([
      expect(store.write([put('a', 'failed')], SYNC)).rejects.toMatchObject(failed),
      expect(store.inbox.insert(row)).rejects.toMatchObject(failed),
    ])
    failOver()
    await recovered(store)
    await store.write([put('b', 'later')], SYNC)
    expect([storedValue(next, 'a'), storedValue(next, 'b')]).toEqual(['', 'later'])
    expect(await store.inbox.page('', 9)).toEqual([])
    await old.crash()
  })

  test('a scheduler does not read a deleted row again', async context => {
    const { expect } = context
    const { next, open, stopReplication, failOver } = await servers(context)
    const scheduler = await open()
    const deleted = Array.from({ length: 501 }, (_, n) => `r${n}`)
    await Promise.all(
      [...deleted, 'unread'].map(id => scheduler.inbox.insert({ id, bytes: Buffer.from('row') })),
    )
    await stopReplication()
    await scheduler.write([put('a', 'cancelled')], SYNC)
    await scheduler.inbox.delete(deleted)
    expect(next.cli('hlen', '{carillon:mesh}:inbox-values')).toBe('502')
    failOver()
    // Read without a pause, so that a read arrives before the deletion is repeated.
    const seen = new Set<string>()
    while (next.cli('hlen', '{carillon:mesh}:inbox-values') !== '1') {
      for (const { id } of await scheduler.inbox.page('', 9).catch(() => [])) seen.add(id)
      expect([...seen].filter(id => id !== 'unread')).toEqual([])
    }
    expect(storedValue(next, 'a')).toBe('cancelled')
    expect(await scheduler.inbox.page('', 9)).toMatchObject([{ id: 'unread' }])
  })

  test('a scheduler that cannot restore its writes does not delete a row', async context => {
    const { expect } = context
    const { next, open, stopReplication, failOver } = await servers(context)
    const scheduler = await open({ recentWritesBytesMax: 10_000 })
    const { inbox } = scheduler
    await inbox.insert({ id: 'only', bytes: Buffer.from('row') })
    await stopReplication()
    for (const key of 'abc') await scheduler.write([put(key, key.repeat(6000))], SYNC)
    await inbox.delete(['only'])
    failOver()
    await expect.poll(() => inbox.page('', 9)).toMatchObject([{ id: 'only' }])
    expect(next.cli('hkeys', '{carillon:mesh}:inbox-values')).toBe('only')
  })

  test('messages arrive even if the clock of the new primary is behind', async context => {
    const { old, next, connect, stopReplication, failOver } = await servers(context)
    const mailbox = await (await connect()).slots.messages('box')
    const send = (server: RedisServer, id: string, body: string): string =>
      server.cli('xadd', '{carillon:mesh}:to:box', id, 'from', 'peer', 'body', body)
    const texts: string[] = []
    let isOpen = true
    const receiving = (async () => {
      while (isOpen)
        for (const { bytes } of await mailbox.receive().catch(() => []))
          texts.push(String(Buffer.from(bytes)))
    })()
    context.onTestFinished(async () => {
      isOpen = false
      await Promise.all([mailbox.close(), receiving])
    })
    await stopReplication()
    send(old, `${Date.now() + 3_600_000}-0`, 'before')
    await context.expect.poll(() => texts).toEqual(['before'])
    failOver()
    send(next, '*', 'after')
    await context.expect.poll(() => texts).toEqual(['before', 'after'])
  })

  test('a holder warns about unsafe settings of the new primary, and still restores its writes', async context => {
    const { expect } = context
    const { next, open, stopReplication, failOver } = await servers(context)
    const lines: string[] = []
    const store = await open({ tell: line => void lines.push(line) })
    await stopReplication()
    await store.write([put('a', 'acknowledged')], SYNC)
    next.cli('config', 'set', 'appendonly', 'no')
    next.cli('script', 'flush')
    failOver()
    const warning = new RegExp(`Set appendonly to yes.* new primary 127.0.0.1:${next.port}`)
    await expect.poll(() => lines).toContainEqual(expect.stringMatching(warning))
    await expect.poll(() => storedValue(next, 'a')).toBe('acknowledged')
  })

  test.for([
    ['READONLY', (old: RedisServer) => old.cli('replicaof', '127.0.0.1', String(old.port))],
    ['NOREPLICAS', (old: RedisServer) => old.cli('config', 'set', 'min-replicas-to-write', '1')],
  ] as const)('a %s reply makes the store ask another sentinel', async ([, disable], context) => {
    const { old, next, sentinel, open, stopReplication, sentinelOf } = await servers(context)
    await stopReplication()
    next.promote()
    const store = await open({}, sentinelUrl([sentinel, await sentinelOf(next)]))
    await store.write([put('a', 'acknowledged')], SYNC)
    // The first sentinel never learns of the failover, and does not report the old primary as down.
    sentinel.cli('sentinel', 'set', MASTER_NAME, 'down-after-milliseconds', '600000')
    disable(old)
    await context.expect.poll(() => storedValue(next, 'a')).toBe('acknowledged')
  })

  test('the store waits while the new primary answers LOADING', async context => {
    const { expect } = context
    const { old, next, open, stopReplication, failOver } = await servers(context)
    const store = await open()
    await stopReplication()
    await store.write([put('a', 'acknowledged')], SYNC)
    next.promote()
    // Redis answers clients while it loads a snapshot, which a rewrite puts at the start of its log.
    const isRewritten = (): boolean =>
      /aof_rewrite_in_progress:0\s+aof_rewrite_scheduled:0/.test(next.cli('info'))
    await eventually(isRewritten, 'the first rewrite has ended')
    next.cli('eval', "for i = 1, 3000 do redis.call('set', i, string.rep('x', 2000)) end", '0')
    next.cli('config', 'set', 'rdbcompression', 'no')
    next.cli('bgrewriteaof')
    await eventually(isRewritten, 'the log is rewritten')
    await Promise.all([old.crash(), next.crash()])
    const loaded = next.up({ 'key-load-delay': '20000', 'loading-process-events-interval-bytes': '1024' })
    await eventually(() => next.tryCli('ping').startsWith('LOADING'), 'the server is loading')
    failOver()
    const error = (): Promise<unknown> => store.reopen().catch(({ code, message }) => `${code} ${message}`)
    await expect.poll(error).toMatch(/^STORE_UNREACHABLE .*LOADING/)
    next.cli('config', 'set', 'key-load-delay', '0')
    await loaded
    await expect.poll(() => storedValue(next, 'a')).toBe('acknowledged')
  })

  test.for(['suspended', 'the only listed sentinel and dead'] as const)(
    'the store leaves a working old primary although its sentinel is %s',
    async (state, { expect, onTestFinished }) => {
      const set = await SentinelSet.start()
      onTestFinished(() => set.stop())
      const [first, second] = set.sentinels
      const store = new DatabaseStore(connector(state === 'suspended' ? set.url : sentinelUrl([first])))
      onTestFinished(() => store.close())
      await store.open()
      await set.stopReplication()
      await store.write([put('a', 'acknowledged')], SYNC)
      // The sentinels cannot demote the old primary, so no error tells the store about the failover.
      set.primary.cli('acl', 'setuser', 'default', '-slaveof', '-replicaof')
      if (state === 'suspended') first.pause()
      else await first.stop()
      await set.failOverManually(second)
      await expect.poll(() => storedValue(set.replicas[0], 'a')).toBe('acknowledged')
      expect(set.primary.cli('role')).toMatch(/^master/)
    },
  )
})
