/** Writes databases.json.gz: all that a node has left in MongoDB, etcd and Cassandra, as their own clients read it, and the tasks that it had. */

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { gzipSync } from 'node:zlib'
import { BSON, MongoClient } from 'mongodb'
import { createNode } from '../../../../src/index.ts'
import { CassandraServer, hasCassandra } from '../../../support/cassandra-server.ts'
import { EtcdServer, hasEtcd } from '../../../support/etcd-server.ts'
import { hasMongo, MongoServer } from '../../../support/mongo-server.ts'

export const FILE = join(import.meta.dirname, 'databases.json.gz')

/** A new server has the same name for its first database each time. */
export const KINDS = {
  mongodb: {
    isThere: hasMongo,
    start: () => MongoServer.start(),
    dump: (_, url) =>
      inMongo(url, async all => BSON.EJSON.stringify(await all.find().toArray(), { relaxed: false })),
    load: (_, url, dump) => inMongo(url, all => all.insertMany(BSON.EJSON.parse(dump, { relaxed: false }))),
  },
  etcd: {
    isThere: hasEtcd,
    start: () => EtcdServer.start(),
    dump: async ({ first }) =>
      (await first.ask('kv/range', { key: 'AA==', range_end: 'AA==' })).kvs.map(({ key, value }) => ({
        key,
        value,
      })),
    async load({ first }, _, dump) {
      for (const entry of dump) await first.ask('kv/put', entry)
    },
  },
  cassandra: {
    isThere: hasCassandra,
    start: () => CassandraServer.start(),
    dump: statementsOf,
    load: (server, _, dump) => server.cql(...dump),
  },
}

async function inMongo(url, work) {
  const client = new MongoClient(url)
  try {
    return await work(client.db().collection('carillon'))
  } finally {
    await client.close()
  }
}

/** With the timestamps of the rows, by which later writes win over them. */
async function statementsOf(server, url) {
  const keyspace = url.split('/').at(-1)
  const statements = []
  for (const { type, name, create_statement } of await server.cql(`describe keyspace ${keyspace}`)) {
    if (type !== 'table') continue
    statements.push(create_statement)
    const table = `${keyspace}.${name}`
    const columns = await server.cql(
      `select column_name, kind from system_schema.columns where keyspace_name = '${keyspace}' and table_name = '${name}'`,
    )
    const times = columns
      .filter(({ kind }) => kind === 'regular')
      .map(each => `writetime("${each.column_name}")`)
    const stamps = await server.cql(`select ${times.join()} from ${table}`)
    for (const [at, row] of (await server.cql(`select json * from ${table}`)).entries()) {
      const stamp = Object.values(stamps[at]).find(each => each !== null)
      statements.push(`insert into ${table} json $$${row['[json]']}$$ default unset using timestamp ${stamp}`)
    }
  }
  return statements
}

export async function tasksOf(node) {
  const ids = (await Array.fromAsync(node.tasks())).map(({ id }) => id).sort()
  const tasks = await Promise.all(ids.map(id => node.task(id)))
  return tasks.map(({ id, name, state, payload, schedule }) => ({ id, name, state, payload, schedule }))
}

/** The first tasks are in the index, as a start moves them there; the others in the journal, in a value that has pieces. */
export async function fill(store) {
  const at = new Date('2050-01-01T00:00:00Z')
  const first = await createNode({ store })
  await first.schedule(
    Array.from({ length: 40 }, (_, n) => ({ id: `small-${n}`, name: 'echo', payload: { n }, at })),
  )
  await first.schedule({ id: 'nightly', name: 'echo', cron: '0 3 * * *', tz: 'Europe/Paris' })
  await first.pause('nightly')
  await first.close()
  const second = await createNode({ store })
  await second.cancel('small-0')
  const payload = 'ü'.repeat(120_000)
  await second.schedule(
    Array.from({ length: 20 }, (_, n) => ({ id: `large-${n}`, name: 'echo', payload, at })),
  )
  const tasks = await tasksOf(second)
  await second.close()
  return tasks.filter(({ id }) => id !== 'small-0')
}

if (import.meta.main) {
  const kept = {}
  for (const [name, { start, dump }] of Object.entries(KINDS)) {
    const server = await start()
    try {
      const url = await server.database()
      kept[name] = { tasks: await fill(url), dump: await dump(server, url) }
    } finally {
      await server.stop()
    }
  }
  writeFileSync(FILE, gzipSync(JSON.stringify(kept), { level: 9 }))
}
