/** The stores that need no extra tools. The conformance files of the other databases run the same test. */

import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, onTestFinished } from 'vitest'
import { isShortRun } from '../support/matrix.ts'
import { hasPostgres, PostgresServer } from '../support/postgres-server.ts'
import { hasRedis, RedisServer } from '../support/redis-server.ts'
import { fullStoreConformance } from './full-store.ts'

const MIB = 2 ** 20

describe.runIf(hasRedis)('Redis', () =>
  fullStoreConformance(async () => {
    const server = await RedisServer.start({ maxmemory: '24mb' })
    onTestFinished(() => server.stop())
    return { location: { store: server.database() }, capacityBytes: 24 * MIB }
  }),
)

describe.runIf(hasPostgres)('PostgreSQL', () =>
  fullStoreConformance(async () => {
    const server = await PostgresServer.start()
    onTestFinished(() => server.stop())
    return { location: { store: server.database() } }
  }),
)

// Only root can mount a file system. The space returns only after paced compactions, which takes too long for CI.
describe.runIf(!isShortRun && process.platform === 'linux' && process.getuid?.() === 0)(
  'a data directory',
  () =>
    fullStoreConformance(async () => {
      const mountPoint = mkdtempSync(join(tmpdir(), 'carillon-full-'))
      execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=64m', 'carillon-test', mountPoint])
      onTestFinished(() => {
        execFileSync('umount', ['--lazy', mountPoint])
        rmSync(mountPoint, { recursive: true })
      })
      return { location: { dataDir: join(mountPoint, 'data') }, capacityBytes: 64 * MIB }
    }),
)
