import { afterAll, beforeAll, describe, expect, test } from 'vitest'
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
