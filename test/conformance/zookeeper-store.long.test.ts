import { afterAll, beforeAll, describe } from 'vitest'
import { connect } from '../../src/adapters/stores/databases/zookeeper/driver.ts'
import { hasZooKeeper, ZooKeeperServer } from '../support/zookeeper-server.ts'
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
