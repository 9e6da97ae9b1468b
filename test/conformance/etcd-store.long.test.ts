import { afterAll, beforeAll, describe, onTestFinished } from 'vitest'
import { connect } from '../../src/adapters/stores/databases/etcd/driver.ts'
import { EtcdServer, hasEtcd } from '../support/etcd-server.ts'
import { isShortRun } from '../support/matrix.ts'
import { fullStoreConformance } from './full-store.ts'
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

describe.runIf(hasEtcd)('on a server of its own', () => {
  const CAPACITY_BYTES = 64 * 2 ** 20
  fullStoreConformance(async () => {
    const server = await EtcdServer.start({
      flags: { 'quota-backend-bytes': String(CAPACITY_BYTES), 'auto-compaction-retention': '1s' },
    })
    onTestFinished(() => server.stop())
    return { location: { store: await server.database() }, capacityBytes: CAPACITY_BYTES }
  })
})
