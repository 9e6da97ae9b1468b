/** Tests namespaces, frozen starts and password functions with real nodes. */

import { setTimeout as sleep } from 'node:timers/promises'
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest'
import { type CreateNodeOptions, createNode, type Handlers, type Node } from '../../../src/index.ts'
import { hasPostgres, PostgresServer } from '../../support/postgres-server.ts'

describe.runIf(hasPostgres)('nodes on PostgreSQL', () => {
  let server: PostgresServer

  beforeAll(async () => {
    server = await PostgresServer.start()
  })

  afterAll(() => server.stop())

  async function start(options: CreateNodeOptions<Handlers>): Promise<Node<Handlers>> {
    const node = await createNode({ listen: 'database', log: false, ...options })
    onTestFinished(() => node.close({ graceMs: 0 }))
    return node
  }

  test('another mesh needs its own namespace', async () => {
    const url = server.database()
    const startAs = (name: string, store: string) =>
      start({ store, mesh: { name }, handlers: { who: () => name } })
    const production = await startAs('production', url)
    await expect(startAs('staging', url)).rejects.toMatchObject({ code: 'CONFLICT', field: 'mesh.name' })
    const staging = await startAs('staging', `${url}?namespace=staging`)
    for (const [name, node] of Object.entries({ production, staging }))
      expect(await (await node.schedule({ name: 'who', key: 'same' })).result()).toBe(name)
  })

  test('startFrozen holds back the due tasks of a copy, and freezes the running instances', async () => {
    const url = server.database()
    const original = await start({ store: url })
    await original.schedule({ name: 'mail' })
    await original.close()
    let runs = 0
    const options = { store: server.copyOf(url), startFrozen: '1h', handlers: { mail: () => void runs++ } }
    const copy = await start(options)
    await sleep(1000)
    expect(runs).toBe(0)
    expect(await copy.thaw()).toMatchObject({ thawed: true })
    await expect.poll(() => runs, { timeout: 30_000 }).toBe(1)
    await start(options)
    expect((await copy.frozen()).freeze).toMatchObject({ why: 'a node was started frozen' })
  })

  test('a node on a copy cannot join the mesh of the original', async () => {
    const url = server.database()
    const lines: string[] = []
    const options = { listen: '127.0.0.1:0', mesh: { schedulers: 2 }, log: line => void lines.push(line) }
    const originals = [await start({ ...options, store: url }), await start({ ...options, store: url })]
    const membersOf = async (node: Node<Handlers>) =>
      (await node.status()).mesh.stores.map(({ store, state, addresses }) => ({ store, state, addresses }))
    for (const node of originals) await node.ready()
    await expect.poll(() => membersOf(originals[0]), { timeout: 30_000 }).toHaveLength(2)
    const before = await membersOf(originals[0])
    const join = before.flatMap(({ addresses }) => addresses)
    await start({ ...options, mesh: {}, store: server.copyOf(url), join })
    await expect.poll(() => lines.join('\n'), { timeout: 30_000 }).toContain('copy of the database')
    for (const node of originals) {
      expect(await membersOf(node)).toEqual(before)
      await node.schedule(Array.from({ length: 16 }, (_, i) => ({ name: 'mail', id: `mail-${i}` })))
    }
  })

  test('new connections get a rotated password from storePassword', async () => {
    let password = 'first'
    server.sql(`create role rotated superuser login password '${password}'`)
    server.requirePassword('rotated')
    const store = server.database().replace('test@', 'rotated:outdated@')
    const node = await start({ store, storePassword: async () => password })
    password = 'second/@%'
    server.sql(`alter role rotated password '${password}'`)
    server.sql(`select pg_terminate_backend(pid) from pg_stat_activity where usename = 'rotated'`)
    await expect
      .poll(() => node.schedule({ name: 'mail' }), { timeout: 30_000 })
      .toMatchObject({ status: 'created' })
  })
})
