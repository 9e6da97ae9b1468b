/** With one wrong clock, no run starts early or gets stuck, and the other nodes keep serving calls. */

import { expect, test } from 'vitest'
import type { MeshView } from '../../../src/model/task/views.ts'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

const TASKS = 24
const EVERY_MS = 10_000

async function statusOf(mesh: TestMesh, number: number): Promise<MeshView> {
  const { mesh: view } = await (mesh.nodes[number] as (typeof mesh.nodes)[number]).status()
  if (view === null) throw new Error('the node belongs to a mesh')
  return view
}

for (const off of ['1h', '-1h', '30s', '-30s']) {
  test(`a node whose clock is off by ${off} gives up its ranges until the clock is corrected`, async () => {
    const mesh = await meshOf({ nodes: 3, handlers: { tick: () => 1 } })
    const definitions = Array.from({ length: TASKS }, (_, i) => ({
      id: `t${i}`,
      name: 'tick',
      every: EVERY_MS,
    }))
    await mesh.node.schedule(definitions)
    await mesh.advance('1m')
    expect((await statusOf(mesh, 2)).ranges.owned).toBeGreaterThan(0)
    const before = mesh.runs.length

    mesh.skew(2, off)
    await mesh.advance('2m')
    const wrong = await statusOf(mesh, 2)
    expect([wrong.ranges.owned, wrong.refusals.map(({ code }) => code)]).toEqual([0, ['CLOCK_WRONG']])
    const runs = mesh.runs.slice(before)
    expect(runs).toHaveLength(TASKS * 12)
    for (const { lateMs } of runs) expect(Math.abs(lateMs)).toBeLessThan(3000)
    // Calls also succeed for tasks in the skewed node's ranges.
    for (const { id } of definitions) await mesh.node.schedule({ id, name: 'tick', every: EVERY_MS })

    mesh.skew(2, 0)
    await mesh.advance('2m')
    const right = await statusOf(mesh, 2)
    expect(right.ranges.owned).toBeGreaterThan(0)
    expect(right.refusals).toEqual([])
    expect(mesh.runs.slice(before)).toHaveLength(TASKS * 24)
  })
}

test('a node that restarts with a fast clock starts nothing early while only one other node is up', async () => {
  const mesh = await meshOf({ nodes: 3, handlers: { tick: () => 1 } })
  await mesh.node.schedule(
    Array.from({ length: TASKS }, (_, i) => ({ id: `t${i}`, name: 'tick', after: '10m' })),
  )
  await mesh.advance('5s')
  mesh.crash(1)
  mesh.crash(2)
  mesh.skew(2, '1h')
  await mesh.restart(2)
  await mesh.advance('2m')
  expect(mesh.runs).toHaveLength(0)
  expect((await statusOf(mesh, 2)).refusals.map(({ code }) => code)).toEqual(['CLOCK_WRONG'])
  await mesh.advance('10m')
  expect(mesh.runs).toHaveLength(TASKS)
})
