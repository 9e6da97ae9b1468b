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

test('counts stay visible while their first write is in progress', async () => {
  const counts = new RunCounts({
    cursor: () => ({ next: async () => [], close: async () => undefined }),
    getMany: async keys => keys.map(() => undefined),
  })
  counts.add(7, 'mail', 'completed', 0, 3)
  await counts.load()
  counts.takeOps()
  const buckets = await Array.fromAsync(counts.between(0, 1))
  expect(buckets.map(({ range, counts }) => [range, counts.get('mail')?.[0]])).toEqual([[7, 3]])
})
