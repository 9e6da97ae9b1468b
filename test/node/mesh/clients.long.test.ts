/** Tests createClient() over real loopback connections. Its options are tested in test/api. */

import { afterEach, beforeEach, describe, expect, test } from 'vitest'
import {
  type Client,
  type CreateClientOptions,
  createClient,
  type Handlers,
  type Run,
  type Task,
} from '../../../src/index.ts'
import {
  eventually,
  type LoopbackNode,
  LoopbackNodes,
  listOf,
  liveOf,
  SECRET,
} from '../../support/loopback-nodes.ts'
import { SharedMesh } from '../../support/shared-mesh.ts'

let all: LoopbackNodes

beforeEach(async () => {
  all = await LoopbackNodes.make()
})

afterEach(() => all.close())

async function open(options: CreateClientOptions<Handlers>): Promise<Client> {
  return all.add(await createClient({ mesh: { secret: SECRET }, ...options })) as unknown as Client
}

const addressesOf = (nodes: readonly LoopbackNode[]): string[] => nodes.map(({ address }) => address)

/** Returns the node that receives the client's calls. */
async function gatewayOf(client: Client, nodes: readonly LoopbackNode[]): Promise<LoopbackNode> {
  const { store } = await client.status()
  for (const made of nodes) if ((await made.node.status()).store === store) return made
  throw new Error('the client is connected to none of them')
}

/** With only 12 tasks, one of three nodes would own none in about 1 of 40 test runs. */
const COUNT = 60

const idsOf = (prefix: string): string[] => Array.from({ length: COUNT }, (_, i) => `${prefix}-${i}`)

/** Schedules enough tasks that each node owns some. */
function schedule(client: Client, prefix: string, name: string, after = 0): Promise<Task[]> {
  return client.schedule(idsOf(prefix).map(id => ({ id, name, after })))
}

const resultsOf = (tasks: readonly Task[]): Promise<unknown[]> =>
  Promise.all(tasks.map(task => task.result()))

describe('a client of three nodes', () => {
  const mesh = new SharedMesh()

  test('reaches the tasks of all nodes through one node', async () => {
    const [first] = mesh.nodes
    const client = await open({ join: [first.address] })
    const tasks = await schedule(client, 'node', 'work')
    expect(tasks.every(({ copies }) => copies >= 2)).toBe(true)
    expect(new Set(await resultsOf(tasks))).toEqual(new Set(['a', 'b', 'c']))
    for (const id of idsOf('node'))
      expect((await client.runs(id)).map(({ state }) => state)).toEqual(['completed'])
    await schedule(client, 'late', 'work', 3_600_000)
    expect((await listOf(client.tasks())).map(({ id }) => id).toSorted()).toEqual(idsOf('late').toSorted())
    for (const id of idsOf('late')) expect(await client.cancel(id)).toBe(true)
    // The client does not count as a member.
    expect(await liveOf(first)).toBe(3)
  })

  test('runs the tasks of all nodes if no node has the handler', async () => {
    const ran: string[] = []
    const here = (run: Run<unknown>): string => {
      ran.push(run.taskId)
      return 'client'
    }
    const client = await open({ join: addressesOf(mesh.nodes), handlers: { here } })
    expect(new Set(await resultsOf(await schedule(client, 'client', 'here')))).toEqual(new Set(['client']))
    expect(ran.toSorted()).toEqual(idsOf('client').toSorted())
  })

  test('computes the costs of runs that stay queued on their nodes', async () => {
    const client = await open({ join: addressesOf(mesh.nodes) })
    let calls = 0
    client.handle('priced', () => calls++, { limit: { rate: '10/h', cost: () => 2 } })
    await schedule(client, 'priced', 'priced')
    const state = async () => [calls, (await client.status()).limits?.find(({ name }) => name === 'priced')]
    await expect.poll(state, { timeout: 60_000 }).toMatchObject([5, { running: 0, waiting: COUNT - 5 }])
    for (const id of idsOf('priced')) await client.cancel(id)
  })

  test('fails over to another node when its gateway stops, and receives events', async () => {
    const [first, ...rest] = mesh.nodes
    const there = (): string => 'client'
    // The client discovers the other nodes through the first.
    const client = await open({ join: [first.address], handlers: { there } })
    const runs: string[] = []
    client.on('run', ({ run }) => runs.push(run.state))
    const told: string[] = []
    client.on('member', ({ state }) => told.push(state))
    await resultsOf(await schedule(client, 'before', 'there'))
    expect(runs).toContain('completed')
    const results = resultsOf(await schedule(client, 'during', 'there', 2000))
    await mesh.all.stop(first)
    expect(rest).toContain(await gatewayOf(client, rest))
    expect(new Set(await results)).toEqual(new Set(['client']))
    expect(await resultsOf(await schedule(client, 'after', 'there'))).toHaveLength(COUNT)
    const gateway = await gatewayOf(client, rest)
    await mesh.all.stop(rest.find(made => made !== gateway) as LoopbackNode)
    await eventually(() => told.length > 0, 'the client is told of who leaves')
  })
})

describe('a client of one node', () => {
  test('keeps waiting for a result across a node restart', async () => {
    const node = await all.start({ name: 'a' })
    const client = await open({ join: [node.address] })
    const task = await client.schedule({ name: 'work', after: 2000 })
    const result = task.result()
    await all.stop(node)
    await all.start({ name: 'a', address: node.address })
    expect(await result).toBe('a')
  })

  test('joins with a single-use token instead of a secret', async () => {
    const node = await all.start({ name: 'a' })
    const token = await node.node.token()
    const client = all.add(await createClient({ join: [token] }))
    expect(await (await client.schedule({ name: 'work' })).result()).toBe('a')
    const again = createClient({ join: [token] })
    await expect(again).rejects.toMatchObject({
      code: 'TOKEN_REFUSED',
      message: expect.stringContaining('has already been used'),
    })
  })

  test('creates a join token for another client', async () => {
    const node = await all.start({ name: 'a' })
    const client = await open({ join: [node.address] })
    const other = all.add(await createClient({ join: [await client.token({ ttl: '1m' })] }))
    expect((await other.status()).store).toBe((await node.node.status()).store)
  })

  test('gets a specific error for a wrong secret or mesh name', async () => {
    const { address, refusals } = await all.start({ name: 'a' })
    const secret = open({ join: [address], mesh: { secret: 'what nobody else knows' } })
    await expect(secret).rejects.toMatchObject({
      code: 'SECRET_DIFFERS',
      message: expect.stringMatching(`${address}.*the secrets for the mesh "carillon" differ`),
    })
    const mesh = open({ join: [address], mesh: { name: 'other', secret: SECRET } })
    await expect(mesh).rejects.toMatchObject({ code: 'OTHER_MESH' })
    await eventually(() => refusals.includes('SECRET_DIFFERS'), 'the node is told')
  })
})
