/**
 * Validates a keyspace's durability settings and creates its tables. The operator must create the keyspace, because
 * replica placement depends on the deployment.
 *
 * Local quorums in two datacenters do not overlap, so a node in each could hold the same slot. The keyspace therefore
 * records which quorum its nodes use, and nodes with another setting are rejected.
 */

import { createHash } from 'node:crypto'
import { DatabaseConfigError } from '../database-server.ts'
import type { DatabaseStoreOptions } from '../database-store.ts'
import type { PasswordSource } from '../password.ts'
import { Cluster } from './cluster.ts'
import type { CassandraUrl } from './url.ts'

/**
 * The definitions of Carillon's tables. Conditional writes and explicitly timestamped writes use separate tables,
 * because their timestamps are not comparable.
 */
const TABLES = {
  carillon_records: '(kind text, id int, version text, body blob, primary key ((kind, id))) with',
  carillon_entries: `(slot int, bucket int, piece int, key blob, value blob, pieces int, primary key ((slot, bucket), piece, key))
    with compaction = {'class': 'LeveledCompactionStrategy'} and`,
  carillon_messages: `(box text, page text, key text, body blob, primary key ((box, page), key))
    with default_time_to_live = 60 and gc_grace_seconds = 60 and`,
}

/** The required max_mutation_size. It exceeds the largest write to one partition (see buckets.ts and partitions.ts). */
const REQUIRED_MUTATION_SIZE_KIB = 12 * 1024

export interface Keyspace {
  readonly cluster: Cluster
  /** The cluster and keyspace names. A dump that is restored under other names is detected as a copy. */
  readonly home: string
  /** Each server's `commitlog_sync` setting, by address. Hosted clusters and versions before 4 do not expose it. */
  readonly syncs: ReadonlyMap<string, string | null>
}

export async function openKeyspace(url: CassandraUrl, password?: PasswordSource): Promise<Keyspace> {
  const discovery = await Cluster.connect(url, undefined, password)
  let datacenter: string
  try {
    datacenter = datacenterOf(url, discovery.datacenters)
    await checkReplication(discovery, url, datacenter)
    await createTables(discovery, url.keyspace)
  } finally {
    await discovery.close()
  }
  const cluster = await Cluster.connect(url, datacenter, password)
  try {
    // Check the server settings here, because this client is connected to every server and the discovery client was
    // not.
    const syncs = await checkServerSettings(cluster, datacenter)
    await checkSameQuorumSetting(cluster, url.isLocal ? `datacenter=${datacenter}` : 'consistency=quorum')
    const [local] = await cluster.setUp<{ cluster_name: string }>('select cluster_name from system.local')
    return { cluster, home: `${local?.cluster_name}/${url.keyspace}`, syncs }
  } catch (error) {
    await cluster.close()
    throw error
  }
}

export function checkCommitLogSync(
  { cluster, syncs }: Keyspace,
  { isLax, tell, deadSlot }: DatabaseStoreOptions,
): void {
  if (isLax) return
  if (syncs.size === 0 && deadSlot === undefined)
    tell(
      `Cannot read system_views.settings at ${cluster.name} to verify durability. Make sure that commitlog_sync is batch or group.`,
    )
  const [lax] = [...syncs].find(([, sync]) => sync === 'periodic') ?? []
  if (lax === undefined) return
  throw startupError(
    'UNSUPPORTED',
    `${cluster.name} could lose tasks: ${lax} acknowledges writes before syncing its commit log. Change commitlog_sync from periodic to batch or group, or accept the risk with durability: 'interval'`,
  )
}

function datacenterOf({ name, datacenter }: CassandraUrl, all: readonly string[]): string {
  if (datacenter === undefined ? all.length === 1 : all.includes(datacenter))
    return datacenter ?? (all[0] as string)
  throw startupError(
    'INVALID',
    `${name} needs to know the datacenter of this node. Add ${all.map(each => `?datacenter=${each}`).join(' or ')} to the URL`,
  )
}

async function checkReplication(
  cluster: Cluster,
  { name, keyspace }: CassandraUrl,
  datacenter: string,
): Promise<void> {
  const [row] = await cluster.setUp<{ durable_writes: boolean; replication: Record<string, string> }>(
    'select durable_writes, replication from system_schema.keyspaces where keyspace_name = ?',
    [keyspace],
  )
  const quoted = keyspace === keyspace.toLowerCase() ? keyspace : `"${keyspace}"`
  const wanted = `keyspace ${quoted} with replication = {'class': 'NetworkTopologyStrategy', '${datacenter}': 3}`
  if (row === undefined)
    throw startupError(
      'STORE_FAILED',
      `${name} does not have this keyspace. Create it with: create ${wanted}`,
    )
  if (!row.durable_writes)
    throw startupError(
      'UNSUPPORTED',
      `${name} could lose tasks: its keyspace bypasses the commit log. Set durable_writes to true`,
    )
  const isSimple = row.replication.class?.endsWith('SimpleStrategy') === true
  if (isSimple ? cluster.datacenters.length > 1 : !(Number(row.replication[datacenter]) > 0))
    throw startupError(
      'UNSUPPORTED',
      `${name} has no replicas in datacenter ${datacenter}. Add them with: alter ${wanted}`,
    )
}

async function checkServerSettings(cluster: Cluster, datacenter: string): Promise<Keyspace['syncs']> {
  const syncs = new Map<string, string | null>()
  const members = await cluster.queryEachHost<{ name: string; value: string | null }>(
    datacenter,
    "select name, value from system_views.settings where name in ('commitlog_sync', 'max_mutation_size')",
  )
  for (const [address, rows] of members)
    for (const { name, value } of rows) {
      if (name === 'commitlog_sync') syncs.set(address, value)
      const [, count, unit] = /^(\d+)([KM])iB$/.exec(value ?? '') ?? []
      if (
        name === 'max_mutation_size' &&
        Number(count) * (unit === 'M' ? 1024 : 1) < REQUIRED_MUTATION_SIZE_KIB
      )
        throw startupError(
          'UNSUPPORTED',
          `${cluster.name} needs a max_mutation_size of 12MiB or more, but ${address} has ${value}`,
        )
    }
  return syncs
}

async function createTables(cluster: Cluster, keyspace: string): Promise<void> {
  const existing = await cluster.setUp<{ table_name: string }>(
    'select table_name from system_schema.tables where keyspace_name = ?',
    [keyspace],
  )
  for (const [name, definition] of Object.entries(TABLES)) {
    const table = cluster.inNamespace(name)
    if (existing.some(({ table_name }) => table_name === table)) continue
    // Use a deterministic table ID. Otherwise, concurrent creation assigns two IDs and the writes to one are lost.
    const id = createHash('sha256')
      .update(`${keyspace}.${table}`)
      .digest('hex')
      .replace(/^(.{8})(.{4})(.{4})(.{4})(.{12}).*/, '$1-$2-$3-$4-$5')
    await cluster.setUp(`create table if not exists "${keyspace}".${table} ${definition} id = '${id}'`)
  }
}

async function checkSameQuorumSetting(cluster: Cluster, quorum: string): Promise<void> {
  const read = { query: "select version from carillon_records where kind = 'quorum' and id = 1", params: [] }
  let [stored] = await cluster.rows<{ version: string }>(read)
  if (stored === undefined) {
    const query = "insert into carillon_records (kind, id, version) values ('quorum', 1, ?) if not exists"
    ;[stored] = await cluster.rows<{ version: string }>({ query, params: [quorum] }, 'everywhere')
  }
  if (stored?.version !== undefined && stored.version !== quorum)
    throw startupError(
      'INVALID',
      `${cluster.name} was set up with ${stored.version}, but this node uses ${quorum}. Use the same URL parameter on all nodes`,
    )
}

function startupError(code: 'INVALID' | 'UNSUPPORTED' | 'STORE_FAILED', why: string): DatabaseConfigError {
  return new DatabaseConfigError(code, `The database ${why}`, { field: 'store' })
}
