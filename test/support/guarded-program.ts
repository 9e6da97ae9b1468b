/**
 * A worker that kills itself once inside its transaction, and once between COMMIT and the end of the run. The test
 * restarts it until it exits normally. An unguarded write shows how often the effect would happen without the guard.
 */

import pg from 'pg'
import { createNode, type Run } from '../../src/index.ts'
import { guardTables, once } from '../../src/integrations/guard/index.ts'
import './bundled-threads.ts'

const [dataDir = '', connectionString = ''] = process.argv.slice(2)
const pool = new pg.Pool({ connectionString })

type Moment = 'before commit' | 'after commit'

async function charge(run: Run<Moment>): Promise<void> {
  // Count invocations in the database, because the process can die before the attempt number is stored.
  await pool.query('insert into entered (run) values ($1)', [run.payload])
  const { rowCount } = await pool.query('select run from entered where run = $1', [run.payload])
  const die = (moment: Moment): void => {
    if (rowCount === 1 && run.payload === moment) process.kill(process.pid, 'SIGKILL')
  }
  const client = await pool.connect()
  await client.query('begin')
  await client.query('insert into unguarded (run) values ($1)', [run.payload])
  if (await once(client, run)) await client.query('insert into charges (run) values ($1)', [run.payload])
  die('before commit')
  await client.query('commit')
  die('after commit')
  client.release()
}

const node = await createNode({ dataDir, handlers: { charge } })
await guardTables(node, pool)
for (const payload of ['before commit', 'after commit'] as const)
  await (await node.schedule({ name: 'charge', key: payload, payload, retry: { base: '10ms' } })).result()
await node.close()
await pool.end()
