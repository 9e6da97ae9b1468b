/** The instance runs in the test's thread, so that the test can change the addresses of its network. */

import { expect, onTestFinished, test, vi } from 'vitest'
import { type InstanceData, openInstance } from '../../../src/adapters/instance/open-instance.ts'
import { Libp2pNetwork } from '../../../src/adapters/network/libp2p-network.ts'
import { meshSettings } from '../../../src/api/options/mesh-options.ts'
import { CarillonError } from '../../../src/errors.ts'
import { hasPostgres, PostgresServer } from '../../support/postgres-server.ts'

test.runIf(hasPostgres)('a running scheduler publishes its changed address in the database', async () => {
  const server = await PostgresServer.start()
  onTestFinished(() => server.stop())
  const store = server.database()
  const mesh = meshSettings({ store, listen: '127.0.0.1:0' })
  const data = { nodeName: 'moving', store, mesh, durability: 'sync', repair: false, past: {} }
  const opened = await openInstance(data as InstanceData, async () => undefined)
  onTestFinished(async () => {
    opened.instance.fail(new CarillonError('CLOSED', 'The test has ended.'))
    await opened.instance.stopped
    await opened.close()
  })
  await opened.launcher?.start(opened.instance)
  const published = (): string[] =>
    JSON.parse(server.sql('select addresses from carillon.places where place = 1', store.split('/').at(-1)))
  expect(published()).toEqual([expect.stringContaining('127.0.0.1')])

  const changed = published().map(address => address.replace('127.0.0.1', 'localhost'))
  using _ = vi.spyOn(Libp2pNetwork.prototype, 'addresses', 'get').mockReturnValue(changed)
  await expect.poll(published, { timeout: 30_000, interval: 250 }).toEqual(changed)
})
