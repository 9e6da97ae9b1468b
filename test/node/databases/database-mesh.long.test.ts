/** Real processes with identical options and no join addresses discover each other through a shared database. */

import { afterAll, beforeAll, describe, expect, test as plainTest } from 'vitest'
import { createNode } from '../../../src/api/create-node.ts'
import type { Node } from '../../../src/api/types.ts'
import { freePort } from '../../support/free-port.ts'
import { eventually } from '../../support/loopback-nodes.ts'
import { matrix } from '../../support/matrix.ts'
import { NodeProcess } from '../../support/node-process.ts'
import { hasPostgres, PostgresServer } from '../../support/postgres-server.ts'
import { hasRedis, RedisServer } from '../../support/redis-server.ts'

/** Matches the mesh ID that nodes store after bootstrap (src/protocols/membership/persistence.ts). */
const MESH_ID = /"meshId":"([0-9a-f]+)"/g

interface Bed {
  /** The URL of an empty database. */
  readonly database: () => string
  /** Returns the process that holds the first slot. */
  readonly founder: (store: string) => string
  /** Returns the stored mesh metadata of each member. */
  readonly meshes: (store: string) => string
  /** Leases the first slot for `ms` to an unreachable node on another machine. */
  readonly hold: (store: string, ms: number) => void
  readonly holders: (store: string) => number
  readonly addresses: (store: string) => string
  readonly stop: () => Promise<void>
}

async function postgres(): Promise<Bed> {
  const server = await PostgresServer.start({ settings: { max_connections: 200 } })
  const sql = (store: string, text: string): string => server.sql(text, new URL(store).pathname.slice(1))
  const isThere = (store: string): boolean =>
    sql(store, `select to_regclass('carillon.places') is not null`) === 't'
  return {
    database: () => server.database(),
    founder: store =>
      isThere(store) ? sql(store, `select holder->>'pid' from carillon.places where place = 1`) : '',
    meshes: store => sql(store, `select encode(value, 'escape') from carillon.entries where key = '\\x766d'`),
    hold: (store, ms) =>
      void sql(
        store,
        `update carillon.places set token = 'other', holder = jsonb_set(holder, '{machine}', '"other"'),
           addresses = '["127.0.0.1:1"]', held_until = clock_timestamp() + interval '${ms} ms' where place = 1`,
      ),
    holders: store => Number(sql(store, 'select count(*) from carillon.places where token is not null')),
    addresses: store => sql(store, 'select addresses from carillon.places'),
    stop: () => server.stop(),
  }
}

async function redis(): Promise<Bed> {
  const server = await RedisServer.start()
  const cli = (store: string, ...args: string[]): string =>
    server.cli('-n', new URL(store).pathname.slice(1), ...args)
  const holder = (place: number): string => `{carillon:${place}}:holder`
  return {
    database: () => server.database(),
    founder: store => /"pid":(\d+)/.exec(cli(store, 'hget', holder(1), 'holder'))?.[1] ?? '',
    meshes: store =>
      [1, 2, 3, 4].map(place => cli(store, 'hget', `{carillon:${place}}:values`, 'vm')).join('\n'),
    hold: (store, ms) => {
      const who = JSON.parse(cli(store, 'hget', holder(1), 'holder')) as object
      const fields = { token: 'other', holder: JSON.stringify({ ...who, machine: 'other' }) }
      const until = { until: String(Date.now() + ms), addresses: '["127.0.0.1:1"]' }
      cli(store, 'hset', holder(1), ...Object.entries({ ...fields, ...until }).flat())
    },
    holders: store => [1, 2, 3, 4].filter(place => cli(store, 'hget', holder(place), 'token') !== '').length,
    addresses: store => cli(store, 'hget', holder(1), 'addresses'),
    stop: () => server.stop(),
  }
}

async function liveIn(node: Pick<Node, 'status'>): Promise<number> {
  const { mesh } = await node.status()
  return mesh?.stores.filter(({ state }) => state === 'live').length ?? 0
}

type Start = (store: string, options?: object) => NodeProcess

/** Limits how many tests run processes concurrently, to leave CPU for other test files. */
const lanes = Array.from({ length: 3 }, (_, lane) => Promise.resolve(lane))
let entering: Promise<unknown> = Promise.resolve()

/** Waits for a free lane, and returns a function that releases it. */
function enter(): Promise<() => void> {
  const entered = entering.then(async () => {
    const lane = await Promise.race(lanes)
    const { promise, resolve } = Promise.withResolvers<number>()
    lanes[lane] = promise
    return () => resolve(lane)
  })
  entering = entered
  return entered
}

/** The `start` fixture runs a node process until the test ends. */
const test = plainTest.extend<{ start: Start }>({
  start: async ({ task: _ }, use) => {
    const leave = await enter()
    const running: NodeProcess[] = []
    await use((store, options) => {
      const node = new NodeProcess({ store, listen: '127.0.0.1:0', mesh: { schedulers: 3 }, ...options })
      running.push(node)
      return node
    })
    for (const node of running) node.kill()
    leave()
  },
})

describe.concurrent.each(
  matrix([
    ['PostgreSQL', hasPostgres, postgres],
    ['Redis', hasRedis, redis],
  ]),
)('nodes that share a %s database', { timeout: 400_000 }, (_, isInstalled, makeBed) => {
  let bed: Bed

  beforeAll(async () => {
    if (isInstalled) bed = await makeBed()
  })

  afterAll(() => bed?.stop())

  /** Waits until all nodes see each other in one mesh. Allows up to `standIns` failover engines for dead nodes. */
  async function areOne(nodes: readonly NodeProcess[], standIns = 0): Promise<string> {
    const seesAll = ({ said: { liveStores = [] } }: NodeProcess): boolean =>
      liveStores.length <= nodes.length + standIns &&
      nodes.every(({ said }) => liveStores.includes(said.store ?? ''))
    await eventually(
      () => {
        for (const { said } of nodes) if (said.error !== undefined) throw new Error(said.error.message)
        const meshes = new Set(nodes.map(({ said }) => said.mesh))
        return meshes.size === 1 && nodes.every(seesAll)
      },
      `${nodes.length} nodes are one mesh`,
      120_000,
    )
    return nodes[0]?.said.mesh as string
  }

  /** How many meshes the stores of the database belong to. */
  function meshesIn(store: string): number {
    return new Set([...bed.meshes(store).matchAll(MESH_ID)].map(([, id]) => id)).size
  }

  test.runIf(isInstalled)(
    'form one mesh when started concurrently, and keep it after a full restart',
    async ({ start }) => {
      const store = bed.database()
      const nodes = Array.from({ length: 4 }, () => start(store, { mesh: { schedulers: 4 } }))
      const mesh = await areOne(nodes)
      const stores = nodes.map(({ said }) => said.store).sort()
      expect(meshesIn(store)).toBe(1)
      for (const node of nodes) node.kill()
      const again = nodes.map(() => start(store, { mesh: { schedulers: 4 } }))
      expect(await areOne(again)).toBe(mesh)
      expect(again.map(({ said }) => said.store).sort()).toEqual(stores)
    },
  )

  test.runIf(isInstalled)('form one mesh even if the bootstrapping node is killed', async ({ start }) => {
    for (const afterMs of [0, 300, 1000]) {
      const store = bed.database()
      const nodes = Array.from({ length: 3 }, () => start(store))
      await eventually(() => bed.founder(store) !== '', 'one has the first place')
      await new Promise(resolve => setTimeout(resolve, afterMs))
      const founder = nodes.find(({ child }) => String(child.pid) === bed.founder(store))
      founder?.kill()
      await areOne(
        nodes.filter(node => node !== founder),
        1,
      )
      expect(meshesIn(store), `killed after ${afterMs} ms`).toBe(1)
      for (const node of nodes) node.kill()
    }
  })

  test.runIf(isInstalled)('give the member ID of a dead node to a new process', async ({ start }) => {
    const store = bed.database()
    const nodes = [start(store), start(store), start(store)]
    await areOne(nodes)
    const [dead, ...others] = nodes as [NodeProcess, ...NodeProcess[]]
    dead.kill()
    const next = start(store)
    await areOne([next, ...others])
    await eventually(() => next.said.store === dead.said.store, 'it has the member ID', 60_000)
  })

  test.runIf(isInstalled)(
    'take over from the last member if it dies before admitting them',
    async ({ start }) => {
      const store = bed.database()
      const founder = start(store)
      await areOne([founder])
      founder.kill()
      // Renew the lease as if the node were alive on an unreachable machine.
      bed.hold(store, 60_000)
      const next = start(store)
      const isWaiting = (): boolean => {
        bed.hold(store, 60_000)
        return bed.holders(store) === 2
      }
      await eventually(isWaiting, 'the next one has a place of its own', 60_000)
      bed.hold(store, -60_000)
      await areOne([next])
      expect([next.said.store, next.said.mesh]).toEqual([founder.said.store, founder.said.mesh])
    },
  )

  test.runIf(isInstalled)('fail with STORE_LOCKED if a standalone node uses the database', async () => {
    const store = bed.database()
    const alone = await createNode({ store })
    await expect(createNode({ store, listen: '127.0.0.1:0' })).rejects.toMatchObject({
      code: 'STORE_LOCKED',
      message: expect.stringContaining('a standalone node. Start that node with `listen` too'),
    })
    await alone.close()
  })

  test.runIf(isInstalled)('publish their addresses until they close', async () => {
    const store = bed.database()
    const node = await createNode({ store, listen: '127.0.0.1:0', advertise: 'node-1.example:7400' })
    expect(bed.addresses(store)).toBe('["node-1.example:7400"]')
    await node.close()
    expect(bed.addresses(store)).toBe('')
  })

  test.runIf(isInstalled)('form one mesh in any start order if only some set join', async ({ start }) => {
    const mesh = { secret: 'the secret of all of them' }
    const [first, second] = [await freePort(), await freePort()]
    const ofTwo = { slots: 4, join: [`127.0.0.1:${first}`, `127.0.0.1:${second}`] }
    const options = [
      { ...ofTwo, listen: `127.0.0.1:${first}`, mesh: { ...mesh, expect: 2 } },
      { ...ofTwo, listen: `127.0.0.1:${second}`, mesh: { ...mesh, expect: 2 } },
      { mesh },
      { mesh, join: [`127.0.0.1:${first}`] },
    ]
    const ways = [
      { order: options, afterMs: 0 },
      { order: options.toReversed(), afterMs: 1500 },
    ]
    for (const { order, afterMs } of ways) {
      const store = bed.database()
      const nodes: NodeProcess[] = []
      for (const each of order) {
        nodes.push(start(store, each))
        await new Promise(resolve => setTimeout(resolve, afterMs))
      }
      await areOne(nodes)
      expect(meshesIn(store)).toBe(1)
      for (const node of nodes) node.kill()
    }
  })

  test.runIf(isInstalled)(
    'share work through the database when they have no addresses',
    async ({ start, onTestFinished }) => {
      const store = bed.database()
      const listen = 'database'
      const others = [start(store, { listen }), start(store, { listen })] as const
      const ran: unknown[] = []
      const node = await createNode({
        store,
        listen,
        mesh: { schedulers: 3 },
        log: false,
        handlers: { work: run => run.payload },
      })
      onTestFinished(() => node.close())
      await eventually(async () => (await liveIn(node)) === 3, 'they are one mesh', 60_000)
      expect(meshesIn(store)).toBe(1)
      // Each node owns some tasks, but only this node has the handler.
      const tasks = await node.schedule(
        Array.from({ length: 60 }, (_, payload) => ({ name: 'work', payload })),
      )
      for (const task of tasks) ran.push(await task.result())
      expect(ran).toEqual(Array.from({ length: 60 }, (_, payload) => payload))
      others[0].kill()
      const wanted = Array.from({ length: 20 }, (_, payload) => ({
        id: `later-${payload}`,
        name: 'work',
        payload,
      }))
      let later: Array<{ result(): Promise<unknown> }> = []
      // On a busy machine, a call can time out before the dead node's slot is taken over.
      const isTaken = async (): Promise<boolean> => {
        later = await node.schedule(wanted).catch(error => {
          if (!['NOT_OWNER', 'NOT_DURABLE'].includes(error.code)) throw error
          return []
        })
        return later.length > 0
      }
      await eventually(isTaken, 'the tasks are taken', 120_000)
      expect(await Promise.all(later.map(task => task.result()))).toHaveLength(20)
      await expect(createNode({ store, listen: '127.0.0.1:0' })).rejects.toMatchObject({ code: 'CONFLICT' })
    },
  )

  test.runIf(isInstalled)(
    'respond to pending calls before closing, even if the mesh was not ready yet',
    async () => {
      const options = {
        store: bed.database(),
        listen: 'database',
        mesh: { schedulers: 2 },
        log: false,
      } as const
      const nodes = [await createNode(options), await createNode(options)]
      await Promise.all(nodes.map(node => node.ready()))
      await Promise.all(nodes.map(node => node.close()))
      // The calls wait until this node has also taken over the other slot.
      const node = await createNode(options)
      const calls = Array.from({ length: 20 }, (_, n) =>
        node.schedule({ id: `task-${n}`, name: 'work', after: '1h' }),
      )
      const [, ...tasks] = await Promise.all([node.close(), ...calls])
      expect(tasks.map(({ status }) => status)).toEqual(calls.map(() => 'created'))
    },
  )

  test.runIf(isInstalled)(
    "keep a long list of tasks on one node with listen: 'database', and still share its runs",
    async ({ expect, onTestFinished }) => {
      const options = {
        store: bed.database(),
        listen: 'database',
        mesh: { schedulers: 2 },
        log: false,
      } as const
      const nodes = [await createNode(options), await createNode(options)]
      const { promise: released, resolve: release } = Promise.withResolvers<void>()
      onTestFinished(async () => {
        release()
        await Promise.all(nodes.map(node => node.close()))
      })
      const started = [0, 0]
      for (const [i, node] of nodes.entries())
        node.handle('work', () => {
          started[i]++
          return released
        })
      const ownersOf = async (length: number) => {
        const tasks = await nodes[0].schedule(Array.from({ length }, () => ({ name: 'later', after: '1h' })))
        const sample = tasks.filter((_, i) => i % 10 === 0)
        return new Set(await Promise.all(sample.map(async ({ id }) => (await nodes[0].explain(id)).owner)))
      }
      await expect.poll(async () => (await ownersOf(100)).size, { timeout: 30_000 }).toBe(2)
      await expect.poll(async () => (await ownersOf(200)).size, { timeout: 30_000 }).toBe(1)
      await nodes[0].schedule(Array.from({ length: 200 }, () => ({ name: 'work' })))
      await expect.poll(() => started, { timeout: 30_000 }).toEqual([100, 100])
    },
  )

  test.runIf(isInstalled)('reject mesh.expect', async () => {
    const refused = createNode({ store: bed.database(), listen: '127.0.0.1:0', mesh: { expect: 3 } })
    await expect(refused).rejects.toMatchObject({ code: 'INVALID', field: 'mesh.expect' })
  })
})
