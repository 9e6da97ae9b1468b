/** Tests which minute `jitter: 'auto'` assigns to a task, and that the choice is stable. */

import { expect, test } from 'vitest'
import type { TaskOptions } from '../../../src/index.ts'
import { toExportedTask } from '../../../src/model/task/options/export.ts'
import { delayedBy } from '../../../src/model/task/schedule/auto-jitter.ts'
import { stableJitter } from '../../../src/model/task/schedule/recurrence.ts'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

const startAt = '2030-04-10T12:00:00Z'
const handlers = { work: (): void => undefined }
const auto = (id: string, cron = '0 9 * * *'): TaskOptions => ({ id, name: 'work', cron, jitter: 'auto' })

/** Returns a task for each minute from 09:00 to 09:59, except for `free`. */
function crowd(free: number, days = '* * *'): TaskOptions[] {
  const minutes = [...Array(60).keys()].filter(minute => minute !== free)
  return minutes.map(minute => ({ id: `c${minute}`, name: 'work', cron: `${minute} 9 ${days}` }))
}

async function nextOf(mesh: TestMesh, id: string): Promise<string> {
  return new Date((await mesh.node.task(id))?.nextAt ?? 0).toISOString()
}

test('auto jitter picks the least busy minute in the mesh and keeps it when the load changes', async () => {
  const mesh = await meshOf({ nodes: 3, startAt, handlers })
  await mesh.nodes[1]?.schedule(crowd(37))
  await mesh.node.schedule(auto('digest'))
  const next = await nextOf(mesh, 'digest')
  expect(next).toMatch(/^2030-04-11T09:37:\d\d.000Z$/)
  await mesh.node.cancel('c5')
  await mesh.node.schedule(['x', 'y'].map(id => ({ id, name: 'work', cron: '37 9 * * *' })))
  await mesh.advance('1m')
  expect((await mesh.nodes[2]?.schedule(auto('digest')))?.status).toBe('exists')
  expect((await mesh.nodes[1]?.schedule({ ...auto('digest'), payload: 2, max: 9 }))?.status).toBe('replaced')
  expect(await nextOf(mesh, 'digest')).toBe(next)
  await mesh.node.schedule(auto('digest', '0 9 * * 1-5'))
  expect(await nextOf(mesh, 'digest')).toMatch(/T09:05:/)
})

test('auto jitter for a monthly task uses the load on its day, including one-off tasks', async () => {
  const mesh = await meshOf({ startAt, handlers })
  await mesh.node.schedule([...crowd(20, '1 * *').slice(1), { name: 'work', at: '2030-05-01T09:00:30Z' }])
  await mesh.node.schedule(auto('bill', '0 9 1 * *'))
  expect(await nextOf(mesh, 'bill')).toMatch(/^2030-05-01T09:20:/)
})

test.each([
  ['a list', (mesh: TestMesh, tasks: TaskOptions[]) => mesh.node.schedule(tasks)],
  [
    'calls at once',
    (mesh: TestMesh, tasks: TaskOptions[]) => Promise.all(tasks.map(task => mesh.node.schedule(task))),
  ],
])('auto jitter spreads tasks evenly over their interval: %s', async (_, schedule) => {
  const mesh = await meshOf({ startAt, handlers })
  await schedule(
    mesh,
    Array.from({ length: 45 }, (_, i) => ({ id: `t${i}`, name: 'work', every: '15m', jitter: 'auto' })),
  )
  await mesh.advance('30m')
  const byMinute = Map.groupBy(mesh.runs, ({ scheduledAt }) => new Date(scheduledAt).getUTCMinutes() % 15)
  const tasks = [...byMinute.values()].map(runs => new Set(runs.map(({ task }) => task)).size)
  expect(tasks).toEqual(Array(15).fill(3))
})

test('the owner keeps the assigned minute even if a caller picks another', async () => {
  const mesh = await meshOf({ nodes: 3, startAt, handlers })
  // The first node's view of the load is a few seconds out of date.
  await mesh.node.schedule([...crowd(37), auto('other', '0 3 * * *')])
  await mesh.advance('1m')
  await mesh.node.schedule(auto('another', '0 4 * * *'))
  await mesh.node.cancel('c5')
  await mesh.node.schedule({ id: 'x', name: 'work', cron: '37 9 * * *' })
  const answers = await Promise.all(mesh.nodes.slice(0, 2).map(node => node.schedule(auto('digest'))))
  expect(answers.map(({ status }) => status).sort()).toEqual(['created', 'exists'])
})

test('auto jitter preserves call order and is exported as auto', async () => {
  const mesh = await meshOf({ startAt, handlers })
  const [, isCancelled] = await Promise.all([mesh.node.schedule(auto('gone')), mesh.node.cancel('gone')])
  expect(isCancelled).toBe(true)
  await mesh.node.schedule({ id: 'often', name: 'work', every: '20s', jitter: 'auto' })
  const task = await mesh.node.task('often')
  expect(task?.schedule).toMatchObject({ autoJitter: { byMs: stableJitter('often', 20_000) } })
  expect(toExportedTask(task!)).toMatchObject({ every: 20_000, jitter: 'auto' })
})

test('delayedBy can produce any delay for any task ID', () => {
  const schedule = { kind: 'every', everyMs: 3_600_000, from: 'phase', anchor: 0 } as const
  for (let i = 0; i < 20_000; i++) {
    const byMs = ((i * 7919) % 3600) * 1000
    expect(stableJitter(`t${i}`, delayedBy(schedule, `t${i}`, byMs).jitterMs ?? 0)).toBe(byMs)
  }
})

test.each([
  [{ after: '1m', jitter: 'auto' }, /only with `every`/],
  [{ every: '1h', from: 'completion', jitter: 'auto' }, /no fixed start time/],
  [{ every: '1h', jitter: 'automatic' }, /'auto'/],
])('the options %j are rejected', async (options, message) => {
  const mesh = await meshOf({ handlers })
  await expect(mesh.node.schedule({ name: 'work', ...options } as TaskOptions)).rejects.toMatchObject({
    ...{ code: 'INVALID', field: 'jitter' },
    message: expect.stringMatching(message),
  })
})
