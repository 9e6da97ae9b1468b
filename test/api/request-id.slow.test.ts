/** A call with a requestId executes once, even if another caller repeats it on another node. */

import { expect, test } from 'vitest'
import { createTestMesh } from '../../testing/index.ts'

const open = (nodes: number) => createTestMesh({ nodes, handlers: { work: async run => run.payload } })

test('repeating schedule() with a requestId on another node returns the same task', async () => {
  await using mesh = await open(3)
  const call = { requestId: 'order 17' }
  const first = await mesh.node.schedule({ name: 'work', payload: 1 }, call)
  const again = await mesh.nodes[1]!.schedule({ name: 'work', payload: 1 }, call)
  expect(again).toMatchObject({ id: first.id, name: 'work', status: 'created' })
  await mesh.advance('10s')
  await mesh.nodes[2]!.schedule({ name: 'work', payload: 1 }, call)
  await mesh.advance('1s')
  expect(mesh.ran('work')).toHaveLength(1)
  const other = await mesh.node.schedule({ name: 'work', payload: 1 }, { requestId: 'order 18' })
  expect(other.id).not.toBe(first.id)
})

test('a requestId deduplicates a list of 25,000 tasks', async () => {
  await using mesh = await open(1)
  const list = Array.from({ length: 25_000 }, (_, i) => ({ name: 'work', payload: i, after: '1h' }) as const)
  const first = await mesh.node.schedule(list, { requestId: 'bulk' })
  const again = await mesh.node.schedule(list, { requestId: 'bulk' })
  expect(new Set(first.map(({ id }) => id)).size).toBe(list.length)
  expect(again.map(({ id }) => id)).toEqual(first.map(({ id }) => id))
  expect((await mesh.node.status()).counters.created).toBe(list.length)
})

test('a repeated command returns the original response, even after a crash', async () => {
  await using mesh = await open(1)
  await mesh.node.schedule({ id: 'a', name: 'work', every: '1h' })
  const run = await mesh.node.trigger('a', { requestId: 'now' })
  expect(await mesh.node.trigger('a', { requestId: 'now' })).toBe(run)
  mesh.crash(0)
  await mesh.restart(0)
  expect(await mesh.node.trigger('a', { requestId: 'now' })).toBe(run)
  expect(await mesh.node.trigger('a', { requestId: 'again' })).not.toBe(run)
  expect(await mesh.node.cancel('a', { requestId: 'now' })).toBe(true)
  expect(await mesh.node.cancel('a', { requestId: 'now' })).toBe(true)
  expect(await mesh.node.cancel('a')).toBe(false)
})

test('an invalid requestId is rejected', async () => {
  await using mesh = await open(1)
  for (const requestId of ['', 'x'.repeat(256), 'ä', 5 as never])
    await expect(mesh.node.cancel('a', { requestId })).rejects.toMatchObject({ field: 'requestId' })
})
