import { expect, test } from 'vitest'
import { PollPacer } from '../../../../src/protocols/replication/range/poll-pacer.ts'

function takeAll(pacer: PollPacer, store: string, now: number): number {
  let count = 0
  while (count < 1000 && pacer.take(store, count, now)) count++
  return count
}

test('each member gets 16 polls per 50 ms', () => {
  const pacer = new PollPacer()
  expect([takeAll(pacer, 'a', 0), takeAll(pacer, 'b', 0), takeAll(pacer, 'a', 49)]).toEqual([16, 16, 0])
  expect(pacer.nextAt('a')).toBe(50)
  expect(takeAll(pacer, 'a', 50)).toBe(16)
})

/** Returns a pacer that has queried ranges 0 to `count` - 1 at time 0. */
function pacerAwaiting(count: number): PollPacer {
  const pacer = new PollPacer()
  for (let range = 0; range < count; range++) pacer.queried('a', range, 0)
  return pacer
}

test('a member with more than 16 unanswered queries gets one poll per 250 ms', () => {
  const pacer = pacerAwaiting(17)
  expect([50, 299, 300].map(now => takeAll(pacer, 'a', now))).toEqual([1, 0, 1])
  expect(takeAll(pacerAwaiting(16), 'a', 50)).toBe(16)
})

test.each([
  [22, 1],
  [23, 16],
])('an answer to query %i of 40 also settles the earlier queries, and allows %i polls', (range, polls) => {
  const pacer = pacerAwaiting(40)
  pacer.answered('a', range)
  expect(takeAll(pacer, 'a', 100)).toBe(polls)
})

test('lost queries slow the pace for only 4 s', () => {
  const pacer = pacerAwaiting(17)
  expect([3750, 4000].map(now => takeAll(pacer, 'a', now))).toEqual([1, 16])
})

test('a range polls after 4 s although other ranges use every batch', () => {
  const pacer = new PollPacer()
  const polledAt: number[] = []
  for (let now = 0; now <= 5000; now += 50) {
    for (let range = 0; range < 16; range++) pacer.take('a', range, now)
    if (pacer.take('a', 16, now)) polledAt.push(now)
  }
  expect(polledAt).toEqual([4000])
})
