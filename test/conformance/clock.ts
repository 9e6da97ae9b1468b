/** Conformance tests for Clock. `pass(ms)` waits in real time or advances a virtual clock. */

import { describe, expect, test } from 'vitest'
import type { Clock } from '../../src/ports/clock.ts'

export interface ClockUnderTest {
  readonly clock: Clock
  pass(ms: number): Promise<void>
}

/** Node fires timers up to a millisecond early. */
const earlyMsMax = 1

export function clockConformance(name: string, make: () => ClockUnderTest): void {
  describe(`${name} conforms to Clock`, () => {
    test('returns the wall time in whole milliseconds', () => {
      expect(Number.isInteger(make().clock.now())).toBe(true)
    })

    test('advances both clocks by the time that passed', async () => {
      const { clock, pass } = make()
      const wallMs = clock.now()
      const monotonicMs = clock.monotonic()
      await pass(20)
      expect(clock.monotonic() - monotonicMs).toBeGreaterThanOrEqual(20 - earlyMsMax)
      expect(clock.now() - wallMs).toBeGreaterThanOrEqual(20 - 2 * earlyMsMax)
    })

    test('fires a timer once, after its delay, never inside setTimer', async () => {
      const { clock, pass } = make()
      const startedAt = clock.monotonic()
      const fired: number[] = []
      clock.setTimer(10, () => fired.push(clock.monotonic() - startedAt))
      expect(fired).toEqual([])
      await pass(60)
      expect(fired).toHaveLength(1)
      expect(fired[0]).toBeGreaterThanOrEqual(10 - earlyMsMax)
    })

    test('fires timers in deadline order', async () => {
      const { clock, pass } = make()
      const fired: string[] = []
      clock.setTimer(1000, () => fired.push('c'))
      clock.setTimer(10, () => fired.push('a'))
      clock.setTimer(20, () => fired.push('b'))
      await pass(1050)
      expect(fired).toEqual(['a', 'b', 'c'])
    })

    test('treats a negative delay as 0 and still fires asynchronously', async () => {
      const { clock, pass } = make()
      let fired = 0
      clock.setTimer(-5, () => fired++)
      clock.setTimer(0, () => fired++)
      clock.setTimer(Number.NEGATIVE_INFINITY, () => fired++)
      expect(fired).toBe(0)
      await pass(20)
      expect(fired).toBe(3)
    })

    test('does not immediately fire a timer of 2^31 ms or more', async () => {
      const { clock, pass } = make()
      let fired = 0
      const timers = [2 ** 31, 2 ** 40, Infinity].map(ms => clock.setTimer(ms, () => fired++))
      await pass(20)
      expect(fired).toBe(0)
      for (const timer of timers) timer.cancel()
    })

    test('does not fire a cancelled timer, also when an earlier one cancels it', async () => {
      const { clock, pass } = make()
      const fired: string[] = []
      const timer = clock.setTimer(10, () => fired.push('cancelled'))
      timer.cancel()
      timer.cancel()
      clock.setTimer(5, () => later.cancel())
      const later = clock.setTimer(25, () => fired.push('cancelled by an earlier one'))
      await pass(60)
      expect(fired).toEqual([])
    })

    test('lets a fired timer be cancelled without effect', async () => {
      const { clock, pass } = make()
      let fired = 0
      const timer = clock.setTimer(1, () => fired++)
      await pass(20)
      timer.cancel()
      expect(fired).toBe(1)
    })

    test('runs deferred callbacks soon, in order, and not inside defer', async () => {
      const { clock, pass } = make()
      const ran: string[] = []
      clock.defer(() => {
        ran.push('first')
        clock.defer(() => ran.push('third'))
      })
      clock.defer(() => ran.push('second'))
      expect(ran).toEqual([])
      await pass(5)
      expect(ran).toEqual(['first', 'second', 'third'])
    })

    test('rejects a NaN delay', () => {
      expect(() => make().clock.setTimer(Number.NaN, () => {})).toThrow('delay')
    })
  })
}
