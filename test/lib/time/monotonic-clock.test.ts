import { expect, test } from 'vitest'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import { MonotonicClock } from '../../../src/lib/time/monotonic-clock.ts'

/** A machine whose monotonic clock stops while it is suspended, like Linux's; `grainMs`: the resolution of its uptime. */
class Machine {
  wallMs = 1_700_000_000_000
  runningMs = 5000
  uptimeMs: number | undefined = 90_000
  grainMs = 10

  readonly clocks = {
    wall: () => Math.floor(this.wallMs),
    running: () => this.runningMs,
    uptime: () =>
      this.uptimeMs === undefined ? undefined : Math.floor(this.uptimeMs / this.grainMs) * this.grainMs,
  }

  run(ms: number): void {
    this.runningMs += ms
    this.sleep(ms)
  }

  sleep(ms: number): void {
    this.wallMs += ms
    if (this.uptimeMs !== undefined) this.uptimeMs += ms
  }
}

test('the clock counts suspended time and ignores wall clock steps', () => {
  for (const grainMs of [10, 1000]) {
    const machine = new Machine()
    machine.grainMs = grainMs
    const time = new MonotonicClock(machine.clocks)
    const from = time.now()
    machine.run(100)
    expect(time.now() - from).toBeCloseTo(100)
    machine.sleep(9500)
    expect(time.nowUnchecked() - from).toBeCloseTo(100)
    expect(Math.abs(time.now() - from - 9600)).toBeLessThanOrEqual(grainMs + 1)
    const before = time.now()
    expect(time.nowUnchecked()).toBe(before)
    machine.wallMs += 3_600_000
    expect(time.now()).toBe(before)
    machine.wallMs -= 7_200_000
    expect(time.now()).toBe(before)
  }
})

test('where no uptime can be read a jump of the wall clock counts as sleep', () => {
  const machine = new Machine()
  machine.uptimeMs = undefined
  const time = new MonotonicClock(machine.clocks)
  const from = time.now()
  machine.sleep(30_000)
  expect(time.now() - from).toBeCloseTo(30_000, -1)
})

test('counts every second that a machine slept, and never goes back', () => {
  for (let seed = 1; seed <= 200; seed++) {
    const random = new SeededRandom(`waking ${seed}`)
    const machine = new Machine()
    machine.grainMs = random.float() < 0.5 ? 10 : 1000
    const time = new MonotonicClock(machine.clocks)
    const from = time.now()
    let [passedMs, latest] = [0, from]
    for (let step = 0; step < 50; step++) {
      const dice = random.float()
      const ms = random.float() ** 3 * 100_000
      if (dice < 0.6) machine.run(ms)
      else if (dice < 0.8) machine.wallMs += (random.float() - 0.5) * 1e7
      else machine.sleep(ms + 2500)
      if (dice < 0.6) passedMs += ms
      else if (dice >= 0.8) passedMs += ms + 2500
      const now = time.now()
      expect(now).toBeGreaterThanOrEqual(latest)
      latest = now
    }
    // Each reading of an uptime in whole seconds may be wrong by one, and the next one corrects it.
    expect(Math.abs(latest - from - passedMs)).toBeLessThanOrEqual(2 * machine.grainMs + 100)
  }
})
