import { readFile } from 'node:fs/promises'
import { pathToFileURL } from 'node:url'
import { afterEach, expect, jest, test } from '@jest/globals'
import { CarillonError, createNode, handlerAt, type Run } from 'carillon'
import { createTestMesh } from 'carillon/testing'

const double = (run: Run<number>) => run.step('double', () => run.payload * 2)

afterEach(() => void jest.useRealTimers())

test('a real node runs functions and handler files', async () => {
  const handlers = {
    double,
    commonJs: handlerAt(pathToFileURL('double.cjs'), { run: 'inline' }),
    esModule: handlerAt(pathToFileURL('double.mjs'), { run: 'inline' }),
    thread: handlerAt(pathToFileURL('double.mjs'), { run: 'thread', concurrency: 1 }),
  }
  const node = await createNode({ dataDir: `data-${process.pid}`, handlers })
  try {
    for (const name of ['double', 'commonJs', 'esModule', 'thread'] as const)
      expect(await (await node.schedule({ name, payload: 21 })).result()).toBe(42)
    await expect(node.retry('missing')).rejects.toBeInstanceOf(CarillonError)
    const dashboard = node.dashboard({ path: '/jobs', authorize: () => 'admin' })
    expect(await dashboard(new Request('http://localhost/jobs/v1/tasks'))).toHaveProperty('status', 200)
  } finally {
    await node.close()
  }
})

test('an error from Node.js keeps its code, although it belongs to another realm', async () => {
  const node = await createNode({
    store: 'memory',
    log: false,
    handlers: { read: () => readFile('missing', 'utf8') },
  })
  try {
    const task = await node.schedule({ name: 'read', guarantee: 'at-most-once' })
    await expect(task.result()).rejects.toThrow()
    expect(await node.runs(task.id)).toMatchObject([{ error: { code: 'ENOENT' } }])
  } finally {
    await node.close()
  }
})

test.each(['real', 'fake'])('the test mesh runs a task with %s timers', async timers => {
  if (timers === 'fake') jest.useFakeTimers()
  const mesh = await createTestMesh({ nodes: 3, handlers: { double } })
  const task = await mesh.node.schedule({ name: 'double', payload: 21, after: '1h' })
  expect(await mesh.until(task.result())).toBe(42)
  await mesh.close()
})
