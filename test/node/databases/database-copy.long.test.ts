/** A restored database dump must not affect the nodes of the original database. */

import { afterAll, beforeAll, expect, test } from 'vitest'
import { createNode, type Node } from '../../../src/index.ts'
import { eventually } from '../../support/loopback-nodes.ts'
import { hasPostgres, PostgresServer } from '../../support/postgres-server.ts'

let server: PostgresServer

beforeAll(async () => {
  if (hasPostgres) server = await PostgresServer.start()
})

afterAll(() => server?.stop())

test.runIf(hasPostgres).for([
  ['that the database has', undefined],
  ['that was given to all', 'a secret of the whole company'],
] as const)(
  'a restored database copy forms a separate mesh with the same tasks, using a secret %s',
  {
    concurrent: true,
  },
  async ([, secret], { onTestFinished }) => {
    const said: string[] = []
    const start = async (store: string): Promise<Node> => {
      const node = await createNode({
        ...{ store, listen: '127.0.0.1:0', log: (line: string) => void said.push(line) },
        mesh: { schedulers: 2, ...(secret !== undefined && { secret }) },
      })
      onTestFinished(() => node.close({ graceMs: 0 }))
      return node
    }
    const storesOf = async (node: Node) => (await node.status()).mesh?.stores ?? []
    const bootsOf = async (node: Node) => (await storesOf(node)).map(({ store, boot }) => [store, boot])
    const live = async (node: Node) => (await storesOf(node)).filter(({ state }) => state === 'live').length

    const original = server.database()
    const nodes = [await start(original), await start(original)] as [Node, Node]
    for (const node of nodes) await eventually(async () => (await live(node)) === 2, 'they are one mesh')
    const ids = Array.from({ length: 20 }, (_, i) => `later-${i}`)
    await nodes[0].schedule(ids.map(id => ({ id, name: 'work', after: '1h' })))
    const before = await bootsOf(nodes[0])

    const copy = await start(server.copyOf(original))
    await copy.ready()
    const hasAll = async (node: Node) => (await Promise.all(ids.map(id => node.task(id)))).every(Boolean)
    await eventually(() => hasAll(copy), 'it has all')
    await Promise.all(ids.map(id => copy.cancel(id)))
    const tried = await copy.schedule({ id: 'tried', name: 'work', after: '1h' })
    expect(tried.status).toBe('created')

    for (const node of nodes) {
      expect([await bootsOf(node), await live(node), await node.task('tried')]).toEqual([before, 2, null])
      expect(await hasAll(node)).toBe(true)
    }
    expect(said.filter(line => /^[A-Z_]+: /.test(line))).toEqual([])
  },
)

test.runIf(hasPostgres)(
  'new nodes can join after the database has moved under running nodes',
  {
    concurrent: true,
  },
  async ({ onTestFinished }) => {
    const store = server.database()
    const start = async (): Promise<Node> => {
      const node = await createNode({ store, listen: '127.0.0.1:0', mesh: { schedulers: 2 }, log: false })
      onTestFinished(() => node.close({ graceMs: 0 }))
      return node
    }
    const first = await start()
    await first.ready()
    // Simulate a major version upgrade of the server.
    server.sql(`update carillon.mesh set access = access || '{"home":"elsewhere"}'`, store.split('/').at(-1))
    const second = await start()
    const live = async (node: Node) =>
      (await node.status()).mesh?.stores.filter(({ state }) => state === 'live').length
    for (const node of [first, second])
      await eventually(async () => (await live(node)) === 2, 'they are one mesh')
  },
)
