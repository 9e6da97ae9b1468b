import pg from 'pg'
import { afterAll, beforeAll, describe, expect, onTestFinished, test, vi } from 'vitest'
import { Database } from '../../../../../src/adapters/stores/databases/postgres/database.ts'
import { PostgresMessages } from '../../../../../src/adapters/stores/databases/postgres/messages.ts'
import { prepareSchema } from '../../../../../src/adapters/stores/databases/postgres/schema.ts'
import { hasPgBouncer, startPgBouncer } from '../../../../support/pgbouncer.ts'
import { hasPostgres, PostgresServer } from '../../../../support/postgres-server.ts'
import { TcpProxy } from '../../../../support/tcp-proxy.ts'

describe.runIf(hasPostgres)('PostgresMessages', () => {
  let server: PostgresServer

  beforeAll(async () => {
    server = await PostgresServer.start()
  })

  afterAll(() => server.stop())

  const message = (text: string) => ({ to: 'b', bytes: Buffer.from(text) })

  test('recovers after the notification connection is silently lost', async () => {
    const url = server.database()
    const proxy = await TcpProxy.to(server.port)
    const near = await Database.of(url)
    await prepareSchema(near)
    const a = new PostgresMessages(near, 'a')
    const far = await Database.of(url.replace(`:${server.port}`, `:${proxy.port}`))
    const b = new PostgresMessages(far, 'b')
    const read = async (): Promise<string[]> =>
      (await b.receive()).map(({ from, bytes }) => `${from}: ${Buffer.from(bytes).toString()}`)
    await a.send([message('1'), message('2')])
    expect(await read()).toEqual(['a: 1', 'a: 2'])
    proxy.isMute = true
    const next = read().catch(({ code }) => [code])
    await a.send([message('3')])
    expect(await next).toEqual(['STORE_UNREACHABLE'])
    proxy.isMute = false
    proxy.cut()
    await expect.poll(() => read().catch(() => [])).toEqual(['a: 3'])
    await Promise.all([a.close(), b.close()])
    await Promise.all([near.close(), far.close()])
    await proxy.stop()
  })

  test.runIf(hasPgBouncer).for([
    ['are waited for where notifications come', false],
    ['are looked for behind a pooler, also if it passes some notifications on', true],
  ] as const)('%s', async ([, isPooled]) => {
    const pooler = await startPgBouncer(server.port)
    const database = await Database.of(
      server.database().replace(`:${server.port}`, `:${isPooled ? pooler.port : server.port}`),
    )
    await prepareSchema(database)
    const [a, b] = [new PostgresMessages(database, 'a'), new PostgresMessages(database, 'b')]
    for (let n = 0; n < 20; n++) {
      const [read] = await Promise.all([b.receive(), a.send([message(`${n}`)])])
      expect(read.map(({ bytes }) => Buffer.from(bytes).toString())).toEqual([`${n}`])
    }
    const last = b.receive()
    await expect.poll(() => database.isNotifying).toBe(!isPooled)
    await b.close()
    expect(await last).toEqual([])
    await database.close()
    await pooler.stop()
  })

  test.runIf(hasPgBouncer).for([
    ['transaction', 0],
    ['session', 1],
  ] as const)('a pooler in %s mode gets %i subscriptions', async ([mode, count]) => {
    const pooler = await startPgBouncer(server.port, { mode, size: 4 })
    const database = await Database.of(server.database().replace(`:${server.port}`, `:${pooler.port}`))
    await database.listen('channel', () => undefined)
    expect(await database.control('select pg_listening_channels()', [])).toHaveLength(count)
    await database.close()
    await pooler.stop()
  })

  /** Opens the mailboxes `a` and `b` on separate connections, and waits until their notifications carry messages. */
  async function openPair() {
    const url = server.database()
    const databases = [await Database.of(url), await Database.of(url)]
    await prepareSchema(databases[0])
    const [a, b] = ['a', 'b'].map((name, i) => new PostgresMessages(databases[i], name))
    const received: string[] = []
    let isOpen = true
    const loops = [a, b].map(async box => {
      while (isOpen)
        for (const { bytes } of await box.receive().catch(() => []))
          received.push(Buffer.from(bytes).toString().trim())
    })
    onTestFinished(async () => {
      isOpen = false
      await Promise.all([a.close(), b.close(), ...loops])
      await Promise.all(databases.map(each => each.close()))
    })
    await vi.waitUntil(() => databases.every(each => each.isNotifying), { timeout: 20_000 })
    const delivered = (text: string) =>
      vi.waitUntil(() => received.includes(text), { timeout: 20_000, interval: 1 })
    await a.send([message('first')])
    await delivered('first')
    received.length = 0
    const sql = (text: string) => server.sql(text, new URL(url).pathname.slice(1))
    return { url, a, receiverDatabase: databases[1], received, delivered, sql }
  }

  test('delivers small messages without a query each, and deletes their rows in batches', async () => {
    const { a, receiverDatabase, received, delivered, sql } = await openPair()
    const queries = vi.spyOn(receiverDatabase, 'control')
    const texts = Array.from({ length: 500 }, (_, n) => `${n}`)
    for (const text of texts) {
      await a.send([message(text)])
      await delivered(text)
    }
    expect(received).toEqual(texts)
    expect(queries.mock.calls.length).toBeLessThan(50)
    expect(Number(sql('select count(*) from carillon.messages'))).toBeLessThanOrEqual(201)
  })

  test('delivers small and large messages once and in order while the receiver reconnects', async () => {
    const { a, receiverDatabase, received, delivered, sql } = await openPair()
    const receiverPid = () =>
      vi.waitFor(async () => (await receiverDatabase.control('select pg_backend_pid()', []))[0][0], 20_000)
    const texts: string[] = []
    for (let batch = 0; batch < 400; batch++) {
      const next = Array.from({ length: 1 + (batch % 3) }, (_, i) => `${batch}.${i}`)
      texts.push(...next)
      await a.send(next.map((text, i) => message(text.padEnd(batch % 7 === i ? 9000 : 10))))
      if (batch % 40 === 39) sql(`select pg_terminate_backend(${await receiverPid()})`)
    }
    await delivered(texts.at(-1))
    expect(received).toEqual(texts)
  })

  test('delivers messages after the row IDs have restarted, as they do after a server crash', async () => {
    const { a, received, delivered, sql } = await openPair()
    for (const text of ['one', 'two']) {
      await a.send([message(text.padEnd(9000))])
      await delivered(text)
    }
    sql('truncate carillon.messages restart identity')
    await a.send([message('three')])
    await delivered('three')
    expect(received).toEqual(['one', 'two', 'three'])
  })

  test('another session can neither read messages in notifications nor forge them', async () => {
    const { url, a, received, delivered } = await openPair()
    const outsider = new pg.Client(url)
    await outsider.connect()
    onTestFinished(() => outsider.end())
    const payloads: string[] = []
    outsider.on('notification', ({ payload }) => payloads.push(payload))
    await outsider.query('listen carillon_b')
    await vi.waitUntil(() => a.send([message('a secret')]).then(() => payloads.some(each => each !== '')), {
      timeout: 20_000,
    })
    const [, keyId, text] = payloads.find(each => each !== '').split(' ')
    const bytes = Buffer.from(text, 'base64')
    expect(bytes.includes('secret')).toBe(false)
    bytes[20] ^= 1
    await outsider.query('select pg_notify($1, $2)', [
      'carillon_b',
      `99999 ${keyId} ${bytes.toString('base64')}`,
    ])
    await a.send([message('last')])
    await delivered('last')
    expect(new Set(received)).toEqual(new Set(['a secret', 'last']))
  })

  test('deletes messages addressed to nodes that no longer exist', async () => {
    const url = server.database()
    const database = await Database.of(url)
    await prepareSchema(database)
    const box = new PostgresMessages(database, 'a')
    await box.send([message('for nobody')])
    const left = (): string =>
      server.sql('select count(*) from carillon.messages', new URL(url).pathname.slice(1))
    expect(left()).toBe('1')
    await box.clear()
    expect(left()).toBe('0')
    await box.close()
    await database.close()
  })
})
