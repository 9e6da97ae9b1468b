/** Tests namespaces, mesh names and password rotation. PostgreSQL is in test/node/databases/database-environments.long.test.ts. */

import { expect, onTestFinished, test } from 'vitest'
import type { DatabaseStore } from '../../../../src/adapters/stores/databases/database-store.ts'
import { databaseStore } from '../../../../src/adapters/stores/databases/kinds.ts'
import { put, textAt } from '../../../conformance/database.ts'
import { EtcdServer, hasEtcd } from '../../../support/etcd-server.ts'
import { isShortRun } from '../../../support/matrix.ts'
import { hasMongo, MongoServer } from '../../../support/mongo-server.ts'
import { hasRedis, RedisServer } from '../../../support/redis-server.ts'

const FIRST = 'first'
const SECOND = 'second/@%'

/** `rotate` changes the password of the user `root` from FIRST to SECOND, and ends the user's sessions. */
async function check(url: string, rotate: () => Promise<unknown>): Promise<void> {
  let password = FIRST
  const opened = async (name: string, parameter = ''): Promise<DatabaseStore> => {
    const settings = { mesh: { name }, password: async () => password }
    const store = await databaseStore(url.replace('//', '//root@') + parameter, {}, settings)
    onTestFinished(() => store.close())
    await store.open()
    return store
  }
  const production = await opened('production')
  await production.write([put('a', 'production')], { sync: true })
  await expect(opened('staging')).rejects.toMatchObject({ code: 'CONFLICT' })
  const staging = await opened('staging', `${url.includes('?') ? '&' : '?'}namespace=${'s'.repeat(30)}`)
  expect([staging.slot, await textAt(staging, 'a')]).toEqual([1, undefined])
  await staging.write([put('a', 'staging')], { sync: true })
  await staging.close()
  await rotate()
  password = SECOND
  const read = (): Promise<unknown> => production.reopen().then(() => textAt(production, 'a'))
  await expect.poll(read, { timeout: 90_000 }).toBe('production')
}

test.runIf(hasRedis)('Redis', async () => {
  const server = await RedisServer.start()
  onTestFinished(() => server.stop())
  server.cli('acl', 'setuser', 'root', 'on', `>${FIRST}`, '~{carillon:*', '+@all')
  await check(server.database(), async () => {
    server.cli('acl', 'setuser', 'root', 'resetpass', `>${SECOND}`)
    expect(server.cli('client', 'kill', 'user', 'root')).not.toBe('0')
  })
})

test.runIf(!isShortRun && hasEtcd)('etcd', async () => {
  const server = await EtcdServer.start({ flags: { 'bcrypt-cost': 4 } })
  onTestFinished(() => server.stop())
  const member = await server.leader()
  await member.ask('auth/user/add', { name: 'root', password: FIRST })
  await member.ask('auth/user/grant', { user: 'root', role: 'root' })
  await member.ask('auth/enable')
  await check(server.database(), async () => {
    const { token } = await member.ask<{ token: string }>('auth/authenticate', {
      name: 'root',
      password: FIRST,
    })
    await member.ask('auth/user/changepw', { name: 'root', password: SECOND }, token)
  })
})

test.runIf(!isShortRun && hasMongo)('MongoDB', async () => {
  const server = await MongoServer.start({ hasUsers: true })
  onTestFinished(() => server.stop())
  await server.command({ createUser: 'root', pwd: FIRST, roles: ['root'] })
  await check(`${server.database()}&authSource=admin`, async () => {
    await server.command({ updateUser: 'root', pwd: SECOND }, { user: `root:${FIRST}@` })
    await server.crash()
    await server.up()
  })
})
