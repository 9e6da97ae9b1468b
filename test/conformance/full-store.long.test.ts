/** Redis and the data directory. The conformance files of the other databases run the same test. */

import { join } from 'node:path'
import { describe, onTestFinished } from 'vitest'
import { isShortRun } from '../support/matrix.ts'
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

// The space returns only after paced compactions, which takes too long for CI.
describe.runIf(!isShortRun && canMount)('a data directory', () =>
  fullStoreConformance(async () => ({
    location: { dataDir: join(mountSmallDisk(64 * MIB), 'data') },
    capacityBytes: 64 * MIB,
  })),
)
