import { expect, test, vi } from 'vitest'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { SharedTimer } from '../../../src/lib/time/shared-timer.ts'

test('calls each callback at its deadline, unless it was cancelled', async () => {
  const clock = new VirtualClock()
  const timers = new SharedTimer(clock)
  const calls: number[] = []
  const set = (ms: number) => timers.set(ms, () => calls.push(Math.round(clock.monotonic() / 100)))
  for (const ms of [300, 100, 300]) set(ms)
  set(200).cancel()
  timers.set(100, () => set(400))
  await clock.advanceBy(1000)
  expect(calls).toEqual([1, 3, 3, 5])
})

test('uses one timer of the clock, and cancels it with the last deadline', () => {
  const cancel = vi.fn()
  const setTimer = vi.fn(() => ({ cancel }))
  const timers = new SharedTimer({ monotonic: () => 0, setTimer })
  const all = [100, 200, 300].map(ms => timers.set(ms, () => undefined))
  for (const timer of all) timer.cancel()
  expect([setTimer.mock.calls.length, cancel.mock.calls.length]).toEqual([1, 1])
})
