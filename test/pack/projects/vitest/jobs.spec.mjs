import { expect, test, vi } from 'vitest'

vi.useFakeTimers()
const { createNode } = await import('carillon')
const { createTestMesh } = await import('carillon/testing')
const handlers = { double: run => run.payload * 2 }

test('a real node runs a task', async () => {
  const node = await createNode({ store: 'memory', handlers, log: false })
  const task = await node.schedule({ name: 'double', payload: 21 })
  expect(await task.result()).toBe(42)
  await node.close()
})

test('the test mesh runs a delayed task', async () => {
  const mesh = await createTestMesh({ handlers })
  const task = await mesh.node.schedule({ name: 'double', payload: 21, after: '1h' })
  expect(await mesh.until(task.result())).toBe(42)
  await mesh.close()
})
