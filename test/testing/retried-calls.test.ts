/** A call that is repeated after a delay, an outage or a crash takes effect once. */

import { describe, expect, test, vi } from 'vitest'
import { ScheduleCalls } from '../../src/engine/requests/schedule.ts'
import type { TestMesh } from '../../testing/index.ts'
import { meshOf } from './meshes.ts'

const handlers = { pay: () => 'paid' }
const GUARANTEES = ['at-least-once', 'at-most-once', 'exactly-once'] as const

/** Makes a call that takes effect, although its caller sees only ABORTED. */
async function abandon(call: (options: { signal: AbortSignal }) => Promise<unknown>): Promise<void> {
  const timeout = new AbortController()
  const outcome = call({ signal: timeout.signal }).catch(error => error.code)
  timeout.abort()
  expect(await outcome).toBe('ABORTED')
}

/** Makes a `schedule()` call that has no effect, and whose caller sees only ABORTED. */
async function lose(mesh: TestMesh, call: Parameters<typeof abandon>[0]): Promise<void> {
  const { schedule } = ScheduleCalls.prototype
  using _ = vi.spyOn(ScheduleCalls.prototype, 'schedule').mockImplementation(function (
    this: ScheduleCalls,
    _definitions,
    ...rest
  ) {
    return schedule.call(this, [], ...rest)
  })
  await abandon(call)
  await mesh.advance('1s')
}

async function crashAndRestart(mesh: TestMesh): Promise<void> {
  mesh.crash(0, { powerCut: true })
  await mesh.restart(0)
}

describe.each([1, 3])('with %i nodes', nodes => {
  test('of several concurrent calls that repeat a failed call, only the first creates the task', async () => {
    const mesh = await meshOf({ nodes, handlers })
    const task = { name: 'pay', key: 'order-1' }
    await lose(mesh, options => mesh.node.schedule(task, options))
    const answers = await mesh.until(Promise.all([1, 2, 3].map(() => mesh.node.schedule(task))))
    expect(answers.map(({ status }) => status)).toEqual(['created', 'exists', 'exists'])
    await mesh.advance('1s')
    expect(mesh.runs).toHaveLength(1)
  })

  test.each(['45s', '14m'] as const)(
    'creations and replacements that are retried after %s run once',
    async delay => {
      const mesh = await meshOf({ nodes, handlers })
      const tasksOf = (prefix: string) =>
        GUARANTEES.map(guarantee => ({ id: prefix + guarantee, name: 'pay', guarantee }))
      await mesh.node.schedule(tasksOf('old-').map(task => ({ ...task, after: '1d' as const })))
      await mesh.advance('1s')
      const tasks = [...tasksOf('new-'), ...tasksOf('old-')]
      await abandon(options => mesh.node.schedule(tasks, options))
      await mesh.advance(delay)
      expect(mesh.runs).toHaveLength(6)
      const statuses = (await mesh.node.schedule(tasks)).map(({ status }) => status)
      expect(statuses).toEqual(tasks.map(({ id }) => (id.startsWith('new') ? 'created' : 'replaced')))
      await mesh.advance('5s')
      expect(mesh.runs).toHaveLength(6)
    },
  )

  test.each([
    ['completed', 'second'],
    ['failed', 'first'],
  ])('a late call is not mistaken for a %s task with the same ID and time', async (outcome, payload) => {
    const payloads: unknown[] = []
    const mesh = await meshOf({ nodes })
    mesh.node.handle('pay', run => {
      if (payloads.push(run.payload) === 1 && outcome === 'failed') throw new Error('declined')
    })
    const task = { id: 'a', name: 'pay', at: mesh.now, retry: false } as const
    await mesh.node.schedule({ ...task, payload: 'first' })
    await mesh.advance('1s')
    await lose(mesh, options => mesh.node.schedule({ ...task, payload }, options))
    await mesh.advance('2m')
    expect((await mesh.node.schedule({ ...task, payload })).status).toBe('created')
    await mesh.advance('1s')
    expect(payloads).toEqual(['first', payload])
  })

  test('a late exactly-once call that resembles an earlier task is rejected', async () => {
    const mesh = await meshOf({ nodes, handlers })
    const task = { id: 'a', name: 'pay', at: mesh.now, guarantee: 'exactly-once' } as const
    await mesh.node.schedule({ ...task, payload: 'first' })
    await lose(mesh, options => mesh.node.schedule(task, options))
    await mesh.advance('2m')
    await expect(mesh.node.schedule(task)).rejects.toMatchObject({ code: 'TOO_OLD' })
  })

  test('a cancel of a finished task that is repeated after a crash spares the next task', async () => {
    const mesh = await meshOf({ nodes, handlers })
    const tasks = GUARANTEES.map(guarantee => ({ id: guarantee, name: 'pay', guarantee }))
    const cancelAll = () => Promise.all(tasks.map(({ id }) => mesh.node.cancel(id, { requestId: 'r' })))
    await mesh.node.schedule(tasks)
    await mesh.advance('2s')
    await cancelAll()
    await mesh.node.schedule(tasks.map(task => ({ ...task, after: '1h' as const })))
    for (let i = 0; i < nodes; i++) mesh.crash(i)
    for (let i = 0; i < nodes; i++) await mesh.restart(i)
    expect(await cancelAll()).toEqual([false, false, false])
  })
})

test('after the finished tasks were evicted, a late retry is rejected or keeps its run ID', async () => {
  const keys: string[] = []
  const mesh = await meshOf()
  mesh.node.handle('pay', run => void (run.payload === 'watched' && keys.push(run.idempotencyKey)))
  const strict = { id: 'strict', name: 'pay', guarantee: 'at-most-once' } as const
  const plain = { id: 'plain', name: 'pay', payload: 'watched' }
  await abandon(options => mesh.node.schedule([strict, plain], options))
  await mesh.advance('1s')
  await mesh.node.schedule(Array.from({ length: 1100 }, () => ({ name: 'pay' })))
  await mesh.advance('5m')
  await expect(mesh.node.schedule(strict)).rejects.toMatchObject({ code: 'TOO_OLD' })
  expect(await mesh.node.schedule(plain)).toMatchObject({ status: 'created', copies: 1 })
  await mesh.advance('1s')
  expect(mesh.ran({ task: 'strict' })).toHaveLength(1)
  expect(keys).toEqual([keys[0], keys[0]])
})

test('a late retry of trigger() is rejected, and the next call is new', async () => {
  const mesh = await meshOf({ handlers })
  await mesh.node.schedule({ id: 'a', name: 'pay', every: '365d' })
  await abandon(options => mesh.node.trigger('a', options))
  await mesh.advance('5m')
  // This call tells the engine that it may discard the earlier requests.
  await mesh.node.schedule({ name: 'pay', after: '1d' })
  await expect(mesh.node.trigger('a')).rejects.toMatchObject({ code: 'TOO_OLD' })
  await mesh.node.trigger('a')
  await mesh.advance('1s')
  expect(mesh.runs).toHaveLength(2)
})

test.each([
  ['resume', 'pause'],
  ['pause', 'resume'],
] as const)(
  'a %s without effect that is repeated after a crash does not undo a %s',
  async (repeated, later) => {
    const mesh = await meshOf({ handlers })
    await mesh.node.schedule({ id: 'a', name: 'pay', every: '1d' })
    await mesh.node[repeated]('a')
    await mesh.node[repeated]('a', { requestId: 'r' })
    await mesh.node[later]('a')
    await crashAndRestart(mesh)
    await mesh.node[repeated]('a', { requestId: 'r' })
    expect((await mesh.node.task('a'))?.state === 'paused').toBe(later === 'pause')
  },
)

test.each([
  [1, 'exists'],
  [2, 'replaced'],
])(
  'schedule() with payload %i answers "%s" again after a crash, and changes nothing',
  async (payload, status) => {
    const mesh = await meshOf({ handlers })
    const task = { id: 'a', name: 'pay', cron: '0 9 * * *' }
    const call = () => mesh.node.schedule({ ...task, payload }, { requestId: 'r' })
    await mesh.node.schedule({ ...task, payload: 1 })
    await call()
    await mesh.node.schedule({ ...task, payload: 3 })
    await crashAndRestart(mesh)
    expect([(await call()).status, (await mesh.node.task('a'))?.payload]).toEqual([status, 3])
  },
)
