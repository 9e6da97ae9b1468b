/** A closing client hands its runs over to another client, which keeps their start time. */

import { expect, test } from 'vitest'
import { ClientWorld, type Entry } from './world.ts'

test.each([
  ['at-least-once', 10_000, 500],
  ['exactly-once', 10_000, 500],
  ['at-least-once', 0, 1500],
] as const)(
  'an %s run continues at its second step after a close with a grace of %i ms',
  async (guarantee, graceMs, closeAfterMs) => {
    const world = new ClientWorld(1, 'lone')
    const { bed, entries } = world
    await world.start()
    const { id } = world.schedule({ name: 'stepped', guarantee, ms: 4000 })
    await bed.clock.runUntil(() => entries.length > 0, 20_000)
    const startedAt = bed.clock.now()
    await bed.advance(closeAfterMs)
    const { client } = entries[0] as Entry
    await bed.done(client.api.close({ graceMs }), 20_000)
    await bed.advance(20_000)
    expect(entries.filter(each => each.client !== client).map(({ step }) => step)).toEqual([1, 2, 3])
    const [run] = await bed.done(world.user.api.runs(id), 20_000)
    expect(run).toMatchObject({ state: 'completed', attempt: 1 })
    expect(run?.startedAt).toBeCloseTo(startedAt, -1)
  },
)

test('an at-most-once run stays on the closing client until its handler sleeps', async () => {
  const world = new ClientWorld(1, 'lone')
  const { bed, entries } = world
  await world.start()
  const { id } = world.schedule({ name: 'stepped', guarantee: 'at-most-once', ms: 4000 })
  await bed.clock.runUntil(() => entries.length > 0, 20_000)
  await bed.advance(500)
  const { client } = entries[0] as Entry
  await bed.done(client.api.close({ graceMs: 10_000 }), 20_000)
  await bed.advance(20_000)
  // The handler sleeps between steps 1 and 2.
  expect(entries.filter(each => each.client !== client).map(({ step }) => step)).toEqual([2, 3])
  expect(await bed.done(world.user.api.runs(id), 20_000)).toMatchObject([{ state: 'completed', attempt: 1 }])
})
