/** The databases that the `store` option supports, by URL scheme. Each backend is loaded on demand. */

import { invariant } from '../../../errors.ts'
import type { ConnectDatabase, DatabaseStore, DatabaseStoreOptions } from './database-store.ts'
import type { RecordDriver } from './records/driver.ts'

interface DatabaseKind {
  readonly name: string
  /** The accepted URL schemes. Messages show the first one. */
  readonly schemes: readonly string[]
  readonly load: () => Promise<(url: string) => ConnectDatabase>
}

export const DATABASE_KINDS: readonly DatabaseKind[] = [
  {
    name: 'PostgreSQL',
    schemes: ['postgres', 'postgresql'],
    load: async () => (await import('./postgres/entries.ts')).postgresDatabase,
  },
  {
    name: 'Redis',
    schemes: ['redis', 'rediss'],
    load: async () => (await import('./redis/entries.ts')).redisDatabase,
  },
  {
    name: 'MongoDB',
    schemes: ['mongodb', 'mongodb+srv'],
    load: () => loadRecordBackend(import('./mongodb/driver.ts')),
  },
  {
    name: 'Cassandra',
    schemes: ['cassandra'],
    load: async () => (await import('./cassandra/database.ts')).cassandraDatabase,
  },
  { name: 'etcd', schemes: ['etcd', 'etcds'], load: () => loadRecordBackend(import('./etcd/driver.ts')) },
]

/** Returns undefined if the URL does not name a supported database. */
export function databaseKindOf(url: string): DatabaseKind | undefined {
  const scheme = /^([^:/]+):\/\//.exec(url)?.[1]?.toLowerCase() ?? ''
  return DATABASE_KINDS.find(({ schemes }) => schemes.includes(scheme))
}

/** Creates an unopened store for a database URL. */
export async function databaseStore(
  url: string,
  options: Partial<DatabaseStoreOptions> = {},
): Promise<DatabaseStore> {
  const kind = databaseKindOf(url)
  invariant(kind !== undefined, 'a database URL with an unsupported scheme passed validation')
  const [database, { DatabaseStore }] = await Promise.all([kind.load(), import('./database-store.ts')])
  return new DatabaseStore(database(url), options)
}

async function loadRecordBackend(
  driver: Promise<{ connect(url: string): Promise<RecordDriver> }>,
): Promise<(url: string) => ConnectDatabase> {
  const [{ connect }, { recordDatabase }] = await Promise.all([driver, import('./records/database.ts')])
  return url => recordDatabase(() => connect(url))
}
