/** Tests how an owner merges the responses of other nodes about a task that it does not know. */

import { expect, test } from 'vitest'
import { isOpenRemotely, remoteResult, remoteRuns } from '../../../src/engine/requests/merge-responses.ts'
import type { RunView, TaskView } from '../../../src/model/task/views.ts'
import type { KnownTask } from '../../../src/model/wire/calls/peers.ts'

const run = (scheduledAt: number, state: RunView['state'], task = 't'): RunView =>
  ({ id: `${task}@${scheduledAt}`, task, state, scheduledAt }) as RunView
const task = (more: Partial<TaskView>): TaskView =>
  ({ schedule: { kind: 'at', at: 5 }, state: 'scheduled', nextAt: 5, lastAt: null, ...more }) as TaskView
const every = { schedule: { kind: 'every' } as TaskView['schedule'] }
const known = (...answers: Array<Partial<KnownTask>>) => ({
  answers: answers.map(each => ({ task: null, runs: [], ...each })),
  isWhole: true,
})

test.each([
  ['nobody knows it', known({}, {}), undefined],
  ['one node has its result', known({}, { runs: [run(5, 'completed')] }), 't@5'],
  ['one node has it pending', known({}, { task: task({}) }), 'open'],
  [
    'one node has its result and another is stale',
    known({ runs: [run(5, 'completed')] }, { task: task({}) }),
    't@5',
  ],
  [
    'it runs',
    known({ task: task({ state: 'running', nextAt: null, lastAt: 5 }), runs: [run(5, 'running')] }),
    'open',
  ],
  ['it was recreated', known({ runs: [run(5, 'completed')], task: task({ nextAt: 9 }) }), 'open'],
  ['it recurs', known({ task: task(every), runs: [run(5, 'completed')] }), 'open'],
  ['it is dead', known({ task: task({ state: 'dead', nextAt: null }), runs: [run(5, 'failed')] }), 't@5'],
  ['a node has not responded', { ...known({}), isWhole: false }, 'open'],
])('remoteResult determines the outcome of a task when %s', (_, elsewhere, wanted) => {
  const end = remoteResult('t', elsewhere)
  expect(typeof end === 'object' ? end.id : end).toBe(wanted)
  expect(isOpenRemotely(elsewhere)).toBe(wanted === 'open')
})

test('remoteResult with a run ID considers only that run', () => {
  const elsewhere = known(
    { runs: [run(9, 'running'), run(5, 'completed')] },
    { task: task({ ...every, nextAt: 12 }) },
  )
  expect(remoteResult('t@5', elsewhere)).toMatchObject({ id: 't@5' })
  expect(remoteResult('t@9', elsewhere)).toBe('open')
  expect(remoteResult('t@12', elsewhere)).toBe('open')
  expect(remoteResult('t@7', elsewhere)).toBeUndefined()
})

test('merged runs are unique and newest first, and finished states win', () => {
  const elsewhere = known({ runs: [run(9, 'running'), run(5, 'completed')] }, { runs: [run(9, 'failed')] })
  expect(remoteRuns(elsewhere)?.map(({ id, state }) => `${id} ${state}`)).toEqual([
    't@9 failed',
    't@5 completed',
  ])
  expect(remoteRuns(known({ task: task({}) }))).toEqual([])
  expect(remoteRuns(known({}))).toBeUndefined()
})
