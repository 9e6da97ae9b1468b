/**
 * Wrote deferred-calls.sql.gz: a PostgreSQL database in format 2, which has deferred calls that no scheduler has executed.
 * Never run this script again for the same file.
 */

import { execFileSync } from 'node:child_process'
import { writeFileSync } from 'node:fs'
import { gzipSync } from 'node:zlib'
import { createClient, createNode } from '../../../../src/index.ts'
import { PostgresServer } from '../../../support/postgres-server.ts'

export const FILE = new URL('deferred-calls.sql.gz', import.meta.url)

if (import.meta.main) {
  const server = await PostgresServer.start()
  try {
    const store = server.database()
    const node = await createNode({ store, listen: 'database', defer: true })
    await node.schedule(['cancelled', 'replaced'].map(id => ({ id, name: 'echo', payload: `old ${id}` })))
    await node.close()
    const client = await createClient({ store, defer: true })
    await client.cancel('cancelled')
    await client.schedule({ id: 'replaced', name: 'echo', payload: 'replaced' })
    for (const payload of ['first key', 'second key'])
      await client.schedule({ name: 'echo', key: 'a', payload })
    await client.schedule([1, 2, 3].map(payload => ({ name: 'echo', tenant: 'a', inOrder: true, payload })))
    await client.schedule({ id: 'nightly', name: 'echo', cron: '0 3 * * *', start: '2050-01-01T00:00:00Z' })
    await client.schedule({ name: 'echo', payload: 'plain' })
    await client.close()
    const dump = execFileSync('pg_dump', ['--no-owner', '--inserts', store], { encoding: 'utf8' })
    // Older versions of psql reject the `\restrict` lines.
    writeFileSync(FILE, gzipSync(dump.replace(/^(--|\\(un)?restrict ).*\n/gm, ''), { level: 9 }))
  } finally {
    await server.stop()
  }
}
