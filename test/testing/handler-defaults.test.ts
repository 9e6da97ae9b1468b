/** A handler's default `retry` and `timeout`. */

import fc from 'fast-check'
import { expect, test } from 'vitest'
import { STORED_DEFAULTS_MAX, StoredDefaults } from '../../src/engine/dispatch/stored-defaults.ts'
import { defineHandler, type Run, type TaskView } from '../../src/index.ts'
import { toExportedTask } from '../../src/model/task/options/export.ts'
import { isHandlerDefaults } from '../../src/model/task/policy/handler-defaults.ts'
import type { TestMesh } from '../../testing/index.ts'
import { meshOf } from './meshes.ts'

function fail(): never {
  throw new Error('down')
}

test.each([1, 3])("apply to stored tasks on %i nodes, and a task's own options win", async nodes => {
  const mesh = await meshOf({ nodes })
  const cases = [
    [{}, 2],
    [{ tenant: 'a', inOrder: true, priority: 1 }, 2],
    [{ guarantee: 'exactly-once' }, 2],
    [{ guarantee: 'at-most-once' }, 1],
    [{ every: '1s', max: 1 }, 2],
    [{ retry: false }, 1],
    [{ retry: 3 }, 3],
    [{ retry: 5 }, 5],
    [{ retry: true }, 5],
  ] as const
  const tasks = await mesh.node.schedule(cases.map(([options]) => ({ name: 'work', ...options })))
  const slow = await mesh.node.schedule([{ name: 'slow' }, { name: 'slow', timeout: '1m' }])
  mesh.nodes[nodes - 1].handle('work', fail, { retry: 2 })
  mesh.nodes[nodes - 1].handle('slow', () => mesh.sleep('5s'), { retry: false, timeout: '2s' })
  await mesh.advance('30s')
  expect(tasks.map(({ id }) => mesh.ran({ task: id }).length)).toEqual(cases.map(([, count]) => count))
  await expect(mesh.until(slow[0].result())).rejects.toThrow('within 2000 ms')
  await mesh.until(slow[1].result())
  expect(await mesh.node.task(tasks[0].id)).toMatchObject({ handlerDefaults: { retry: { max: 2 } } })
  expect(toExportedTask((await mesh.node.task(tasks[0].id)) as TaskView)).not.toHaveProperty('retry')
  expect(toExportedTask((await mesh.node.task(tasks[7].id)) as TaskView)).toMatchObject({ retry: 5 })
})

test('the most attempts win, until that handler is replaced', async () => {
  const mesh = await meshOf({ nodes: 2 })
  mesh.node.handle('work', fail, { retry: 2 })
  for (const retry of [3, undefined]) {
    mesh.nodes[1].handle('work', fail, { retry })
    await mesh.advance('1s')
    const { id } = await mesh.node.schedule({ name: 'work' })
    await mesh.advance('10s')
    expect(mesh.ran({ task: id })).toHaveLength(retry ?? 2)
  }
})

test('a workflow times out in a step, and is compensated after the last attempt', async () => {
  const mesh = await meshOf()
  let undone = 0
  const work = async (run: Run) => {
    await run.step('book', () => 1, { undo: () => void undone++ })
    await run.step('hang', ({ signal }) => mesh.sleep('1h', { signal }))
  }
  mesh.node.handle('work', work, { retry: 2, timeout: '1m' })
  const { id } = await mesh.node.schedule({ name: 'work' })
  await mesh.advance('90s')
  expect(undone).toBe(0)
  await mesh.advance('1m')
  expect([undone, (await mesh.node.task(id))?.state]).toEqual([1, 'dead'])
})

test('downtime during a sleep does not count towards the default timeout', async () => {
  const work = defineHandler({ retry: false, timeout: '1m' }, (run: Run) => run.sleep('30s'))
  const mesh = await meshOf({ handlers: { work } })
  const { id } = await mesh.node.schedule({ name: 'work' })
  await mesh.advance('5s')
  mesh.crash(0)
  await mesh.advance('2m')
  await mesh.restart(0)
  await mesh.advance('1s')
  expect(await mesh.node.runs(id)).toMatchObject([{ state: 'completed' }])
})

test('a default retry raises the limit for lost attempts at startup', async () => {
  const work = defineHandler({ retry: 20 }, (): Promise<void> => mesh.sleep('1d'))
  const mesh: TestMesh = await meshOf({ handlers: { work } })
  await mesh.node.schedule({ name: 'work' })
  for (let i = 0; i < 11; i++) {
    await mesh.advance('3m')
    mesh.crash(0)
    await mesh.restart(0)
  }
  await mesh.advance('3m')
  expect(mesh.runs).toHaveLength(12)
})

test('adding or removing a retry option that equals the built-in default replaces a schedule', async () => {
  const { node } = await meshOf()
  const outcomes: string[] = []
  for (const options of [{}, { retry: 5 }, { retry: 5 }, {}])
    outcomes.push((await node.schedule({ id: 'x', name: 'work', cron: '@daily', ...options })).status)
  expect(outcomes).toEqual(['created', 'replaced', 'exists', 'replaced'])
})

test('the stored defaults are limited in number, and omit removed defaults', async () => {
  const { promise: written, resolve } = Promise.withResolvers<Uint8Array | undefined>()
  const stored = new StoredDefaults(
    () => ({ write: async ([op]) => resolve(op.type === 'put' ? op.value : undefined) }),
    fail,
  )
  expect(stored.start(new Uint8Array(20).fill(1)).size).toBe(0)
  for (let i = 0; i <= STORED_DEFAULTS_MAX; i++) stored.set(`h${i}`, { timeoutMs: 1 })
  stored.set('h1', undefined)
  const names = [...new StoredDefaults(fail, fail).start(await written).keys()]
  expect([names[0], names.length]).toEqual(['h2', STORED_DEFAULTS_MAX - 1])
})

test('malformed defaults are rejected without an exception', () => {
  fc.assert(
    fc.property(
      fc.jsonValue(),
      fc.jsonValue(),
      (retry, timeoutMs) => !isHandlerDefaults({ retry, timeoutMs }),
    ),
  )
})
