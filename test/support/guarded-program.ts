/**
 * A worker that is killed by its own hand, once within its transaction and once between COMMIT and the end of the run. Started again in the same
 * directory until it ends by itself. What it writes without the guard shows how often it would have had its effect.
 */

import pg from 'pg'
import { createNode, type Run } from '../../src/index.ts'
import { guardTables, once } from '../../src/integrations/guard/index.ts'

const [dataDir = '', connectionString = ''] = process.argv.slice(2)
const pool = new pg.Pool({ connectionString })

type Moment = 'before commit' | 'after commit'

async function charge(run: Run<Moment>): Promise<void> {
  // Not the attempt's number: a process can die before that is written down.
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
