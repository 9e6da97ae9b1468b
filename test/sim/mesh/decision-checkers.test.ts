/** The checkers of the decision workload on constructed histories. Two of five nodes are cut off from 10 s to 60 s. */

import { beforeEach, expect, test } from 'vitest'
import type { Call, Reply } from '../../../sim/mesh/audit/audit-history.ts'
import { DECISION_CHECKERS } from '../../../sim/mesh/checkers/index.ts'
import {
  type Checkout,
  DecisionHistory,
  type EditedTask,
} from '../../../sim/mesh/decisions/decision-history.ts'
import { MeshHistory } from '../../../sim/mesh/history.ts'
import type { MeshPlan } from '../../../sim/mesh/planner.ts'
import { planOf } from '../../../sim/mesh/scenario.ts'
import { StepHistory } from '../../../sim/mesh/steps/step-history.ts'
import { TaskHistory } from '../../../sim/mesh/tasks/task-history.ts'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import type { RunView, TaskView } from '../../../src/model/task/views.ts'

const MINORITY_NODE = 0
const MAJORITY_NODE = 4
const VIEW = { state: 'scheduled', payload: 0, schedule: { kind: 'cron' } } as TaskView

let history: MeshHistory
let decisions: DecisionHistory
let steps: StepHistory
let edited: EditedTask
let checkout: Checkout

function reply<T>(at: number, value: T, changes: Partial<Reply<T>> = {}): Reply<T> {
  return { sentAt: at - 5, at, node: MAJORITY_NODE, error: undefined, value, ...changes }
}

function call<Method extends string>(method: Method, ...args: Parameters<typeof reply>): Call<Method> {
  const only = reply(...args)
  return { method, sentAt: only.sentAt, replies: [only] }
}

function step(node: number, at: number, key: string, isGiven = false): void {
  const { notes } = steps.recordStart({
    runId: 'c@0',
    taskId: 'c',
    round: 1,
    attempt: 1,
    isStrict: false,
    node,
  })
  notes.push({ at, key, kind: 'begins', value: '' }, { at, key, kind: 'ends', value: '' })
  if (isGiven) notes.push({ at, key, kind: 'given', value: '' })
}

function probe(at: number, changes: Partial<Reply>): void {
  decisions.probes.push({ ...reply(at, undefined, changes), id: 'p', method: 'schedule' })
}

function failing(partitions: MeshPlan['partitions']): string[] {
  const plan = planOf({ about: '', seed: 1, minutes: 1, nodes: 5, strikes: [], partitions })
  const names: string[] = []
  for (const { name, check } of DECISION_CHECKERS) check(history, plan, () => names.push(name))
  return names
}

beforeEach(() => {
  history = new MeshHistory(new VirtualClock())
  decisions = new DecisionHistory()
  steps = new StepHistory(() => 0)
  history.tasks = Object.assign(new TaskHistory(0), { decisions, steps, beganAt: 0 })
  history.endedAt = 200_000
  history.injectedFaults.push({ fault: 'halves', from: 10_000, to: 60_000, nodes: [0, 1], others: [2, 3, 4] })
  const logOf = (id: string, at: number) => ({
    id,
    guarantee: 'at-least-once' as const,
    calls: [call('schedule', at, 'created')],
    progressAt: at,
  })
  const expected = [{ payload: 0, isPaused: false, skips: [] }]
  edited = { ...logOf('e', 20_000), expected, reads: [], finalReads: [reply(190_000, VIEW)] }
  checkout = { ...logOf('c', 1000), end: { state: 'cancelled' } as RunView, children: [] }
  decisions.edited.push(edited)
  decisions.checkouts.push(checkout)
  decisions.keys.push({ ...logOf('k', 1000), starts: [{ at: 3000, node: 0, runId: 'k@1', index: 0 }] })
  step(MINORITY_NODE, 2000, 'book 0', true)
  step(MAJORITY_NODE, 20_000, 'undo book 0')
  step(MINORITY_NODE, 21_000, 'book 1')
  for (const key of ['book 1', 'ship']) step(MAJORITY_NODE, 65_000, `undo ${key}`)
  probe(40_000, { node: MINORITY_NODE, error: 'NOT_OWNER' })
})

type Violation = readonly [what: string, checkers: string[], add: () => unknown]

test.each<Violation>([
  ['nothing', [], () => undefined],
  [
    'a pause that nobody requested',
    ['final-state'],
    () => edited.finalReads.push(reply(190_000, { ...VIEW, state: 'paused' })),
  ],
  [
    'a lost replacement',
    ['final-state'],
    () => edited.finalReads.push(reply(190_000, { ...VIEW, payload: 1 })),
  ],
  ['a denied task long after the partition', ['existence'], () => edited.reads.push(reply(100_000, null))],
  ['an uncompensated step', ['rollbacks'], () => step(MAJORITY_NODE, 3000, 'charge', true)],
  ['an orphaned child', ['rollbacks'], () => checkout.children.push({ ...VIEW, state: 'waiting' })],
  [
    'a payload in two runs',
    ['coalescing'],
    () => decisions.keys[0]?.starts.push({ at: 6000, node: 0, runId: 'k@2', index: 0 }),
  ],
  ['a lost last payload', ['coalescing'], () => decisions.keys[0]?.starts.pop()],
  [
    'a call without a response',
    ['deadlines'],
    () => probe(55_000, { sentAt: 15_000, node: MINORITY_NODE, error: 'ABORTED' }),
  ],
  ['a majority that rejects a task', ['progress'], () => probe(40_000, { error: 'NOT_OWNER' })],
  ['a majority that does not run a task', ['progress'], () => probe(40_000, {})],
])('%s fails %j in either mode', (_, checkers, add) => {
  add()
  expect([failing('majority'), failing('available')]).toEqual([checkers, checkers])
})

test.each<Violation>([
  [
    'null for an open task',
    ['existence'],
    () => edited.reads.push(reply(30_000, null, { node: MINORITY_NODE })),
  ],
  [
    'a completion after a rollback',
    ['rollbacks'],
    () => Object.assign(checkout, { end: { state: 'completed' } }),
  ],
  [
    'false from cancel()',
    ['existence'],
    () => edited.calls.push(call('cancel', 30_000, false, { node: MINORITY_NODE })),
  ],
  [
    'NOT_FOUND',
    ['existence'],
    () => edited.calls.push(call('pause', 30_000, undefined, { error: 'NOT_FOUND', node: MINORITY_NODE })),
  ],
  [
    'a change in the minority',
    ['minority'],
    () => edited.calls.push(call('resume', 30_000, true, { node: MINORITY_NODE })),
  ],
  ['a second step in the minority', ['rollbacks', 'minority'], () => step(MINORITY_NODE, 22_000, 'ship')],
])('%s fails %j unless both sides decide', (_, checkers, add) => {
  add()
  expect([failing('majority'), failing('available')]).toEqual([checkers, []])
})

test.each([
  [130_000, []],
  [10_000, ['rollbacks']],
])(
  'a saga that resumes only after the final read, with a clock that was %i ms fast, fails %j',
  (ms, checkers) => {
    Object.assign(checkout, { end: undefined, readAt: 190_000 })
    history.tasks?.skews.push(
      { at: 60_000, node: MAJORITY_NODE, ms },
      { at: 66_000, node: MAJORITY_NODE, ms: 0 },
    )
    for (const entry of steps.entries) Object.assign(entry, { at: entry.notes[0]?.at })
    const late = steps.recordStart({
      runId: 'c@0',
      taskId: 'c',
      round: 1,
      attempt: 1,
      isStrict: false,
      node: MAJORITY_NODE,
    })
    Object.assign(late, { at: 195_000 })
    expect(failing('available')).toEqual(checkers)
  },
)
