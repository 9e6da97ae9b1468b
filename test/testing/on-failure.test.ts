/** The `onFailure` option of tasks and handlers. */

import { expect, test } from 'vitest'
import { defineHandler, type Failure, NonRetryableError, type Run } from '../../src/index.ts'
import type { TestMesh } from '../../testing/index.ts'
import { deadlyMesh } from './crashes/deadly-mesh.ts'
import { meshOf } from './meshes.ts'

function fail(): never {
  throw new Error('down')
}

const notify = (): void => undefined
const failuresIn = (mesh: TestMesh, handler = 'notify'): Failure[] =>
  mesh.ran({ handler, outcome: 'completed' }).map(({ payload }) => payload as Failure)

test.each([1, 3])('each permanent failure on %i nodes runs the hook once', async nodes => {
  const work = defineHandler({ retry: 2, onFailure: 'notify' }, fail)
  const slow = (): Promise<void> => mesh.sleep('5s')
  const mesh: TestMesh = await meshOf({ nodes, handlers: { work, slow, notify, page: notify } })
  const [plain, strict, once, recurring, timedOut, overridden] = await mesh.node.schedule([
    { name: 'work', payload: { order: 1 }, tenant: 'acme', meta: { request: 'r1' } },
    { name: 'work', guarantee: 'exactly-once' },
    { name: 'work', guarantee: 'at-most-once' },
    { name: 'work', every: '1s', max: 2 },
    { name: 'slow', timeout: '1s', retry: false, onFailure: 'notify' },
    { name: 'work', onFailure: 'page' },
    { name: 'work', onFailure: false },
    { name: 'slow', onFailure: 'notify' },
    { name: 'absent', startWithin: '1s', onFailure: 'notify' },
  ])
  await mesh.node.cancel((await mesh.node.schedule({ name: 'work', after: '1s' })).id)
  await mesh.advance('20s')

  const failures = failuresIn(mesh)
  const expected = [plain, strict, once, recurring, recurring, timedOut].map(({ id }) => id)
  expect(failures.map(({ task }) => task).sort()).toEqual(expected.sort())
  expect(failuresIn(mesh, 'page')).toMatchObject([{ task: overridden.id }])
  const hookOf = (id: string) => mesh.ran('notify').find(({ task }) => task.startsWith(id))
  expect(hookOf(timedOut.id)?.payload).toMatchObject({ error: { code: 'TIMEOUT' } })
  expect(hookOf(strict.id)?.payload).not.toHaveProperty('payload')
  expect(hookOf(plain.id)?.meta).toEqual({ request: 'r1' })
  expect(hookOf(plain.id)?.payload).toEqual({
    task: plain.id,
    run: mesh.ran({ task: plain.id })[0]?.id,
    name: 'work',
    state: 'failed',
    error: { name: 'Error', message: 'down', stack: expect.any(String) },
    payload: { order: 1 },
  })
  expect(await mesh.node.task(plain.id)).toMatchObject({ handlerDefaults: { onFailure: 'notify' } })
  expect((await mesh.node.task(overridden.id))?.handlerDefaults).not.toHaveProperty('onFailure')
})

test.each([1, 3])('each manual retry that fails on %i nodes has its own hook', async nodes => {
  const mesh = await meshOf({ nodes, handlers: { fail, notify } })
  const options = { name: 'fail', retry: false, onFailure: 'notify' } as const
  const [{ id }, recurring] = await mesh.node.schedule([options, { ...options, every: '1h', first: 'now' }])
  await mesh.advance('1s')
  const run = mesh.ran({ task: recurring.id })[0]?.id as string
  for (const payload of [undefined, undefined, 'corrected']) {
    await mesh.node.retry(id, { payload })
    await mesh.node.retry(run)
    await mesh.advance('2m')
  }
  const payloadsOf = (task: string) =>
    failuresIn(mesh).flatMap(each => (each.task === task ? [each.payload] : []))
  expect(payloadsOf(id)).toEqual([undefined, undefined, undefined, 'corrected'])
  expect(payloadsOf(recurring.id)).toHaveLength(4)
})

test('a failed hook keeps its tenant, becomes a dead letter and starts no hook', async () => {
  const mesh = await meshOf({ handlers: { work: defineHandler({ retry: false, onFailure: 'work' }, fail) } })
  await mesh.node.schedule({ name: 'work', tenant: 'acme' })
  await mesh.advance('1m')
  const dead = await Array.fromAsync(mesh.node.tasks({ state: 'dead' }))
  expect(dead.map(({ tenant }) => tenant)).toEqual(['acme', 'acme'])
})

test('a saga starts its hook after the rollback, and its failed cleanup starts none', async () => {
  const log: string[] = []
  const saga = defineHandler({ onFailure: 'notify' }, async (run: Run<string>) => {
    await run.step('book', () => 1, {
      undo() {
        if (run.payload === 'cancelled') throw new NonRetryableError('cannot undo')
        log.push('undo')
      },
    })
    await run.step('hang', ({ signal }) => mesh.sleep('1h', { signal }))
  })
  const record = ({ payload }: Run<Failure>) => void log.push(`${payload.payload}: ${payload.error.code}`)
  const mesh: TestMesh = await meshOf({ handlers: { saga, notify: record } })
  await mesh.node.schedule({ name: 'saga', payload: 'slow', timeout: '5s', retry: false })
  const { id } = await mesh.node.schedule({ name: 'saga', payload: 'cancelled' })
  await mesh.advance('1s')
  await mesh.node.cancel(id)
  await mesh.advance('2m')
  expect(log).toEqual(['undo', 'slow: TIMEOUT'])
  expect(await Array.fromAsync(mesh.node.tasks({ state: 'dead' }))).toHaveLength(2)
})

test('a payload that does not fit is omitted', async () => {
  const mesh = await meshOf({ handlers: { fail, notify } })
  await mesh.node.schedule({ name: 'fail', payload: 'é'.repeat(131_000), retry: false, onFailure: 'notify' })
  await mesh.advance('1s')
  expect(failuresIn(mesh).map(each => Object.keys(each))).toEqual([['task', 'run', 'name', 'state', 'error']])
})

test('a task that runs on every host has one hook', async () => {
  const work = defineHandler({ retry: false, onFailure: 'notify' }, fail)
  const mesh = await meshOf({ nodes: 3, handlers: { work, notify } })
  const { id } = await mesh.node.schedule({ name: 'work', on: 'all' })
  await mesh.advance('10s')
  expect(mesh.ran({ handler: 'work', outcome: 'failed' }).filter(({ task }) => task !== id)).toHaveLength(3)
  expect(failuresIn(mesh)).toMatchObject([{ task: id }])
})

test.each([1, 3])('a crash of one of %i nodes reports an unknown outcome', async nodes => {
  const work = defineHandler({ onFailure: 'notify' }, (): Promise<void> => mesh.sleep('1h'))
  const mesh: TestMesh = await meshOf({ nodes, handlers: { work, notify } })
  const { id } = await mesh.node.schedule({ name: 'work', guarantee: 'at-most-once' })
  await mesh.advance('1s')
  const node = mesh.ran('work')[0]?.node as number
  mesh.crash(node)
  await mesh.advance(nodes === 1 ? '1s' : '30s')
  await mesh.restart(node)
  await mesh.advance('10s')
  expect(failuresIn(mesh)).toMatchObject([{ task: id, state: 'unknown', error: { code: 'ATTEMPT_LOST' } }])
})

test('a poison run starts its hook', async () => {
  const { mesh, supervise } = await deadlyMesh(1, 100)
  const { id } = await mesh.node.schedule({ name: 'deadly', onFailure: 'slow' })
  await supervise(180_000)
  expect(failuresIn(mesh, 'slow')).toMatchObject([{ task: id, error: { name: 'SetAside' } }])
})

test.each([1, 3])('a power cut on %i nodes around the commit of failures loses no hook', async nodes => {
  const work = async ({ payload }: Run<number>): Promise<void> => {
    await mesh.sleep(payload)
    fail()
  }
  const mesh: TestMesh = await meshOf({ nodes, handlers: { work, notify } })
  const options = { name: 'work', retry: false, onFailure: 'notify' } as const
  const tasks = await mesh.node.schedule(
    Array.from(
      { length: 40 },
      (_, i) =>
        ({
          ...options,
          payload: 980 + i,
          guarantee: i % 2 === 0 ? 'at-least-once' : 'exactly-once',
        }) as const,
    ),
  )
  await mesh.until(() => mesh.ran({ outcome: 'failed' }).length >= 20)
  mesh.crash(0, { powerCut: true })
  await mesh.advance('20s')
  await mesh.restart(0)
  await mesh.advance('20s')
  const hooks = new Map(mesh.ran('notify').map(({ task, payload }) => [task, (payload as Failure).task]))
  expect([...hooks.values()].sort()).toEqual(tasks.map(({ id }) => id).sort())
})

test('an invalid name is rejected', async () => {
  const { node } = await meshOf()
  const onFailure = notify as unknown as string
  expect(() => defineHandler({ onFailure }, fail)).toThrow(/onFailure/)
  await expect(node.schedule({ name: 'work', onFailure: 'a b' })).rejects.toThrow(/onFailure/)
  await expect(node.schedule({ name: 'work', onFailure: true as never })).rejects.toThrow(/onFailure/)
})
