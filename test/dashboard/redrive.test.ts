/** Tests retrying failed runs with the same or a new payload. */

import { expect, test } from 'vitest'
import { runsOfGroup } from '../../dashboard/runs/error-groups.ts'
import { redrive, redriveSummary } from '../../dashboard/runs/redrive.ts'
import { applyMergePatch } from '../../src/lib/json.ts'
import { DEFAULT_POLICY } from '../../src/model/task/policy/policy.ts'
import type { Schedule } from '../../src/model/task/schedule/schedule.ts'
import type { RunView, TaskView } from '../../src/model/task/views.ts'

const NOW = Date.UTC(2026, 9, 24, 12)

function failedRun(task: string, endedAt = NOW): RunView {
  const times = { scheduledAt: NOW, startedAt: NOW, endedAt, retryAt: null }
  const error = { name: 'Error', message: 'refused' }
  return {
    id: `${task}@${NOW}`,
    task,
    name: 'mail',
    state: 'failed',
    manual: false,
    attempt: 1,
    ...times,
    error,
  }
}

/** Records calls to a fake mesh with a dead one-shot task, a recurring task and a finished task. */
function fakeCalls() {
  const asked: unknown[] = []
  const policy = { ...DEFAULT_POLICY, tags: ['finance'], priority: 5 }
  const tasks = new Map<string, { schedule: Schedule; payload: unknown }>([
    ['once', { schedule: { kind: 'at', at: NOW }, payload: { to: 'ann', copy: true } }],
    [
      'daily',
      { schedule: { kind: 'every', everyMs: 1000, from: 'phase', anchor: 0 }, payload: { to: 'bob' } },
    ],
  ])
  const calls = {
    async *each(call: string, ids: readonly string[]) {
      asked.push([call, ...ids])
      const refused = [
        { id: `ended@${NOW}`, code: 'CONFLICT', message: 'it has not failed' },
        { id: `full@${NOW}`, code: 'TOO_MANY', message: 'later' },
      ]
      yield { done: ids.length - refused.length, refused }
    },
    runs: async (id: string) => [{ ...failedRun(id), ...(id === `ended@${NOW}` && { state: 'completed' }) }],
    async retry(id: string, { payload }: { payload?: unknown } = {}) {
      asked.push(['retry', id, payload])
      return id
    },
    async task(id: string) {
      const known = tasks.get(id)
      return known === undefined
        ? null
        : ({ id, name: 'mail', state: 'dead', policy, ...known } as unknown as TaskView)
    },
    async scheduleEach(list: readonly object[]) {
      asked.push(['schedule', ...list])
      return [{ id: 'x', name: 'mail', status: 'created', copies: 1 } as const]
    },
  }
  return { calls, asked }
}

test('a bulk retry counts retried, no longer failed and rejected runs', async () => {
  const { calls, asked } = fakeCalls()
  const runs = ['once', 'daily', 'ended', 'full'].map(task => failedRun(task))
  const outcome = await redrive(calls, runs)
  expect(asked).toEqual([['retry', ...runs.map(({ id }) => id)]])
  expect(redriveSummary(outcome)).toBe(
    '2 runs retried, 1 no longer needed a retry, 1 could not be retried: later',
  )
})

test('a new payload retries a one-shot task and schedules a one-shot copy of a recurring task', async () => {
  const { calls, asked } = fakeCalls()
  const outcome = await redrive(calls, [failedRun('once'), failedRun('daily')], payload =>
    applyMergePatch(payload, { to: 'carl', copy: null }),
  )
  expect(outcome.started).toHaveLength(2)
  expect(asked).toContainEqual(['retry', 'once', { to: 'carl' }])
  const [, standIn] = asked.find(each => Array.isArray(each) && each[0] === 'schedule') as [string, object]
  expect(standIn).toMatchObject({
    name: 'mail',
    payload: { to: 'carl' },
    priority: 5,
    tags: ['finance', 'by-hand'],
  })
  for (const field of ['id', 'every', 'anchor', 'overlap']) expect(standIn).not.toHaveProperty(field)
})

test('a run that failed twice is listed once', () => {
  const group = { error: { name: 'Error', message: 'refused' } }
  expect(runsOfGroup(group, [failedRun('a', NOW + 9), failedRun('b'), failedRun('a')])).toHaveLength(2)
})

test('a failed run that must not be retried counts as refused', async () => {
  const { calls } = fakeCalls()
  calls.each = async function* () {
    yield {
      done: 0,
      refused: [{ id: `child@${NOW}`, code: 'CONFLICT', message: 'its workflow was rolled back' }],
    }
  }
  expect(redriveSummary(await redrive(calls, [failedRun('child')]))).toBe(
    '0 runs retried, 1 could not be retried: its workflow was rolled back',
  )
})
