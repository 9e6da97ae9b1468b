import { expect, onTestFinished, test } from 'vitest'
import { DatabaseProcessProbe } from '../../../src/adapters/instance/process-probe.ts'
import { databaseConnector } from '../../../src/adapters/stores/databases/kinds.ts'
import { LEASE_OPTIONS } from '../../../src/adapters/stores/databases/slot-search.ts'
import { hasPostgres, PostgresServer } from '../../support/postgres-server.ts'

test.runIf(hasPostgres)('finds the process whose PostgreSQL sessions have closed', async () => {
  const server = await PostgresServer.start()
  const connect = await databaseConnector(server.database())
  const [own, other] = [await connect(), await connect()]
  onTestFinished(async () => {
    await own.close()
    await server.stop()
  })
  for (const database of [own, other]) {
    await database.prepare?.({ ...LEASE_OPTIONS, isLax: false })
    await database.slots.all()
  }
  const probe = new DatabaseProcessProbe(own.slots, () => undefined)
  const { self: described } = new DatabaseProcessProbe(other.slots, () => undefined)
  expect(await probe.findEnded([probe.self, described], true)).toEqual([])
  await other.close()
  await expect
    .poll(() => probe.findEnded([probe.self, described], true), { timeout: 10_000 })
    .toEqual([described])
})
