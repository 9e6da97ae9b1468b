/** Tests the order in which queued runs start, and the nodes that run them. */

import { expect, test } from 'vitest'
import type { Run } from '../../../src/index.ts'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

test('long runs are spread over all nodes: none waits while one is idle', async () => {
  const mesh: TestMesh = await meshOf({
    nodes: 3,
    concurrency: 1,
    handlers: { long: () => mesh.sleep('1h') },
  })
  const begun = mesh.now
  await mesh.node.schedule(Array.from({ length: 6 }, () => ({ name: 'long' })))
  await mesh.advance('3h')
  expect([0, 1, 2].map(node => mesh.ran({ node }).length)).toEqual([2, 2, 2])
  expect(Math.max(...mesh.runs.map(run => run.endedAt ?? Number.NaN)) - begun).toBeLessThan(2.1 * 3_600_000)
})

test('an urgent run is the next to start, however many wait', async () => {
  const mesh: TestMesh = await meshOf({
    concurrency: 1,
    handlers: { mail: () => mesh.sleep('1m') },
  })
  await mesh.node.schedule(Array.from({ length: 30 }, () => ({ name: 'mail' })))
  await mesh.advance('30s')
  await mesh.node.schedule({ id: 'urgent', name: 'mail', priority: 100 })
  await mesh.advance('2m')
  expect(mesh.runs[1]?.task).toBe('urgent')
})

test('a prefetched run that is stuck behind a long run keeps its queue position', async () => {
  const mesh: TestMesh = await meshOf({
    concurrency: 1,
    handlers: { work: ({ payload }: Run<string | null>) => mesh.sleep(payload ?? 1) },
  })
  const tasks = (prefix: string, count: number) =>
    Array.from({ length: count }, (_, i) => ({ id: `${prefix}${i}`, name: 'work' }))
  // These runs make the handler look fast, so the worker prefetches many runs.
  await mesh.node.schedule(tasks('quick', 50))
  await mesh.advance('10s')
  await mesh.node.schedule([{ id: 'long', name: 'work', payload: '1h' }, ...tasks('first', 5)])
  await mesh.advance('1m')
  await mesh.node.schedule(tasks('later', 5))
  await mesh.advance('2h')
  const order = mesh.runs.slice(50).map(run => run.task)
  expect(order).toEqual(['long', ...[...tasks('first', 5), ...tasks('later', 5)].map(({ id }) => id)])
})
