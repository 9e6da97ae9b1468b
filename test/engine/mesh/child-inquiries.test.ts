/** Two generations of a parent share their children, so the surviving generation asks for the children's results. */

import { expect, test } from 'vitest'
import { BEGAN_AT, MeshFixture } from './fixture.ts'
import { idsOf } from './strict-fixture.ts'

const IDS = idsOf('batch', 8)

test('a parent ends although its other generation has already retried the failed child', async () => {
  const bed = new MeshFixture(2, { routed: true, replicas: 2 })
  bed.handle('parent', async run => {
    await run.sleep(run.payload as number)
    await run.all([{ name: 'child', retry: false }])
  })
  bed.handle('child', () => Promise.reject(new Error('broken')))
  await bed.found()
  bed.switch.partition([bed.nodes[0]!.host], [bed.nodes[1]!.host])
  await bed.advance(50_000)
  const task = { name: 'parent', at: BEGAN_AT + bed.now, retry: { max: 3, kind: 'fixed', base: 1 } } as const
  for (const { api, number } of bed.nodes) {
    await bed.done(api.schedule(IDS.map(id => ({ ...task, id, payload: 1 + number * 40_000 }))), 20_000)
    await bed.advance(2000)
  }
  bed.switch.heal()
  await bed.advance(140_000)
  for (const id of IDS)
    expect(await bed.call(node => node.result(id))).toMatchObject({
      state: 'failed',
      error: { message: expect.stringContaining('broken') },
    })
  await bed.stop()
})
