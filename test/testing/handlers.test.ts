/** Virtual time while handlers work in real time. */

import { readFile } from 'node:fs/promises'
import { setTimeout as realSleep } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { defineHandler } from '../../src/api/handlers/define-handler.ts'
import type { Run } from '../../src/api/handlers/run.ts'
import { meshOf } from './meshes.ts'

const HOUR = 3_600_000
const BEGAN = Date.UTC(2026, 0, 1)

test('virtual time does not advance while a handler does real work', async () => {
  const mesh = await meshOf({
    handlers: {
      read: async () => {
        await realSleep(20)
        return (await readFile(import.meta.filename)).length > 0
      },
    },
  })
  await mesh.node.schedule({ id: 'hourly', name: 'read', every: '1h' })
  await mesh.advance('3h')
  expect(mesh.runs.map(({ at, endedAt, result }) => [at, endedAt, result])).toEqual(
    [1, 2, 3].map(hour => [BEGAN + hour * HOUR, BEGAN + hour * HOUR, true]),
  )
})

test('concurrent handlers are reported in start order, regardless of their real duration', async () => {
  const order: string[] = []
  const slow = (ms: number) => async (run: Run) => {
    await realSleep(ms)
    return run.name
  }
  const mesh = await meshOf({ handlers: { a: slow(30), b: slow(1), c: slow(15) } })
  mesh.node.on('run', ({ run }) => order.push(run.task))
  await mesh.node.schedule(['a', 'b', 'c'].map(name => ({ id: name, name, after: '1m' })))
  await mesh.advance('2m')
  expect(mesh.runs.map(({ task }) => task)).toEqual(order)
  expect(order).toHaveLength(3)
})

test('a hanging handler fails advance() with its name and a remedy', async () => {
  const mesh = await meshOf({ handlerMs: 50, handlers: { hang: () => new Promise(() => {}) } })
  await mesh.node.schedule({ id: 'job', name: 'hang', after: '1m' })
  await expect(mesh.advance('2m')).rejects.toMatchObject({
    code: 'STUCK',
    message: expect.stringMatching(/Handler hang \(task job, node 0\).*50 ms.*mesh\.sleep\(\)/),
  })
  expect(mesh.ran({ outcome: 'running' })).toHaveLength(1)
})

test('a hanging handler fails pending calls even without advance()', async () => {
  const mesh = await meshOf({ handlerMs: 50, handlers: { hang: () => new Promise(() => {}) } })
  const task = await mesh.node.schedule({ id: 'job', name: 'hang' })
  await expect(task.result()).rejects.toMatchObject({ code: 'STUCK' })
  await expect(mesh.advance('1m')).rejects.toMatchObject({ code: 'STUCK' })
})

test('a handler can sleep in virtual time, and its timeout applies', async () => {
  const mesh = await meshOf({
    handlers: {
      slow: async (run: Run<string>) => {
        await mesh.sleep(run.payload, { signal: run.signal })
        return 'done'
      },
    },
  })
  await mesh.node.schedule([
    { id: 'well', name: 'slow', payload: '10m', after: '1h' },
    { id: 'late', name: 'slow', payload: '10m', after: '1h', timeout: '5m', retry: false },
  ])
  await mesh.advance('2h')
  const [well] = mesh.ran({ task: 'well' })
  expect(well).toMatchObject({ outcome: 'completed', at: BEGAN + HOUR, endedAt: BEGAN + HOUR + 600_000 })
  const [late] = mesh.ran({ task: 'late' })
  expect(late).toMatchObject({ outcome: 'aborted', endedAt: BEGAN + HOUR + 300_000 })
  expect(late?.error).toMatchObject({ code: 'ABORTED' })
})

test('virtual time advances while a handler waits in meanwhile()', async () => {
  const gate = Promise.withResolvers<string>()
  const mesh = await meshOf({ handlers: { gated: () => mesh.meanwhile(gate.promise) } })
  const task = await mesh.node.schedule({ name: 'gated' })
  await mesh.advance('10m')
  expect(mesh.ran('gated')).toMatchObject([{ outcome: 'running', endedAt: null }])
  gate.resolve('open')
  expect(await task.result()).toBe('open')
  expect(mesh.now).toBe(BEGAN + 600_000)
})

test('a handler may call the node, and wait for what it scheduled', async () => {
  const mesh = await meshOf({
    nodes: 3,
    handlers: {
      parent: async () => {
        const child = await mesh.node.schedule({ name: 'child', after: '1m' })
        return `child said ${await child.result()}`
      },
      child: () => 'hello',
    },
  })
  const task = await mesh.node.schedule({ name: 'parent' })
  expect(await mesh.until(task.result())).toBe('child said hello')
})

test('calling advance() from a handler fails the run', async () => {
  const mesh = await meshOf({ handlers: { wrong: () => mesh.advance('1m') } })
  const task = await mesh.node.schedule({ name: 'wrong', retry: false })
  await expect(task.result()).rejects.toMatchObject({
    code: 'RUN_FAILED',
    message: expect.stringContaining('mesh.sleep()'),
  })
})

test('handlers added with handle() are recorded, too', async () => {
  const mesh = await meshOf({})
  mesh.node.handle('added', async () => 7)
  const task = await mesh.node.schedule({ name: 'added' })
  expect(await task.result()).toBe(7)
  expect(mesh.ran('added')).toMatchObject([{ outcome: 'completed', result: 7 }])
})

test('batch handlers work in the test mesh, with an outcome for each run', async () => {
  const mesh = await meshOf({
    handlers: {
      defined: defineHandler({ batch: 5 }, runs => runs.map(({ payload }) => [runs.length, payload])),
    },
  })
  mesh.node.handle(
    'added',
    async runs => runs.map(({ payload }) => (payload === 2 ? new Error('two') : runs.length)),
    { batch: 5 },
  )
  const list = [1, 2].flatMap(payload => [
    { name: 'defined', payload },
    { name: 'added', payload, retry: false as const },
  ])
  const tasks = await mesh.node.schedule(list)
  const ends = await mesh.until(Promise.all(tasks.map(({ id }) => mesh.node.result(id))))
  expect(ends.map(({ state, result }) => result ?? state)).toEqual([[2, 1], 2, [2, 2], 'failed'])
  expect(mesh.runs.map(({ outcome }) => outcome)).toEqual(['completed', 'completed', 'completed', 'failed'])
})

test('lines that a handler logs after an abort are kept in order', async () => {
  const slow = async (run: Run<string>) => {
    run.log('begins')
    await mesh.meanwhile(new Promise(resolve => run.signal.addEventListener('abort', resolve)))
    run.log('gives up')
  }
  const mesh = await meshOf({ handlers: { slow } })
  const timeout = await mesh.node.schedule({ name: 'slow', timeout: '1s', retry: { max: 2, base: '1m' } })
  const cancelled = await mesh.node.schedule({ name: 'slow' })
  await mesh.advance('5s')
  await mesh.node.cancel(cancelled.id)
  await mesh.advance('5m')
  const lines = async (id: string) => (await mesh.node.logs(id)).map(({ line }) => line)
  expect(await lines(timeout.id)).toEqual(['begins', 'gives up', 'begins', 'gives up'])
  expect(await lines(cancelled.id)).toEqual(['begins', 'gives up'])
})

test('handlers that are the methods of a class are rejected', async () => {
  class Jobs {
    readonly mail = (): void => undefined
    report(): void {}
  }
  await expect(meshOf({ handlers: new Jobs() as never })).rejects.toThrow('methods of a class')
})

test('a generator function fails its run, because its code did not run', async () => {
  async function* work() {
    yield 1
  }
  const mesh = await meshOf({ handlers: { work } })
  const task = await mesh.node.schedule({ name: 'work' })
  await expect(mesh.until(task.result())).rejects.toThrow(/1 attempt.*generator function/)
})

test('a handler with a done callback is rejected wherever it is registered', async () => {
  const mail = ((_run: unknown, done: () => void) => done()) as () => void
  const message = 'has 2 parameters, but a handler receives only the run'
  await expect(meshOf({ handlers: { mail } })).rejects.toThrow(`handlers["mail"] ${message}`)
  const { node } = await meshOf()
  expect(() => node.handle('mail', mail)).toThrow(message)
  expect(() => defineHandler({}, mail)).toThrow(message)
})
