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

test('a member with an unanswered query gets one poll per 250 ms', () => {
  const pacer = new PollPacer()
  pacer.queried('a', 7, 0)
  expect([50, 299, 300].map(now => takeAll(pacer, 'a', now))).toEqual([1, 0, 1])
})

test('an answer to a later query restores the pace although an earlier query was lost', () => {
  const pacer = new PollPacer()
  pacer.queried('a', 7, 0)
  pacer.queried('a', 8, 10)
  pacer.answered('a', 8)
  expect(takeAll(pacer, 'a', 100)).toBe(16)
})

test('an answer to an earlier query leaves a later query unanswered', () => {
  const pacer = new PollPacer()
  pacer.queried('a', 7, 0)
  pacer.queried('a', 8, 10)
  pacer.answered('a', 7)
  expect(takeAll(pacer, 'a', 100)).toBe(1)
})

test('a lost query slows the pace for only 4 s', () => {
  const pacer = new PollPacer()
  pacer.queried('a', 7, 0)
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
