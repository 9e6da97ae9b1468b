import { expect, test } from 'vitest'
import { Rebalancing } from '../../src/engine/mesh/ranges/rebalancing.ts'
import { SlotHandover } from '../../src/engine/slot-handover.ts'

test.each([
  ['a new slot', { fresh: true }, true],
  ['a slot that was released before the occurrence', { fresh: false, servedUntil: 95_000 }, true],
  ['a slot whose engine stored no time', { fresh: false }, false],
])('whether a handover has delayed an occurrence that precedes the start in %s', (_, identity, isDelayed) => {
  const clock = { now: () => 100_000, monotonic: () => 100_000 }
  const rebalancing = new Rebalancing(clock)
  const handover = new SlotHandover({ clock, mesh: { ranges: { rebalancing } } } as never)
  handover.servedSince = 90_000
  handover.takeOver(identity)
  rebalancing.progressed()
  expect([2000, 20_000].map(lateMs => rebalancing.hasDelayed(lateMs))).toEqual([isDelayed, false])
})

test.each([
  [95_000, true],
  [85_000, false],
])('whether a delay that an engine passed on at %i still counts as a handover', (stoppedAt, isDelayed) => {
  const clock = { now: () => 100_000, monotonic: () => 100_000 }
  const rebalancing = new Rebalancing(clock)
  const handover = new SlotHandover({ clock, mesh: { ranges: { rebalancing } } } as never)
  handover.servedSince = 90_000
  handover.takeOver({ fresh: false, servedUntil: 70_000, stoppedAt })
  rebalancing.progressed()
  expect([20_000, 40_000].map(lateMs => rebalancing.hasDelayed(lateMs))).toEqual([isDelayed, false])
})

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
        queues: { waitingRuns: () => new Map([['work', 1]]), ownRuns: () => [[run]] },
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
