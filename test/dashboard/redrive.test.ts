/** Tests retrying failed runs with the same or a new payload. */

import { expect, test } from 'vitest'
import { runsOfGroup } from '../../dashboard/runs/error-groups.ts'
import { redrive, redriveSummary } from '../../dashboard/runs/redrive.ts'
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
    async retry(id: string, change?: object) {
      asked.push(['retry', id, change])
      return id
    },
    async task(id: string) {
      const known = tasks.get(id)
      return known === undefined
        ? null
        : ({ id, name: 'mail', state: 'dead', policy, ...known } as unknown as TaskView)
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

test('a new payload retries the runs themselves, and creates no task', async () => {
  const { calls, asked } = fakeCalls()
  const runs = [failedRun('once'), failedRun('daily')]
  const change = { merge: { to: 'carl', copy: null } }
  expect((await redrive(calls, runs, change)).started).toEqual(runs)
  expect(asked).toEqual(runs.map(({ id }) => ['retry', id, change]))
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
