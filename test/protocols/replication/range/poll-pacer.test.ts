import { expect, test } from 'vitest'
import { PollPacer } from '../../../../src/protocols/replication/range/poll-pacer.ts'

const TICK_MS = 50

/** A pacer with `count` ranges that wait to poll the member `a`. */
function pacerWith(count: number) {
  const pacer = new PollPacer()
  const polled: number[] = []
  const clock = { now: 0 }
  const add = (range: number, { isUrgent = false, isDue = true } = {}) => {
    const poller = { poll: () => isDue && polled.push(range) > 0 }
    pacer.request('a', poller, isUrgent)
    return poller
  }
  for (let range = 0; range < count; range++) add(range)
  /** Runs some ticks, and returns the number of polls in each. */
  const ticks = (length: number, lateMs = 0) =>
    Array.from({ length }, () => {
      const before = polled.length
      clock.now += TICK_MS
      pacer.tick(clock.now, lateMs)
      return polled.length - before
    })
  const respondAfter = (ms: number) => {
    pacer.queried('a', 0, clock.now - ms)
    pacer.answered('a', 0, clock.now)
  }
  return { pacer, polled, clock, add, ticks, respondAfter }
}

test('the batches grow from 1 to 16 polls, and every range polls once and in order', () => {
  const { pacer, polled, ticks } = pacerWith(256)
  const sizes = ticks(40)
  expect([sizes[0], Math.max(...sizes)]).toEqual([1, 16])
  expect(polled).toEqual(Array.from({ length: 256 }, (_, range) => range))
  expect(pacer.isBusy).toBe(false)
})

test('a range that asks again keeps its place, and a range with nothing to send uses no poll', () => {
  const { pacer, polled, add, ticks } = pacerWith(0)
  add(0, { isDue: false })
  const first = add(1)
  add(2)
  pacer.request('a', first)
  ticks(1)
  expect(polled).toEqual([1])
  expect([pacer.isWaiting('a', first), pacer.isBusy]).toEqual([false, true])
})

test('urgent ranges poll first, and need not wait for the batches to grow', () => {
  const { polled, add, ticks } = pacerWith(10)
  for (let range = 100; range < 120; range++) add(range, { isUrgent: true })
  expect(ticks(2)).toEqual([16, 4])
  expect(Math.min(...polled)).toBe(100)
})

test('a member with an unanswered query gets one poll per 250 ms, until the query counts as lost', () => {
  const { pacer, clock, ticks } = pacerWith(1000)
  ticks(20)
  pacer.queried('a', 0, clock.now)
  expect(ticks(10)).toEqual([0, 0, 0, 0, 1, 0, 0, 0, 0, 1])
  ticks(69)
  expect(ticks(3)).toEqual([1, 1, 1])
})

test('an answer also settles the earlier queries', () => {
  const { pacer, ticks } = pacerWith(10)
  for (const range of [1, 2]) pacer.queried('a', range, 0)
  pacer.answered('a', 2, 1)
  expect(ticks(3)).toEqual([1, 1, 1])
})

test('a late response or a late tick halves the batches, and a new view restarts them', () => {
  const { pacer, ticks, respondAfter } = pacerWith(1000)
  respondAfter(5)
  ticks(20)
  respondAfter(35)
  expect(ticks(1)).toEqual([16])
  respondAfter(36)
  expect(ticks(2)).toEqual([0, 8])
  expect([...ticks(1, 31), ...ticks(1)]).toEqual([0, 5])
  pacer.viewChanged(['a'])
  expect(ticks(1)).toEqual([1])
})

test('a member whose responses stay slow, as on a slow disk, reaches the full pace again', () => {
  const { ticks, respondAfter } = pacerWith(5000)
  respondAfter(1)
  const sizes = Array.from({ length: 200 }, () => {
    respondAfter(100)
    return ticks(1)[0]
  })
  expect(Math.max(...sizes.slice(0, 20))).toBe(1)
  expect(sizes.at(-1)).toBe(16)
})

test('a process whose ticks are always late reaches the full pace again', () => {
  const sizes = pacerWith(5000).ticks(200, 100)
  expect([Math.max(...sizes.slice(0, 20)), sizes.at(-1)]).toEqual([1, 16])
})

test('the ranges that wait for a removed member are dropped', () => {
  const { pacer } = pacerWith(3)
  pacer.viewChanged(['b'])
  expect(pacer.isBusy).toBe(false)
})
