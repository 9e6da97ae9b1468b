/** Tests that a node without a task's data rejects calls about the task, and that other nodes still report absence. */

import { expect, test } from 'vitest'
import type { ClientCalls } from '../../src/api/client-calls.ts'
import { IdGenerator } from '../../src/lib/id-generator.ts'
import { CALLER_BYTES } from '../../src/model/task/definition.ts'
import type { TestMesh } from '../../testing/index.ts'
import { meshOf } from './meshes.ts'

type Node = TestMesh['node']

const handlers = { renew: () => 'renewed' }
const IDS = Array.from({ length: 24 }, (_, i) => `order-${i}`)
const GUARANTEES = ['at-least-once', 'exactly-once', 'at-most-once'] as const
const ORDERS = IDS.map(
  (id, i) => ({ id, name: 'renew', after: '30d', guarantee: GUARANTEES[i % 3] }) as const,
)

/** Returns the distinct outcomes of the calls: error codes, `null`, `false` or `found`. */
async function outcomesOf(mesh: TestMesh, calls: readonly Promise<unknown>[]): Promise<string[]> {
  const outcomes = calls.map(call =>
    call.then(
      value => (value ? 'found' : String(value)),
      ({ code }) => code as string,
    ),
  )
  return [...new Set(await mesh.until(Promise.all(outcomes), { within: '50s' }))].sort()
}

function reads(node: Node): Promise<unknown>[] {
  return IDS.map(id => node.task(id))
}

function lists(node: Node): Promise<unknown>[] {
  return [
    Array.fromAsync(node.tasks()),
    Array.fromAsync(node.tasks({ text: 'order' })),
    node.runs({}).page(),
    node.runs({ text: 'order' }).page(),
    node.runs({}).counts(),
  ]
}

async function expectPromptAbsence(mesh: TestMesh, node: Node): Promise<void> {
  const since = mesh.now
  expect(
    await outcomesOf(
      mesh,
      IDS.map(id => node.task(`no-${id}`)),
    ),
  ).toEqual(['null'])
  expect(await outcomesOf(mesh, lists(node))).toEqual(['found'])
  expect(mesh.now - since).toBeLessThan(2000)
}

/** Returns the members that store one of the orders, and that include less than half of the voters. */
async function replicasOfAnOrder({ node }: TestMesh): Promise<string[]> {
  const { voters = [] } = (await node.status()).mesh?.strict ?? {}
  const sets = await Promise.all(IDS.map(async id => (await node.ring(id)).range?.list ?? []))
  const found = sets.find(set => 2 * set.filter(each => voters.includes(each.node)).length < voters.length)
  return found?.map(({ store }) => store) ?? []
}

test.each([3, 5])('the minority of %i nodes never denies a task of the majority', async nodes => {
  const mesh = await meshOf({ nodes, handlers })
  await mesh.node.schedule(ORDERS.slice(0, 3).map(order => ({ ...order, after: 0 })))
  await mesh.advance('2s')
  const { node } = mesh
  const minority = mesh.nodes.at(-1) as Node
  mesh.partition(nodes === 3 ? [2] : [3, 4])
  await mesh.advance('15s')
  await node.schedule(ORDERS)
  const { id: generated } = await node.schedule({ name: 'renew', after: '30d' })
  const calls = [generated, ...IDS.slice(3, 6)].flatMap(id => [
    ...[minority.result(id), minority.runs(id), minority.explain(id), minority.logs(id)],
    ...[minority.pause(id), minority.trigger(id), minority.retry(id), minority.send(id, 'paid', 1)],
  ])
  const byKey = Array.fromAsync(minority.tasks({ name: 'renew', key: 'k' }))
  const cancels = IDS.slice(0, 3).map(id => minority.cancel(id))
  const outcomes = await outcomesOf(mesh, [
    ...reads(minority),
    ...calls,
    ...cancels,
    ...lists(minority),
    byKey,
  ])
  // A change whose retry is in flight at the deadline has an unknown outcome.
  expect(outcomes.filter(code => code !== 'NOT_DURABLE')).toEqual(['NOT_OWNER'])
  // Two of five nodes are a write quorum, so they may have tasks that the majority cannot list.
  if (nodes === 3) expect(await Array.fromAsync(node.tasks())).toHaveLength(IDS.length + 1)
  expect(await outcomesOf(mesh, [...reads(node), node.task(generated)])).toEqual(['found'])

  mesh.heal()
  const whileHealing: Promise<unknown>[] = []
  for (let i = 0; i < 20; i++) {
    whileHealing.push(...reads(minority).map(read => read.catch(() => 'rejected')))
    await mesh.advance(300)
  }
  expect(await outcomesOf(mesh, whileHealing)).toEqual(['found'])
})

test('the majority never denies a task that two of five nodes have accepted', async () => {
  const mesh = await meshOf({ nodes: 5, handlers, partitions: 'available' })
  const older = new IdGenerator(new Uint8Array(CALLER_BYTES), () => mesh.now).next()
  await mesh.advance('2m')
  mesh.partition([3, 4])
  await mesh.advance('20s')
  const tasks = await mesh.until(
    (mesh.nodes[4] as Node).schedule(IDS.map(() => ({ name: 'renew', after: '30d' }))),
  )
  const read = () => tasks.map(({ id }) => mesh.node.task(id))
  await mesh.advance('90s')
  expect(await outcomesOf(mesh, read())).toEqual(['NOT_OWNER'])
  expect(await outcomesOf(mesh, [mesh.node.task(older)])).toEqual(['null'])

  mesh.heal()
  const whileHealing: Promise<unknown>[] = []
  for (let i = 0; i < 20; i++) {
    whileHealing.push(...read().map(each => each.catch(() => 'rejected')))
    await mesh.advance(600)
  }
  expect(await outcomesOf(mesh, whileHealing)).toEqual(['found'])
})

test.each(['stay cut off', 'crash'])(
  'the majority never misses a task from the first seconds of a partition if the other two nodes %s',
  async fate => {
    const mesh = await meshOf({ nodes: 5, handlers })
    await mesh.advance('2s')
    mesh.partition([3, 4])
    const accepted: string[] = []
    for (let i = 0; i < 100; i++) {
      mesh.nodes[4]?.schedule({ id: `order-${i}`, name: 'renew', after: '30d' }).then(
        ({ id }) => accepted.push(id),
        () => undefined,
      )
      await mesh.advance(10)
    }
    expect(accepted).not.toEqual([])
    const read = () => accepted.map(id => mesh.node.task(id))
    if (fate === 'crash') {
      for (const i of [3, 4]) mesh.crash(i)
      mesh.heal()
    }
    // The replica sets change when the two nodes have been unreachable for a minute.
    for (const wait of ['15s', '90s'] as const) {
      await mesh.advance(wait)
      expect(await outcomesOf(mesh, [...read(), ...lists(mesh.node)])).toEqual(['NOT_OWNER'])
      expect((await mesh.node.queues()).partial).toBe(true)
    }
    await mesh.node.schedule(IDS.map(id => ({ id: `new-${id}`, name: 'renew', after: '30d' })))

    if (fate === 'crash') await mesh.restart(3)
    else mesh.heal()
    const whileHealing: Promise<unknown>[] = []
    for (let i = 0; i < 20; i++) {
      whileHealing.push(...read().map(each => each.catch(() => 'rejected')))
      await mesh.advance(600)
    }
    expect(await outcomesOf(mesh, whileHealing)).toEqual(['found'])
    await expectPromptAbsence(mesh, mesh.node)
  },
)

test('a mesh lists its tasks while two of five nodes are shut down', async () => {
  const mesh = await meshOf({ nodes: 5, handlers })
  await mesh.node.schedule(ORDERS)
  await Promise.all(mesh.nodes.slice(3).map(node => node.close()))
  await mesh.advance('80s')
  await expectPromptAbsence(mesh, mesh.node)
})

test('the node without the vote in a split pair never denies a strict task of the other node', async () => {
  const mesh = await meshOf({ nodes: 2, handlers })
  const order = { name: 'renew', after: '30d', guarantee: 'exactly-once' } as const
  await mesh.node.schedule(IDS.map(id => ({ ...order, id: `old-${id}` })))
  mesh.partition([0])
  await mesh.advance('20s')
  const hasVote = (await mesh.node.status()).mesh?.strict?.missed.length === 0
  const [voter, other] = (hasVote ? mesh.nodes : mesh.nodes.toReversed()) as [Node, Node]
  await voter.schedule({ ...order, id: 'new' })
  const calls = [other.task('new'), other.result('new'), other.cancel('new')]
  expect(await outcomesOf(mesh, calls)).toEqual(['NOT_OWNER'])
  await expectPromptAbsence(mesh, voter)
})

test('a node of a pair never denies a strict task that the stopped voter created during its downtime', async () => {
  const mesh = await meshOf({ nodes: 2, handlers })
  const order = { name: 'renew', after: '30d', guarantee: 'exactly-once' } as const
  await mesh.node.schedule(IDS.map(id => ({ ...order, id: `old-${id}` })))
  const { store, mesh: status } = await mesh.node.status()
  const self = status?.stores.find(each => each.store === store)?.node as string
  const [voter, other] = status?.strict?.voters.includes(self) ? [0, 1] : [1, 0]
  mesh.crash(other)
  await mesh.until((mesh.nodes[voter] as Node).schedule({ ...order, id: 'new' }))
  mesh.crash(voter)
  const node = await mesh.restart(other)
  await mesh.advance('20s')
  expect(await outcomesOf(mesh, [node.task('new'), node.send('new', 'paid', 1)])).toEqual(['NOT_OWNER'])
})

test('a majority without any replica of some tasks rejects reads until the lost nodes are forgotten', async () => {
  const mesh = await meshOf({ nodes: 7, handlers })
  await mesh.node.schedule(
    Array.from(
      { length: 100 },
      (_, i) => ({ id: `strict-${i}`, name: 'renew', after: '30d', guarantee: 'exactly-once' }) as const,
    ),
  )
  await mesh.node.schedule(ORDERS)
  await mesh.advance('5s')
  const ids = await Promise.all(mesh.nodes.map(async each => (await each.status()).store))
  const lost = (await replicasOfAnOrder(mesh)).map(store => ids.indexOf(store))
  const node = mesh.nodes.find((_, i) => !lost.includes(i)) as Node
  for (const i of lost) mesh.crash(i)
  // The replica sets change when the lost nodes have been unreachable for a minute.
  for (const wait of ['15s', '45s'] as const) {
    await mesh.advance(wait)
    expect(await outcomesOf(mesh, reads(node))).toEqual(['NOT_OWNER', 'found'])
    expect(await outcomesOf(mesh, lists(node))).toEqual(['NOT_OWNER'])
  }
  expect((await node.queues()).partial).toBe(true)
  const { snapshots } = await (node as unknown as ClientCalls).openBackup()
  expect(snapshots.some(({ isUnsure }) => isUnsure)).toBe(true)
  // Rejected reads must not hold back new tasks, even those whose scheduling begins with a read.
  await node.schedule(IDS.map(id => ({ id: `new-${id}`, name: 'renew', cron: '0 0 1 6 *', jitter: 'auto' })))
  for (const i of lost) await node.forget(ids[i] as string)
  await mesh.advance('15s')
  await expectPromptAbsence(mesh, node)
})

test.each([
  [2, [0]],
  [2, [1]],
  [3, [0]],
  [5, [0, 1]],
])('a mesh of %i nodes reports absence after losing the nodes %j one by one', async (nodes, lost) => {
  const mesh = await meshOf({ nodes, handlers })
  await mesh.node.schedule(ORDERS)
  await mesh.advance('2s')
  for (const i of lost) {
    mesh.crash(i)
    await mesh.advance(lost.length > 1 ? '80s' : '15s')
  }
  await expectPromptAbsence(mesh, mesh.nodes.find((_, i) => !lost.includes(i)) as Node)
})

test('a mesh reports absence after a quick scale-down without draining', async () => {
  const mesh = await meshOf({ nodes: 6, handlers })
  await mesh.node.schedule(ORDERS)
  for (const node of mesh.nodes.slice(2).reverse()) {
    await mesh.advance('5s')
    await node.close()
  }
  await mesh.advance('80s')
  await expectPromptAbsence(mesh, mesh.node)
})

test('an isolated node returns the tasks that it has, and its calls time out after a restart', async () => {
  const mesh = await meshOf({ nodes: 3, handlers })
  await mesh.node.schedule(ORDERS)
  await mesh.advance('2s')
  mesh.partition([0])
  await mesh.advance('15s')
  expect(await outcomesOf(mesh, [...reads(mesh.node), mesh.node.logs('order-0')])).toEqual(['found'])
  mesh.crash(0)
  const node = await mesh.restart(0)
  const calls = [
    node.task('other'),
    node.result('other'),
    node.schedule({ id: 'other', name: 'renew' }),
    node.broadcast({ name: 'renew' }),
  ]
  expect(await outcomesOf(mesh, calls)).toEqual(['NOT_OWNER'])
  mesh.heal()
  await mesh.advance('15s')
  await expectPromptAbsence(mesh, node)
  expect(mesh.runs).toEqual([])
})
