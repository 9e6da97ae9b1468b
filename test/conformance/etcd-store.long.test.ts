import { afterAll, beforeAll, describe } from 'vitest'
import { connect } from '../../src/adapters/stores/databases/etcd/driver.ts'
import { EtcdServer, hasEtcd } from '../support/etcd-server.ts'
import { isShortRun } from '../support/matrix.ts'
import { recordDriverConformance } from './record-driver.ts'

describe.runIf(hasEtcd)('on a server', () => {
  let server: EtcdServer

  beforeAll(async () => {
    server = await EtcdServer.start()
  })

  afterAll(() => server.stop())

  recordDriverConformance(
    'etcd',
    async () => {
      const url = server.database()
      return { connect: () => connect(url) }
    },
    { runs: isShortRun ? 2 : 15 },
  )
})
