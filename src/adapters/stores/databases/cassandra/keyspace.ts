/**
 * The keyspace of a URL: it is refused where it would lose tasks, and gets its tables. Its owner makes it, as only that one knows where copies belong.
 *
 * Local quorums of two datacenters have no member in common: nodes in each would both hold the same slot. So the keyspace says which quorum its nodes use,
 * and a node with another one is refused.
 */

import { createHash } from 'node:crypto'
import { StartRefusal } from '../database-server.ts'
import type { DatabaseStoreOptions } from '../database-store.ts'
import { Cluster } from './cluster.ts'
import type { CassandraUrl } from './url.ts'

/** Conditional writes and those with stamps are never in one table: each has its own idea of time. */
const TABLES = {
  carillon_records: '(kind text, id int, version text, body blob, primary key ((kind, id))) with',
  carillon_entries: `(slot int, bucket int, piece int, key blob, value blob, pieces int, primary key ((slot, bucket), piece, key))
    with compaction = {'class': 'LeveledCompactionStrategy'} and`,
  carillon_messages: `(box text, page text, key text, body blob, primary key ((box, page), key))
    with default_time_to_live = 60 and gc_grace_seconds = 60 and`,
}

/** Above the largest write to a partition (buckets.ts, partitions.ts). */
const MUTATION_KIB_MIN = 12 * 1024

export interface Keyspace {
  readonly cluster: Cluster
  /** The names of cluster and keyspace: a dump that is restored under others is a copy. */
  readonly home: string
  /** Their `commitlog_sync` by the addresses of members. Hosted clusters, and versions before 4, don't tell. */
  readonly syncs: ReadonlyMap<string, string | null>
}

export async function openKeyspace(url: CassandraUrl): Promise<Keyspace> {
  const asked = await Cluster.connect(url)
  let datacenter: string
  try {
    datacenter = datacenterOf(url, asked.datacenters)
    await checkReplication(asked, url, datacenter)
    await makeTables(asked, url.keyspace)
  } finally {
    await asked.close()
  }
  const cluster = await Cluster.connect(url, datacenter)
  try {
    // Not before: only this client has a connection to each member.
    const syncs = await checkMembers(cluster, datacenter)
    await checkQuorum(cluster, url.isLocal ? `datacenter=${datacenter}` : 'consistency=quorum')
    const [local] = await cluster.setUp<{ cluster_name: string }>('select cluster_name from system.local')
    return { cluster, home: `${local?.cluster_name}/${url.keyspace}`, syncs }
  } catch (error) {
    await cluster.close()
    throw error
  }
}

export function checkSync(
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
  throw refusal(
    'UNSUPPORTED',
    `${cluster.name} could lose tasks: ${lax} acknowledges writes before syncing its commit log. Change commitlog_sync from periodic to batch or group, or accept the risk with durability: 'interval'`,
  )
}

function datacenterOf({ name, datacenter }: CassandraUrl, all: readonly string[]): string {
  if (datacenter === undefined ? all.length === 1 : all.includes(datacenter))
    return datacenter ?? (all[0] as string)
  throw refusal(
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
    throw refusal('STORE_FAILED', `${name} does not have this keyspace. Create it with: create ${wanted}`)
  if (!row.durable_writes)
    throw refusal(
      'UNSUPPORTED',
      `${name} could lose tasks: its keyspace bypasses the commit log. Set durable_writes to true`,
    )
  const isSimple = row.replication.class?.endsWith('SimpleStrategy') === true
  if (isSimple ? cluster.datacenters.length > 1 : !(Number(row.replication[datacenter]) > 0))
    throw refusal(
      'UNSUPPORTED',
      `${name} has no replicas in datacenter ${datacenter}. Add them with: alter ${wanted}`,
    )
}

async function checkMembers(cluster: Cluster, datacenter: string): Promise<Keyspace['syncs']> {
  const syncs = new Map<string, string | null>()
  const members = await cluster.askEach<{ name: string; value: string | null }>(
    datacenter,
    "select name, value from system_views.settings where name in ('commitlog_sync', 'max_mutation_size')",
  )
  for (const [address, rows] of members)
    for (const { name, value } of rows) {
      if (name === 'commitlog_sync') syncs.set(address, value)
      const [, count, unit] = /^(\d+)([KM])iB$/.exec(value ?? '') ?? []
      if (name === 'max_mutation_size' && Number(count) * (unit === 'M' ? 1024 : 1) < MUTATION_KIB_MIN)
        throw refusal(
          'UNSUPPORTED',
          `${cluster.name} needs a max_mutation_size of 12MiB or more, but ${address} has ${value}`,
        )
    }
  return syncs
}

async function makeTables(cluster: Cluster, keyspace: string): Promise<void> {
  const there = await cluster.setUp<{ table_name: string }>(
    'select table_name from system_schema.tables where keyspace_name = ?',
    [keyspace],
  )
  for (const [table, definition] of Object.entries(TABLES)) {
    if (there.some(({ table_name }) => table_name === table)) continue
    // Two members that make a table at the same time give it different ids, and one of them loses what was written to it.
    const id = createHash('sha256')
      .update(`${keyspace}.${table}`)
      .digest('hex')
      .replace(/^(.{8})(.{4})(.{4})(.{4})(.{12}).*/, '$1-$2-$3-$4-$5')
    await cluster.setUp(`create table if not exists "${keyspace}".${table} ${definition} id = '${id}'`)
  }
}

async function checkQuorum(cluster: Cluster, quorum: string): Promise<void> {
  const read = { query: "select version from carillon_records where kind = 'quorum' and id = 1", params: [] }
  let [kept] = await cluster.rows<{ version: string }>(read)
  if (kept === undefined) {
    const query = "insert into carillon_records (kind, id, version) values ('quorum', 1, ?) if not exists"
    ;[kept] = await cluster.rows<{ version: string }>({ query, params: [quorum] }, 'everywhere')
  }
  if (kept?.version !== undefined && kept.version !== quorum)
    throw refusal(
      'INVALID',
      `${cluster.name} was set up with ${kept.version}, but this node uses ${quorum}. Use the same URL parameter on all nodes`,
    )
}

function refusal(code: 'INVALID' | 'UNSUPPORTED' | 'STORE_FAILED', why: string): StartRefusal {
  return new StartRefusal(code, `The database ${why}`, { field: 'store' })
}
