import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { WallClock } from '../../../src/engine/timers/record-timers.ts'
import type { Clock } from '../../../src/ports/clock.ts'
import { runs } from '../../support/tasks.ts'

const BEGAN_AT = 1_800_000_000_000

/**
 * A manual clock with fractional monotonic time. Like the system clock, it truncates wall time to whole milliseconds.
 */
class SetClock implements Clock {
  elapsed = 0
  offset: number

  constructor(offset = BEGAN_AT) {
    this.offset = offset
  }

  now(): number {
    return Math.floor(this.offset + this.elapsed)
  }

  monotonic(): number {
    return this.elapsed
  }

  setTimer(): never {
    throw new Error('a wall clock sets no timer')
  }

  defer(): void {
    this.setTimer()
  }
}

describe('WallClock', () => {
  test('interpolates fractional milliseconds between readings', () => {
    const clock = new SetClock()
    const wall = new WallClock(clock)
    expect(wall.now()).toBe(BEGAN_AT)
    clock.elapsed = 0.25
    expect(wall.now()).toBe(BEGAN_AT + 0.25)
    clock.elapsed = 700.5
    expect(wall.now()).toBe(BEGAN_AT + 700.5)
  })

  test.each([0.125, 0.5, 1])('does not enter a millisecond early after a step back of %f ms', stepMs => {
    const clock = new SetClock()
    const wall = new WallClock(clock)
    clock.offset -= stepMs
    for (; clock.elapsed < 5; clock.elapsed += 0.125) {
      wall.read()
      expect(Math.floor(wall.now())).toBeLessThanOrEqual(clock.now())
    }
  })

  test('ignores a clock step until the next reading', async () => {
    const clock = new VirtualClock({ wallMs: BEGAN_AT })
    const wall = new WallClock(clock)
    await clock.advanceBy(100)
    clock.jump(3_600_000)
    expect(wall.now()).toBe(BEGAN_AT + 100)
    expect(wall.read()).toBe(3_600_000)
    expect(wall.now()).toBe(BEGAN_AT + 100 + 3_600_000)
    expect(wall.read()).toBe(0)
  })

  test.each([
    ['forwards by an hour', 3_600_000, 3_600_000],
    ['back by an hour', -3_600_000, -3_600_000],
    ['forwards by a little more than a second', 1001, 1001],
    ['back by a little more than a second', -1001, -1001],
    ['forwards by a second, which is not reported', 1000, 0],
    ['back by half a second, which is not reported', -500, 0],
    ['forwards by years', 1e12, 1e12],
  ])('shows the new time after reading a step %s', async (_, by, told) => {
    const clock = new VirtualClock({ wallMs: BEGAN_AT })
    const wall = new WallClock(clock)
    await clock.advanceBy(10)
    clock.jump(by)
    expect(wall.read()).toBe(told)
    expect(wall.now()).toBe(clock.now())
    await clock.advanceBy(10)
    expect(wall.now()).toBe(BEGAN_AT + 20 + by)
  })

  test('ignores steps that cancel out between readings', async () => {
    const clock = new VirtualClock({ wallMs: BEGAN_AT })
    const wall = new WallClock(clock)
    clock.jump(86_400_000)
    await clock.advanceBy(500)
    clock.jump(-86_400_000)
    expect(wall.read()).toBe(0)
    expect(wall.now()).toBe(BEGAN_AT + 500)
  })

  test('follows a slow slew without reporting a jump', () => {
    const clock = new SetClock()
    const wall = new WallClock(clock)
    for (let second = 1; second <= 3600; second++) {
      clock.elapsed += 1000
      // 500 ppm is the maximum slew rate of NTP.
      clock.offset -= 0.5
      expect(wall.read()).toBe(0)
      expect(Math.abs(wall.now() - (clock.offset + clock.elapsed))).toBeLessThan(2.5)
    }
  })

  test('recovers the fraction that the first reading truncated', () => {
    // The first reading truncates 0.9 ms of the offset.
    const clock = new SetClock(BEGAN_AT + 0.9)
    const wall = new WallClock(clock)
    expect(wall.now()).toBe(BEGAN_AT)
    clock.elapsed = 0.1
    wall.read()
    expect(wall.now()).toBeCloseTo(BEGAN_AT + 1, 3)
    clock.elapsed = 0.5
    wall.read()
    expect(wall.now()).toBeCloseTo(BEGAN_AT + 1.4, 3)
  })

  test('is monotonic, never ahead and at most 1 ms behind without clock steps', () => {
    const step = fc.tuple(fc.double({ min: 0, max: 1500, noNaN: true }), fc.boolean())
    fc.assert(
      fc.property(
        fc.double({ min: 0, max: 1, noNaN: true }),
        fc.array(step, { maxLength: 50 }),
        (fraction, steps) => {
          const clock = new SetClock(BEGAN_AT + fraction)
          const wall = new WallClock(clock)
          let before = wall.now()
          for (const [ms, reads] of steps) {
            clock.elapsed += ms
            if (reads) expect(wall.read()).toBe(0)
            const now = wall.now()
            const truth = clock.offset + clock.elapsed
            expect(now).toBeGreaterThanOrEqual(before)
            // Allow for floating-point error.
            expect(now).toBeLessThanOrEqual(truth + 0.001)
            expect(truth - now).toBeLessThanOrEqual(1.001)
            before = now
          }
        },
      ),
      runs(500),
    )
  })

  test('stays within about 1 ms of the system clock after any steps', () => {
    const event = fc.oneof(
      fc.record({ type: fc.constant('sleep' as const), ms: fc.double({ min: 0, max: 1000, noNaN: true }) }),
      fc.record({ type: fc.constant('step' as const), ms: fc.integer({ min: -10_000, max: 10_000 }) }),
    )
    fc.assert(
      fc.property(fc.array(event, { maxLength: 40 }), events => {
        const clock = new SetClock()
        const wall = new WallClock(clock)
        for (const { type, ms } of events) {
          if (type === 'sleep') clock.elapsed += ms
          else clock.offset += ms
          const told = wall.read()
          expect(Math.abs(told) > 1000 || told === 0).toBe(true)
          // A backward step of 1 ms is indistinguishable from truncation.
          expect(Math.floor(wall.now() - 0.001)).toBeLessThanOrEqual(clock.now() + 1)
          expect(wall.now()).toBeGreaterThan(clock.now() - 1.001)
        }
      }),
      runs(500),
    )
  })
})
