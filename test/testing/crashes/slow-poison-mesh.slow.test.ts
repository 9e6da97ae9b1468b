/** In a mesh, the runs that share a process with a slow poison run can have other owners. */

import { expect, test } from 'vitest'
import { deadlyMesh, lastRunOf } from './deadly-mesh.ts'

test.each([{}, { retry: 12 }])(
  'a slow poison run (%j) fails alone on the only worker of three nodes',
  async options => {
    const { mesh, supervise } = await deadlyMesh(3, 90_000, 2)
    const reports = Array.from({ length: 6 }, (_, i) => ({ id: `r${i}`, name: 'slow', payload: '3m' }))
    await mesh.node.schedule([...reports, { id: 'x', name: 'deadly', ...options }])
    await supervise(45 * 60_000)
    expect(await lastRunOf(mesh, 'x')).toMatchObject({ state: 'failed', error: { name: 'AttemptLost' } })
    for (const { id } of reports) expect(await lastRunOf(mesh, id)).toMatchObject({ state: 'completed' })
  },
)
