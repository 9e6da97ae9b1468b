/** When a temporary change of a limit expires, the change that it covered applies again. */

import { expect, test } from 'vitest'
import {
  controlAt,
  isLaterControl,
  type QueueControl,
} from '../../../src/model/task/controls/queue-controls.ts'
import {
  changeAt,
  coverChange,
  EARLIER_CHANGES_MAX,
} from '../../../src/model/task/controls/temporary-changes.ts'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

async function busyMesh(nodes = 1): Promise<TestMesh> {
  const mesh: TestMesh = await meshOf({ nodes, handlers: { work: () => mesh.sleep('7s') } })
  return mesh
}

const backlog = Array.from({ length: 150 }, () => ({ name: 'work', tenant: 'acme' }))
const running = (mesh: TestMesh): number => mesh.ran({ outcome: 'running' }).length

test.each([
  [1, {}],
  [1, { tenant: 'acme' }],
  [3, {}],
])('the standing concurrency returns on %i nodes (%j)', async (nodes, target) => {
  const mesh = await busyMesh(nodes)
  await mesh.node.setLimit('work', { ...target, concurrency: 2 })
  await mesh.node.schedule(backlog)
  await mesh.node.setLimit('work', { ...target, concurrency: 5, for: '20s' })
  await mesh.advance('10s')
  expect(running(mesh)).toBe(5)
  await mesh.advance('22s')
  expect(running(mesh)).toBe(2)
  expect((await mesh.node.status()).limits).toMatchObject([{ concurrency: 2, concurrencyChangedUntil: null }])
})

test('the standing concurrency applies from the first run after downtime, and a reset ends it', async () => {
  const mesh = await busyMesh()
  await mesh.node.setLimit('work', { concurrency: 2 })
  await mesh.node.setLimit('work', { concurrency: 5, for: '1m' })
  await mesh.node.schedule(backlog.map(task => ({ ...task, after: '30s' })))
  mesh.crash(0)
  await mesh.advance('2m')
  await mesh.restart(0)
  await mesh.advance('5s')
  expect(mesh.runs).toHaveLength(2)
  await mesh.node.setLimit('work', { concurrency: 5, for: '10s' })
  await mesh.node.setLimit('work', { concurrency: null })
  await mesh.advance('15s')
  expect((await mesh.node.status()).limits).toEqual([])
})

test('the standing rate returns after a longer and a shorter change', async () => {
  const mesh = await meshOf()
  mesh.node.handle('work', () => 0, { limit: { rate: '100/s' } })
  await mesh.node.setLimit('work', { rate: '1/s' })
  await mesh.node.setLimit('work', { rate: '2/s', for: '20s' })
  await mesh.node.setLimit('work', { rate: '5/s', for: '10s' })
  await mesh.node.schedule(backlog)
  for (const perSecond of [5, 2, 1]) {
    await mesh.advance('3s')
    const before = mesh.runs.length
    await mesh.advance('5s')
    expect((mesh.runs.length - before) / 5).toBeCloseTo(perSecond, 0)
    expect((await mesh.node.status()).limits).toMatchObject([{ rate: `${perSecond}/s` }])
    await mesh.advance('2s')
  }
})

interface Change {
  readonly value: number
  readonly until: number | null
}

function stackOf(...changes: Change[]): Change {
  return changes.reduce((before, each) => coverChange(each, before, other => other.value === each.value))
}

test('repeating a temporary value shortens it', () => {
  const stack = stackOf({ value: 2, until: null }, { value: 5, until: 100 }, { value: 5, until: 10 })
  expect([9, 10].map(now => changeAt(stack, now)?.value)).toEqual([5, 2])
})

test('the standing value survives more temporary changes than are retained', () => {
  const temporary = Array.from({ length: 3 * EARLIER_CHANGES_MAX }, (_, i) => ({ value: i, until: 100 - i }))
  const stack = stackOf({ value: -1, until: null }, ...temporary)
  expect(stack).toHaveProperty('earlier.length', EARLIER_CHANGES_MAX)
  expect(changeAt(stack, 100)).toEqual({ value: -1, until: null })
})

test('a restored control supersedes the expired control, but not the next change', () => {
  const target = { kind: 'concurrency', name: 'work', tenant: null, since: 0 } as const
  const standing: QueueControl = { ...target, concurrency: 2, until: null, stamp: 1 }
  const temporary: QueueControl = { ...target, concurrency: 5, until: 100, stamp: 50, earlier: [standing] }
  const restored = controlAt(temporary, 100)
  expect(restored).toMatchObject({ concurrency: 2, until: null })
  expect(isLaterControl(restored, temporary)).toBe(true)
  expect(isLaterControl(restored, { ...standing, isEnded: true, stamp: 51 })).toBe(false)
})
