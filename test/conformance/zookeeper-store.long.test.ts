import { afterAll, beforeAll, describe, onTestFinished } from 'vitest'
import { connect } from '../../src/adapters/stores/databases/zookeeper/driver.ts'
import { hasZooKeeper, ZooKeeperServer } from '../support/zookeeper-server.ts'
import { fullStoreConformance } from './full-store.ts'
import { recordDriverConformance } from './record-driver.ts'

describe.runIf(hasZooKeeper)('on a server', () => {
  let server: ZooKeeperServer

  beforeAll(async () => {
    server = await ZooKeeperServer.start()
  })

  afterAll(() => server.stop())

  recordDriverConformance(
    'ZooKeeper',
    async () => {
      const url = server.database()
      return { connect: () => connect(url) }
    },
    { runs: 15 },
  )
})

describe.runIf(hasZooKeeper)('on a server of its own', () => {
  const CAPACITY_BYTES = 64 * 2 ** 20
  fullStoreConformance(async () => {
    const server = await ZooKeeperServer.start()
    onTestFinished(() => server.stop())
    return { location: { store: await server.database() }, capacityBytes: CAPACITY_BYTES }
  })
})
