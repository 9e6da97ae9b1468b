/**
 * Invariant: each entry at or below the loader's position is in memory or was evicted because the queue was full. Every
 * entry eventually fires.
 */

import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { runs } from '../../support/tasks.ts'
import { AHEAD_MS, RANGES, World } from './due-loader-world.ts'

type Command =
  | { type: 'set'; task: number; due: number }
  | { type: 'spill' | 'wake' }
  | { type: 'sleep'; ms: number }
  | { type: 'room'; count: number }

const command: fc.Arbitrary<Command> = fc.oneof(
  // Use few due times, so that many tasks share one.
  {
    weight: 6,
    arbitrary: fc.record({
      type: fc.constant('set' as const),
      task: fc.nat(30),
      due: fc.constantFrom(0, 20, 20, 60, 90, 150, 300),
    }),
  },
  { weight: 3, arbitrary: fc.record({ type: fc.constant('spill' as const) }) },
  { weight: 2, arbitrary: fc.record({ type: fc.constant('wake' as const) }) },
  {
    weight: 3,
    arbitrary: fc.record({ type: fc.constant('sleep' as const), ms: fc.constantFrom(1, 2, 3, 10, 50) }),
  },
  {
    weight: 2,
    arbitrary: fc.record({ type: fc.constant('room' as const), count: fc.constantFrom(1, 1, 2) }),
  },
)

const world = fc
  .tuple(
    // The larger limit lets the loader read the first pages of all ranges concurrently.
    fc.oneof({ weight: 3, arbitrary: fc.integer({ min: 1, max: 20 }) }, fc.constant(32 * RANGES + 20)),
    fc.integer({ min: 1, max: 4 }),
    fc.constantFrom(0, 0, 1, 4),
    fc.array(fc.nat(4), { minLength: 1, maxLength: 7 }),
    fc.constantFrom(1, 2),
  )
  .map(([loadedMax, pageMax, room, delays, atOnce]) => ({ loadedMax, pageMax, room, delays, atOnce }))

async function run(made: World, commands: readonly Command[]): Promise<void> {
  for (const each of commands) {
    if (each.type === 'set') made.set(`t${each.task}`, each.task % RANGES, each.due)
    else if (each.type === 'spill') made.spill()
    else if (each.type === 'sleep') await made.clock.advanceBy(each.ms)
    else if (each.type === 'room') made.room += each.count
    if (each.type === 'wake' || each.type === 'sleep') made.wake()
    made.check()
  }
  await made.drain()
}

describe('the due loader', () => {
  test('misses no entry for any order of flushes, loads, changes and queue capacity', async () => {
    await fc.assert(
      fc.asyncProperty(
        world,
        fc.array(command, { maxLength: 60, size: 'max' }),
        async ({ loadedMax, pageMax, room, delays, atOnce }, commands) => {
          await run(new World(loadedMax, pageMax, room, delays, atOnce), commands)
        },
      ),
      runs(400),
    )
  })

  test('keeps a record in memory that is flushed below the position while a cursor opens', async () => {
    const made = new World(100, 10, 100, [2])
    made.set('t0', 0, 50)
    made.spill()
    made.wake()
    // The flush is in flight and the position has advanced, but the cursor is not open yet.
    expect(made.dueLoader.covers(0, 50, 't0')).toBe(true)
    await made.clock.advanceBy(30)
    expect(made.held.get('t0')).toMatchObject({ inMemory: true, dirty: false })
    await made.clock.advanceBy(20)
    made.wake()
    expect(made.held.get('t0')?.fired).toBe(true)
  })

  test('opens no cursor during a flush', async () => {
    const made = new World(100, 10, 100, [7])
    made.set('t0', 0, 150)
    const open = made.dueCursor.bind(made)
    const openedAt: number[] = []
    made.dueCursor = (...args) => {
      openedAt.push(made.clock.now())
      return open(...args)
    }
    made.spill()
    made.wake()
    await made.clock.advanceBy(6)
    expect(openedAt).toEqual([])
    await made.clock.advanceBy(60)
    expect(openedAt[0]).toBe(7)
  })

  test('evicts tasks beyond the look-ahead window and reloads them in time', async () => {
    const made = new World(100, 10, 100, [1])
    for (let i = 0; i < 20; i++) made.set(`t${i}`, i % RANGES, 1000)
    made.spill()
    made.wake()
    await made.clock.advanceBy(10)
    expect(made.size).toBe(0)
    while (made.clock.now() < 999) {
      made.wake()
      await made.clock.advanceBy(10)
    }
    expect(made.size).toBe(20)
    await made.clock.advanceBy(10)
    made.wake()
    expect([...made.held.values()].every(each => each.fired)).toBe(true)
  })

  test('skips a range until it has a task due', async () => {
    const made = new World(100, 10, 100, [1])
    made.set('t0', 0, 10_000)
    made.spill()
    const opened: number[] = []
    const open = made.dueCursor.bind(made)
    made.dueCursor = (range, ...args) => {
      opened.push(range)
      return open(range, ...args)
    }
    const pass = async (ms: number): Promise<readonly number[]> => {
      opened.length = 0
      for (const until = made.clock.now() + ms; made.clock.now() < until; await made.clock.advanceBy(10))
        made.wake()
      return [...opened]
    }
    await pass(200)
    expect(await pass(5000)).toEqual([])
    // A task that is evicted in the meantime must still be found.
    made.set('t1', 1, 2000)
    made.spill()
    expect(await pass(1800)).toEqual([])
    expect(made.held.get('t1')?.inMemory).toBe(false)
    expect(new Set(await pass(200))).toEqual(new Set([1]))
    made.wake()
    expect(made.held.get('t1')?.fired).toBe(true)
  })

  test('loads all tasks with the same due time without exceeding the memory limit', async () => {
    const made = new World(5, 2, 1000, [1])
    for (let i = 0; i < 30; i++) made.set(`t${String(i).padStart(2, '0')}`, 0, 300)
    made.spill()
    await made.clock.advanceBy(10)
    expect(made.size).toBe(0)
    for (let i = 0; i < 60; i++) {
      made.wake()
      expect(made.size).toBeLessThanOrEqual(5)
      await made.clock.advanceBy(10)
      made.check()
    }
    expect([...made.held.values()].filter(each => each.fired)).toHaveLength(30)
  })

  test('does not cover a record that was never indexed, so its eviction causes no rewind', async () => {
    const made = new World(16, 4, 0, [1])
    made.wake()
    await made.clock.advanceBy(20)
    expect(made.dueLoader.covers(0, 50, 't0')).toBe(true)
    expect(made.dueLoader.covers(0, Number.NaN, 't0')).toBe(false)
  })

  test('is not complete beyond a pending rewind', async () => {
    const made = new World(16, 4, 0, [1])
    made.wake()
    await made.clock.advanceBy(20)
    expect(made.dueLoader.completeUntil).toBeGreaterThan(50)
    made.dueLoader.rewind(0, 50)
    expect(made.dueLoader.completeUntil).toBe(50)
  })

  test('covers only due times before its position', async () => {
    const made = new World(100, 10, 100, [0])
    expect(made.dueLoader.covers(0, 0, 'a')).toBe(false)
    made.wake()
    await made.clock.advanceBy(10)
    expect(made.dueLoader.loadedUntil).toBe(AHEAD_MS)
    expect(made.dueLoader.covers(0, AHEAD_MS - 1, 'a')).toBe(true)
    expect(made.dueLoader.covers(1, AHEAD_MS, 'a')).toBe(false)
    expect(made.dueLoader.covers(0, Number.POSITIVE_INFINITY, 'a')).toBe(false)
  })

  test('propagates a store failure and reads the missed entries on the next advance', async () => {
    const made = new World(100, 10, 100, [1])
    made.set('t0', 0, 120)
    made.spill()
    await made.clock.advanceBy(30)
    const load = made.loadDue.bind(made)
    made.loadDue = () => Promise.reject(new Error('the disk failed'))
    const failed = expect(made.dueLoader.advance(made.clock.now())).rejects.toThrow('the disk failed')
    await made.clock.advanceBy(10)
    await failed
    made.loadDue = load
    expect(made.dueLoader.covers(0, 120, 't0')).toBe(false)
    await made.drain()
  })

  test('stop waits for the current load and prevents new ones', async () => {
    const made = new World(100, 10, 100, [5])
    made.set('t0', 0, 20)
    made.wake()
    const stopped = made.dueLoader.stop()
    await made.clock.advanceBy(100)
    await stopped
    expect(made.dueLoader.advance(made.clock.now())).toBeUndefined()
    expect(made.running).toBeUndefined()
  })
})
