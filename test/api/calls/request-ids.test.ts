/** A call that is retried after a lost response reuses the original request ID, or at least the original due time. */

import { expect, test, vi } from 'vitest'
import { RetryDeduplicator } from '../../../src/api/calls/request-ids.ts'
import { CarillonError } from '../../../src/errors.ts'
import type { DefinitionInput } from '../../../src/model/task/definition.ts'

const UNKNOWN = new CarillonError('NOT_DURABLE', 'too few have it')
const REFUSED = new CarillonError('INVALID', 'no')

/** Simulates a caller that numbers its requests. Times are in seconds. */
class Calls {
  readonly repeats = new RetryDeduplicator(20)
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

test('a retry reuses the request ID until 15 minutes after the previous try', () => {
  const calls = new Calls()
  for (const at of [0, 5, 50, 600, 1400]) {
    expect(calls.call(at, { payload: `"${'x'.repeat(100)}"` })).toEqual({ n: 0, due: 0 })
    calls.repeats.recordResponse('a', 0, UNKNOWN)
  }
  expect(calls.call(2400)).toEqual({ n: 1, due: 2400 })
})

test.each([{ policyText: '{"throttleMs":1000}' }, { policyText: '{"debounce":{"ms":1000}}' }])(
  'a late call with $policyText is a new request',
  task => {
    const calls = new Calls()
    calls.repeats.recordResponse('a', calls.call(0, task).n, UNKNOWN)
    expect(calls.call(70, task).n).toBe(1)
  },
)

test('beyond the limit, the oldest calls are forgotten with a warning', () => {
  using warn = vi.spyOn(process, 'emitWarning').mockReturnValue()
  const calls = new Calls()
  for (let i = 0; i <= 20; i++)
    calls.repeats.recordResponse(`t${i}`, calls.call(0, { id: `t${i}` }).n, UNKNOWN)
  expect(warn.mock.calls).toEqual([[expect.stringContaining('oldest 2 were forgotten'), 'CarillonWarning']])
  expect(['t1', 't2', 't20'].map(id => calls.call(1, { id }).n)).toEqual([21, 2, 20])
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

test('requests stay unacknowledged only while engines remember them', () => {
  const calls = new Calls()
  calls.repeats.recordResponse('a', calls.call(0).n, UNKNOWN)
  calls.repeats.recordResponse('b', calls.call(10, { id: 'b' }).n, UNKNOWN)
  calls.repeats.recordWriteOutcome('c', { caller: 'me', n: 7, madeAt: 20_000 }, UNKNOWN)
  // This request belongs to another caller, so its number does not count.
  calls.repeats.recordWriteOutcome('d', { caller: 'you', n: 0, madeAt: 20_000 }, UNKNOWN)
  expect([50, 65, 75, 85].map(at => calls.repeats.acknowledgedBelow('me', at * 1000))).toEqual([
    0,
    1,
    7,
    Number.POSITIVE_INFINITY,
  ])
  // The request also stays unacknowledged while its retry is in flight.
  expect(calls.call(66, { id: 'b' }).n).toBe(1)
  expect(calls.repeats.acknowledgedBelow('me', 66_000)).toBe(1)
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
