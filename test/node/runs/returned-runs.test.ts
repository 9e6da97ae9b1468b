import { expect, test } from 'vitest'
import { DEFAULT_OPTIONS } from '../../../src/engine/config.ts'
import { NodeFixture } from '../fixture.ts'

test('prefetched runs that a busy worker returns keep their place in a backlog', async () => {
  const bed = new NodeFixture({ dispatcher: { ...DEFAULT_OPTIONS.dispatcher, queueMax: 40 } })
  await bed.start()
  const payloads = Array.from({ length: 400 }, (_, i) => i)
  await bed.done(bed.node.schedule(payloads.map(payload => ({ name: 'work', payload }))))
  const started = []
  const work = ({ payload }) => {
    started.push(payload)
    return bed.sleep(payload % 100 === 50 ? 2000 : 1)
  }
  bed.node.handle('work', work, { concurrency: 1 })
  await bed.clock.advanceBy(20_000)
  expect(started).toEqual(payloads)
  await bed.stop()
})
