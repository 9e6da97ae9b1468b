/** The end of a strict run is reported by one event, whichever nodes publish it. */

import { expect, test, vi } from 'vitest'
import { IntentStore } from '../../../../src/engine/mesh/ranges/intents.ts'
import { EpochHolder } from '../../../../src/protocols/consensus/epoch-holder.ts'
import { EXACTLY_ONCE, StrictFixture } from './strict-fixture.ts'

async function running() {
  const bed = await StrictFixture.start({ work: (_, node) => node.sleep(1000) })
  const emitters: number[] = []
  for (const { api, number } of bed.nodes) api.on('run', () => void emitters.push(number))
  await bed.done(bed.api.schedule({ id: 't', name: 'work', ...EXACTLY_ONCE }), 10_000)
  await bed.advance(500)
  return { bed, emitters, owner: bed.ownerOf('t') }
}

test('only the proposer emits the event if it publishes the end just before a partition', async () => {
  const { bed, emitters, owner } = await running()
  const { publish } = IntentStore.prototype
  using published = vi.spyOn(IntentStore.prototype, 'publish').mockImplementationOnce(function (
    this: IntentStore,
    ...args
  ) {
    bed.isolate(owner)
    publish.apply(this, args)
  })
  await bed.advance(20_000)
  await bed.heal()
  expect(published).toHaveBeenCalledTimes(2)
  expect(emitters).toEqual([owner.number])
})

test.each(['another node', 'its own next tenure'])(
  'the proposer emits the event if %s publishes the end',
  async publisher => {
    const { bed, emitters, owner } = await running()
    const { commit } = EpochHolder.prototype
    using _ = vi.spyOn(EpochHolder.prototype, 'commit').mockImplementationOnce(function (
      this: EpochHolder,
      request,
    ) {
      const committed = () => (publisher === 'another node' ? bed.isolate(owner) : bed.renewEpoch('t'))
      commit.call(this, { ...request, committed })
    })
    await bed.advance(20_000)
    await bed.heal()
    expect(bed.attemptsOf('t')).toEqual([1])
    expect(emitters).toEqual([owner.number])
  },
)
