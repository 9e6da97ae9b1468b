import { describe, expect, test } from 'vitest'
import type { Run } from '../../../src/index.ts'
import type { TestMesh } from '../../../testing/index.ts'
import { meshOf } from '../meshes.ts'

describe('trigger() of a one-off task', () => {
  const handlers = { charge: () => 'charged' }

  test.each([
    [1, 'at-least-once'],
    [3, 'at-least-once'],
    [3, 'exactly-once'],
  ] as const)('starts the task early and once, on %i nodes, %s', async (nodes, guarantee) => {
    const mesh: TestMesh = await meshOf({
      nodes,
      handlers: { charge: () => mesh.sleep('5s').then(() => 'charged') },
    })
    const task = await mesh.node.schedule({ name: 'charge', after: '1m', guarantee })
    const result = task.result()
    const first = await mesh.node.trigger(task.id)
    expect(await mesh.node.trigger(task.id)).toBe(first)
    expect(await mesh.until(result, { within: '10s' })).toBe('charged')
    await mesh.until(mesh.node.close())
    await mesh.restart(0)
    await mesh.advance('2m')
    expect(mesh.ran('charge')).toHaveLength(1)
  })

  test.each([0, '1d'])('starts a paused task that is due after %s', async after => {
    const mesh = await meshOf()
    const { id } = await mesh.node.schedule({ name: 'charge', after })
    await mesh.node.pause(id)
    mesh.node.handle('charge', handlers.charge)
    const result = mesh.node.result(id)
    const run = await mesh.node.trigger(id)
    await mesh.advance('1s')
    expect([await result, await mesh.node.result(id)]).toMatchObject([{ result: 'charged' }, { id: run }])
    await mesh.advance('2d')
    expect(mesh.ran('charge')).toMatchObject([{ id: run }])
    expect(await mesh.node.task(id)).toBeNull()
  })

  test('ends the backoff of a retry, and leaves a dead letter after the last attempt', async () => {
    const mesh = await meshOf({ handlers: { charge: () => Promise.reject(new Error('declined')) } })
    const retry = { max: 2, base: '1h' } as const
    const { id } = await mesh.node.schedule({ name: 'charge', after: '1d', retry })
    const run = await mesh.node.trigger(id)
    await mesh.advance('1s')
    expect(await mesh.node.trigger(id)).toBe(run)
    await mesh.advance('1s')
    expect(await mesh.node.task(id)).toMatchObject({ state: 'dead' })
    expect(await mesh.node.runs(id)).toMatchObject([{ id: run, attempt: 2 }])
  })

  test('rejects a task whose scheduled run holds a message, and loses nothing', async () => {
    const mesh = await meshOf({ handlers: { order: (run: Run) => run.waitFor('paid') } })
    const task = await mesh.node.schedule({ name: 'order', after: '1h' })
    await mesh.node.send(task.id, 'paid', 17)
    await expect(mesh.node.trigger(task.id)).rejects.toMatchObject({ code: 'CONFLICT' })
    expect(await mesh.until(task.result(), { within: '2h' })).toBe(17)
  })
})

test('pause() holds the queued runs of a recurring task, also across a restart', async () => {
  const mesh: TestMesh = await meshOf({ concurrency: 1, handlers: { report: () => mesh.sleep('10s') } })
  await mesh.node.schedule({ id: 'a', name: 'report', every: '1s', max: 100 })
  await mesh.advance('5500ms')
  await mesh.node.pause('a')
  await mesh.advance('2m')
  expect((await mesh.node.task('a'))?.open).toHaveLength(4)
  await mesh.until(mesh.node.close())
  const node = await mesh.restart(0)
  await mesh.advance('2m')
  expect(mesh.ran('report')).toHaveLength(1)
  await node.resume('a')
  await mesh.advance(1)
  expect(mesh.ran('report').length).toBeGreaterThan(1)
})

describe.each([
  [1, 'at-least-once'],
  [3, 'exactly-once'],
] as const)('a FIFO queue on %i nodes, %s,', (nodes, guarantee) => {
  async function queueOfThree() {
    const log: string[] = []
    const sync = async ({ payload }: Run) => {
      log.push(`start ${payload}`)
      await mesh.sleep('5s')
      log.push(`end ${payload}`)
    }
    const mesh: TestMesh = await meshOf({ nodes, handlers: { sync } })
    const task = { name: 'sync', tenant: 'order', inOrder: true, guarantee }
    const tasks = await mesh.node.schedule([1, 2, 3].map(payload => ({ ...task, payload })))
    await mesh.advance('1s')
    return { mesh, log, ids: tasks.map(({ id }) => id) as [string, string, string] }
  }
  const IN_ORDER = ['start 1', 'end 1', 'start 2', 'end 2', 'start 3', 'end 3']

  test('waits for a paused task, also across a restart', async () => {
    const { mesh, log, ids } = await queueOfThree()
    await mesh.node.pause(ids[1])
    await mesh.advance('20s')
    await mesh.until(mesh.node.close())
    const node = await mesh.restart(0)
    await mesh.advance('20s')
    expect(log).toEqual(IN_ORDER.slice(0, 2))
    await node.resume(ids[1])
    await mesh.advance('20s')
    expect(log).toEqual(IN_ORDER)
  })

  test('waits for the handler of a cancelled task', async () => {
    const { mesh, log, ids } = await queueOfThree()
    await mesh.node.cancel(ids[0])
    await mesh.advance('20s')
    expect(log).toEqual(IN_ORDER)
  })
})
