import { expect, test } from 'vitest'
import {
  bootstrapQuorum,
  confirmationsWanted,
  countsOwnProbeFailures,
  crashWitnessesWanted,
  delayUntilGoneMs,
  quorumOf,
  scaleByHealth,
  settleMs,
  suspicionMs,
  suspicionMsMax,
  suspicionMsMin,
  TIMINGS,
  transmissionsMax,
} from '../../../src/protocols/membership/timings.ts'

const { lan } = TIMINGS

test.each([
  [1, 4000],
  [3, 4000],
  [10, 4000],
  [100, 8000],
  [1000, 12_000],
])('with %i members the suspicion timeout ranges from %i ms to six times that', (count, ms) => {
  expect(suspicionMsMin(lan, count)).toBeCloseTo(ms, 6)
  expect(suspicionMsMax(lan, count)).toBeCloseTo(6 * ms, 6)
})

test.each([
  [0, 3, 24_000],
  [1, 3, 14_000],
  [2, 3, 8150],
  [3, 3, 4000],
  [9, 3, 4000],
  [0, 0, 4000],
  [4, 8, 9350],
  [8, 8, 4000],
])('%i of %i confirmations give a suspicion timeout of %i ms', (confirmations, wanted, ms) => {
  expect(Math.abs(suspicionMs(confirmations, wanted, 4000, 24_000) - ms)).toBeLessThan(5)
})

test('more confirmations never make a suspicion longer', () => {
  for (let wanted = 1; wanted <= 8; wanted++) {
    for (let c = 0; c < 10; c++) {
      expect(suspicionMs(c + 1, wanted, 4000, 24_000)).toBeLessThanOrEqual(
        suspicionMs(c, wanted, 4000, 24_000),
      )
    }
  }
})

test.each([
  [2, 8, true],
  [3, 8, true],
  [4, 2, false],
  [5, 3, false],
  [1000, 3, false],
])('%i members need %i confirmations (local probe failures count: %s)', (count, wanted, own) => {
  expect(confirmationsWanted(count)).toBe(wanted)
  expect(countsOwnProbeFailures(count)).toBe(own)
})

test.each([
  [1, 2],
  [3, 3],
  [10, 5],
  [100, 9],
  [1000, 13],
])('with %i members each node sends a gossip item %i times', (count, times) => {
  expect(transmissionsMax(lan, count)).toBe(times)
  expect(settleMs(lan, count)).toBe(lan.gossipMs * (2 + times))
})

test.each([
  [3, 1, 1],
  [3, 2, 2],
  [3, 3, 2],
  [3, 1000, 2],
  [5, 4, 3],
  [5, 9, 3],
  [2, 9, 2],
  [1, 9, 1],
])('the write quorum for %i replicas and %i members is %i', (replicas, roster, quorum) => {
  expect(quorumOf(replicas, roster)).toBe(quorum)
})

test.each([
  [2, 1],
  [3, 2],
  [30, 2],
  [1, 1],
])('with %i live members a crash needs %i witnesses', (live, witnesses) => {
  expect(crashWitnessesWanted(live)).toBe(witnesses)
})

test('any two bootstrap quorums overlap', () => {
  for (let expected = 1; expected <= 48; expected++)
    for (let known = 1; known <= 48; known++) {
      expect(bootstrapQuorum(expected, known)).toBeGreaterThanOrEqual(expected)
      expect(known - bootstrapQuorum(expected, known)).toBeLessThan(expected)
    }
  expect([3, 5, 6, 12].map(known => bootstrapQuorum(3, known))).toEqual([3, 3, 4, 10])
})

test('an away member becomes gone sooner if its node has a new member ID', () => {
  expect([60_000, 1000].map(ms => delayUntilGoneMs(ms, false))).toEqual([60_000, 1000])
  expect([60_000, 1000].map(ms => delayUntilGoneMs(ms, true))).toEqual([2000, 1000])
})

test('timeouts are multiplied by the local health score plus one', () => {
  expect([0, 1, 8].map(health => scaleByHealth(500, health))).toEqual([500, 1000, 4500])
})

test('in every profile an indirect ack fits in a probe interval, and several beats in an ack timeout', () => {
  for (const timings of Object.values(TIMINGS)) {
    expect(timings.ackMs * 1.8).toBeLessThan(timings.probeMs)
    expect(timings.beatMs * 3).toBeLessThan(timings.ackMs)
    expect(timings.lateMsMax).toBeGreaterThan(timings.beatMs)
  }
})
