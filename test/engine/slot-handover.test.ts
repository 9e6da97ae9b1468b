import { expect, test } from 'vitest'
import { SlotHandover } from '../../src/engine/slot-handover.ts'

const NOW = 100_000

/** An engine whose only queued run has lost its worker, or never had one. */
function servedUntil({ instant, hadWorker, hostStoppedAt = undefined }) {
  const run = { instant, isForwarded: false }
  const handover = new SlotHandover({
    clock: { now: () => NOW },
    isLoading: false,
    mesh: { membership: { view: { isKeptOnce: true } }, ranges: { rebalancing: {} } },
    execution: {
      recordTimers: { nextDueAt: NOW + 500 },
      lifecycle: { occurrences: { wasOpenedWithoutWorker: () => !hadWorker } },
      dispatcher: {
        waitingRuns: () => new Map([['work', 1]]),
        queuedRuns: () => [[run]],
        hasWorker: () => false,
      },
    },
  })
  handover.servedUntil = hostStoppedAt
  handover.beginShutdown()
  return handover.servedUntil
}

test('a run whose worker has just stopped is not served', () => {
  expect(servedUntil({ instant: NOW - 700, hadWorker: true })).toBe(NOW - 701)
})

test('a run whose handler was missing is left to the misfire policy', () => {
  expect(servedUntil({ instant: NOW - 700, hadWorker: false })).toBe(NOW - 1)
})

test("a failover engine measures a run's delay from the shutdown of its host", () => {
  const hostStoppedAt = NOW - 30_000
  expect(servedUntil({ instant: hostStoppedAt - 25, hadWorker: true, hostStoppedAt })).toBe(
    hostStoppedAt - 26,
  )
  expect(servedUntil({ instant: hostStoppedAt - 9000, hadWorker: true, hostStoppedAt })).toBe(hostStoppedAt)
})
