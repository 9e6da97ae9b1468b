import { expect, test } from 'vitest'
import { CheapRuns } from '../../../src/adapters/instance/cheap-runs.ts'

/** Returns the fraction of two minutes of runs that stay in the scheduler's process. */
function keptShare(perSecond, cpuMsPerRun) {
  let [now, cpuMs, kept] = [0, 0, 0]
  const runs = new CheapRuns(
    () => now,
    () => cpuMs,
  )
  for (; now < 120_000; now += 1000 / perSecond) {
    if (!runs.shouldKeep()) continue
    kept++
    cpuMs += cpuMsPerRun
  }
  return kept / (120 * perSecond)
}

test('runs at a low rate are all spread', () => {
  expect(keptShare(10, 0.1)).toBe(0)
})

test('cheap runs at a high rate stay with the scheduler', () => {
  expect(keptShare(300, 0.1)).toBeGreaterThan(0.9)
})

test('expensive runs are spread at any rate', () => {
  expect(keptShare(300, 3)).toBeLessThan(0.06)
})
