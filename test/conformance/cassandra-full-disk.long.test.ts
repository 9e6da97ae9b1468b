import { randomBytes } from 'node:crypto'
import { expect, onTestFinished, test } from 'vitest'
import { createNode } from '../../src/index.ts'
import { CassandraServer, hasCassandra } from '../support/cassandra-server.ts'
import { canMount, mountSmallDisk, resizeDisk } from '../support/small-disk.ts'

const MIB = 2 ** 20
const PATIENCE = { timeout: 180_000, interval: 500 }

test.runIf(hasCassandra && canMount)(
  'a Cassandra server with a full disk cannot delete, and loses no task',
  async () => {
    // Cassandra needs 50 MiB of free space to start.
    const disk = mountSmallDisk(72 * MIB)
    const server = await CassandraServer.start({ parent: disk })
    onTestFinished(() => server.stop())
    const store = await server.database()
    const table = `${new URL(store).pathname.slice(1)}.other`
    await server.cql(`create table ${table} (id int primary key)`)
    const acknowledged: string[] = []
    await using node = await createNode({ store, listen: 'database', log: false })
    void (async () => {
      for (;;) {
        const payload = randomBytes(75_000).toString('base64')
        acknowledged.push((await node.schedule({ name: 'large', payload })).id)
      }
    })().catch(() => undefined)
    await expect.poll(async () => (await node.status()).ready, PATIENCE).toBe(false)
    await expect(server.cql(`delete from ${table} where id = 1`)).rejects.toThrow()

    await server.crash()
    resizeDisk(disk, 512 * MIB)
    await server.up()
    const ran = new Set<string>()
    node.handle('large', ({ taskId }) => void ran.add(taskId))
    expect(acknowledged).not.toEqual([])
    await expect.poll(() => acknowledged.filter(id => !ran.has(id)), PATIENCE).toEqual([])
  },
  900_000,
)
