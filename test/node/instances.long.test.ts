/** Every method of a node works on a scheduler, on a standby and across a handover. */

import { afterAll, afterEach, beforeAll, describe, expect, it } from 'vitest'
import { createNode, type Node, type NodeOptions } from '../../src/index.ts'
import { hasPostgres, PostgresServer } from '../support/postgres-server.ts'

describe.skipIf(!hasPostgres)('instances on a shared database', () => {
  let server: PostgresServer
  const nodes: Node[] = []
  beforeAll(async () => {
    server = await PostgresServer.start()
  })
  afterEach(() => Promise.all(nodes.splice(0).map(node => node.close({ graceMs: 0 }))))
  afterAll(() => server.stop())

  async function start(store: string, nodeName: string, options: NodeOptions = {}): Promise<Node> {
    const node = await createNode({
      store,
      nodeName,
      listen: 'database',
      mesh: { schedulers: 1 },
      log: false,
      ...options,
    })
    nodes.push(node)
    await node.ready()
    return node
  }

  const membersOf = async (node: Node): Promise<string[] | undefined> =>
    (await node.status()).mesh?.stores.map(({ name, role, state }) => `${name} ${role} ${state}`).sort()

  it('lists each instance once, with two schedulers', async () => {
    const store = server.database()
    const options = { mesh: { schedulers: 2 } }
    const a = await start(store, 'a', options)
    const b = await start(store, 'b', options)
    const events: string[] = []
    a.on('member', ({ name, role, state }) => role === 'standby' && name === 'c' && events.push(state))
    const c = await start(store, 'c', options)
    for (const node of [a, b, c])
      await expect
        .poll(() => membersOf(node))
        .toEqual(['a scheduler live', 'b scheduler live', 'c standby live'])
    const status = await c.status()
    expect(status).toMatchObject({ name: 'c', role: 'standby', ready: true, mesh: { ranges: { owned: 0 } } })
    expect(status.mesh?.stores.find(each => each.store === status.store)).toMatchObject({
      name: 'c',
      told: { startedAt: status.startedAt },
    })
    await c.close()
    await expect.poll(() => events).toEqual(['live', 'removed'])
  })
})
