import { expect, test } from 'vitest'
import { ListPlacement } from '../../../src/api/calls/list-placement.ts'

test('on a database, only long lists stay local', () => {
  const lists = new ListPlacement(true, () => 0)
  expect([199, 200].map(length => lists.place('work', length))).toEqual([false, true])
})

/** Schedules ten lists of 100 tasks per second, while the other members each finish `peerRate` runs per second. */
function stream(peerRate: number) {
  let now = 0
  const lists = new ListPlacement(false, () => now)
  lists.setPeerRates([['work', peerRate]])
  const placed = Array.from({ length: 200 }, () => {
    now += 100
    return lists.place('work', 100)
  }).slice(-10)
  return { lists, localCount: placed.filter(Boolean).length }
}

test.each([
  [1000, 10],
  [500, 0],
  [0, 0],
])('of 1,000 tasks per second, while others finish %i, %i lists stay local', (peerRate, localCount) => {
  expect(stream(peerRate).localCount).toBe(localCount)
})

test('a busy mesh still spreads a single list for another handler, and a sudden large list', () => {
  const { lists } = stream(1000)
  expect([lists.place('encode', 30), lists.place('work', 50_000)]).toEqual([false, false])
})
