import { expect, test } from 'vitest'
import { StoreFixture } from './fixture.ts'
import { MeshWorld } from './mesh-model.ts'

test('a task that ended on another member during a triggered run stays scheduled after its replacement', async () => {
  const bed = new StoreFixture({ replicated: true, requestWindowMs: 1e14 })
  await bed.open()
  const world = new MeshWorld(bed)
  await world.openPeer()
  world.begin()
  const range = bed.tasks.rangeOf('b')
  await world.act('create', 'b', false, 0)
  await world.stable(range)
  await world.peerAct('finish', 'b', false, 0)
  await world.act('trigger', 'b', false, 0)
  await world.stable(range)
  for (const verb of ['start', 'create', 'complete'] as const) await world.act(verb, 'b', false, 0)
  expect(bed.tasks.counts.byHandler(Number.MAX_VALUE).get('mail')?.queued).toBe(1)
  await world.check()
})
