import { expect, test } from 'vitest'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { EarliestTimer } from '../../../src/lib/time/earliest-timer.ts'

test('fires once at the earliest requested time, and passes that time to the callback', async () => {
  const clock = new VirtualClock()
  const rings: [number, number][] = []
  const earliestTimer = new EarliestTimer(clock, at => rings.push([at, clock.monotonic()]))
  earliestTimer.fireBy(500)
  earliestTimer.fireBy(200)
  earliestTimer.fireBy(300)
  expect(earliestTimer.at).toBe(200)
  await clock.advanceTo(1000)
  // A timer may fire a millisecond early: it is set for a little later.
  expect(rings).toEqual([[200, 201]])
  expect([earliestTimer.at, clock.pending]).toEqual([Number.POSITIVE_INFINITY, 0])
  earliestTimer.fireBy(1500)
  earliestTimer.set(1800)
  await clock.advanceTo(1700)
  earliestTimer.cancel()
  await clock.advanceTo(3000)
  expect(rings.length).toBe(1)
})
