/** Follows docs/operations/disaster-recovery.md after the loss of every replica of some tasks. */

import { expect, test } from 'vitest'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

type Node = TestMesh['node']

const handlers = { pay: () => 'paid' }
const idsOf = (prefix: string): string[] => Array.from({ length: 60 }, (_, i) => `${prefix}${i}`)
const payment = (id: string) => ({ id, name: 'pay', guarantee: 'exactly-once' }) as const
const ran = (mesh: TestMesh, prefix: string): string[] =>
  mesh
    .ran('pay')
    .flatMap(({ task }) => (task.startsWith(prefix) ? task : []))
    .sort()

/** Crashes the replicas of a finished task. `isVoterCount` chooses among the replica sets. */
async function loseReplicas(nodes: number, isVoterCount: (count: number) => boolean) {
  const mesh = await meshOf({ nodes, handlers })
  await mesh.advance('20s')
  await mesh.node.schedule(idsOf('old').map(payment))
  await mesh.node.schedule(idsOf('later').map(id => ({ ...payment(id), after: '2m' })))
  await mesh.advance('5s')
  const { voters = [] } = (await mesh.node.status()).mesh?.strict ?? {}
  const replicasOf = async (id: string): Promise<string[]> =>
    (await mesh.node.ring(id)).range?.list.map(({ node }) => node) ?? []
  const sets = await Promise.all(idsOf('old').map(replicasOf))
  const at = sets.findIndex(set => isVoterCount(set.filter(node => voters.includes(node)).length))
  const lost = sets[at] as string[]
  const later = await Promise.all(idsOf('later').map(replicasOf))
  const surviving = idsOf('later').filter((_, i) => later[i]?.some(node => !lost.includes(node)))
  const indexes = lost.map(node => Number(node.at(-1)))
  for (const i of indexes) mesh.crash(i)
  await mesh.advance('15s')
  const node = mesh.nodes.find((_, i) => !indexes.includes(i)) as Node
  return { mesh, node, lost, indexes, surviving, lostId: `old${at}` }
}

test.each([
  ['most voters', 5, (count: number) => count === 3],
  ['all voters', 4, (count: number) => count === 3],
  ['a minority of the voters', 7, (count: number) => count < 3],
])('recover() resumes all strict tasks after the loss of a range and of %s', async (_, nodes, isCount) => {
  const { mesh, node, lost, indexes, surviving, lostId } = await loseReplicas(nodes, isCount)
  for (const each of lost) await node.forget(each)
  await mesh.until(node.recover({ acceptDuplicates: true }))
  for (const i of indexes) await mesh.restart(i, { wipe: true })
  await mesh.advance('30s')

  await mesh.until(node.schedule([...idsOf('new'), lostId].map(payment)))
  await mesh.advance('70s')
  expect(ran(mesh, 'new')).toEqual(idsOf('new').sort())
  expect(ran(mesh, 'later')).toEqual(surviving.sort())
  expect(ran(mesh, 'old')).toEqual([...idsOf('old'), lostId].sort())
  await expect(mesh.until(node.recover({ acceptDuplicates: true }))).rejects.toThrow(/No recovery is needed/)
})

test('a lost commit is abandoned only after both forget() and recover()', async () => {
  const { mesh, node, lost, lostId } = await loseReplicas(7, count => count < 3)
  await expect(mesh.until(node.recover({ acceptDuplicates: true }))).rejects.toThrow(/carillon forget/)
  for (const each of lost) await node.forget(each)
  await mesh.advance('15s')
  await expect(mesh.until(node.schedule(payment(lostId)))).rejects.toThrow(/carillon recover/)
  expect(await mesh.until(node.recover({ acceptDuplicates: true }))).toEqual([])
  await mesh.until(node.schedule(payment(lostId)))
})

test('fencing tokens keep increasing after a recovery on a node that has never been a voter', async () => {
  const fences: string[] = []
  const mesh = await meshOf({ nodes: 2, handlers: { pay: ({ fence }) => void fences.push(fence as string) } })
  await mesh.node.schedule({ ...payment('rent'), every: '10s' })
  const [voter] = (await mesh.node.status()).mesh?.strict?.voters ?? []
  const lost = Number(voter?.at(-1))
  for (let i = 0; i < 4; i++) {
    mesh.crash(i % 2)
    await mesh.restart(i % 2)
    await mesh.advance('20s')
  }
  mesh.crash(lost)
  await mesh.advance('15s')
  const before = fences.length
  const node = mesh.nodes[1 - lost] as Node
  await node.forget(voter as string)
  await mesh.until(node.recover({ acceptDuplicates: true }))
  await mesh.advance('20s')
  expect(fences.length).toBeGreaterThan(before)
  expect(fences).toEqual([...new Set(fences)].sort())
})
