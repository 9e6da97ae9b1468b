import { randomUUID } from 'node:crypto'
import { setTimeout as sleep } from 'node:timers/promises'
import { afterAll, beforeAll, describe } from 'vitest'
import type { MailboxInfo, MessageTable } from '../../src/adapters/network/database/messages.ts'
import { DatabaseNetwork } from '../../src/adapters/network/database/network.ts'
import { DatabaseStore } from '../../src/adapters/stores/databases/database-store.ts'
import { postgresDatabase } from '../../src/adapters/stores/databases/postgres/entries.ts'
import { redisDatabase } from '../../src/adapters/stores/databases/redis/entries.ts'
import { SystemRandom } from '../../src/adapters/system/system-random.ts'
import { hasPgBouncer, type PgBouncer, startPgBouncer } from '../support/pgbouncer.ts'
import { hasPostgres, PostgresServer } from '../support/postgres-server.ts'
import { hasRedis, RedisServer } from '../support/redis-server.ts'
import { type FixtureOptions, networkConformance } from './network.ts'
import { type TopicsFixture, topicsConformance } from './topics.ts'

const SUPPORTS = { kill: true, strangers: false, frameLimits: true }

/**
 * The conformance tests assume a fault-free network. All their nodes share one event loop, so a busy machine can delay
 * a renewal until the lease expires, which closes the node's connections. A released lease still closes them.
 */
function withoutLeaseExpiry(table: MessageTable): MessageTable {
  const renewed = (boxes: ReadonlyMap<string, MailboxInfo>) =>
    new Map([...boxes].map(([address, box]) => [address, { ...box, isSilent: false }]))
  return {
    ...table,
    boxes: () => table.boxes().then(renewed),
    watch: watcher => table.watch((boxes, queriedAt) => watcher(renewed(boxes), queriedAt)),
  }
}

function bedOn(open: (slots: number) => DatabaseStore) {
  return async ({ count, small }: FixtureOptions): Promise<TopicsFixture> => {
    const stores: Array<DatabaseStore> = []
    const nodes: DatabaseNetwork[] = []
    for (let at = 0; at < count; at++) {
      const store = open(count)
      await store.open()
      stores.push(store)
      const { shared } = store
      const most = small?.node === at ? small.frameBytesMax : undefined
      nodes.push(
        new DatabaseNetwork(
          { table: withoutLeaseExpiry(await shared.messages()), random: new SystemRandom() },
          {
            self: `node-${randomUUID()}`,
            address: shared.address,
            ...(most === undefined
              ? {}
              : { frameBytesMax: { liveness: most, replication: most, bulk: most, calls: most } }),
          },
        ),
      )
    }
    return {
      nodes,
      topicsOf: node => (nodes[node] as DatabaseNetwork).topics,
      addressOf: node => `database:${node + 1}`,
      // Closing frees the slot immediately, like a crash detected on the same host. Another test kills a real process.
      kill: node => void stores[node]?.close(),
      pass: ms => sleep(ms),
      dispose: async () => {
        for (const node of nodes) await node.stop()
        for (const store of stores) await store.close()
      },
    }
  }
}

let postgres: PostgresServer
let pooler: PgBouncer
let redis: RedisServer

beforeAll(async () => {
  if (hasPostgres) postgres = await PostgresServer.start({ settings: { max_connections: 300 } })
  if (hasPostgres && hasPgBouncer) pooler = await startPgBouncer(postgres.port)
  if (hasRedis) redis = await RedisServer.start()
})

afterAll(async () => {
  await pooler?.stop()
  await Promise.all([postgres?.stop(), redis?.stop()])
})

/** Databases to reuse once their slots are released. Creating one takes longer than most tests. */
const unused: string[] = []

async function onPostgres(options: FixtureOptions, port = postgres.port): Promise<TopicsFixture> {
  const url = unused.pop() ?? postgres.database()
  const own = url.replace(`:${postgres.port}`, `:${port}`)
  const bed = await bedOn(
    slots => new DatabaseStore(postgresDatabase(own), { slots, waitMs: 0, renewMs: 500 }),
  )(options)
  return { ...bed, dispose: () => bed.dispose().then(() => void unused.push(url)) }
}

// These tests run concurrently because they mostly wait to confirm that nothing happens.
describe.concurrent('in real time', () => {
  describe.runIf(hasPostgres)('over PostgreSQL', () => {
    networkConformance('DatabaseNetwork', onPostgres, SUPPORTS)
    topicsConformance('DatabaseTopics', count => onPostgres({ count }))
  })

  describe.runIf(hasPostgres && hasPgBouncer)('behind PgBouncer in transaction mode', () => {
    networkConformance('DatabaseNetwork', options => onPostgres(options, pooler.port), SUPPORTS)
  })

  describe.runIf(hasRedis)('over Redis', () => {
    const onRedis = (url: string) =>
      bedOn(slots => new DatabaseStore(redisDatabase(url), { slots, waitMs: 0, renewMs: 500 }))
    networkConformance('DatabaseNetwork', options => onRedis(redis.database())(options), SUPPORTS)
  })
})
