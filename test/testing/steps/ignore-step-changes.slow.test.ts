import { expect, test } from 'vitest'
import type { Run } from '../../../src/index.ts'
import { createTestMesh } from '../../../testing/index.ts'

test('retry() with ignoreStepChanges resumes a run after a replay mismatch', async () => {
  const executed: string[] = []
  const workflow = (step: string) => async (run: Run) => {
    await run.step(step, () => executed.push(step))
    await run.sleep('1h')
  }
  await using mesh = await createTestMesh({ handlers: { order: workflow('charge') } })
  await mesh.node.schedule({ id: 'a', name: 'order' })
  await mesh.advance('1m')
  mesh.node.handle('order', workflow('pay'))
  await mesh.advance('2h')

  await expect(mesh.node.retry('a', { ignoreStepChanges: 'yes' } as never)).rejects.toMatchObject({
    field: 'ignoreStepChanges',
  })
  await expect(mesh.node.retry('a', { asItIs: true } as never)).rejects.toMatchObject({ code: 'INVALID' })
  await mesh.node.retry('a', { ignoreStepChanges: false })
  await mesh.advance('1m')
  expect(executed).toEqual(['charge'])

  await mesh.node.retry('a', { ignoreStepChanges: true })
  await mesh.advance('1m')
  expect(executed).toEqual(['charge', 'pay'])
})
