/** Tests which attempt starts are journaled before the attempt finishes. */

import { expect, test } from 'vitest'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { DeferredStartWriter } from '../../../src/engine/runs/lazy-starts.ts'
import type { LiveRun } from '../../../src/engine/runs/live-run.ts'

class Bench {
  readonly clock = new VirtualClock()
  readonly written: string[] = []
  readonly starts = new DeferredStartWriter({ lazyStartMs: 5, lazyStartMsMax: 100 }, this.clock, runs => {
    for (const run of runs)
      this.written.push(`${run.instant} after ${this.clock.monotonic() - run.dispatchedAt}`)
  })

  start(instant: number): LiveRun {
    const run = { instant, state: 'running', attempt: 1, dispatchedAt: 0, record: { gone: false } }
    this.starts.add(run as unknown as LiveRun)
    return run as unknown as LiveRun
  }

  end(run: LiveRun): void {
    run.state = 'completed'
    this.starts.ended(run)
  }

  /** Runs `count` sequential attempts of `ms` each. */
  async run(count: number, ms: number): Promise<void> {
    for (let i = 0; i < count; i++) {
      const run = this.start(0)
      await this.clock.advanceBy(ms)
      this.end(run)
    }
  }
}

test('a start is journaled only if the attempt outlasts the delay', async () => {
  const bench = new Bench()
  const first = bench.start(1)
  await bench.clock.advanceBy(3)
  bench.start(2)
  await bench.clock.advanceBy(1)
  bench.end(first)
  await bench.clock.advanceBy(10)
  expect(bench.written).toEqual(['2 after 5'])
})

test('the delay adapts to typical run durations, up to 100 ms', async () => {
  const bench = new Bench()
  await bench.run(100, 10)
  bench.written.length = 0
  bench.start(1)
  await bench.clock.advanceBy(30)
  expect(bench.written).toEqual([])
  await bench.clock.advanceBy(30)
  expect(bench.written).toHaveLength(1)
  await bench.run(100, 90)
  bench.written.length = 0
  bench.start(2)
  await bench.clock.advanceBy(200)
  expect(bench.written).toEqual(['2 after 100'])
})

test('very long attempts do not increase the delay', async () => {
  const bench = new Bench()
  await bench.run(20, 500)
  bench.written.length = 0
  bench.start(1)
  await bench.clock.advanceBy(50)
  expect(bench.written).toEqual(['1 after 5'])
})

test('a repeatedly requeued run does not delay the journaling of others', async () => {
  const bench = new Bench()
  const bouncing = bench.start(1)
  bench.start(2)
  for (let i = 0; i < 20; i++) {
    await bench.clock.advanceBy(2)
    bouncing.state = 'queued'
    bouncing.state = 'running'
    bench.starts.add(bouncing)
  }
  expect(bench.written).toEqual(['2 after 5'])
})
