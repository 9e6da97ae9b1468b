import { makeWorkerUtils } from 'graphile-worker'
import pg from 'pg'
import { PgBoss } from 'pg-boss'
import { createClient } from 'redis'
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { freePort } from '../../support/free-port.ts'
import { hasPostgres, PostgresServer } from '../../support/postgres-server.ts'
import { hasRedis, RedisServer } from '../../support/redis-server.ts'
import { carillon, NOW } from '../fake-node.ts'
import { type Report, remarked } from './dry-run.ts'

const LATER = Date.UTC(2090, 0, 1)

async function dryRun(...argv: string[]): Promise<Report> {
  const { out, err } = await carillon(['import', ...argv, '--dry-run', '--json'])
  if (out === '') throw new Error(err)
  return JSON.parse(out)
}

describe.runIf(hasPostgres)('with PostgreSQL', () => {
  let server: PostgresServer
  beforeAll(async () => {
    server = await PostgresServer.start()
  })
  afterAll(() => server.stop())

  test('import pg-boss reads what pg-boss has written, and agrees with its preview', async () => {
    const url = server.database()
    const boss = new PgBoss({ connectionString: url, schedule: false, supervise: false })
    await boss.start()
    onTestFinished(() => boss.stop({ graceful: false }))
    await boss.createQueue('clean', { retryLimit: 4, retryDelay: 10, expireInSeconds: 60 })
    await boss.createQueue('mail')
    await boss.schedule(
      'clean',
      '0 3 */2 * 1',
      { days: 30 },
      { tz: 'Europe/Paris', key: 'a', retryLimit: 1, singletonKey: 'x' },
    )
    await boss.schedule('clean', 'FREQ=WEEKLY;INTERVAL=2;BYDAY=MO;BYHOUR=9', null, {
      tz: 'Asia/Tokyo',
      key: 'b',
    })
    const running = await boss.send('mail', { to: 'bob' })
    await boss.fetch('mail')
    await boss.send('mail', { to: 'ann' }, { startAfter: new Date(LATER), priority: 3 })

    const { tasks, notTaken } = await dryRun('pg-boss', url)
    expect(tasks.map(({ options }) => options)).toMatchObject([
      {
        id: 'pg-boss:clean:a',
        name: 'clean',
        payload: { days: 30 },
        timeout: '60s',
        retry: { kind: 'fixed', base: '10s', max: 2 },
      },
      { id: 'pg-boss:clean:b', retry: { max: 5 }, misfire: 'skip' },
      { name: 'mail', payload: { to: 'ann' }, at: LATER, priority: 3, retry: { max: 3 } },
    ])
    for (const [i, { cron, timezone }] of (await boss.getSchedules()).entries())
      expect(tasks[i]?.next).toEqual(
        boss.previewSchedule(cron, { tz: timezone, from: new Date(NOW), count: 5 }).map(Number),
      )
    expect(tasks.map(remarked)).toEqual([['singletonKey'], [], []])
    expect(notTaken).toMatchObject([{ name: running }])
    expect((await dryRun('pg-boss', url, '--queue', 'mail', '--schedules-only')).tasks).toEqual([])
    expect((await dryRun('pg-boss', url, '--schema', 'a"b')).notTaken[0]?.reason).toContain('no table')
    expect((await dryRun('pg-boss', url, '--queue', 'mial')).notTaken).toMatchObject([{ name: 'mial' }])

    await boss.createQueue('single', { policy: 'singleton' })
    await boss.send('single', {}, { retentionSeconds: 60 })
    await boss.subscribe('signup', 'single')
    server.sql(
      `alter table pgboss.job add future int default 1; update pgboss.job set data = '{"id":9007199254740993}'`,
      new URL(url).pathname.slice(1),
    )
    const single = await dryRun('pg-boss', url, '--queue', 'single')
    expect(remarked(single.tasks[0])).toEqual(['future', 'keep_until', 'payload', 'policy'])
    expect(single.tasks[0]?.options.payload).toEqual({ id: '9007199254740993' })
    expect(single.notes[0]).toContain('signup')
  })

  test('import graphile-worker reads jobs written by graphile-worker', async () => {
    const url = server.database()
    const pgPool = new pg.Pool({ connectionString: url })
    pgPool.on('error', () => undefined).on('connect', client => client.on('error', () => undefined))
    const utils = await makeWorkerUtils({ pgPool })
    await utils.migrate()
    await utils.addJob(
      'mail',
      { to: 'ann' },
      { runAt: new Date(LATER), queueName: 'ann', priority: 2, maxAttempts: 4, jobKey: 'k' },
    )
    const failed = await utils.addJob('mail', {})
    await utils.permanentlyFailJobs([failed.id])
    await utils.release()
    await pgPool.end()

    const { tasks, notTaken } = await dryRun('graphile-worker', url)
    expect(tasks.map(({ options }) => options)).toMatchObject([
      { name: 'mail', payload: { to: 'ann' }, at: LATER, tenant: 'ann', priority: -2, retry: { max: 4 } },
    ])
    expect(remarked(tasks[0])).toEqual(['key', 'queue_name'])
    expect(notTaken).toMatchObject([{ reason: 'The job has failed permanently.' }])

    server.sql('create role reader login; grant pg_read_all_data to reader')
    const hidden = await carillon([
      'import',
      'graphile-worker',
      server.url(new URL(url).pathname.slice(1), 'reader'),
      '--dry-run',
    ])
    expect([hidden.code, hidden.err]).toEqual([3, expect.stringMatching(/row-level security.*BYPASSRLS/s)])
  })

  test('names a database that cannot be read, without its password', async () => {
    const { code, err } = await carillon(['import', 'pg-boss', server.url('missing', 'test:hush')])
    expect(code).toBe(3)
    expect(err).toMatch(/Cannot read \S+\/missing: /)
    expect(err).not.toContain('hush')
  })
})

test.runIf(hasRedis)(
  'import bullmq reads schedulers and jobs with an account that can only read',
  async () => {
    const server = await RedisServer.start()
    onTestFinished(() => server.stop())
    const redis = await createClient({ url: server.url }).connect()
    const delayed = async (id: string, at: number, hash: Record<string, string>) => {
      await redis.hSet(`bull:chores:${id}`, { timestamp: NOW, data: '{}', opts: '{}', ...hash })
      await redis.zAdd('bull:chores:delayed', { value: id, score: at * 4096 + 1 })
    }
    const repeat = async (
      key: string,
      at: number,
      hash: Record<string, string>,
      job: Record<string, string> = {},
    ) => {
      await redis.zAdd('bull:chores:repeat', { value: key, score: at })
      if (hash.name !== undefined) await redis.hSet(`bull:chores:repeat:${key}`, hash)
      await delayed(`repeat:${key}:${at}`, at, { name: 'any', rjk: key, ...job })
    }
    await redis.hSet('bull:chores:meta', { version: 'bullmq:5' })
    await redis.hSet('bull:held:meta', { paused: '1' })
    await repeat('often', NOW + 7000, { name: 'poll', every: '60000', limit: '10', ic: '4' })
    await repeat(
      'old::::0 13 * * *',
      NOW + 3_600_000,
      {},
      { data: '{"a":1}', opts: '{"repeat":{"utc":true}}' },
    )
    await repeat('nightly', Date.UTC(2026, 10, 28, 2), {
      ...{ name: 'clean', pattern: '0 3 * * *', tz: 'Europe/Paris', ic: '1', data: '{"days":30}' },
      opts: '{"attempts":3,"backoff":{"type":"exponential","delay":500},"priority":2,"kl":5}',
    })
    await delayed('1', LATER, {
      name: 'mail',
      data: '{"to":"ann"}',
      opts: '{"attempts":5,"backoff":100}',
      atm: '2',
    })
    await redis.hSet('bull:held:1', { name: 'mail', data: '7', timestamp: NOW })
    await redis.lPush('bull:held:paused', ['1', '0:0'])
    await redis.lPush('bull:chores:active', '2')
    await redis.aclSetUser('reader', ['on', '>word', '~*', '+@read', '+@connection'])
    redis.destroy()

    const url = server.url.replace('//', '//reader:word@')
    const { tasks, notTaken } = await dryRun('bullmq', url)
    expect(tasks.map(({ options }) => options)).toMatchObject([
      { id: 'bullmq:chores:often', name: 'poll', every: 60_000, max: 7, retry: false },
      { name: 'old', cron: '0 13 * * *', tz: 'UTC', payload: { a: 1 } },
      {
        name: 'clean',
        payload: { days: 30 },
        priority: -2,
        retry: { kind: 'exponential', base: 500, max: 3 },
      },
      { name: 'chores.mail', at: LATER, retry: { kind: 'fixed', base: 100, max: 3 } },
      { name: 'held.mail', payload: 7, paused: true },
    ])
    expect(tasks.slice(0, 3).map(({ next }) => next[0])).toEqual([
      NOW + 7000,
      NOW + 3_600_000,
      Date.UTC(2026, 10, 28, 2),
    ])
    expect(tasks.flatMap(remarked)).toEqual(['opts.keepLogs', 'handler', 'handler'])
    expect(notTaken).toMatchObject([{ name: 'chores:2' }])
    expect(JSON.stringify(tasks)).not.toContain('word')
    expect((await dryRun('bullmq', url, '--prefix', '*')).notTaken[0]?.reason).toContain('no queue')

    server.cli('hset', 'bull:held:meta', 'concurrency', '1')
    server.cli('hset', 'bull:held:1', 'future', '1')
    server.cli('set', 'bull:legacy:id', '1')
    server.cli('hset', 'bull:eu:mail:meta', 'version', 'bullmq:5')
    const more = await dryRun('bullmq', url)
    expect(remarked(more.tasks.at(-1))).toEqual(['future', 'handler', 'queue.concurrency'])
    expect(more.notes.join()).toMatch(/bull:eu:mail is not imported.*bull:legacy is not imported/)
  },
)

test.runIf(hasRedis)(
  'import bullmq recognizes a cluster, whichever commands the account may use',
  async () => {
    const server = await RedisServer.start({
      'cluster-enabled': 'yes',
      'cluster-port': `${await freePort()}`,
    })
    onTestFinished(() => server.stop())
    // A server that owns all slots can be read completely.
    server.cli('cluster', 'addslotsrange', '0', '16383')
    expect((await dryRun('bullmq', server.url)).notTaken[0]?.reason).toContain('no queue')
    server.cli('cluster', 'delslots', '0')
    server.cli('acl', 'setuser', 'reader', 'on', '>word', '~*', '+@read', '+@connection')
    for (const url of [server.url, server.url.replace('//', '//reader:word@')])
      expect((await dryRun('bullmq', url)).notTaken).toMatchObject([
        { reason: expect.stringContaining('Redis Cluster') },
      ])
  },
)
