/** The count of a long rate window survives restarts, crashes and changes of the limit's coordinator. */

import { expect, test } from 'vitest'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

const RATE = 10

function declare(mesh: TestMesh, node: number): void {
  mesh.nodes[node]?.handle('call', () => 'done', { limit: { rate: `${RATE}/h` } })
}

/** Returns at the first start, before any node has reported its starts. */
async function meshInBurst(nodes: number): Promise<TestMesh> {
  const mesh = await meshOf({ nodes })
  await mesh.node.schedule(Array.from({ length: 4 * RATE }, () => ({ name: 'call', after: '1s' as const })))
  for (let i = 0; i < nodes; i++) declare(mesh, i)
  await mesh.until(() => mesh.runs.length > 0)
  return mesh
}

test.each([1, 3])('a power cut of %i nodes during a burst allows no second burst', async nodes => {
  const mesh = await meshInBurst(nodes)
  for (let i = 0; i < nodes; i++) mesh.crash(i, { powerCut: true })
  for (let i = 0; i < nodes; i++) {
    await mesh.restart(i)
    declare(mesh, i)
  }
  await mesh.advance('20s')
  expect(mesh.runs.length).toBeLessThanOrEqual(RATE)
})

test.each([0, 1, 2])('losing node %i during a burst allows no second burst', async node => {
  const mesh = await meshInBurst(3)
  mesh.crash(node)
  await mesh.advance('20s')
  expect(mesh.runs.length).toBeLessThanOrEqual(RATE)
})

test('a crash just after a start wastes little of a daily rate', async () => {
  const mesh = await meshOf()
  const options = { concurrency: 1, limit: { rate: '100/d' } } as const
  await mesh.node.schedule(Array.from({ length: 200 }, () => ({ name: 'call' })))
  mesh.node.handle('call', () => mesh.sleep('1s'), options)
  await mesh.until(() => mesh.runs.length > 0)
  mesh.crash(0)
  await mesh.restart(0)
  mesh.node.handle('call', () => 'done', options)
  await mesh.advance('10s')
  expect(mesh.runs.length).toBeGreaterThanOrEqual(95)
  expect(mesh.runs.length).toBeLessThanOrEqual(100)
})

test('graceful restarts waste no tokens, and the window ends on time', async () => {
  const mesh = await meshOf()
  await mesh.node.schedule(Array.from({ length: 3 * RATE }, () => ({ name: 'call' })))
  const deploy = async (after: '1s' | '1h'): Promise<void> => {
    await mesh.node.close()
    await mesh.advance(after)
    await mesh.restart(0)
    mesh.node.handle('call', () => mesh.sleep(20), { limit: { rate: `${RATE}/h`, concurrency: 1 } })
    await mesh.advance(50)
  }
  for (let i = 0; i < 6; i++) await deploy('1s')
  expect(mesh.runs).toHaveLength(RATE)
  await deploy('1h')
  await mesh.advance('10s')
  expect(mesh.runs).toHaveLength(2 * RATE)
})

test('the counts of many tenants survive the replacement of every disk while the limit is idle', async () => {
  const mesh = await meshOf({ nodes: 3 })
  const tasks = Array.from({ length: 250 }, (_, i) => ({ name: 'call', tenant: `t${i}` }))
  const limit = { rate: '1/d', per: 'tenant' } as const
  mesh.node.handle('call', () => 'done', { limit })
  await mesh.node.schedule(tasks)
  await mesh.advance('5s')
  expect(mesh.runs).toHaveLength(tasks.length)
  for (const [i, node] of mesh.nodes.entries()) {
    await node.drain()
    await mesh.until(node.closed)
    await mesh.advance('1s')
    await mesh.restart(i, { wipe: true })
    await mesh.advance('5s')
  }
  mesh.node.handle('call', () => 'done', { limit })
  await mesh.node.schedule([...tasks, { name: 'call', tenant: 'new' }])
  await mesh.advance('5s')
  expect(mesh.runs).toHaveLength(tasks.length + 1)
})
