/** Runs that were active during a crash restart one at a time, so that another crash identifies the cause. */

import { beforeEach, describe, expect, test } from 'vitest'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import {
  isPoison,
  markAsPoison,
  quarantineMs,
  setCrashMark,
  wasLost,
  wasLostInQuarantine,
} from '../../../src/engine/runs/crash-marks.ts'
import type { LiveRun } from '../../../src/engine/runs/live-run.ts'
import { Quarantine } from '../../../src/engine/runs/quarantine.ts'

describe('Quarantine', () => {
  let clock: VirtualClock
  let quarantine: Quarantine
  let events: string[]
  /** The simulated commit latency. */
  const KEPT_MS = 2

  beforeEach(() => {
    clock = new VirtualClock()
    events = []
    quarantine = new Quarantine({
      clock,
      claim: (run, done) => void clock.setTimer(KEPT_MS, () => done(run.state !== 'cancelled')),
      committed: (_, done) => void clock.setTimer(KEPT_MS, done),
      cleared: run => events.push(`${nameOf(run)} cleared`),
      requestTurnEnd: () => {},
    })
  })

  function run(id: string, name = 'work'): LiveRun {
    return { handle: 1, state: 'queued', name, record: { id } } as unknown as LiveRun
  }

  function nameOf(of: LiveRun): string {
    return of.record.id
  }

  /** Submits a run as the dispatcher does. A run that had to wait is submitted again if `isServed` returns true. */
  function enter(of: LiveRun, ms = 1000, isServed = (): boolean => true): LiveRun {
    let isLater = false
    quarantine.enter(of, ms, go => {
      if (go === 'later') isLater = true
      else if (go && isLater) isServed() && enter(of, ms, isServed)
      else events.push(`${nameOf(of)} ${go ? 'begins' : 'does not'}`)
    })
    return of
  }

  test('starts the next run after the previous outcome is committed', async () => {
    const [a] = ['a', 'b'].map(name => enter(run(name)))
    await clock.advanceBy(100)
    expect(events).toEqual(['a begins'])
    quarantine.release(a as LiveRun)
    await clock.advanceBy(KEPT_MS * 2 - 1)
    expect(events).toEqual(['a begins'])
    await clock.advanceBy(2)
    expect(events).toEqual(['a begins', 'b begins'])
  })

  test('clears a run that survives its quarantine period', async () => {
    const [a] = ['a', 'b'].map(name => enter(run(name)))
    // The handler starts late, and the period counts only from its start.
    await clock.advanceBy(2000)
    quarantine.onHandlerStarted(a as LiveRun)
    await clock.advanceBy(999)
    expect(events).toEqual(['a begins'])
    await clock.advanceBy(KEPT_MS * 2 + 2)
    expect(events).toEqual(['a begins', 'a cleared', 'b begins'])
  })

  test('waits at most three seconds for a handler to start', async () => {
    for (const name of ['a', 'b']) enter(run(name))
    await clock.advanceBy(3000 + 1000 + KEPT_MS * 3 + 1)
    expect(events).toEqual(['a begins', 'a cleared', 'b begins'])
  })

  test('skips a run whose worker has no capacity', async () => {
    const a = enter(run('a'))
    enter(run('b', 'busy'), 1000, () => false)
    for (const name of ['c', 'd']) enter(run(name))
    quarantine.release(a)
    await clock.advanceBy(100)
    expect(events).toEqual(['a begins', 'c begins'])
  })

  test('skips a run whose tenant is at its limit', async () => {
    const a = enter(run('a'))
    enter(Object.assign(run('b'), { tenant: 'throttled' }), 1000, () => false)
    enter(run('c'))
    quarantine.release(a)
    await clock.advanceBy(100)
    expect(events).toEqual(['a begins', 'c begins'])
  })

  test('serves handlers round-robin', async () => {
    for (const id of ['a1', 'a2', 'a3', 'b1', 'b2', 'c1']) enter(run(id, id[0]))
    await clock.advanceBy(60_000)
    const starts = events.filter(each => each.endsWith('begins')).map(each => each.slice(0, 2))
    expect(starts).toEqual(['a1', 'b1', 'c1', 'a2', 'b2', 'a3'])
  })

  test('skips runs that were withdrawn or finished while waiting', async () => {
    const [a, b, c] = ['a', 'b', 'c'].map(name => enter(run(name))) as [LiveRun, LiveRun, LiveRun]
    b.handle = 0
    ;(c as { state: string }).state = 'cancelled'
    enter(run('d'))
    quarantine.release(a)
    await clock.advanceBy(100)
    expect(events).toEqual(['a begins', 'b does not', 'c does not', 'd begins'])
  })

  test('starts 3,000 runs within 80 seconds', async () => {
    for (let i = 0; i < 3000; i++) enter(run(`${i}`), 20_000)
    await clock.advanceBy(80_000)
    expect(events.filter(each => each.endsWith('begins'))).toHaveLength(3000)
  })

  test('starts no more runs after pause', async () => {
    for (const name of ['a', 'b']) enter(run(name))
    quarantine.pause()
    enter(run('c'))
    await clock.advanceBy(5000)
    expect(events).toEqual(['b does not', 'c does not', 'a begins', 'a cleared'])
  })
})

test.each([
  [0, 250],
  [1000, 1750],
  [20_000, 30_250],
  [20_001, 3000],
  [-5, 250],
])('a run that crashed after %i ms is quarantined for %i ms', (ranMs, ms) => {
  expect(quarantineMs(ranMs)).toBe(ms)
})

test('only an AttemptLost error marks an attempt as lost', () => {
  const run = (body: string, fence = 0): LiveRun =>
    ({ isFenced: false, fence, body: Buffer.from(body) }) as unknown as LiveRun
  const lost = '{"name":"AttemptLost","message":"","code":"ATTEMPT_LOST"}'
  expect([wasLost(run(lost)), wasLostInQuarantine(run(lost)), wasLostInQuarantine(run(lost, 1))]).toEqual([
    true,
    false,
    true,
  ])
  // A run that is only marked for quarantine has not been lost in it.
  const alone = run(lost)
  setCrashMark(alone, true)
  expect([wasLost(alone), wasLostInQuarantine(alone)]).toEqual([true, false])
  const aside = run(lost, 1)
  aside.body = markAsPoison(aside, 'a@1')
  expect([isPoison(aside), wasLost(aside), wasLostInQuarantine(aside)]).toEqual([true, true, false])
  const others = ['', '"ATTEMPT_LOST"', '{"name":"BegunAlone"}', '{"code":"ATTEMPT_LOST"', '[]', 'null']
  for (const text of others)
    expect([text, wasLost(run(text, 1)), wasLostInQuarantine(run(text, 1))]).toEqual([text, false, false])
})
