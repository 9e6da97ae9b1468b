/** A poison handler must not take down all nodes of a mesh at the same time, or fail other runs. */

import { describe, expect, test } from 'vitest'
import { deadlyMesh, lastRunOf, POISON } from './deadly-mesh.ts'

const IDS = ['a', 'b', 'c', 'd', 'e', 'f']

describe.each(['at-least-once', 'exactly-once'] as const)('%s', guarantee => {
  test.each([
    [3, 0, undefined],
    [3, 3, undefined],
    [3, 4000, undefined],
    [2, 50, undefined],
    [3, 1000, 0],
    [3, 1000, 1],
    [3, 1000, 2],
  ])(
    'of %i nodes, a run that crashes after %i ms kills three processes (only worker: %s)',
    async (nodes, afterMs, deadlyAt) => {
      const { mesh, crashes, supervise } = await deadlyMesh(nodes, afterMs, deadlyAt)
      await mesh.node.schedule([
        ...IDS.map(id => ({ id, name: 'slow', guarantee, after: '10s', retry: 2 })),
        { id: 'deadly', name: 'deadly', guarantee, after: '10s' },
      ])
      await supervise(400_000)
      expect(crashes).toHaveLength(3)
      expect(Math.max(...crashes)).toBeLessThan(3)
      expect(await lastRunOf(mesh, 'deadly')).toMatchObject(POISON)
      for (const id of IDS) expect(await lastRunOf(mesh, id)).toMatchObject({ state: 'completed' })
    },
  )

  test('a saga that crashes in a step is rolled back', async () => {
    const { mesh, crashes, supervise, undone } = await deadlyMesh(3, 0)
    await mesh.node.schedule({ id: 'deadly', name: 'deadly', guarantee, payload: 'in a step' })
    await supervise(200_000)
    expect(await lastRunOf(mesh, 'deadly')).toMatchObject(POISON)
    expect([undone, crashes.length]).toEqual([['deadly'], 3])
  })

  test.each(['skip', 'allow'] as const)(
    'a recurring poison task with overlap %s pauses after five crashes',
    async overlap => {
      const { mesh, crashes, supervise } = await deadlyMesh(3, 0)
      await mesh.node.schedule({ id: 'deadly', name: 'deadly', guarantee, every: '10s', overlap })
      await supervise(600_000)
      expect(crashes).toEqual([1, 2, 1, 1, 1])
      expect((await mesh.node.task('deadly'))?.state).toBe('paused')
    },
  )
})
