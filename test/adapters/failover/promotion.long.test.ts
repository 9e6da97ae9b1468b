/** After a promotion without Sentinel, only the holder of a lease can restore the writes that the new primary lacks. */

import { setTimeout as sleep } from 'node:timers/promises'
import { describe, test } from 'vitest'
import { databaseConnector } from '../../../src/adapters/stores/databases/kinds.ts'
import { LEASE_OPTIONS } from '../../../src/adapters/stores/databases/slot-search.ts'
import { FAILOVER_GRACE_MS, LEASE_MS } from '../../../src/adapters/stores/databases/slots.ts'
import { thisProcess } from '../../../src/adapters/system/process-identity.ts'
import { hasPostgres, PostgresServer } from '../../support/postgres-server.ts'
import { hasRedis, RedisServer } from '../../support/redis-server.ts'

describe.concurrent.each([
  ['PostgreSQL', hasPostgres, PostgresServer],
  ['Redis', hasRedis, RedisServer],
] as const)('%s', (_, isInstalled, Server) => {
  test.runIf(isInstalled)(
    'an expired lease gets a grace period on a new primary',
    async ({ expect, onTestFinished }) => {
      const open = async (url: string) => {
        const database = await (await databaseConnector(url))()
        onTestFinished(() => database.close())
        return database
      }
      const primary = await Server.start()
      onTestFinished(() => primary.stop())
      const url = primary.database()
      const old = await open(url)
      await old.prepare?.({ ...LEASE_OPTIONS, isLax: false })
      await old.slots.take(1, { token: 'holder', holder: thisProcess(), dead: '0', asMesh: true })
      const standby = await Server.standbyOf(primary.port)
      onTestFinished(() => standby.stop())
      await sleep(LEASE_MS + 1000)
      expect(await old.slots.held(1)).toMatchObject([{ isOver: true }])

      standby.promote()
      const { slots } = await open(url.replace(`:${primary.port}`, `:${standby.port}`))
      const foundAt = performance.now()
      expect(await slots.held(1)).toMatchObject([{ token: 'holder', isOver: false, silentMs: 0 }])
      await expect.poll(() => slots.held(1), { interval: 250 }).toMatchObject([{ isOver: true }])
      expect(performance.now() - foundAt).toBeGreaterThan(FAILOVER_GRACE_MS - 100)
    },
  )
})
