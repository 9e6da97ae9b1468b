/** The limit, freeze, skip, backfill and `when` checkers on constructed histories: faults excuse only what the guarantees state. */

import { beforeEach, expect, test } from 'vitest'
import type { MeshChecker } from '../../../sim/mesh/checkers/checker.ts'
import { firstMemberLossAt } from '../../../sim/mesh/checkers/fault-queries.ts'
import { flowControlChecker } from '../../../sim/mesh/checkers/flow.ts'
import { FlowHistory } from '../../../sim/mesh/flow/flow-history.ts'
import { MeshHistory } from '../../../sim/mesh/history.ts'
import { planMesh } from '../../../sim/mesh/planner.ts'
import { TaskHistory } from '../../../sim/mesh/tasks/task-history.ts'
import {
  backfill,
  dependencyChecker,
  freezeChecker,
  skipChecker,
} from '../../../sim/mesh/timing/timing-checkers.ts'
import { type TimedInvocation, TimingHistory } from '../../../sim/mesh/timing/timing-history.ts'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import type { StoreId } from '../../../src/protocols/membership/view.ts'

const PLAN = planMesh({ seed: 1, mix: 'task-calm', minutes: 1, nodes: 3 })

let history: MeshHistory
let tasks: TaskHistory
let timing: TimingHistory

beforeEach(() => {
  history = new MeshHistory(new VirtualClock())
  tasks = new TaskHistory(0)
  timing = new TimingHistory()
  tasks.timing = timing
  tasks.flow = new FlowHistory(() => 0)
  history.tasks = tasks
  history.endedAt = 100_000
  history.injectedFaults.push({ fault: 'isolate', nodes: [0], others: [], from: 10_000, to: 30_000 })
})

function failures(checker: MeshChecker, wanted = 'safety'): string[] {
  const found: string[] = []
  checker.check(history, PLAN, (text, kind = 'safety') => kind === wanted && found.push(text))
  return found
}

function ran(task: string, at: number, changes: Partial<TimedInvocation> = {}): void {
  const { instant = at } = changes
  timing.entries.push({
    task,
    run: `${task}@${instant}`,
    instant,
    at,
    completedAt: at + 500,
    node: 0,
    isBackfill: false,
    fence: undefined,
    ...changes,
  })
}

function limited(node: number, at: number, endedAt: number): void {
  tasks.flow?.entries.push({
    handler: 'paced',
    tenant: 'a',
    taskId: `t${at}`,
    attempt: 1,
    node,
    at,
    endedAt,
    isCompleted: true,
    lostAt: Infinity,
  })
}

test.each([
  ['was in flight on the isolated node', 0, 9000, 0],
  ['started on the isolated node after its permits expired', 0, 14_000, 1],
  ['is on the majority side', 2, 9000, 1],
])('concurrency limit: an extra run that %s', (_, node, at, count) => {
  limited(node, at, 20_000)
  limited(1, 15_000, 16_000)
  expect(failures(flowControlChecker)).toHaveLength(count)
})

test.each([
  [50_400, 0],
  [50_600, 1],
])('a rate forgets only the last half second of a node that dies at %d ms', (at, count) => {
  limited(2, 50_000, 50_010)
  history.ends.push({ at, node: 2 })
  for (const start of [50_700, 50_800, 50_900]) limited(1, start, start + 10)
  expect(failures(flowControlChecker)).toHaveLength(count)
})

test.each([
  [0, 0],
  [1, 1],
])('an old disk excuses a start in a freeze only in a partition: node %d', (node, count) => {
  timing.freezes.push({ from: 5000, to: 40_000 })
  history.injectedFaults.push({ fault: 'rollback', nodes: [node], others: [], from: 1000, to: 12_000 })
  ran('a', 15_000, { node })
  expect(failures(freezeChecker)).toHaveLength(count)
})

test.each([
  ['on the isolated node', 0, 20_000, 0],
  ['on the majority side', 1, 20_000, 1],
  ['long after the partition', 0, 60_000, 1],
])('a skipped at-least-once occurrence starts %s', (_, node, instant, count) => {
  timing.skips.push({ task: 'a', isStrict: false, instant, answeredAt: 15_000 })
  ran('a', instant, { node })
  expect(failures(skipChecker)).toHaveLength(count)
})

const GUARANTEES = [
  ['at-least-once', undefined, 0],
  ['exactly-once', '1', 1],
] as const

test.each(GUARANTEES)('both sides of a partition backfill an %s task', (_, fence, count) => {
  timing.backfills.push({ task: 'a', concurrency: 1, since: 1, until: 2 })
  for (const node of [0, 1]) ran('a', 20_000 + node, { instant: 1 + node, node, fence, isBackfill: true })
  expect(failures(backfill)).toHaveLength(count)
})

test.each(GUARANTEES)(
  'one completion triggers an %s task on both sides of a partition',
  (_, fence, count) => {
    timing.dependentTasks.push({ id: 'b', all: ['a'], from: 0, to: Infinity })
    ran('a', 9000)
    for (const node of [0, 1]) ran('b', 20_000 + node, { node, fence })
    expect(failures(dependencyChecker)).toHaveLength(count)
  },
)

test('a completion that loses to a cancellation or a newer attempt triggers nothing', () => {
  const gate = { check: 'a', release: 'b', isCancelled: false }
  timing.gates.push(gate)
  ran('a', 9900, { fence: '1' })
  ran('b', 31_000, { fence: '1' })
  expect(failures(dependencyChecker)).toEqual([])
  ran('a', 30_900, { instant: 9900, fence: '2', node: 1 })
  expect(failures(dependencyChecker)).toEqual([
    expect.stringContaining('before the committed completion of a'),
  ])
  gate.isCancelled = true
  expect(failures(dependencyChecker)).toEqual([expect.stringContaining('though a is cancelled')])
})

test.each([
  [1, 60_000, 0],
  [1, 10_000, 1],
  [3, 60_000, 1],
])('schedules stall in a mesh of %d after a clock was %d ms fast', (size, ms, count) => {
  for (let node = 0; node < size; node++)
    history.starts.push({ at: 0, node, store: `s${node}` as StoreId, boot: 1, startId: '', disk: 1 })
  tasks.skews.push({ at: 40_000, node: 0, ms }, { at: 50_000, node: 0, ms: 0 })
  ran('a', 49_000)
  expect(failures(freezeChecker, 'liveness')).toHaveLength(count)
})

test.each([
  ['returns unchanged', {}, undefined],
  ['returns with another disk', { disk: 2 }, 40_000],
  ['returns with another member ID', { store: 'b' as StoreId }, 40_000],
  ['never returns', undefined, 40_000],
])('a recovery excuses nothing before the loss of a member: the node %s', (_, changes, lostAt) => {
  const start = { node: 0, store: 'a' as StoreId, boot: 1, startId: 'start', disk: 1 }
  history.starts.push({ ...start, at: 0 }, { ...start, at: 6000 })
  history.ends.push({ node: 0, at: 5000 }, { node: 0, at: 40_000 })
  if (changes !== undefined) history.starts.push({ ...start, ...changes, at: 41_000 })
  expect(firstMemberLossAt(history)).toBe(lostAt)
})
