import { expect, test } from 'vitest'
import { Prefetch, prefetchCountFor } from '../../../src/api/workers/prefetch.ts'

test.each([
  [1, 0, 2000],
  [1, 1, 20],
  [100, 1000, 2],
  [100, 10, 200],
  [100, 0.5, 2000],
  [1, 5000, 0],
])('concurrency %d with runs of %d ms prefetches %d runs', (beside, ms, prefetch) => {
  expect(prefetchCountFor(beside, ms)).toBe(prefetch)
})

function ended(prefetch: Prefetch, times: number, ms: number, isPromise: boolean): void {
  for (let i = 0; i < times; i++) prefetch.recordRun(ms, isPromise)
}

test('nothing is prefetched while the run duration is unknown or long', () => {
  const prefetch = new Prefetch(5)
  expect(prefetch.window).toBe(5)
  ended(prefetch, 20, 60_000, true)
  expect(prefetch.window).toBe(5)
})

test('fast runs enable prefetching, and a stall disables it', () => {
  const prefetch = new Prefetch(5)
  ended(prefetch, 4, 1, true)
  expect(prefetch.window).toBe(5 + 100)
  prefetch.onStalled()
  expect(prefetch.window).toBe(5)
})

test('a synchronous handler is treated as having concurrency 1', () => {
  const prefetch = new Prefetch(100)
  ended(prefetch, 1, 1000, false)
  expect(prefetch.window).toBe(1)
  ended(prefetch, 100, 1, false)
  expect(prefetch.window).toBe(1 + 20)
})
