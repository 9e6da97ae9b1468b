import { expect, test, vi } from 'vitest'
import { carillon, FakeNode } from './fake-node.ts'

test('retry --ignore-step-changes passes the option', async () => {
  const retry = vi.fn(async () => 'order@1')
  await carillon(['retry', 'order', '--ignore-step-changes'], {
    node: Object.assign(new FakeNode(), { retry }),
  })
  expect(retry).toHaveBeenCalledWith('order', { ignoreStepChanges: true })
})

test('schedule --file --force accepts a task without a handler', async () => {
  const node = new FakeNode()
  const { code } = await carillon(['schedule', '--file', '-', '--force'], {
    node,
    stdin: '{"id":"a","name":"unknown"}',
  })
  expect([code, node.tasksById.has('a')]).toEqual([0, true])
})
