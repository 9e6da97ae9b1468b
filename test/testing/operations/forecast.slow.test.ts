/** Tests `forecast()` in virtual time. `npm run soak -- forecast` measures its accuracy at scale. */

import { expect, test } from 'vitest'
import { createTestMesh, type TestMesh } from '../../../testing/index.ts'

async function summary(mesh: TestMesh, id: string): Promise<unknown[]> {
  const { position, startsAt, blockedBy } = await mesh.node.forecast(id)
  return [position, startsAt && Math.round((startsAt - mesh.now) / 1000), blockedBy?.code]
}

test('the estimate follows priorities once a run has finished', async () => {
  await using mesh = await createTestMesh()
  mesh.node.handle('job', () => mesh.sleep('10s'), { concurrency: 1 })
  for (const id of ['a', 'b', 'c', 'd']) await mesh.node.schedule({ id, name: 'job' })
  await mesh.advance('1s')
  expect(await summary(mesh, 'd')).toEqual([3, null, 'busy'])
  await mesh.advance('13s')
  expect(await summary(mesh, 'd')).toEqual([2, 16, 'busy'])
  await mesh.node.schedule({ id: 'urgent', name: 'job', priority: 1 })
  expect(await summary(mesh, 'urgent')).toEqual([1, 6, 'busy'])
  expect((await mesh.node.explain('d')).reasons.at(-1)?.text).toBe(
    'The run is number 3 in the queue and should start in about 26 s.',
  )
  const { reasons } = await mesh.node.explain('d', undefined, { forecast: false })
  expect(reasons.map(({ code }) => code)).toEqual(['busy'])
  expect((await mesh.node.forecast('a')).state).toBe('none')
  expect((await mesh.node.forecast('b')).state).toBe('running')
  // The call waits 6 s for the running attempt.
  await mesh.node.freeze({ for: '1m' })
  expect(await summary(mesh, 'urgent')).toEqual([1, 54, 'frozen'])
})

test('a mesh counts the queues of all nodes, and reports a node that does not respond', async () => {
  await using mesh = await createTestMesh({ nodes: 3 })
  for (const node of mesh.nodes) node.handle('job', () => 1, { limit: { rate: '1/h' } })
  const tasks = await mesh.node.schedule(Array.from({ length: 12 }, (_, i) => ({ id: `t${i}`, name: 'job' })))
  await mesh.advance('10s')
  const all = await Promise.all(tasks.map(({ id }) => mesh.node.forecast(id)))
  const queued = all.filter(({ position }) => position !== null)
  expect(new Set(queued.map(({ position }) => position)).size).toBe(11)
  for (const { position, startsAt, blockedBy, isPartial } of queued)
    expect([Math.round((Number(startsAt) - mesh.now) / 3_600_000), blockedBy?.code, isPartial]).toEqual([
      position,
      'limit',
      false,
    ])
  mesh.partition([0, 1], [2])
  const after = await Promise.allSettled(queued.map(({ task }) => mesh.node.forecast(task)))
  expect(after.some(each => each.status === 'fulfilled' && each.value.isPartial)).toBe(true)
})

test('a FIFO task waits only for its own tenant', async () => {
  await using mesh = await createTestMesh()
  mesh.node.handle('job', () => mesh.sleep('10s'))
  const tasks = await mesh.node.schedule(
    [...'aaaaaabbbb'].map(tenant => ({ name: 'job', tenant, inOrder: true })),
  )
  await mesh.advance('15s')
  expect((await summary(mesh, tasks[9]?.id as string)).slice(1)).toEqual([15, 'order'])
})

test('a start beyond the simulated runs is extrapolated', async () => {
  await using mesh = await createTestMesh()
  mesh.node.handle('job', () => mesh.sleep('1s'), { concurrency: 1 })
  await mesh.node.schedule(Array.from({ length: 6001 }, () => ({ name: 'job' })))
  await mesh.advance(1100)
  await mesh.node.schedule({ id: 'last', name: 'job' })
  expect(await summary(mesh, 'last')).toEqual([6000, 6000, 'busy'])
  await mesh.node.freeze({ for: '1h' })
  expect(await summary(mesh, 'last')).toEqual([6000, 3600 + 5998, 'frozen'])
})

test('an extrapolated start counts the tenants ahead, and a rate limit that is not reached yet', async () => {
  await using mesh = await createTestMesh()
  mesh.node.handle('job', () => mesh.sleep('1s'), { concurrency: 1, limit: { rate: '5100/d' } })
  await mesh.node.schedule(Array.from({ length: 5201 }, (_, i) => ({ name: 'job', tenant: `t${i}` })))
  await mesh.advance(1100)
  await mesh.node.schedule({ id: 'last', name: 'job' })
  expect(await summary(mesh, 'last')).toEqual([5200, expect.closeTo(86_400, -1), 'busy'])
})

test('tasks that wait for something other than capacity report the cause', async () => {
  await using mesh = await createTestMesh()
  mesh.node.handle('fail', () => Promise.reject(new Error('down')))
  await mesh.node.schedule([
    { id: 'later', name: 'fail', after: '1m' },
    { id: 'paused', name: 'fail', after: '1m' },
    { id: 'retry', name: 'fail', retry: { kind: 'fixed', base: '30s' } },
    { id: 'orphan', name: 'nobody' },
    { id: 'dependent', name: 'fail', when: { all: ['later'] } },
  ])
  await mesh.node.pause('paused')
  await mesh.advance('10s')
  expect(await summary(mesh, 'later')).toEqual([null, 50, undefined])
  expect(await summary(mesh, 'paused')).toEqual([null, null, 'paused'])
  expect(await summary(mesh, 'retry')).toEqual([null, 20, 'retry'])
  expect(await summary(mesh, 'orphan')).toEqual([1, null, 'no-worker'])
  expect(await summary(mesh, 'dependent')).toEqual([null, null, 'when'])
  await expect(mesh.node.forecast('unknown')).rejects.toMatchObject({ code: 'NOT_FOUND' })
})

test.each([
  [{ after: '1m' }, '2030-03-31T06:00Z'],
  [{ after: '1m', tz: 'Asia/Tokyo' }, '2030-03-30T21:00Z'],
  [{ cron: '0 23 * * *', tz: 'Europe/Paris' }, '2030-03-31T04:00Z'],
  [{ cron: '0 6 * * *' }, '2030-04-01T06:00Z'],
  [{ every: '1h', doneBy: '6:00 Asia/Tokyo' }, '2030-03-30T21:00Z'],
])('the deadline of %o is %s', async (options, expected) => {
  await using mesh = await createTestMesh({ startAt: '2030-03-30T12:00Z' })
  await mesh.node.schedule({ id: 'a', name: 'job', doneBy: '06:00', ...options })
  expect((await mesh.node.forecast('a')).doneBy).toBe(Date.parse(expected))
})

test('estimates are accurate if only one node of a mesh has workers', async () => {
  await using mesh = await createTestMesh({ nodes: 3, seed: 1 })
  mesh.node.handle('job', () => mesh.sleep(200), { concurrency: 4 })
  const tasks = await mesh.node.schedule(
    Array.from({ length: 150 }, (_, i) => ({ id: `t${i}`, name: 'job' })),
  )
  await mesh.advance(500)
  const askedAt = mesh.now
  const all = await Promise.all(tasks.slice(60, 100).map(({ id }) => mesh.node.forecast(id)))
  await mesh.advance('10s')
  const ratios = all.map(
    ({ task, startsAt }) => (Number(startsAt) - askedAt) / (Number(mesh.ran({ task })[0]?.at) - askedAt),
  )
  expect(ratios.filter(ratio => Math.abs(ratio - 1) <= 0.2).length).toBeGreaterThanOrEqual(36)
})
