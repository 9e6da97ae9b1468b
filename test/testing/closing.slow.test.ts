/** A node that closes or drains answers the calls of the handlers that are still running. */

import { expect, test } from 'vitest'
import type { Node } from '../../src/api/types.ts'
import type { TestMesh } from '../../testing/index.ts'
import { meshOf } from './meshes.ts'

/** Returns once node 0 runs a handler, which makes the `calls` two seconds later. */
async function busyMesh(nodes: number, calls: (node: Node) => unknown): Promise<TestMesh> {
  const mesh = await meshOf({ nodes, handlers: { receipt: () => 'sent' } })
  const { node } = mesh
  node.handle('api', () => undefined, { limit: { rate: '100/h' } })
  node.handle('order', () => mesh.sleep('2s').then(() => calls(node)))
  await node.schedule({ name: 'order', retry: false })
  await mesh.until(() => mesh.ran('order').length > 0)
  return mesh
}

async function scheduleFourReceipts(node: Node): Promise<void> {
  await node.ready()
  await node.schedule({ name: 'receipt' })
  await node.schedule({ id: 'strict', name: 'receipt', guarantee: 'exactly-once' })
  await node.withLimit('api', () => node.schedule({ key: 'k', name: 'receipt', guarantee: 'at-most-once' }))
  await node.schedule(['yearly', 'unwanted'].map(id => ({ id, name: 'receipt', every: '365d' })))
  await node.pause('yearly')
  await node.resume('yearly')
  await node.trigger('yearly')
  await node.send('unwanted', 'hello', 1)
  await node.cancel('unwanted')
  await node.setLimit('api', { rate: '50/h' })
  expect(await node.task('yearly')).not.toBeNull()
}

test.each([
  { nodes: 1, closing: [0] },
  { nodes: 2, closing: [0] },
  { nodes: 2, closing: [0, 1] },
  { nodes: 3, closing: [0] },
  { nodes: 3, closing: [0, 1, 2] },
])('a handler can make calls while nodes $closing of $nodes close', async ({ nodes, closing }) => {
  const mesh = await busyMesh(nodes, scheduleFourReceipts)
  const from = mesh.now
  await Promise.all(closing.map(i => mesh.nodes[i]?.close()))
  expect(mesh.ran('order')).toMatchObject([{ outcome: 'completed' }])
  expect(mesh.now - from).toBeLessThan(10_000)
  await expect(mesh.node.schedule({ name: 'receipt' })).rejects.toMatchObject({ code: 'CLOSED' })
  await mesh.advance('1s')
  for (const i of closing) await mesh.restart(i)
  await mesh.advance('15s')
  expect([mesh.ran('order').length, mesh.ran('receipt').length]).toEqual([1, 4])
})

test('a handler can make calls while its node drains', async () => {
  const mesh = await busyMesh(3, scheduleFourReceipts)
  await mesh.node.drain()
  await mesh.advance('15s')
  expect(mesh.ran('order')).toMatchObject([{ outcome: 'completed' }])
  expect(mesh.ran('receipt')).toHaveLength(4)
})

test('a handler can watch events while its node closes', async () => {
  const mesh: TestMesh = await busyMesh(1, async node => {
    const next = node.watch().next()
    await mesh.sleep(100)
    await node.schedule({ id: 'a', name: 'receipt', after: '1h' })
    await node.cancel('a')
    return (await mesh.meanwhile(next)).done
  })
  await mesh.node.close()
  expect(mesh.ran('order')).toMatchObject([{ outcome: 'completed', result: false }])
})

test('an idle node does not wait for the handlers of a node that stays', async () => {
  const mesh = await meshOf({ nodes: 2 })
  mesh.node.handle('slow', () => mesh.sleep('1m'))
  await mesh.node.schedule({ name: 'slow' })
  await mesh.advance('1s')
  const from = mesh.now
  await mesh.nodes[1]?.close()
  expect(mesh.now - from).toBeLessThan(4000)
})
