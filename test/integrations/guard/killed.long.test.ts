/** Kills the worker process before and after COMMIT, and checks the rows in the database. */

import { spawn } from 'node:child_process'
import { once as event } from 'node:events'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { ROOT } from '../../architecture/source.ts'
import { hasPostgres, PostgresServer } from '../../support/postgres-server.ts'

test.runIf(hasPostgres)(
  'a guarded write happens once when the process is killed, while an unguarded write happens twice',
  async () => {
    const server = await PostgresServer.start()
    const dataDir = mkdtempSync(join(tmpdir(), 'carillon-guarded-'))
    onTestFinished(async () => {
      await server.stop()
      rmSync(dataDir, { recursive: true, force: true })
    })
    const url = server.database()
    server.sql(
      'create table entered (run text); create table charges (run text); create table unguarded (run text)',
      'test_1',
    )
    const ends: unknown[] = []
    while (ends.at(-1) !== 0 && ends.length < 4) {
      const program = join(ROOT, 'test/support/guarded-program.ts')
      const child = spawn(process.execPath, [program, dataDir, url], {
        stdio: ['ignore', 'ignore', 'inherit'],
      })
      const [code, signal] = await event(child, 'exit')
      ends.push(signal ?? code)
    }
    expect(ends).toEqual(['SIGKILL', 'SIGKILL', 0])
    const rows = (table: string): string[] =>
      server.sql(`select run from ${table} order by run`, 'test_1').split('\n')
    expect(rows('entered')).toHaveLength(4)
    expect(rows('charges')).toEqual(['after commit', 'before commit'])
    expect(rows('unguarded')).toEqual(['after commit', 'after commit', 'before commit'])
  },
)
