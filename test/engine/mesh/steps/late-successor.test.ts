/** A stopping node starts no runs, so it must not keep its ranges for its whole grace period. */

import { expect, test } from 'vitest'
import { idsOf, StrictFixture } from '../strict/strict-fixture.ts'

test('the last node to stop hands its ranges to a node that returns during the grace period', async () => {
  const bed = await StrictFixture.start({})
  const [first, second, last] = bed.nodes
  last.api.handle('long', () => new Promise(() => undefined))
  await bed.done(last.api.schedule(idsOf('long', 10).map(id => ({ id, name: 'long' }))))
  await bed.done(last.api.schedule(idsOf('task', 40).map(id => ({ id, name: 'later', after: '15s' }))))
  await first.stop()
  await second.stop()
  void last.engine.stop(120_000)
  await bed.advance(15_000)

  await bed.restart(first)
  let started = 0
  first.api.handle('later', () => void started++)
  await bed.advance(3000)
  expect(last.engine.state).toBe('leaving')
  expect(started).toBe(40)
})
