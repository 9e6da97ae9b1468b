import { expect, test } from 'vitest'
import { createTestMesh } from '../../../testing/index.ts'

test('explain() reports a run as completed if one side completed it and the other cancelled it', async () => {
  const mesh = await createTestMesh({
    nodes: 2,
    handlers: { work: run => mesh.sleep(run.payload) },
    handlerMs: 60_000,
  })
  const heal = mesh.partition([0])
  await mesh.advance('30s')
  const task = { id: 't', name: 'work', at: mesh.now + 5000 }
  await mesh.nodes[0].schedule({ ...task, payload: 100 })
  await mesh.advance('1s')
  await mesh.nodes[1].schedule({ ...task, payload: 20_000 })
  await mesh.advance('10s')
  expect(await mesh.nodes[1].cancel('t')).toBe(true)
  heal()
  await mesh.advance('1m')
  expect(mesh.runs.map(({ id }) => id)).toEqual([`t@${task.at}`, `t@${task.at}`])
  expect((await mesh.node.explain(`t@${task.at}`)).run.state).toBe('completed')
  await mesh.close()
})
