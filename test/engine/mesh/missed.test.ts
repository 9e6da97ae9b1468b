/** Instants that had no run while nodes died, started and took over say why, as it was. */

import { afterEach, expect, test } from 'vitest'
import { type BedNode, MeshBed } from './bed.ts'

let bed: MeshBed

afterEach(() => bed.stop())

test('a node that once waited for a handler does not miss it at a later takeover', async () => {
  bed = new MeshBed(3, { routed: true })
  bed.handle('work', () => undefined, [0])
  await bed.found()
  const whys: unknown[] = []
  const [first, ...others] = bed.nodes as [BedNode, BedNode, BedNode]
  for (const { api } of others) api.on('missed', ({ task, why }) => whys.push(`${task}: ${why}`))
  const ids = ['a', 'b', 'c', 'd', 'e']
  for (const id of ids)
    await bed.call(node => node.schedule({ name: 'work', id, every: '1s', misfire: 'skip' }))
  const own = ids.filter(id => bed.ownerOf(id) === first)
  expect(own.length).toBeGreaterThan(0)
  first.crash()
  await bed.advance(30_000)
  await bed.restart(first)
  await bed.advance(20_000)
  expect(own.map(id => bed.ownerOf(id))).toEqual(own.map(() => first))
  whys.length = 0
  // Nobody hears that it is gone: until that is found out, its instants pass.
  first.crash({ powerCut: true })
  await bed.advance(20_000)
  expect(whys.sort()).toEqual(own.map(id => `${id}: no node could run it in time, and misfire is "skip"`))
})
