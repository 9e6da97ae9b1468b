/** Tests `only` and `except` on one-off tasks, and on the delayed runs of recurring tasks. */

import { describe, expect, test } from 'vitest'
import type { Run } from '../../../src/index.ts'
import { toExportedTask } from '../../../src/model/task/options/export.ts'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

const SMS = { name: 'sms', only: 'office' }
const handlers = {
  sms: (run: Run): void => {
    if (run.payload === 'flaky' && run.attempt === 1) throw new Error('busy')
  },
  order: (run: Run): void => void run.schedule({ ...SMS, only: String(run.payload) }),
}

/** Starts a mesh at this UTC time on Monday, January 7. */
async function meshAt(time: string, nodes = 1): Promise<TestMesh> {
  const mesh = await meshOf({ nodes, startAt: `2030-01-07T${time}Z`, handlers })
  await mesh.node.calendars.set('office', { hours: ['mon-fri 09:00-17:00'] })
  return mesh
}

const starts = (mesh: TestMesh, name = 'sms'): string[] =>
  mesh.ran(name).map(({ at }) => new Date(at).toISOString().slice(8, 16))

describe.each([
  [1, 'at-least-once'],
  [1, 'at-most-once'],
  [3, 'at-least-once'],
  [3, 'exactly-once'],
] as const)('on %i nodes, %s', (nodes, guarantee) => {
  test('a task waits for office hours in its zone, across a crash', async () => {
    const mesh = await meshAt('07:57', nodes)
    const { id } = await mesh.node.schedule({ ...SMS, guarantee, tz: 'Europe/Paris' })
    await mesh.advance('1s')
    const task = await mesh.node.task(id)
    expect(task).toMatchObject({ nextAt: Date.parse('2030-01-07T08:00Z'), open: [{ state: 'queued' }] })
    expect(task && toExportedTask(task)).toMatchObject({ only: 'office', tz: 'Europe/Paris' })
    expect((await mesh.node.explain(id)).reasons[0]?.text).toMatch(/"office".*2030-01-07T08:00/)
    await expect(mesh.node.calendars.remove('office')).rejects.toMatchObject({ code: 'CONFLICT' })
    mesh.crash(0)
    await mesh.restart(0)
    await mesh.advance('4m')
    expect(starts(mesh)).toEqual(['07T08:00'])
    expect(mesh.ran('sms')[0]?.attempt).toBe(1)
  })

  test('a recurring run that waits for a worker past closing time starts when the office opens', async () => {
    const mesh = await meshAt('16:58', nodes)
    await mesh.node.calendars.set('brief', { hours: ['mon-fri 16:00-17:00', 'mon-fri 17:03-18:00'] })
    await mesh.node.schedule({ id: 'late', name: 'late', cron: '59 16 * * *', only: 'brief', guarantee })
    await mesh.advance('150s')
    mesh.node.handle('late', () => undefined)
    await mesh.advance('10s')
    expect((await mesh.node.explain('late')).reasons[0]?.text).toMatch(/"brief".*2030-01-07T17:03/)
    await mesh.advance('3m')
    expect(starts(mesh, 'late')).toEqual(['07T17:03'])
    expect(await mesh.node.runs('late')).toMatchObject([{ state: 'completed', attempt: 1 }])
  })

  test('a changed calendar releases a waiting task, which is never reported as retried', async () => {
    const mesh = await meshAt('03:00', nodes)
    const retries: unknown[] = []
    mesh.node.on('retry', event => void retries.push(event))
    await mesh.node.schedule({ ...SMS, guarantee })
    await mesh.advance('2m')
    await mesh.node.calendars.set('office', { hours: ['mon 02:00-17:00'] })
    await mesh.advance('20s')
    expect(starts(mesh)).toEqual(['07T03:02'])
    expect(retries).toEqual([])
  })
})

test('a retry, and a run behind a limit, wait for the next morning', async () => {
  const mesh = await meshAt('16:59')
  mesh.node.handle('limited', () => {}, { limit: { rate: '1/m' } })
  await mesh.advance('30s')
  const { id } = await mesh.node.schedule({
    ...SMS,
    payload: 'flaky',
    retry: { kind: 'fixed', base: '5m', max: 2 },
  })
  await mesh.node.schedule([1, 2].map(payload => ({ ...SMS, name: 'limited', payload })))
  await mesh.advance('1h')
  const open = [{ state: 'retrying', retryAt: Date.parse('2030-01-08T09:00Z') }]
  expect(await mesh.node.task(id)).toMatchObject({ open })
  expect(await mesh.node.runs(id)).toMatchObject(open)
  await mesh.advance('16h')
  expect(starts(mesh)).toEqual(['07T16:59', '08T09:00'])
  expect(starts(mesh, 'limited')).toEqual(['07T16:59', '08T09:00'])
})

test('a task that is late after an outage waits', async () => {
  const mesh = await meshAt('16:50')
  await mesh.node.schedule({ ...SMS, after: '5m' })
  mesh.crash(0)
  await mesh.advance('1h')
  await mesh.restart(0)
  await mesh.advance('16h')
  expect(starts(mesh)).toEqual(['08T09:00'])
})

test('a follow-up waits, even for a calendar that does not exist yet', async () => {
  const mesh = await meshAt('08:55')
  await mesh.node.schedule(['office', 'later'].map(payload => ({ name: 'order', payload })))
  await mesh.advance('10m')
  await mesh.node.calendars.set('later', { hours: ['mon'] })
  await mesh.advance('1s')
  expect(starts(mesh)).toEqual(['07T09:00', '07T09:05'])
})

test('order, debounce, deadlines, pauses and cancellation apply to waiting tasks', async () => {
  const mesh = await meshAt('06:00')
  const { node } = mesh
  await node.schedule([1, 2, 3].map(payload => ({ ...SMS, payload, tenant: 'a', inOrder: true })))
  await node.schedule([
    { ...SMS, id: 'deadline', startWithin: '90m' },
    { ...SMS, id: 'paused' },
    { ...SMS, id: 'cancelled' },
  ])
  for (const payload of ['old', 'new']) {
    await node.schedule({ ...SMS, key: 'digest', debounce: '1s', payload })
    await mesh.advance('1m')
  }
  await node.pause('paused')
  await node.cancel('cancelled')
  await mesh.advanceTo('2030-01-07T09:10Z')
  expect(starts(mesh)).toEqual(Array(4).fill('07T09:00'))
  expect(
    mesh
      .ran('sms')
      .map(run => run.payload)
      .filter(each => each !== 'new'),
  ).toEqual([1, 2, 3])
  expect(await node.runs('deadline')).toMatchObject([{ state: 'missed' }])
  await node.resume('paused')
  await mesh.advance('1s')
  expect(starts(mesh).slice(4)).toEqual(['07T09:10'])
})

test('a window that never opens is rejected, and explained for an existing task', async () => {
  const mesh = await meshAt('03:00')
  const { id } = await mesh.node.schedule(SMS)
  await mesh.node.calendars.set('office', { dates: ['2020-01-01'] })
  await expect(mesh.node.schedule(SMS)).rejects.toMatchObject({ code: 'INVALID', field: 'only' })
  await expect(mesh.node.schedule({ name: 'sms', except: 'ofice' })).rejects.toThrow('Did you mean "office"?')
  await mesh.advance('8h')
  expect(starts(mesh)).toEqual([])
  expect((await mesh.node.explain(id)).reasons[0]?.text).toContain('allow no time')
})

test.each([1, 3])('the retry of a recurring task waits for its calendar, on %i nodes', async nodes => {
  const mesh = await meshAt('16:58', nodes)
  const retry = { max: 2, kind: 'fixed', base: '2m', jitter: false } as const
  await mesh.node.schedule({ ...SMS, id: 'daily', cron: '59 16 * * *', payload: 'flaky', retry })
  await mesh.advance('5m')
  expect(starts(mesh)).toEqual(['07T16:59'])
  const open = [{ state: 'retrying', retryAt: Date.parse('2030-01-08T09:00Z') }]
  expect([await mesh.node.runs('daily'), (await mesh.node.task('daily'))?.open]).toMatchObject([open, open])
  mesh.crash(0)
  await mesh.restart(0)
  await mesh.node.calendars.set('office', { hours: ['mon-fri 09:00-17:00', 'mon 17:06-18:00'] })
  await mesh.advance('5m')
  expect(starts(mesh)).toEqual(['07T16:59', '07T17:06'])
})
