/**
 * With one replica in a shared database, another node takes over the slot of a dead node. These tests use real
 * processes and servers. `npm run bench -- failover` measures the duration.
 */

import { once } from 'node:events'
import { afterAll, beforeAll, describe, expect, type TestContext, test } from 'vitest'
import { createNode } from '../../../src/api/create-node.ts'
import { eventually } from '../../support/loopback-nodes.ts'
import { matrix } from '../../support/matrix.ts'
import { hasMongo, MongoServer } from '../../support/mongo-server.ts'
import { NodeProcess } from '../../support/node-process.ts'
import { hasPostgres, PostgresServer } from '../../support/postgres-server.ts'
import { hasRedis, RedisServer } from '../../support/redis-server.ts'

const OPTIONS = { listen: '127.0.0.1:0', mesh: { replicas: 1, schedulers: 3 } }
const TASKS = 120

// The databases take turns, because the leases of 18 starting nodes can expire on two cores.
describe.each(
  matrix([
    ['PostgreSQL', hasPostgres, PostgresServer],
    ['Redis', hasRedis, RedisServer],
    ['MongoDB', hasMongo, MongoServer],
  ] as const),
)('nodes with replicas: 1 in %s', { timeout: 400_000 }, (_, isInstalled, Server) => {
  let server: PostgresServer | RedisServer | MongoServer

  beforeAll(async () => {
    if (isInstalled) server = await Server.start()
  })

  afterAll(() => server?.stop())

  function started(store: string, { onTestFinished }: TestContext): NodeProcess {
    const node = new NodeProcess({ store, ...OPTIONS })
    onTestFinished(() => node.kill())
    return node
  }

  /** Starts two node processes and an in-process node that has the handler. */
  async function three(store: string, context: TestContext) {
    const ran: string[] = []
    const node = await createNode({
      ...{ store, ...OPTIONS, log: false },
      handlers: { work: run => void ran.push(run.taskId) },
    })
    context.onTestFinished(() => node.close({ graceMs: 0 }))
    const others = [started(store, context), started(store, context)] as const
    const members = async () => (await node.status()).mesh?.stores ?? []
    const areLive = async (count: number): Promise<boolean> => {
      const stores = await members()
      return stores.length === 3 && stores.filter(({ state }) => state === 'live').length === count
    }
    await eventually(() => areLive(3), 'they are one mesh', 120_000)
    await eventually(() => others.every(({ said }) => said.store !== undefined), 'both have said so', 60_000)
    const schedule = async (label: string, after: number): Promise<string[]> => {
      const ids = Array.from({ length: TASKS }, (_, i) => `${label}-${i}`)
      const tasks = ids.map(id => ({ id, name: 'work' as const, after }))
      // On a busy machine, the call can time out before a new owner exists, so retry it.
      const isTaken = (): Promise<boolean> =>
        node.schedule(tasks).then(
          () => true,
          error => {
            if (!['NOT_OWNER', 'NOT_DURABLE'].includes(error.code)) throw error
            return false
          },
        )
      await eventually(isTaken, 'the tasks are taken', 120_000)
      return ids
    }
    const haveRun = (ids: readonly string[]) =>
      eventually(() => ids.every(id => ran.includes(id)), 'all that was acknowledged has run', 120_000)
    return { node, others, members, schedule, haveRun, ran }
  }

  test.concurrent.runIf(isInstalled)(
    'run the tasks of a killed node, and hand its slot to the next new node',
    async context => {
      const store = server.database()
      const { others, members, schedule, haveRun, ran } = await three(store, context)
      const before = await schedule('before', 3000)
      const dead = others[0]
      dead.kill()
      await once(dead.child, 'exit')
      // A third of these tasks belong to the dead node and wait for the failover.
      const after = await schedule('after', 0)
      await haveRun([...before, ...after])
      expect(new Set(ran).size).toBe(2 * TASKS)
      expect((await members()).find(each => each.store === dead.said.store)).toMatchObject({
        state: 'live',
        boot: 2,
      })
      const next = started(store, context)
      await eventually(
        () => (next.said.store === dead.said.store && next.said.live === 3) || next.said.error !== undefined,
        'it is back',
        120_000,
      )
      expect(next.said).toMatchObject({ store: dead.said.store, live: 3 })
      await haveRun(await schedule('last', 0))
      expect(await members()).toHaveLength(3)
    },
  )

  test.concurrent.runIf(isInstalled)(
    'let a node rejoin whose slot was taken while it was suspended',
    async context => {
      const store = server.database()
      const { others, members, schedule, haveRun } = await three(store, context)
      const asleep = others[1]
      const before = await schedule('before', 3000)
      asleep.child.kill('SIGSTOP')
      const { store: member, address } = asleep.said
      const hasBoot = async (boot: number): Promise<boolean> =>
        (await members()).some(each => each.store === member && each.boot === boot)
      await eventually(() => hasBoot(2), 'another node has its place', 120_000)
      await haveRun(before)
      asleep.child.kill('SIGCONT')
      await eventually(() => hasBoot(3), 'it has its slot again', 120_000)
      await context.expect
        .poll(() => asleep.said, { timeout: 60_000 })
        .toMatchObject({ store: member, address, live: 3 })
      await haveRun(await schedule('after', 0))
    },
  )
})
