/** On a disk this small, Carillon may have no reserve yet. test/node/databases/postgres-full-disk.long.test.ts tests the reserve. */

import { execFileSync } from 'node:child_process'
import { randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { expect, onTestFinished, test } from 'vitest'
import { createNode } from '../../../../../src/index.ts'
import { hasPostgres, PostgresServer } from '../../../../support/postgres-server.ts'

// Only root can mount a file system.
test.runIf(hasPostgres && process.platform === 'linux' && process.getuid?.() === 0)(
  'a full tablespace rejects new tasks, and every acknowledged task completes once the disk has grown',
  async () => {
    const server = await PostgresServer.start()
    const disk = mkdtempSync(join(tmpdir(), 'carillon-tablespace-'))
    const owner = server.sql("select setting from pg_settings where name = 'data_directory'").trim()
    execFileSync('mount', ['-t', 'tmpfs', '-o', 'size=16m,mode=700', 'carillon-test', disk])
    onTestFinished(async () => {
      await server.stop()
      execFileSync('umount', ['--lazy', disk])
      rmSync(disk, { recursive: true })
    })
    execFileSync('chown', [`--reference=${owner}`, disk])
    server.sql(`create tablespace small location '${disk}'`)
    server.sql('create database app tablespace small')
    await using node = await createNode({ store: server.url('app'), log: false })

    const acknowledged: string[] = []
    const schedule = async (): Promise<void> => {
      const payload = randomBytes(40_000).toString('base64')
      acknowledged.push((await node.schedule({ name: 'work', payload })).id)
    }
    await expect(async () => {
      for (;;) await schedule()
    }).rejects.toMatchObject({ code: 'STORE_FULL' })
    expect(acknowledged.length).toBeGreaterThan(50)

    execFileSync('mount', ['-o', 'remount,size=128m', disk])
    node.handle('work', () => 'done')
    await expect.poll(() => schedule().then(() => true)).toBe(true)
    const results = await Promise.all(acknowledged.map(id => node.result(id)))
    expect(results.map(({ result }) => result)).toEqual(acknowledged.map(() => 'done'))
  },
)
