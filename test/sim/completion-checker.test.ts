/** The standalone completion checker on constructed histories: a fault or a backlog excuses only the runs that it affected. */

import { beforeEach, expect, test } from 'vitest'
import { cancelChecker } from '../../sim/checkers/cancel.ts'
import { completionChecker } from '../../sim/checkers/completion.ts'
import { type Attempt, History, type Op, UNSENT_CALL_FIELDS } from '../../sim/history.ts'
import { VirtualClock } from '../../sim/virtual-clock.ts'
import { DEFAULT_POLICY } from '../../src/model/task/policy/policy.ts'

const ENDED_AT = 300_000
const ENDLESS = { kind: 'every', everyMs: 1000, from: 'phase', anchor: 0 }

let history: History

beforeEach(() => {
  history = new History(new VirtualClock({ wallMs: 0, monotonicMs: 0 }))
  history.endedAt = ENDED_AT
})

function call(id: string, method: string, sentAt: number, changes = {}): Op {
  const story = history.taskLog(id, true)
  const answer = { cancelled: true }
  const op = {
    ...UNSENT_CALL_FIELDS,
    method,
    story,
    sentAt,
    ackAt: sentAt + 5,
    sendCount: 1,
    outcome: 'done',
    answer,
  }
  story.ops.push(Object.assign(op, changes) as Op)
  return op as Op
}

function schedule(
  id: string,
  sentAt: number,
  { policy = {}, schedule = { kind: 'at', at: sentAt }, ...rest } = {},
): Op {
  const spec = {
    name: 'job',
    schedule,
    policy: { ...DEFAULT_POLICY, ...policy },
    payload: `${sentAt}`,
    keyTtlMs: 0,
  }
  return call(id, 'schedule', sentAt, { spec, outcome: 'created', ...rest })
}

function ran(version: Op, startedAt: number, changes = {}): void {
  const { story, sentAt: instant } = version
  const times = { instant, receivedAt: startedAt, startedAt, endedAt: startedAt + 10 }
  const attempt = { story, version, runId: `${story.id}@${instant}`, attempt: 1, end: 'completed', ...times }
  story.attempts.push({ ...attempt, ...changes } as Attempt)
}

function violations(checker = completionChecker): string[] {
  const found: string[] = []
  checker.check(history, text => found.push(text))
  return found
}

test.each([
  ['a higher priority', 5, 20, 0],
  ['a higher priority, although the queue is short', 5, 1, 1],
  ['the same priority', 0, 20, 1],
])('a run still waits behind a younger run of %s', (_, priority, queuedCount, count) => {
  schedule('old', 1000)
  const open = Array.from({ length: queuedCount }, () => ({ name: 'job', state: 'queued' }))
  history.listed = [{ id: 'old', state: 'queued', open }]
  ran(schedule('young', ENDED_AT - 2000, { policy: { priority } }), ENDED_AT - 1000)
  expect(violations()).toHaveLength(count)
})

test.each([
  ['during its attempt', 2005, 0],
  ['much later', 200_000, 1],
])('a run with misfire skip is not retried after a worker loss %s', (_, at, count) => {
  const policy = { misfire: { kind: 'skip', afterMs: 5000 } }
  ran(schedule('a', 2000, { policy }), 2001, { end: 'failed' })
  history.workersLost.push({ at, client: 0 })
  expect(violations()).toHaveLength(count)
})

test.each([
  ['failed', 0],
  ['killed', 1],
])('the only allowed attempt is %s', (end, count) => {
  ran(schedule('a', 2000, { policy: { retry: { max: 1 } } }), 2001, { end })
  expect(violations()).toHaveLength(count)
})

test('a manual retry must start an attempt', () => {
  const op = schedule('a', 2000)
  ran(op, 2001, { end: 'fatal' })
  call('a', 'retry', 9000)
  expect(violations()).toEqual([expect.stringContaining('was retried manually')])
  ran(op, 9010)
  expect(violations()).toEqual([])
})

test('after concurrent calls, the task has the definition of a call that may have been last', () => {
  schedule('a', 1000, { schedule: ENDLESS })
  for (const at of [5000, 5001]) schedule('a', at, { schedule: ENDLESS, outcome: 'replaced' })
  expect(violations()).toEqual([expect.stringContaining('exists in every order')])
  const countWith = (payload: number): number => {
    history.listed = [{ id: 'a', state: 'scheduled', payload }]
    return violations().length
  }
  expect([1000, 5000, 5001].map(countWith)).toEqual([1, 0, 0])
})

test.each([
  ['overlaps the cancellation', 8998, 0],
  ['precedes the cancellation', 8000, 1],
])('a run starts after a cancellation and a replacement that %s', (_, sentAt, count) => {
  schedule('a', 1000, { schedule: ENDLESS })
  const replacement = schedule('a', sentAt, { schedule: ENDLESS, outcome: 'replaced' })
  call('a', 'cancel', 9000)
  ran(replacement, 20_000)
  expect(violations(cancelChecker)).toHaveLength(count)
})

test.each([60_000, ENDED_AT])(
  'a run is not retried after the clock was set back by %d ms during its backoff',
  ms => {
    ran(schedule('a', 2000), 2001, { end: 'failed' })
    history.wallClockOffsets.push({ at: 2100, offset: -ms })
    expect(violations()).toHaveLength(1)
  },
)

test.each([
  [true, 1],
  [false, 0],
])('a manual retry starts a run after cancel() has returned %s', (cancelled, count) => {
  const op = schedule('a', 2000)
  call('a', 'cancel', 5000, { answer: { cancelled } })
  ran(op, 20_010)
  expect(violations(cancelChecker)).toHaveLength(1)
  call('a', 'retry', 20_000)
  expect(violations(cancelChecker)).toHaveLength(count)
})
