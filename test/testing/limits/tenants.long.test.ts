/** Tenants share a handler's workers fairly, even if one tenant floods the queue. */

import { expect, test } from 'vitest'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

const OTHERS = ['ann', 'bob', 'cy', 'dee'] as const

/** Returns the number of finished runs for each other tenant, and their mean lateness in ms. */
async function runsOf(
  flood: number,
  nodes: number,
  seconds: number,
  handling = nodes,
): Promise<{ ended: number[]; lateMs: number }> {
  const mesh: TestMesh = await meshOf({ nodes, concurrency: 4 })
  for (const node of mesh.nodes.slice(0, handling)) node.handle('work', () => mesh.sleep(100))
  await mesh.advance('1s')
  const tasks = Array.from({ length: flood }, () => ({ name: 'work', tenant: 'flood' }))
  if (flood > 0) await mesh.node.schedule(tasks)
  const from = mesh.now
  await mesh.node.schedule(
    OTHERS.flatMap(tenant =>
      Array.from({ length: 2 * seconds }, (_, i) => ({
        ...{ name: 'work', tenant, at: from + i * 500 },
        payload: tenant,
      })),
    ),
  )
  await mesh.advance(`${seconds}s`)
  const others = mesh.ran({ outcome: 'completed' }).filter(({ payload }) => payload !== undefined)
  const lateMs = others.reduce((sum, run) => sum + run.lateMs, 0) / others.length
  await mesh.close()
  return { ended: OTHERS.map(tenant => others.filter(({ payload }) => payload === tenant).length), lateMs }
}

for (const [nodes, seconds] of [
  [1, 60],
  [3, 15],
] as const)
  test(`a tenant that floods ${nodes === 1 ? 'a node' : 'a mesh'} costs the others less than 5 % in ${seconds} s`, async () => {
    const calm = await runsOf(0, nodes, seconds)
    const flooded = await runsOf(70 * nodes * seconds, nodes, seconds)
    for (const [i, ended] of calm.ended.entries())
      expect(flooded.ended[i], OTHERS[i]).toBeGreaterThanOrEqual(0.95 * ended)
    // The other tenants wait only for one run to end, not for the whole backlog.
    expect(flooded.lateMs).toBeLessThan(250)
  })

test('tenant fairness holds when only one node has the handler', async () => {
  const calm = await runsOf(0, 3, 15, 1)
  const flooded = await runsOf(1500, 3, 15, 1)
  for (const [i, ended] of calm.ended.entries())
    expect(flooded.ended[i], OTHERS[i]).toBeGreaterThanOrEqual(0.9 * ended)
  expect(flooded.lateMs).toBeLessThan(500)
})

test('a handler receives the tenant of a task that another node owns', async () => {
  const mesh = await meshOf({ nodes: 3 })
  const told: string[] = []
  // Two thirds of the tasks belong to nodes without the handler.
  mesh.nodes[0]?.handle('work', ({ payload, tenant }) => void told.push(`${payload} ${tenant}`))
  await mesh.advance('1s')
  const tenants = ['acme', 'Ünal', undefined]
  const tasks = Array.from({ length: 30 }, (_, i) => ({ name: 'work', payload: i, tenant: tenants[i % 3] }))
  for (const task of tasks) await mesh.node.schedule(task)
  await mesh.advance('5s')
  expect(told.sort()).toEqual(tasks.map(({ payload, tenant }) => `${payload} ${tenant}`).sort())
  await mesh.close()
})
