/** `startWithin` applies to a run that has received a message, and a deadline never changes the order of a FIFO queue. */

import { describe, expect, test } from 'vitest'
import { meshOf } from '../meshes.ts'

const FIFO = { name: 'work', inOrder: true, tenant: 'acme' }

async function startMesh(nodes: number) {
  const work = ({ payload }) => (payload === 'slow' ? mesh.sleep('40s') : undefined)
  const mesh = await meshOf({ nodes, handlers: { work } })
  return mesh
}

describe.each([
  ['at-least-once', 1],
  ['exactly-once', 3],
] as const)('an %s task on %i nodes', (guarantee, nodes) => {
  test.each([0, '15s'] as const)('misses its deadline although it has a message (after: %s)', async after => {
    const mesh = await startMesh(nodes)
    await mesh.node.pauseQueue('work', { for: '40s' })
    const { id } = await mesh.node.schedule({ name: 'work', guarantee, after, startWithin: '10s' })
    await mesh.node.send(id, 'approved', true)
    await mesh.advance('45s')
    expect(mesh.runs).toEqual([])
    expect(await mesh.node.runs(id)).toMatchObject([{ state: 'missed' }])
  })

  test('keeps its triggered run behind its FIFO predecessor, and counts the deadline from the trigger', async () => {
    const mesh = await startMesh(nodes)
    await mesh.node.schedule({ ...FIFO, guarantee, payload: 'slow' })
    const { id } = await mesh.node.schedule({ ...FIFO, guarantee, after: '1h', startWithin: '30s' })
    await mesh.advance('20s')
    await mesh.node.trigger(id)
    await mesh.advance('25s')
    const [first, triggered] = mesh.runs
    expect(triggered.at).toBeGreaterThanOrEqual(first.endedAt as number)
    expect(await mesh.node.runs(id)).toMatchObject([{ state: 'completed' }])
  })
})

test('result() rejects with RUN_MISSED if the run misses its deadline', async () => {
  const mesh = await startMesh(1)
  const task = await mesh.node.schedule({ name: 'nobody', startWithin: '10s' })
  await expect(mesh.until(task.result())).rejects.toMatchObject({ code: 'RUN_MISSED' })
})
