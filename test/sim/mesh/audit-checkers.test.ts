/** Each checker of user observations accepts a correct history, and rejects the same history with one violation added. */

import { beforeEach, expect, test } from 'vitest'
import type { Attempt } from '../../../sim/history.ts'
import {
  type AuditedTask,
  AuditHistory,
  type Call,
  type Invocation,
  type ReportedEnd,
  type TaskRead,
} from '../../../sim/mesh/audit/audit-history.ts'
import type { Job } from '../../../sim/mesh/audit/jobs.ts'
import { AUDIT_CHECKERS } from '../../../sim/mesh/checkers/audit.ts'
import { dedupKeysChecker } from '../../../sim/mesh/checkers/keys.ts'
import { checkMessageDelivery } from '../../../sim/mesh/checkers/steps.ts'
import { MeshHistory } from '../../../sim/mesh/history.ts'
import { planMesh } from '../../../sim/mesh/planner.ts'
import type { MeshOp } from '../../../sim/mesh/tasks/mesh-op.ts'
import { specOf } from '../../../sim/mesh/tasks/planned-calls.ts'
import { TaskHistory } from '../../../sim/mesh/tasks/task-history.ts'
import { VirtualClock } from '../../../sim/virtual-clock.ts'

const PLAN = planMesh({ seed: 1, mix: 'strict-audit', minutes: 1 })
const LOTTERY: Job = {
  ...{ kind: 'lottery', guarantee: 'exactly-once', followUps: 'at-most-once', children: undefined },
  ...{ afterMs: 0, workMsMax: 100, hasKey: false, hasSteps: true, sleepMs: 0 },
  ...{ startWithinMs: 5000, cancelAfterMs: undefined },
}
const FOLLOW_UP = {
  taskId: 'a@1000/1',
  runId: 'a@1000/1@2000',
  guarantee: 'at-most-once',
  origin: { role: 'follow-up', ticket: 2, index: 0 },
} as const
const REPLY = { sentAt: 1000, at: 1005, node: 0, error: undefined }

let history: MeshHistory
let tasks: TaskHistory
let audit: AuditHistory
let task: AuditedTask

beforeEach(() => {
  history = new MeshHistory(new VirtualClock({ wallMs: 0 }))
  tasks = new TaskHistory(0)
  audit = new AuditHistory(() => 0)
  tasks.audit = audit
  history.tasks = tasks
  history.endedAt = 300_000
  // The partition must excuse nothing.
  history.injectedFaults.push({ fault: 'halves', from: 0, to: 200_000, nodes: [0], others: [1, 2] })
})

function failing(): string[] {
  const names: string[] = []
  for (const { name, check } of [...AUDIT_CHECKERS, dedupKeysChecker])
    check(history, PLAN, () => names.push(name))
  return names
}

function create(job: Job): void {
  task = audit.add('a', job)
  acknowledge('schedule', undefined)
}

function acknowledge(method: Call['method'], ...values: unknown[]): void {
  task.calls.push({ method, sentAt: 1000, replies: values.map(value => ({ ...REPLY, value })) })
}

function invoke(changes: Partial<Invocation> = {}): void {
  task.invocations.push({
    ...{ ticket: audit.ticket(), at: 2000, node: 0, taskId: 'a', runId: 'a@1000', scheduledAt: 1000 },
    ...{ attempt: 1, fence: '1', guarantee: task.job.guarantee, origin: undefined },
    ...{ steps: new Map(), followUps: [], returnedAt: 2010 },
    ...changes,
  })
}

function report(changes: Partial<ReportedEnd> = {}): void {
  task.ends.push({ source: 'result()', at: 3000, runId: 'a@1000', state: 'completed', result: 2, ...changes })
}

function read(value: TaskRead['value']): void {
  task.reads.push({ ...REPLY, value, isFinal: true })
}

/** Two attempts return, and the second counts. */
function completeLottery(guarantee: Job['guarantee']): void {
  create({ ...LOTTERY, guarantee })
  invoke()
  invoke({ attempt: 2, fence: '2', steps: new Map([['draw', 70]]), followUps: [FOLLOW_UP.taskId] })
  invoke(FOLLOW_UP)
  report({ source: 'an event' })
  report()
  read(null)
}

type Violation = readonly [what: string, checker: string, add: () => unknown]

const STRICT_ONLY: readonly Violation[] = [
  ['a second run', 'starts', () => invoke({ runId: 'a@1500' })],
  ['a fence that does not grow', 'starts', () => invoke({ attempt: 3, fence: '0' })],
  ['a follow-up that repeats after minutes', 'starts', () => invoke({ ...FOLLOW_UP, at: 200_000 })],
  ['a second result', 'results', () => report({ source: 'runs()', result: 1 })],
  ['a second event', 'results', () => report({ source: 'an event' })],
  ['a started run that is missed', 'results', () => task.ends.splice(0) && report({ state: 'missed' })],
  ['a task state that contradicts the result', 'results', () => read({ state: 'missed', nextAt: null })],
  ['a completion after a cancel', 'results', () => acknowledge('cancel', true)],
  [
    'a follow-up of the other attempt',
    'follow-ups',
    () => invoke({ taskId: 'a@1000/2', origin: { role: 'follow-up', ticket: 1, index: 1 } }),
  ],
  ['a changed step result', 'step-results', () => invoke({ steps: new Map([['draw', 71]]) })],
  [
    'a child of another step result',
    'step-results',
    () => invoke({ taskId: 'a@1000/c', origin: { role: 'child', ticket: 71, index: 0 } }),
  ],
]

const ALWAYS: readonly Violation[] = [
  ['an at-most-once follow-up that starts twice', 'starts', () => invoke(FOLLOW_UP)],
  ['a result that no handler returned', 'results', () => report({ result: 99 })],
  ['a lost follow-up', 'follow-ups', () => task.invocations.pop()],
  ['a result that no child returned', 'step-results', () => invoke({ steps: new Map([['child 0', 1]]) })],
  ['a parent that still waits', 'completion', () => read({ state: 'waiting', nextAt: null })],
]

test.each([...STRICT_ONLY, ...ALWAYS])('exactly-once: %s fails the checker %s', (_, checker, add) => {
  completeLottery('exactly-once')
  expect(failing()).toEqual([])
  add()
  expect(failing()).toEqual([checker])
})

test.each(ALWAYS)('at-least-once: %s fails the checker %s', (_, checker, add) => {
  completeLottery('at-least-once')
  add()
  expect(failing()).toEqual([checker])
})

test.each(STRICT_ONLY)('at-least-once: %s is allowed', (_, _checker, add) => {
  completeLottery('at-least-once')
  add()
  expect(failing()).toEqual([])
})

test('a retried trigger of a strict task makes exactly one run', () => {
  create({ kind: 'trigger', guarantee: 'exactly-once', afterMs: 0 })
  acknowledge('trigger', 'a@1000', 'a@1000')
  expect(failing()).toEqual(['triggers'])
  invoke()
  expect(failing()).toEqual([])
  invoke({ runId: 'a@1500' })
  expect(failing()).toEqual(['triggers'])
})

test.each([
  ['pause', undefined, { state: 'paused', nextAt: 5000 }],
  ['cancel', true, null],
  ['skip', 5000, { state: 'scheduled', nextAt: 9000 }],
] as const)('an acknowledged %s of an at-least-once task must last', (kind, response, view) => {
  create({ kind, guarantee: 'at-least-once', afterMs: 0 })
  acknowledge(kind, response)
  read(view)
  expect(failing()).toEqual([])
  read({ state: 'scheduled', nextAt: 5000 })
  expect(failing()).toEqual(['acknowledged'])
})

test.each(['exactly-once', 'at-least-once'] as const)(
  'cancel() must not return false for an %s task that stays scheduled',
  guarantee => {
    create({ kind: 'cancel', guarantee, afterMs: 0 })
    acknowledge('cancel', false)
    read(null)
    expect(failing()).toEqual([])
    read({ state: 'scheduled', nextAt: 5000 })
    expect(failing()).toEqual(['acknowledged'])
  },
)

function opAt(sentAt: number, code: string): MeshOp {
  const op: Partial<MeshOp> = { caller: 'c', sentAt, sends: [], answers: [{ at: sentAt + 5, node: 0, code }] }
  return op as MeshOp
}

test('a strict key admits a second run only after its keyTtl', () => {
  const story = tasks.taskLog('key', true)
  const spec = specOf('key', { keyTtlMs: 20_000, policy: { guarantee: 'exactly-once' } }, 0)
  story.ops.push({ ...opAt(0, 'created'), spec })
  const version: Attempt['version'] = story.ops[0]
  const start = (startedAt: number) =>
    story.attempts.push({ runId: `key@${startedAt}`, startedAt, version } as Attempt)
  start(1000)
  start(22_000)
  expect(failing()).toEqual([])
  start(28_000)
  expect(failing()).toEqual(['keys'])
})

test('messages arrive once and in order, and only an unacknowledged message may be missing or late', () => {
  const sent = ['done', 'NOT_DURABLE', 'done'].map((code, value) => ({
    name: 'news',
    value,
    op: opAt(100 * value, code),
  }))
  const check = (...values: number[]) =>
    checkMessageDelivery(
      sent,
      values.map(value => ['news', value]),
    )
  expect([check(0, 1, 2), check(0, 2), check(0, 2, 1)]).toEqual([undefined, undefined, undefined])
  expect(check(0, 1, 1)).toMatch('twice')
  expect(check(2)).toMatch('ahead of 0')
  expect(check(2, 0)).toMatch('ahead of 0')
  expect(check(7)).toMatch('never sent')
})
