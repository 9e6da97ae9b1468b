/** The databases that `store` takes, as the soak and the benchmark start them: a new one is one entry. */

import { CassandraServer } from './cassandra-server.ts'
import { EtcdServer } from './etcd-server.ts'
import { MongoServer } from './mongo-server.ts'
import { PostgresServer } from './postgres-server.ts'
import { RedisServer } from './redis-server.ts'

export interface Member {
  /** As kill -9. */
  crash(): Promise<void>
  /** Starts it again; resolves when it serves. */
  up(): Promise<void>
}

export interface Servers {
  /** The URL of an empty database. */
  database(): string | Promise<string>
  stop(): Promise<void>
}

/** Its URLs name `:port` once, and a client stays with the address that it was given: a proxy may stand in between. */
export interface Server extends Servers, Member {
  readonly port: number
}

/** Three servers, of which two are enough. */
export interface Cluster extends Servers {
  readonly members: readonly Member[]
  /** The primary; where all are equal, any. Waits until there is one. */
  leader(): Promise<Member>
}

export interface Database {
  readonly name: string
  /** `measured`: it syncs each commit. `crashed`: a crash takes from it all that it may. */
  readonly one: (use: 'measured' | 'crashed') => Promise<Server>
  readonly three?: () => Promise<Cluster>
}

/** As docs/databases/etcd.md advises: each write stays in its history until then. */
const COMPACTED = { 'auto-compaction-retention': '1m' }

/** By what `--store` takes. */
export const DATABASES: Readonly<Record<string, Database>> = {
  postgres: {
    name: 'PostgreSQL',
    one: use => PostgresServer.start(use === 'measured' ? { fsync: true } : { syncsLate: true }),
  },
  redis: { name: 'Redis', one: () => RedisServer.start() },
  cassandra: {
    name: 'Cassandra',
    one: use => CassandraServer.start({ isMeasured: use === 'measured' }),
    three: async () => {
      const server = await CassandraServer.start({ members: 3 })
      const members = [0, 1, 2].map(at => ({ crash: () => server.crash(at), up: () => server.up(at) }))
      return {
        members,
        leader: async () => members[0] as Member,
        database: () => server.database(),
        stop: () => server.stop(),
      }
    },
  },
  mongodb: { name: 'MongoDB', one: () => MongoServer.start(), three: mongoSet },
  etcd: {
    name: 'etcd',
    one: () => EtcdServer.start({ flags: COMPACTED }),
    three: () => EtcdServer.start({ members: 3, flags: COMPACTED }),
  },
}

async function mongoSet(): Promise<Cluster> {
  const set = await MongoServer.start({ members: 3 })
  const members = set.ports.map((_, i) => ({ crash: () => set.crash(i), up: () => set.up(i) }))
  return {
    members,
    leader: async () => members[await set.primary()] as Member,
    database: () => set.database(),
    stop: () => set.stop(),
  }
}
