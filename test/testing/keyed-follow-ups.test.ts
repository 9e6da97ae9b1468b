/** Follow-ups with `key`, `id`, `debounce` or `throttle`. */

import { expect, test } from 'vitest'
import { defineHandler, type Run, type TaskOptions } from '../../src/index.ts'
import type { TestMesh } from '../../testing/index.ts'
import { meshOf } from './meshes.ts'

type FollowUp = Omit<TaskOptions, 'name'>

const alert = (): void => undefined
const check = (run: Run<FollowUp[]>): string[] =>
  run.payload.map(each => run.schedule({ name: 'alert', ...each }))
const alertsOf = (mesh: TestMesh, task?: string): unknown[] =>
  mesh.ran({ handler: 'alert', task }).map(({ payload }) => payload)

async function follow(mesh: TestMesh, payload: FollowUp[], options: FollowUp = {}): Promise<string[]> {
  const task = await mesh.node.schedule({ name: 'check', payload, ...options })
  return (await mesh.until(task.result())) as string[]
}

test.each([1, 3])('a follow-up acts like a schedule() call on %i nodes, with any guarantees', async nodes => {
  const mesh = await meshOf({ nodes, handlers: { check, alert } })
  const guarantees = ['at-least-once', 'exactly-once'] as const
  const expected = new Map<string, unknown[]>()
  for (const source of guarantees)
    for (const guarantee of guarantees) {
      const name = `${source}.${guarantee}`
      const callsOf = (payload: number): FollowUp[] => [
        { guarantee, payload, key: name },
        { guarantee, payload, id: name, after: '5s' },
        { guarantee, payload, key: `d.${name}`, debounce: '5s' },
        { guarantee, payload, id: `t.${name}`, throttle: '5s' },
      ]
      const ids = await follow(mesh, callsOf(1), { guarantee: source })
      await mesh.advance('1500ms')
      expect(await follow(mesh, [...callsOf(2), ...callsOf(3)], { guarantee: source })).toEqual([
        ...ids,
        ...ids,
      ])
      for (const [i, payloads] of [[1], [3], [3], [1, 3]].entries()) expected.set(ids[i] as string, payloads)
      expect(await mesh.node.schedule({ name: 'alert', guarantee, key: name })).toMatchObject({
        id: ids[0],
        status: 'exists',
      })
    }
  await mesh.advance('20s')
  expect(new Map([...expected.keys()].map(id => [id, alertsOf(mesh, id)]))).toEqual(expected)
})

test('a key holds across a restart, when its task is not in memory', async () => {
  const mesh = await meshOf({ handlers: { check, alert } })
  await follow(mesh, [
    { key: 'a', payload: 1 },
    { id: 'b', payload: 'old', after: '1d' },
  ])
  await mesh.advance('1h')
  mesh.crash(0)
  await mesh.restart(0)
  await follow(mesh, [
    { key: 'a', payload: 2 },
    { id: 'b', payload: 'new', after: '1h' },
  ])
  await mesh.advance('2d')
  expect(alertsOf(mesh)).toEqual([1, 'new'])
})

test.each([1, 3])('only a commit makes the call on %i nodes, and a debounce counts from it', async nodes => {
  const flow = async (run: Run<number>): Promise<void> => {
    run.schedule({ name: 'alert', key: 'never', payload: 'never' })
    await run.step('report', async () => {
      run.schedule({ name: 'alert', key: 'step', payload: run.payload, debounce: '2s' })
      await mesh.sleep('5s')
    })
    if (run.payload === 1) await run.restart(2)
    throw new Error('down')
  }
  const mesh: TestMesh = await meshOf({ nodes, handlers: { flow, alert } })
  const start = mesh.now
  await mesh.node.schedule({ name: 'flow', payload: 1, retry: 2 })
  await mesh.advance('20s')
  const runs = mesh.ran('alert').map(({ payload, at }) => [payload, Math.round((at - start) / 1000)])
  expect(runs).toEqual([
    [1, 7],
    [2, 12],
  ])
})

test('a step has its own follow-up without a key in each round of a restarted run', async () => {
  const flow = async (run: Run<number>): Promise<void> => {
    await run.step('report', () => run.schedule({ name: 'alert', payload: run.payload }))
    if (run.payload < 3) await run.restart(run.payload + 1)
  }
  const mesh = await meshOf({ nodes: 2, handlers: { flow, alert } })
  await mesh.node.schedule({ name: 'flow', payload: 1 })
  await mesh.advance('5s')
  expect(alertsOf(mesh).sort()).toEqual([1, 2, 3])
})

test('a full queue, a missing calendar and the largest payload lose no follow-up', async () => {
  const mesh = await meshOf({ handlers: { check, alert: defineHandler({ limit: { waiting: 1 } }, alert) } })
  const large = 'x'.repeat(256 * 1024 - 2)
  mesh.node.handle('large', run => run.schedule({ name: 'alert', key: 'large', payload: large }))
  await mesh.node.pauseQueue('alert')
  await follow(mesh, [{ key: 'a' }, { key: 'b' }, { key: 'c', except: 'holidays' }])
  await mesh.node.schedule({ name: 'large' })
  await mesh.advance('1s')
  await mesh.node.resumeQueue('alert')
  await mesh.node.calendars.set('holidays', { dates: ['2001-01-01'] })
  await mesh.advance('1m')
  expect(
    alertsOf(mesh)
      .map(payload => payload === large)
      .sort(),
  ).toEqual([false, false, false, true])
})

test.each([1, 3])('a change of guarantee on %i nodes keeps the task and later follow-ups', async nodes => {
  const mesh = await meshOf({ nodes, handlers: { check, alert } })
  const [strict, plain] = [{ guarantee: 'exactly-once', after: '5s' }, { after: '5s' }] as const
  await follow(mesh, [
    { ...strict, id: 'a', payload: 'a' },
    { ...plain, id: 'b', payload: 'b' },
    { ...plain, key: 'c', payload: 'c' },
  ])
  await mesh.advance('1s')
  await follow(mesh, [
    { ...plain, id: 'a' },
    { ...strict, id: 'b' },
    { ...strict, key: 'c' },
    { id: 'd', payload: 'd' },
  ])
  await mesh.advance('10s')
  expect(alertsOf(mesh).sort()).toEqual(['a', 'b', 'c', 'd'])
})

test('a recurring follow-up with an id is created once', async () => {
  const mesh = await meshOf({ handlers: { check, alert } })
  for (let i = 0; i < 2; i++) await follow(mesh, [{ id: 'poll', every: '1m', first: 'now', max: 3 }])
  await mesh.advance('1h')
  expect(alertsOf(mesh)).toHaveLength(3)
})

test('inOrder with a key fails the attempt', async () => {
  const mesh = await meshOf({ handlers: { check, alert } })
  await expect(follow(mesh, [{ key: 'a', tenant: 't', inOrder: true }], { retry: false })).rejects.toThrow(
    /inOrder/,
  )
})

test.each([1, 3])('a power cut on %i nodes around the commit of runs loses no follow-up', async nodes => {
  const guaranteeOf = (n: number) => (n % 2 === 0 ? 'at-least-once' : 'exactly-once')
  const work = async (run: Run<number>): Promise<void> => {
    await mesh.sleep(980 + run.payload)
    run.schedule({
      name: 'alert',
      key: `own-${run.payload}`,
      payload: run.payload,
      guarantee: guaranteeOf(run.payload >> 1),
      after: '30s',
    })
    run.schedule({ name: 'alert', key: 'shared', payload: -1, after: '30s' })
  }
  const mesh: TestMesh = await meshOf({ nodes, handlers: { work, alert } })
  const numbers = Array.from({ length: 30 }, (_, i) => i)
  await mesh.node.schedule(
    numbers.map(payload => ({ name: 'work', guarantee: guaranteeOf(payload), payload }) as const),
  )
  await mesh.until(() => mesh.ran({ outcome: 'completed' }).length >= 15)
  mesh.crash(0, { powerCut: true })
  await mesh.advance('15s')
  await mesh.restart(0)
  await mesh.advance('1m')
  expect((alertsOf(mesh) as number[]).sort((a, b) => a - b)).toEqual([-1, ...numbers])
})
