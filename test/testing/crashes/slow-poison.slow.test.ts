/** A run that needs more than a minute to crash its process fails alone. */

import { expect, test } from 'vitest'
import { lostError } from '../../../src/engine/runs/crashes/crash-marks.ts'
import { CrashWindows } from '../../../src/engine/runs/crashes/crash-windows.ts'
import type { TestMesh } from '../../../testing/index.ts'
import { deadlyMesh, lastRunOf } from './deadly-mesh.ts'

const HOUR_MS = 3_600_000
const LOST = { state: 'failed', error: { name: 'AttemptLost', message: expect.stringContaining('isolated') } }

function reports(length: number, payload: string, more: object = {}) {
  return Array.from({ length }, (_, i) => ({ id: `r${i}`, name: 'slow', payload, ...more }))
}

const completed = (mesh: TestMesh): number => mesh.ran({ handler: 'slow', outcome: 'completed' }).length

test.each([
  ['at-least-once', 90_000, '5m'],
  ['exactly-once', 90_000, '5m'],
  ['at-least-once', 20 * 60_000, '1h'],
] as const)('an %s run that crashes after %i ms spares runs of %s', async (guarantee, afterMs, duration) => {
  const { mesh, crashes, supervise } = await deadlyMesh(1, afterMs)
  await mesh.node.schedule([...reports(10, duration, { guarantee }), { id: 'x', name: 'deadly', guarantee }])
  await supervise(30 * afterMs)
  expect(await lastRunOf(mesh, 'x')).toMatchObject(LOST)
  expect([crashes.length, completed(mesh)]).toEqual([10, 10])
})

test.each([
  ['has lost fewer attempts', { after: '10s' }, 1],
  ['has a higher limit', { retry: 14 }, 0],
])('a healthy run is not blamed if the poison run %s', async (_, options, earlierCrashes) => {
  const { mesh, supervise } = await deadlyMesh(1, 90_000)
  await mesh.node.schedule([...reports(3, '5m'), { id: 'x', name: 'deadly', ...options }])
  await mesh.advance('2s')
  if (earlierCrashes > 0) {
    mesh.crash(0)
    await mesh.advance('1s')
    await mesh.restart(0)
    await mesh.advance('70s')
  }
  await supervise(HOUR_MS)
  expect(await lastRunOf(mesh, 'x')).toMatchObject(LOST)
  expect(completed(mesh)).toBe(3)
})

test('a run that two crashes have quarantined is not isolated just before the next slow crash', async () => {
  const { mesh, supervise } = await deadlyMesh(1, 90_000)
  await mesh.node.schedule({ id: 'x', name: 'deadly' })
  await supervise(200_000)
  // The run starts shortly before the third crash. A pause delays its restart until shortly before the fourth.
  await mesh.node.schedule(reports(1, '5m', { after: '70s' }))
  await mesh.advance('72s')
  await mesh.node.pauseQueue('slow', { for: '60s' })
  await supervise(HOUR_MS)
  expect(await lastRunOf(mesh, 'x')).toMatchObject(LOST)
  expect(completed(mesh)).toBe(1)
})

test('several poison runs are found among more runs of their handler than one wait can isolate', async () => {
  const { mesh, supervise } = await deadlyMesh(1, 90_000)
  const deadly = ['x', 'y'].map(id => ({ id, name: 'deadly' }))
  await mesh.node.schedule([...reports(30, '1h', { name: 'deadly' }), ...deadly])
  await supervise(12 * HOUR_MS)
  for (const { id } of deadly) expect(await lastRunOf(mesh, id)).toMatchObject(LOST)
  expect(mesh.ran({ outcome: 'completed' })).toHaveLength(30)
})

test('a run that crashes later when it runs alone fails no healthy run', async () => {
  const { mesh, supervise } = await deadlyMesh(1, crashCount => (crashCount < 9 ? 90_000 : 200_000))
  await mesh.node.schedule([{ id: 'a', name: 'deadly' }, ...reports(3, '5m')])
  await supervise(3 * HOUR_MS)
  expect(await lastRunOf(mesh, 'a')).toMatchObject(LOST)
  expect(completed(mesh)).toBe(3)
})

test('the window of a ten-hour attempt delays only long isolations', () => {
  let now = 0
  const windows = new CrashWindows(() => now)
  const longestMs = [10 * HOUR_MS, 10 * HOUR_MS]
  windows.add({ body: lostError('It crashed', { stage: 'suspect', losses: 2, workerDeaths: 0, longestMs }) })
  now = 7 * HOUR_MS
  expect([windows.overlap(60_000), windows.overlap(2 * HOUR_MS)]).toEqual([false, true])
})

test('a workflow that reaches the limit is still rolled back', async () => {
  const { mesh, supervise, undone } = await deadlyMesh(1, 90_000)
  await mesh.node.schedule({ id: 'x', name: 'deadly', payload: 'in a step' })
  await supervise(HOUR_MS)
  expect(await lastRunOf(mesh, 'x')).toMatchObject(LOST)
  expect(undone).toEqual(['deadly'])
})

test('a recurring task pauses after two such runs, and a retry resumes it', async () => {
  const { mesh, crashes, supervise } = await deadlyMesh(1, 90_000)
  await mesh.node.schedule({ id: 'x', name: 'deadly', every: '1h', first: 'now' })
  await supervise(3.5 * HOUR_MS)
  expect([crashes.length, (await mesh.node.task('x'))?.state]).toEqual([13, 'paused'])
  mesh.node.handle('deadly', () => 'fixed')
  await mesh.node.retry('x')
  await mesh.advance('5s')
  expect((await mesh.node.task('x'))?.state).toBe('scheduled')
})
