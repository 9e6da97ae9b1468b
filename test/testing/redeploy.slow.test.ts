/**
 * Each application instance schedules its tasks at startup. Pending runs must survive this, whichever node is called or
 * crashes.
 */

import { describe, expect, test } from 'vitest'
import type { TestMesh } from '../../testing/index.ts'
import { meshOf } from './meshes.ts'

const RETRY = { kind: 'fixed', base: '10m', jitter: false } as const

describe.each([0, 1, 2])('a new definition scheduled through node %i', asked => {
  test('keeps a pending retry, even if the owner then crashes', async () => {
    let calls = 0
    const report = (): void => {
      if (calls++ === 0) throw new Error('the database is away')
    }
    const mesh = await meshOf({ nodes: 3, handlers: { report } })
    const nightly = { id: 'nightly', name: 'report', cron: '0 2 * * *', retry: RETRY } as const
    await mesh.nodes[asked]?.schedule(nightly)
    await mesh.advance('125m')
    await mesh.nodes[asked]?.schedule({ ...nightly, tags: ['v2'], payload: 'v2' })
    const acting = mesh.runs[0]?.node as number
    mesh.crash(acting)
    await mesh.advance('1h')
    expect(mesh.runs.map(({ outcome, payload }) => [outcome, payload])).toEqual([
      ['failed', undefined],
      ['completed', 'v2'],
    ])
    expect(mesh.runs[1]?.id).toBe(mesh.runs[0]?.id)
    expect(mesh.runs[1]?.node).not.toBe(acting)
  })

  test('keeps the occurrence that was missed while all nodes were down', async () => {
    const mesh = await meshOf({ nodes: 3 })
    const nightly = (payload: string): Promise<unknown> | undefined =>
      mesh.nodes[asked]?.schedule({ id: 'nightly', name: 'report', cron: '0 2 * * *', payload })
    await nightly('v1')
    await restarted(mesh, '130m')
    await nightly('v2')
    await mesh.advance('1s')
    for (const node of mesh.nodes) node.handle('report', () => undefined)
    await mesh.advance('1h')
    expect(mesh.runs.map(({ payload }) => payload)).toEqual(['v2'])
  })
})

async function restarted(mesh: TestMesh, down: string): Promise<void> {
  const all = [0, 1, 2]
  for (const node of all) mesh.crash(node)
  await mesh.advance(down)
  await Promise.all(all.map(node => mesh.restart(node)))
}
