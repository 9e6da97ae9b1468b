/** A run that crashes its process immediately leaves no start in the journal. That first crash must count anyway. */

import { expect, test } from 'vitest'
import type { TestMesh } from '../../../testing/index.ts'
import { deadlyMesh, lastRunOf, POISON } from './deadly-mesh.ts'

/** Lets 70 seconds pass. The calls keep the test mesh from skipping them, which would pause the engines' timers. */
async function outlastSuspicion(mesh: TestMesh): Promise<void> {
  for (let i = 0; i < 700; i++) {
    await mesh.advance('100ms')
    await mesh.node.task('deadly')
  }
}

async function restartEach(mesh: TestMesh): Promise<void> {
  for (const [i, node] of mesh.nodes.entries()) {
    await mesh.advance('70s')
    await node.close()
    await mesh.restart(i)
  }
}

const DELAYS: Record<string, (mesh: TestMesh) => Promise<unknown>> = {
  'a missing worker': outlastSuspicion,
  'a paused queue': async mesh => {
    await mesh.node.pauseQueue('deadly')
    await outlastSuspicion(mesh)
    await mesh.node.resumeQueue('deadly')
  },
  'a paused task': async mesh => {
    await mesh.node.pause('deadly')
    await outlastSuspicion(mesh)
    await restartEach(mesh)
    await mesh.node.resume('deadly')
  },
  'a freeze': async mesh => {
    await mesh.node.freeze({ for: '65s' })
    await outlastSuspicion(mesh)
  },
  'a graceful restart of each node': restartEach,
}

test.each([
  ...Object.keys(DELAYS).map(delay => [delay, 1] as const),
  ['a graceful restart of each node', 3] as const,
])('a poison run crashes three times if %s delays its second attempt (nodes: %i)', async (delay, nodes) => {
  const { mesh, crashes, supervise, restartCrashed, register } = await deadlyMesh(nodes, 0, 0)
  await mesh.node.schedule({ id: 'deadly', name: 'deadly', after: '1s' })
  await mesh.until(() => crashes.length > 0)
  await mesh.advance('5s')
  await restartCrashed()
  await DELAYS[delay]?.(mesh)
  register()
  await supervise(200_000)
  expect(await lastRunOf(mesh, 'deadly')).toMatchObject(POISON)
  expect(crashes).toHaveLength(3)
})
