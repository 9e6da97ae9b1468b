/** An attempt continues on one node after another node has recorded a different state of its run. */

import { expect, test } from 'vitest'
import { MeshFixture } from '../fixture.ts'

test('replicas converge while an attempt runs that the other side of a partition took for lost', async () => {
  const bed = new MeshFixture(3)
  await bed.found()
  const owner = bed.ownerOf('a')
  let starts = 0
  owner.api.handle('work', () => {
    starts++
    return owner.sleep(120_000)
  })
  await bed.done(owner.api.schedule({ id: 'a', name: 'work' }))
  await bed.advance(1000)
  bed.switch.partition(
    [owner.host],
    bed.nodes.filter(node => node !== owner).map(({ host }) => host),
  )
  await bed.advance(30_000)
  bed.switch.heal()
  await bed.advance(30_000)
  expect(starts).toBe(1)
  await bed.expectConverged()
  await bed.advance(70_000)
  expect(await bed.call(node => node.runs('a'))).toMatchObject([{ state: 'completed' }])
})
