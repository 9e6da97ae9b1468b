/** Runs that were lost twice restart one at a time, so that another crash identifies the cause. */

import { beforeEach, describe, expect, test } from 'vitest'
import { VirtualClock } from '../../../../sim/virtual-clock.ts'
import { crashMarkOf, isolationMsAfter, lostError } from '../../../../src/engine/runs/crashes/crash-marks.ts'
import { QUARANTINE_WAIT_MS_MAX, Quarantine } from '../../../../src/engine/runs/crashes/quarantine.ts'
import type { LiveRun } from '../../../../src/engine/runs/live-run.ts'

describe('Quarantine', () => {
  let clock: VirtualClock
  let quarantine: Quarantine
  let events: string[]
  let isStable: boolean
  let hasConflict: boolean
  /** The simulated commit latency. */
  const KEPT_MS = 2

  beforeEach(() => {
    clock = new VirtualClock()
    events = []
    isStable = true
    hasConflict = false
    quarantine = new Quarantine({
      clock,
      random: { float: () => 0.5 },
      isStable: () => isStable,
      isLikelyPoison: ({ name }) => name === 'deadly',
      isCrashLikely: () => false,
      askPeers: (_isRemote, _isolationMs, done) => done(hasConflict),
      mayStart: run => run.state === 'queued',
      claim: (_run, _isIsolated, done) => void clock.setTimer(KEPT_MS, () => done(true)),
      committed: (_, done) => void clock.setTimer(KEPT_MS, done),
      withdrawBlame: () => events.push('blame withdrawn'),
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
  function enter(of: LiveRun, isServed = (): boolean => true, since = clock.now()): LiveRun {
    let isLater = false
    quarantine.enter(of, since, false, go => {
      if (go === 'later') isLater = true
      else if (go && isLater) isServed() && enter(of, isServed, since)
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

  test.each([
    ['yields to other runs', 0, 'healthy'],
    ['stops yielding shortly before its deadline', 500_000, 'deadly'],
  ])('a likely poison run %s', async (_, waitMs, first) => {
    await clock.advanceBy(QUARANTINE_WAIT_MS_MAX - (clock.now() % QUARANTINE_WAIT_MS_MAX))
    isStable = false
    for (const name of ['deadly', 'healthy']) enter(run(name, name))
    await clock.advanceBy(waitMs)
    isStable = true
    await clock.advanceBy(1100)
    expect(events).toEqual([`${first} begins`])
  })

  test('waits until the node is stable and no peer has a conflict', async () => {
    isStable = false
    enter(run('a'))
    await clock.advanceBy(5000)
    isStable = true
    hasConflict = true
    await clock.advanceBy(5000)
    expect(events).toEqual([])
    hasConflict = false
    await clock.advanceBy(1100)
    expect(events).toEqual(['a begins'])
  })

  test('skips a run whose worker has no capacity', async () => {
    const a = enter(run('a'))
    enter(run('b', 'busy'), () => false)
    for (const name of ['c', 'd']) enter(run(name))
    quarantine.release(a)
    await clock.advanceBy(100)
    expect(events).toEqual(['a begins', 'c begins'])
  })

  test('skips a run whose tenant is at its limit', async () => {
    const a = enter(run('a'))
    enter(Object.assign(run('b'), { tenant: 'throttled' }), () => false)
    enter(run('c'))
    quarantine.release(a)
    await clock.advanceBy(100)
    expect(events).toEqual(['a begins', 'c begins'])
  })

  test('serves handlers round-robin', async () => {
    for (const id of ['a1', 'a2', 'a3', 'b1', 'b2', 'c1']) enter(run(id, id[0]))
    while (quarantine.isolatedRun !== undefined) {
      quarantine.release(quarantine.isolatedRun)
      await clock.advanceBy(10)
    }
    const starts = events.filter(each => each.endsWith('begins')).map(each => each.slice(0, 2))
    expect(starts).toEqual(['a1', 'b1', 'c1', 'a2', 'b2', 'a3'])
  })

  test('skips runs that were withdrawn or finished while waiting', async () => {
    const [a, b, c] = ['a', 'b', 'c'].map(name => enter(run(name))) as [LiveRun, LiveRun, LiveRun]
    b.handle = 0
    ;(c as { state: string }).state = 'cancelled'
    enter(run('d'))
    await clock.advanceBy(1100)
    quarantine.release(a)
    await clock.advanceBy(100)
    expect(events).toEqual(['a begins', 'b does not', 'c does not', 'd begins'])
  })

  test('starts 3,000 runs within ten minutes, and then blames none of them', async () => {
    for (let i = 0; i < 3000; i++) enter(run(`${i}`))
    await clock.advanceBy(299_000)
    expect(events).toEqual(['0 begins'])
    await clock.advanceBy(303_000)
    expect(events[1]).toBe('blame withdrawn')
    expect(events.filter(each => each.endsWith('begins'))).toHaveLength(3000)
  })

  test('does not wait for a deadline from before the clock was set back', async () => {
    isStable = false
    enter(run('a'), () => true, clock.now() + 3_600_000)
    await clock.advanceBy(10)
    expect(events).toEqual(['a begins'])
  })

  test('of a drained node does not keep other nodes from isolating runs', () => {
    quarantine.pause()
    expect(quarantine.conflictsWith(true)).toBe(false)
  })

  test('starts no more runs after pause', async () => {
    for (const name of ['a', 'b']) enter(run(name))
    quarantine.pause()
    enter(run('c'))
    await clock.advanceBy(5000)
    expect(events).toEqual(['b does not', 'c does not', 'a begins'])
  })
})

test.each([
  [0, 1000],
  [20_000, 31_000],
  [3_600_000, 60_000],
  [-5, 1000],
])('a run that crashed after %i ms is isolated for %i ms', (ranMs, ms) => {
  expect(isolationMsAfter(ranMs)).toBe(ms)
})

test('only a complete AttemptLost error has a crash mark', () => {
  const markOf = (body: Uint8Array) => crashMarkOf({ body } as LiveRun)
  const mark = { stage: 'isolated', losses: 2, workerDeaths: 0 } as const
  const body = lostError('"\n'.repeat(5000), mark)
  expect(markOf(body)).toEqual(mark)
  for (let length = 0; length < body.length; length++)
    expect(markOf(body.subarray(0, length)).stage).toBe('cleared')
  const others = [
    { name: 'AttemptLost', code: 'ATTEMPT_LOST' },
    { name: 'BegunAlone' },
    { crashMark: mark },
    null,
  ]
  for (const other of others) expect(markOf(Buffer.from(JSON.stringify(other))).stage).toBe('cleared')
})
