import { expect, test } from 'vitest'
import { Rebalancing } from '../../../../src/engine/mesh/ranges/rebalancing.ts'

function startAt(now: number) {
  const clock = { now, monotonic: () => clock.now }
  return { clock, rebalancing: new Rebalancing(clock) }
}

test('work that became due during a handover counts as delayed, but work from before the start does not', () => {
  const { clock, rebalancing } = startAt(1000)
  clock.now = 5000
  expect(rebalancing.hasDelayed(3000)).toBe(false)
  rebalancing.progressed()
  expect(rebalancing.hasDelayed(3000)).toBe(true)
  expect(rebalancing.hasDelayed(4500)).toBe(false)
})

test('work that became due during a suspension does not count as delayed', () => {
  const { clock, rebalancing } = startAt(0)
  rebalancing.progressed()
  clock.now = 10_000
  rebalancing.resumed()
  clock.now = 12_000
  expect(rebalancing.hasDelayed(5000)).toBe(false)
  expect(rebalancing.hasDelayed(1000)).toBe(true)
})

test('a rebalancing ends 30 s after its last progress', () => {
  const { clock, rebalancing } = startAt(0)
  rebalancing.progressed()
  clock.now = 29_999
  expect(rebalancing.isActive).toBe(true)
  clock.now = 40_000
  expect(rebalancing.isActive).toBe(false)
  expect(rebalancing.hasDelayed(5000)).toBe(false)
})
