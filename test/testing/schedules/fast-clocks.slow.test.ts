/** A fast clock does not stall a schedule, and no occurrence runs twice when the clock is corrected. */

import { expect, test } from 'vitest'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

const IDS = ['a', 'b', 'c', 'd', 'e', 'f']

async function ticking(nodes: number, options: object = {}, partitions = undefined): Promise<TestMesh> {
  const mesh = await meshOf({ nodes, partitions, handlers: { tick: () => 1 } })
  await mesh.node.schedule(IDS.map(id => ({ id, name: 'tick', every: '10s', ...options })))
  await mesh.advance('25s')
  return mesh
}

async function expectTicks(mesh: TestMesh): Promise<void> {
  await mesh.advance('20s')
  const before = mesh.runs.length
  await mesh.advance('30s')
  expect(mesh.runs.length - before).toBe(3 * IDS.length)
}

function expectNoRepeats({ runs }: TestMesh): void {
  expect(new Set(runs.map(({ task, scheduledAt }) => `${task} ${scheduledAt}`)).size).toBe(runs.length)
}

test('a node that knows its clock is fast uses the time of the majority while the others are down', async () => {
  const mesh = await ticking(3, {}, 'available')
  mesh.skew(2, '1h')
  await mesh.advance('10s')
  for (const node of [0, 1]) mesh.crash(node)
  await expectTicks(mesh)
  expect(mesh.runs.filter(({ scheduledAt }) => scheduledAt > mesh.now)).toEqual([])
  for (const node of [0, 1]) await mesh.restart(node)
  await expectTicks(mesh)
})

test('returning nodes resume the schedules that a lone node ran with a fast clock', async () => {
  const mesh = await ticking(3, {}, 'available')
  for (const node of [0, 1, 2]) mesh.crash(node)
  mesh.skew(2, '1h')
  await mesh.restart(2)
  await mesh.advance('40s')
  expect(mesh.runs.some(({ scheduledAt }) => scheduledAt > mesh.now)).toBe(true)
  for (const node of [0, 1]) await mesh.restart(node)
  await expectTicks(mesh)
})

test.each([
  [1, false, {}],
  [1, true, {}],
  [1, false, { misfire: 'skip' }],
  [1, true, { guarantee: 'at-most-once' }],
  [2, false, {}],
  [2, false, { guarantee: 'exactly-once' }],
])('%i nodes resume after each correction (restart: %s, %j)', async (nodes, isRestarted, options) => {
  const mesh = await ticking(nodes, options)
  for (let i = 0; i < 2; i++) {
    mesh.skew(0, '5m')
    await mesh.advance('30s')
    if (isRestarted) mesh.crash(0)
    mesh.skew(0, 0)
    if (isRestarted) await mesh.restart(0)
    await expectTicks(mesh)
  }
  await mesh.advance('5m')
  await expectTicks(mesh)
  expectNoRepeats(mesh)
})

test('a standalone node resumes after its clock was a year ahead', async () => {
  const mesh = await ticking(1)
  mesh.skew(0, '365d')
  await mesh.advance('30s')
  mesh.skew(0, 0)
  await expectTicks(mesh)
  await mesh.node.schedule(IDS.map(id => ({ id, name: 'tick', every: '10s', payload: 'deployed' })))
  await expectTicks(mesh)
})

test('a second step back does not repeat the occurrences that ran after the correction', async () => {
  const mesh = await ticking(1)
  mesh.skew(0, '5m')
  await mesh.advance('30s')
  mesh.skew(0, 0)
  await mesh.advance('6m')
  mesh.skew(0, '-4m')
  await mesh.advance('4m')
  await expectTicks(mesh)
  expectNoRepeats(mesh)
})

test('a task with `when` follows every completion before and after a correction', async () => {
  const mesh = await meshOf({ nodes: 1, handlers: { tick: () => 1 } })
  await mesh.node.schedule({ id: 'source', name: 'tick', every: '10s' })
  await mesh.node.schedule({ id: 'report', name: 'tick', when: { all: ['source'] } })
  for (const skew of [0, 300_000, 0]) {
    const before = mesh.ran({ task: 'source' }).length
    mesh.skew(0, skew)
    await mesh.advance('33s')
    expect(mesh.ran({ task: 'source' }).length).toBeGreaterThanOrEqual(before + 3)
    expect(mesh.ran({ task: 'report' })).toHaveLength(mesh.ran({ task: 'source' }).length)
  }
})
