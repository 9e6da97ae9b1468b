import { expect, test } from 'vitest'
import { BEGAN_AT, listed, NodeFixture } from '../fixture.ts'

test('the history lists the occurrence that catches up as completed only, also after a restart', async () => {
  const bed = new NodeFixture()
  bed.handle('tick')
  await bed.start()
  await bed.done(bed.node.schedule({ id: 'a', name: 'tick', cron: '* * * * *' }))
  await bed.away(330_000)
  await bed.clock.advanceBy(100)
  await bed.away(100)
  const runs = await bed.done(listed(bed.node.runs({})))
  expect(runs.map(({ state, scheduledAt }) => [state, scheduledAt - BEGAN_AT]).sort()).toEqual([
    ['completed', 300_000],
    ['missed', 240_000],
  ])
  await bed.stop()
})
