import { once } from 'node:events'
import type { Worker } from 'node:worker_threads'
import { afterEach, expect, onTestFinished, test } from 'vitest'
import { createNode } from '../../src/index.ts'
import { sharedNode } from '../../src/integrations/frameworks/shared-node.ts'

afterEach(() => {
  process.exitCode = 0
})

/** Starts a node, and returns it with a function that kills its thread. */
async function killable<T>(start: () => Promise<T>): Promise<[T, () => Promise<void>]> {
  process.exitCode = 0
  const [[thread], node] = await Promise.all([once(process, 'worker'), start()])
  return [
    node,
    () => (thread as Worker).terminate().then(() => new Promise(resolve => setImmediate(resolve))),
  ]
}

test('a failed node fails the process and its health check, until sharedNode() replaces it', async () => {
  onTestFinished(() => void Reflect.deleteProperty(globalThis, Symbol.for('carillon.node')))
  const copy = (said: string) =>
    sharedNode({
      store: 'memory',
      signals: true,
      monitor: '127.0.0.1:0',
      log: false,
      handlers: { say: () => said },
    })
  const [stale, fresh] = [copy('old'), copy('new')]
  const [first, kill] = await killable(stale)
  await fresh()
  await kill()
  expect(process.exitCode).toBe(1)
  await expect(fetch(`${first.monitor?.url}/healthz`)).rejects.toThrow()
  const [second, same] = await Promise.all([stale(), fresh()])
  onTestFinished(() => second.close())
  expect(same).toBe(second)
  expect(await (await second.schedule({ name: 'say' })).result()).toBe('new')
  expect(process.exitCode).toBe(0)
})

test('an application that uses `closed` keeps control of its exit code', async () => {
  const [{ closed }, kill] = await killable(() => createNode({ store: 'memory', log: false }))
  await kill()
  await expect(closed).rejects.toMatchObject({ code: 'ENGINE_STOPPED' })
  expect(process.exitCode).toBe(0)
})
