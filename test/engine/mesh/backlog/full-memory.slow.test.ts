/** Failover while more tasks are due than the nodes can preload. */

import { expect, test } from 'vitest'
import { DEFAULT_OPTIONS } from '../../../../src/engine/config.ts'
import { BEGAN_AT } from '../fixture.ts'
import { StrictFixture } from '../strict/strict-fixture.ts'

const OPTIONS = {
  segmentChangesMax: 2,
  engine: { dueLoader: { ...DEFAULT_OPTIONS.dueLoader, loadedMax: 40, pageMax: 10 } },
}

test.each([
  ['at-least-once', true],
  ['exactly-once', true],
  ['at-least-once', false],
  ['exactly-once', false],
])('all %s tasks run if their owner crashes as they become due (inOrder: %s)', async (guarantee, inOrder) => {
  const bed = await StrictFixture.start({ work: () => undefined }, OPTIONS)
  const dueAt = Math.ceil(bed.now) + 25_000
  const task = { name: 'work', tenant: 'a', inOrder, guarantee, at: BEGAN_AT + dueAt }
  const ids = (await bed.done(bed.api.schedule(Array.from({ length: 150 }, () => task)), 10_000)).map(
    ({ id }) => id,
  )
  // Further commits make the replicas flush the tasks too.
  for (let i = 0; i < 4; i++) await bed.done(bed.api.schedule({ name: 'work', after: '1h' }))
  await bed.advance(dueAt - bed.now - 5)
  bed.ownerOf(ids[0]).crash()
  await bed.advance(30_000)
  const started = bed.entered.map(({ task }) => task)
  expect(inOrder ? started : started.toSorted()).toEqual(inOrder ? ids : ids.toSorted())
})
