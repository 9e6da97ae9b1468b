/** The stores that need no extra tools. The conformance files of the other databases run the same test. */

import { join } from 'node:path'
import { describe, onTestFinished } from 'vitest'
import { isShortRun } from '../support/matrix.ts'
import { hasPostgres, PostgresServer } from '../support/postgres-server.ts'
import { hasRedis, RedisServer } from '../support/redis-server.ts'
import { canMount, mountSmallDisk } from '../support/small-disk.ts'
import { fullStoreConformance } from './full-store.ts'

const MIB = 2 ** 20

describe.runIf(hasRedis)('Redis', () =>
  fullStoreConformance(async () => {
    const server = await RedisServer.start({ maxmemory: '24mb' })
    onTestFinished(() => server.stop())
    return { location: { store: server.database() }, capacityBytes: 24 * MIB }
  }),
)

// The group `shared-databases` also fills a small disk, which takes too long for CI.
describe.runIf(hasPostgres)('PostgreSQL', () =>
  fullStoreConformance(async () => {
    const server = await PostgresServer.start()
    onTestFinished(() => server.stop())
    return { location: { store: server.database() } }
  }),
)

// The space returns only after paced compactions, which takes too long for CI.
describe.runIf(!isShortRun && canMount)('a data directory', () =>
  fullStoreConformance(async () => ({
    location: { dataDir: join(mountSmallDisk(64 * MIB), 'data') },
    capacityBytes: 64 * MIB,
  })),
)
