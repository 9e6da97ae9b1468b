import { expect, test } from 'vitest'
import { RunCounts } from '../../../../src/engine/store/history/run-counts.ts'

test('loading finishes when more counters have changed than the cache holds', async () => {
  let reads = 0
  const counts = new RunCounts({
    cursor: () => expect.unreachable(),
    getMany: async keys => {
      if (++reads > 10) throw new Error('The counters are read in an endless loop.')
      return keys.map(() => undefined)
    },
  })
  for (const hours of [30, 60]) {
    for (let hour = 0; hour < hours; hour++)
      for (let range = 0; range < 100; range++) counts.add(range, 'mail', 'completed', hour * 3_600_000)
    await counts.load()
    counts.minutes.takeOps()
    expect(counts.takeOps()).toHaveLength(hours * 100)
  }
})
