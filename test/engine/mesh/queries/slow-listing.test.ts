/** A node ends a page of tasks early, so that a slow scan does not exceed the caller's timeout. */

import { expect, onTestFinished, test, vi } from 'vitest'
import { MeshFixture } from '../fixture.ts'

test('every task is listed once if reading all ranges takes longer than a call may', async () => {
  const mesh = new MeshFixture(2, { routed: true })
  onTestFinished(() => mesh.stop())
  await mesh.found()
  const ids = Array.from({ length: 40 }, (_, i) => `t${i}`).sort()
  await mesh.call(node => node.schedule(ids.map(id => ({ id, name: 'work', after: '1d' }))))
  for (const { disk } of mesh.nodes)
    vi.spyOn(disk, 'latencyMs').mockImplementation(call => (call === 'read' ? 1500 : 0.2))
  for (const { api } of mesh.nodes) {
    const tasks = await mesh.done(Array.fromAsync(api.tasks()), 200_000)
    expect(tasks.map(({ id }) => id).sort()).toEqual(ids)
  }
})
