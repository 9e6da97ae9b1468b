/** Recurring `broadcast()` calls without an ID. */

import { afterEach, expect, test, vi } from 'vitest'
import { LocalNode } from '../../../src/api/local-node.ts'
import { TRACKED_CALLS_MAX } from '../../../src/api/scheduling/recurring-broadcasts.ts'
import type { TestMesh } from '../../../testing/index.ts'
import { listed } from '../../node/fixture.ts'
import { meshOf } from '../meshes.ts'

afterEach(() => vi.restoreAllMocks())

async function threeProcesses(): Promise<TestMesh> {
  const mesh = await meshOf({ nodes: 3 })
  for (const node of mesh.nodes) node.handle('refresh', () => undefined, { broadcast: true })
  await mesh.advance('1s')
  return mesh
}

async function broadcastFrom(mesh: TestMesh, index: number, payload: unknown = 'v1'): Promise<string> {
  const [task] = await mesh.nodes[index]!.broadcast({ name: 'refresh', every: '1m', payload })
  return task!.id
}

async function stop(mesh: TestMesh, index: number, id: string, after = '1s'): Promise<void> {
  expect(await mesh.nodes[index]!.cancel(id)).toBe(true)
  await mesh.advance(after)
  await mesh.nodes[index]!.close()
}

async function refreshedIn(mesh: TestMesh): Promise<number[]> {
  const before = mesh.runs.length
  await mesh.advance('3m')
  return [...new Set(mesh.runs.slice(before).map(({ node }) => node))].sort()
}

test.each([
  ['just before its shutdown', 2, '1s'],
  ['long before its shutdown', 2, '2m'],
  ['that it has not scheduled', 1, '1s'],
])('a process that cancels a broadcast %s ends it everywhere', async (_, index, after) => {
  const mesh = await threeProcesses()
  const id = await broadcastFrom(mesh, 2)
  expect(await broadcastFrom(mesh, 0)).toBe(id)
  expect(await refreshedIn(mesh)).toEqual([0, 1, 2])
  expect((await mesh.node.status()).handlers).toEqual(['refresh'])
  await stop(mesh, index, id, after)
  expect(await refreshedIn(mesh)).toEqual([])
})

test('a deploy with another payload names the old tasks once the old process has left', async () => {
  const warn = vi.spyOn(LocalNode.prototype, 'warn').mockImplementation(() => undefined)
  const mesh = await threeProcesses()
  const old = await broadcastFrom(mesh, 2)
  for (const payload of ['v2', 'v2 again']) await broadcastFrom(mesh, 0, payload)
  await mesh.advance('2m')
  expect(warn).not.toHaveBeenCalled()
  await mesh.nodes[2]!.close()
  await mesh.advance('5m')
  expect(warn.mock.calls).toEqual([[expect.stringContaining(`keep running: ${old}. `)]])
})

test('a process can schedule more broadcasts than it tracks, without a warning', async () => {
  const warn = vi.spyOn(LocalNode.prototype, 'warn').mockImplementation(() => undefined)
  const mesh = await meshOf({ nodes: 1 })
  mesh.node.handle('refresh', () => undefined, { broadcast: true })
  for (let i = 0; i <= TRACKED_CALLS_MAX; i++) await broadcastFrom(mesh, 0, i)
  await mesh.advance('10s')
  expect(await listed(mesh.node.tasks())).toHaveLength(TRACKED_CALLS_MAX + 1)
  expect(warn).not.toHaveBeenCalled()
})
