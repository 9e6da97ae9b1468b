/** `mesh.ownership: 'single'`: one node owns all tasks, the others stand by. */

import { afterEach, beforeEach, expect, test } from 'vitest'
import { createNode } from '../../../src/index.ts'
import { eventually, LoopbackNodes, SECRET } from '../../support/loopback-nodes.ts'

let all: LoopbackNodes

beforeEach(async () => {
  all = await LoopbackNodes.make()
})

afterEach(() => all.close())

const start = async (join: readonly string[], mesh = {}) =>
  all.add(
    await createNode({
      store: 'memory',
      listen: '127.0.0.1:0',
      join,
      mesh: { secret: SECRET, ownership: 'single', ...mesh },
      network: 'local',
      handlers: { where: () => true },
    }),
  )

test('one node owns all tasks, and another takes over when it stops', async () => {
  const first = await start([])
  const others = [await start([first.address as string]), await start([first.address as string])]
  const nodes = [first, ...others]
  const owned = async (node: (typeof nodes)[number]) => (await node.status()).mesh?.ranges.owned
  await eventually(async () => {
    const views = await Promise.all(nodes.map(node => node.status()))
    return views.every(({ mesh }) => mesh?.stores.length === 3 && mesh.ranges.belowReplicas === 0)
  }, 'three nodes, with copies')
  // Replication finishes before a range is handed to its first replica. The range has no owner during the handover.
  await eventually(async () => {
    const head = (await first.ring('any')).range?.list[0]?.store
    const views = await Promise.all(nodes.map(node => node.status()))
    return views.find(({ store }) => store === head)?.mesh?.ranges.owned === 1
  }, 'the first of the list acts')
  const counts = await Promise.all(nodes.map(owned))
  expect(counts.toSorted()).toEqual([0, 0, 1])

  const acting = nodes[counts.indexOf(1)] as (typeof nodes)[number]
  const rest = nodes.filter(node => node !== acting)
  const tasks = await rest[0]?.schedule(
    Array.from({ length: 20 }, () => ({ name: 'where', after: '3s' }) as const),
  )
  await acting.close({ graceMs: 0 })
  expect(await Promise.all((tasks ?? []).map(task => task.result()))).toEqual(Array(20).fill(true))
  expect((await Promise.all(rest.map(owned))).toSorted()).toEqual([0, 1])
})

test('a node with a different mesh.ownership is rejected with the reason', async () => {
  const first = await start([])
  const other = all.add(
    await createNode({
      store: 'memory',
      listen: '127.0.0.1:0',
      join: [first.address as string],
      mesh: { secret: SECRET },
      network: 'local',
      log: false,
    }),
  )
  await expect(other.closed).rejects.toThrow(
    /mesh uses mesh.ownership 'single'.* Set mesh.ownership to 'single'/,
  )
})
