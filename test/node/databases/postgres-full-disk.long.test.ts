import { randomBytes } from 'node:crypto'
import { chownSync } from 'node:fs'
import { describe, expect, onTestFinished, test } from 'vitest'
import { type Client, createClient, createNode } from '../../../src/index.ts'
import { fullStoreConformance } from '../../conformance/full-store.ts'
import { hasPgBouncer, startPgBouncer } from '../../support/pgbouncer.ts'
import { hasPostgres, PostgresServer, serverUser } from '../../support/postgres-server.ts'
import { canMount, mountSmallDisk, resizeDisk } from '../../support/small-disk.ts'

const MIB = 2 ** 20
const PATIENCE = { timeout: 120_000, interval: 100 }

const largeTask = () => ({ name: 'large', payload: randomBytes(75_000).toString('base64') })

async function fill(to: Pick<Client, 'schedule'>, acknowledged: string[]): Promise<never> {
  for (;;) acknowledged.push((await to.schedule(largeTask())).id)
}

/** Returns the URL of a database on a small disk, for a role without special rights. The write-ahead log is elsewhere. */
async function databaseOn(disk: string, { isPooled = false, connectionsMax = -1 } = {}): Promise<string> {
  const server = await PostgresServer.start()
  onTestFinished(() => server.stop())
  const { uid = 0, gid = 0 } = serverUser()
  chownSync(disk, uid, gid)
  server.sql(`create role app login connection limit ${connectionsMax}`)
  server.sql(`create tablespace small location '${disk}'`)
  server.sql('create database app owner app tablespace small')
  if (!isPooled) return server.url('app', 'app')
  const pooler = await startPgBouncer(server.port)
  onTestFinished(() => pooler.stop())
  return server.url('app').replace(`:${server.port}`, `:${pooler.port}`)
}

describe.runIf(hasPostgres && canMount)('PostgreSQL on a small disk', () => {
  fullStoreConformance(async () => {
    // An empty database takes 8 MiB. The node cannot know the disk's size, so its journal has segments of the full size.
    const store = await databaseOn(mountSmallDisk(328 * MIB))
    return { location: { store }, capacityBytes: 320 * MIB }
  })

  describe.runIf(hasPgBouncer)('behind PgBouncer', () =>
    fullStoreConformance(async () => {
      const store = await databaseOn(mountSmallDisk(328 * MIB), { isPooled: true })
      return { location: { store }, capacityBytes: 320 * MIB }
    }),
  )

  // The conformance test reveals the capacity through the run history, before it fills the inbox.
  test('a node runs the tasks of a client that was the first to fill the disk', async () => {
    const options = { store: await databaseOn(mountSmallDisk(200 * MIB)), log: false } as const
    await (await createNode({ ...options, listen: 'database' })).close()
    const acknowledged: string[] = []
    {
      await using client = await createClient(options)
      await expect(fill(client, acknowledged)).rejects.toMatchObject({ code: 'STORE_FULL' })
    }
    const ran = new Set<string>()
    await using node = await createNode({ ...options, listen: 'database' })
    node.handle('large', ({ taskId }) => void ran.add(taskId))
    await expect.poll(() => acknowledged.filter(id => !ran.has(id)), PATIENCE).toEqual([])
  }, 300_000)

  test('a node at its connection limit runs the tasks that have filled the disk', async () => {
    const store = await databaseOn(mountSmallDisk(200 * MIB), { connectionsMax: 3 })
    await using node = await createNode({ store, listen: 'database', log: false })
    const acknowledged: string[] = []
    await expect(fill(node, acknowledged)).rejects.toMatchObject({ code: 'STORE_FULL' })
    const ran = new Set<string>()
    node.handle('large', ({ taskId }) => void ran.add(taskId))
    await expect.poll(() => acknowledged.filter(id => !ran.has(id)), PATIENCE).toEqual([])
    await expect.poll(async () => (await node.status()).freeBytes, PATIENCE).toBeGreaterThan(100 * MIB)
  }, 300_000)

  test('a node accepts tasks again when the full disk has grown', async () => {
    const disk = mountSmallDisk(200 * MIB)
    await using node = await createNode({ store: await databaseOn(disk), listen: 'database', log: false })
    await expect(fill(node, [])).rejects.toMatchObject({ code: 'STORE_FULL' })
    await expect.poll(async () => (await node.status()).freeBytes, PATIENCE).not.toBeNull()
    resizeDisk(disk, 640 * MIB)
    await expect.poll(async () => (await node.status()).freeBytes, PATIENCE).toBeNull()
    await node.schedule(largeTask())
  }, 300_000)

  test('a server whose write-ahead log fills the disk stops, and loses no task', async () => {
    const disk = mountSmallDisk(64 * MIB)
    const server = await PostgresServer.start({ parent: disk })
    onTestFinished(() => server.stop())
    const options = { store: server.url('postgres'), listen: 'database', log: false } as const
    const acknowledged: string[] = []
    await using node = await createNode(options)
    fill(node, acknowledged).catch(() => undefined)
    // The server cannot recover from its crash either.
    await expect.poll(() => server.hasExited, PATIENCE).toBe(true)
    await expect(server.up()).rejects.toThrow('No space left on device')

    resizeDisk(disk, 512 * MIB)
    await server.up()
    const ran = new Set<string>()
    node.handle('large', ({ taskId }) => void ran.add(taskId))
    expect(acknowledged).not.toEqual([])
    await expect.poll(() => acknowledged.filter(id => !ran.has(id)), PATIENCE).toEqual([])
  }, 300_000)
})
