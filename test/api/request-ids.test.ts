/** A call that is retried after a lost response reuses the original request ID, or at least the original due time. */

import { expect, test } from 'vitest'
import { RetryDeduplicator } from '../../src/api/request-ids.ts'
import { CarillonError } from '../../src/errors.ts'
import type { DefinitionInput } from '../../src/model/task/definition.ts'

const UNKNOWN = new CarillonError('NOT_DURABLE', 'too few have it')
const REFUSED = new CarillonError('INVALID', 'no')

/** Simulates a caller that numbers its requests. Times are in seconds. */
class Calls {
  readonly repeats = new RetryDeduplicator()
  #n = 0

  call(at: number, more: Partial<DefinitionInput> & { delay?: number } = {}): { n: number; due: number } {
    const { delay = 0, ...given } = more
    const madeAt = at * 1000
    const input: DefinitionInput = {
      id: 'a',
      isGenerated: false,
      ifAbsent: false,
      keyTtlMs: 0,
      name: 'x',
      madeAt,
      schedule: { kind: 'at', at: madeAt + delay * 1000 },
      policyText: '',
      payload: undefined,
      ...given,
    }
    const outgoing = this.repeats.prepare(input)
    const n = outgoing.n ?? this.#n++
    this.repeats.recordSent(outgoing, n)
    const { schedule } = outgoing.input
    return { n, due: schedule.kind === 'at' ? schedule.at / 1000 : Number.NaN }
  }
}

test('a retry reuses the request ID at first, later only the due time, and finally neither', () => {
  const calls = new Calls()
  for (const [at, wanted] of [
    [0, { n: 0, due: 0 }],
    [5, { n: 0, due: 0 }],
    [39, { n: 0, due: 0 }],
    [50, { n: 1, due: 0 }],
    [60, { n: 1, due: 0 }],
    [600, { n: 2, due: 0 }],
    [1600, { n: 3, due: 1600 }],
  ] as const) {
    expect(calls.call(at)).toEqual(wanted)
    calls.repeats.recordResponse('a', wanted.n, UNKNOWN)
  }
})

test('a call is a new request after a success, a rejection or a cancel', () => {
  const calls = new Calls()
  const unknown = (at: number): boolean => calls.repeats.recordResponse('a', calls.call(at).n, UNKNOWN)
  unknown(0)
  calls.repeats.recordResponse('a', calls.call(1).n, undefined)
  expect(calls.call(2)).toEqual({ n: 1, due: 2 })
  calls.repeats.recordResponse('a', 1, UNKNOWN)
  calls.repeats.recordResponse('a', calls.call(3).n, REFUSED)
  unknown(4)
  calls.repeats.forget('a')
  expect(calls.call(5)).toEqual({ n: 3, due: 5 })
})

test('retrying an aborted call reuses its request ID', () => {
  const calls = new Calls()
  calls.call(0)
  calls.repeats.recordAborted('a')
  calls.repeats.recordResponse('a', 0, undefined)
  expect(calls.call(2)).toEqual({ n: 0, due: 0 })
  calls.repeats.recordResponse('a', 0, undefined)
  expect(calls.call(3)).toEqual({ n: 1, due: 3 })
})

test('a changed definition is a new request for an ID, but a retry for a key', () => {
  const calls = new Calls()
  const next = (more: Parameters<Calls['call']>[1]): unknown => {
    calls.repeats.forget('a')
    calls.repeats.recordResponse('a', calls.call(0, { ...more, delay: 60 }).n, UNKNOWN)
    return calls.call(1, { ...more, delay: 10, payload: '1' }).due
  }
  expect(next({})).toBe(11)
  expect(next({ ifAbsent: true })).toBe(60)
})

test('requests stay unacknowledged only while they can be retried', () => {
  const calls = new Calls()
  calls.repeats.recordResponse('a', calls.call(0).n, UNKNOWN)
  calls.repeats.recordResponse('b', calls.call(10, { id: 'b' }).n, UNKNOWN)
  calls.repeats.recordWriteOutcome('c', { caller: 'me', n: 7, madeAt: 20_000 }, UNKNOWN)
  // This request belongs to another caller, so its number does not count.
  calls.repeats.recordWriteOutcome('d', { caller: 'you', n: 0, madeAt: 20_000 }, UNKNOWN)
  expect([30, 45, 55, 65].map(at => calls.repeats.acknowledgedBelow('me', at * 1000))).toEqual([
    0,
    1,
    7,
    Number.POSITIVE_INFINITY,
  ])
  // The request also stays unacknowledged while its retry is in flight.
  expect(calls.call(46, { id: 'b' }).n).toBe(1)
  expect(calls.repeats.acknowledgedBelow('me', 46_000)).toBe(1)
})

test('a command with an unknown outcome is retried with the same request ID', () => {
  const { repeats } = new Calls()
  const stamp = { caller: 'me', n: 4, madeAt: 0 }
  expect(repeats.findUnresolvedWrite('trigger a', 0)).toBeUndefined()
  repeats.recordWriteOutcome('trigger a', stamp, UNKNOWN)
  expect(repeats.findUnresolvedWrite('trigger b', 5000)).toBeUndefined()
  expect(repeats.findUnresolvedWrite('trigger a', 5000)).toEqual(stamp)
  repeats.recordWriteOutcome('trigger a', stamp)
  expect(repeats.findUnresolvedWrite('trigger a', 6000)).toBeUndefined()
})

test('a retry that no node accepts leaves the outcome of the first call open', () => {
  const calls = new Calls()
  const first = calls.call(0)
  calls.repeats.recordResponse('a', first.n, UNKNOWN)
  calls.repeats.recordResponse('a', calls.call(5).n, new CarillonError('NOT_OWNER', 'no write quorum'))
  expect(calls.call(20)).toEqual(first)
})
