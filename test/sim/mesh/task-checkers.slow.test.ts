/** Tests that each task checker accepts correct constructed histories and rejects violations. */

import { beforeEach, describe, expect, test } from 'vitest'
import type { Attempt, Method, TaskSpec } from '../../../sim/history.ts'
import { cancelChecker } from '../../../sim/mesh/checkers/cancel.ts'
import type { MeshChecker } from '../../../sim/mesh/checkers/checker.ts'
import { convergenceChecker, findUnconvergedRanges } from '../../../sim/mesh/checkers/convergence.ts'
import { duplicatesChecker } from '../../../sim/mesh/checkers/duplicates.ts'
import { durabilityChecker } from '../../../sim/mesh/checkers/durability.ts'
import { replicasOf } from '../../../sim/mesh/checkers/fault-queries.ts'
import { TASK_CHECKERS } from '../../../sim/mesh/checkers/index.ts'
import { resourceLeakChecker } from '../../../sim/mesh/checkers/limits.ts'
import { minorityChecker } from '../../../sim/mesh/checkers/majority.ts'
import { recurrenceChecker } from '../../../sim/mesh/checkers/recurrence.ts'
import { requestsChecker } from '../../../sim/mesh/checkers/requests.ts'
import { runHistoryChecker } from '../../../sim/mesh/checkers/run-history.ts'
import { timelinessChecker } from '../../../sim/mesh/checkers/timeliness.ts'
import { RANGES } from '../../../sim/mesh/engine-node.ts'
import { FlowHistory } from '../../../sim/mesh/flow/flow-history.ts'
import type { NodeSample } from '../../../sim/mesh/gauges.ts'
import { MeshHistory } from '../../../sim/mesh/history.ts'
import { planMesh } from '../../../sim/mesh/planner.ts'
import { DST_TRANSITIONS, type DstTransition } from '../../../sim/mesh/tasks/dst-schedules.ts'
import type { MeshOp, MeshTaskLog } from '../../../sim/mesh/tasks/mesh-op.ts'
import { type Inspection, TaskHistory } from '../../../sim/mesh/tasks/task-history.ts'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { rangeOf } from '../../../src/lib/hash.ts'
import { runIdOf } from '../../../src/model/task/ids/ids.ts'
import { DEFAULT_POLICY, type Policy } from '../../../src/model/task/policy/policy.ts'
import type { Schedule } from '../../../src/model/task/schedule/schedule.ts'
import type { Explanation, RunView } from '../../../src/model/task/views.ts'
import type { StoreId } from '../../../src/protocols/membership/view.ts'

const PLAN = planMesh({ seed: 1, mix: 'task-calm', minutes: 3, nodes: 3 })
const ENDED_AT = 300_000

let history: MeshHistory
let tasks: TaskHistory
let serial = 0

beforeEach(() => {
  const clock = new VirtualClock({ wallMs: 0 })
  history = new MeshHistory(clock)
  // The wall clock equals the monotonic clock.
  tasks = new TaskHistory(0)
  history.tasks = tasks
  Object.assign(history, { healedAt: 180_000, agreedAt: 185_000, stableFrom: 195_000, endedAt: ENDED_AT })
})

function judged(checker: MeshChecker, partitions = PLAN.partitions): string[] {
  const found: string[] = []
  checker.check(history, { ...PLAN, partitions }, text => found.push(text.split('\n')[0] as string))
  return found
}

function spec(schedule: Schedule, changes: Partial<TaskSpec> = {}): TaskSpec {
  return {
    name: 'quick',
    schedule,
    policy: DEFAULT_POLICY,
    payload: `${serial++}`,
    conduct: { durationMs: [1, 2], failShare: 0, failFirst: 0, hangShare: 0, fatalShare: 0, followUps: 0 },
    keyTtlMs: 0,
    ifAbsent: false,
    isGenerated: false,
    madeAtWall: 0,
    ...changes,
  }
}

/** Records a call. By default it is acknowledged after 5 ms. */
function call(story: MeshTaskLog, method: Method, sentAt: number, changes: Partial<MeshOp> = {}): MeshOp {
  const op: MeshOp = {
    method,
    isRouted: false,
    story,
    caller: 'c',
    n: serial++,
    target: story.id,
    spec: undefined,
    sentAt,
    madeAtWall: sentAt,
    sendCount: 1,
    ackAt: sentAt + 5,
    outcome: method === 'schedule' ? 'created' : 'done',
    answer: undefined,
    unknown: false,
    sends: [{ at: sentAt, node: 0 }],
    answers: [{ at: sentAt + 5, node: 0, code: 'done' }],
    ...changes,
  }
  story.ops.push(op)
  return op
}

/** Records that the call was sent again, and was answered after 5 ms. */
function repeat(op: MeshOp, at: number, node: number): void {
  op.sends.push({ at, node })
  op.answers.push({ at: at + 5, node, code: 'done' })
}

function oneShot(id: string, sentAt: number, at: number, changes: Partial<MeshOp> = {}): MeshOp {
  const schedule: Schedule = { kind: 'at', at }
  return call(tasks.taskLog(id), 'schedule', sentAt, {
    spec: spec(schedule, { madeAtWall: sentAt }),
    ...changes,
  })
}

/** Records an attempt. By default it completes on node 0 after 10 ms. */
function ran(op: MeshOp, startedAt: number, changes: Partial<Attempt> = {}): Attempt {
  const story = op.story as MeshTaskLog
  const schedule = op.spec?.schedule
  const instant = changes.instant ?? (schedule?.kind === 'at' ? schedule.at : startedAt)
  const attempt: Attempt = {
    story,
    runId: runIdOf(story.id, changes.life ?? 1, true, instant),
    life: 1,
    instant,
    attempt: 1,
    fence: undefined,
    client: 0,
    boot: 1,
    receivedAt: startedAt,
    startedAt,
    startedWall: startedAt,
    version: op,
    payloadFault: undefined,
    endedAt: startedAt + 10,
    endedWall: startedAt + 10,
    end: 'completed',
    result: undefined,
    abortedAt: undefined,
    abortReason: undefined,
    ...changes,
  }
  story.attempts.push(attempt)
  return attempt
}

const AT_MOST_ONCE: Policy = { ...DEFAULT_POLICY, guarantee: 'at-most-once' }

/** Makes this run the only entry in the run history. */
function listed(id: string, state: RunView['state']): void {
  tasks.pastRuns = [{ id, state } as RunView]
}

function strike(fault: string, from: number, to: number, nodes: number[] = [0], others: number[] = []): void {
  history.injectedFaults.push({ fault, from, to, nodes, others })
}

function started(node: number, at: number): void {
  history.starts.push({ at, node, store: `s${node}` as StoreId, boot: 1, startId: '', disk: 1 })
}

function heldForAway(about: number, node: number): void {
  started(about, 1000)
  history.alarms.push({ at: 21_000, node, about, state: 'away', healthyMs: undefined, excuse: 'a test' })
}

function justStarted(node: number, busy: number): void {
  started(node, 24_000)
  strike('busy-machine', 15_000, 24_500, [busy])
}

function looked(node: number, range: number, changes: Partial<Inspection> = {}): Inspection {
  return {
    node,
    range,
    owns: node === 0,
    isListed: true,
    records: new Map(),
    versions: new Map(),
    dots: new Map(),
    vector: new Map(),
    waiting: new Set(),
    queued: new Set(),
    ...changes,
  }
}

describe('past-runs', () => {
  test.each([
    ['accepts the surviving run of the same occurrence', 'a~2@20000', 'completed', DEFAULT_POLICY, 0],
    ['rejects a run of another occurrence', 'a~2@21000', 'completed', DEFAULT_POLICY, 1],
    ['rejects a run that did not complete', 'a~2@20000', 'failed', DEFAULT_POLICY, 1],
    ['rejects another run of a strict task', 'a~2@20000', 'completed', AT_MOST_ONCE, 1],
  ] as const)('as the explanation of a discarded run, %s', (_, id, end, policy, count) => {
    const op = oneShot('a', 1000, 20_000, { spec: spec({ kind: 'at', at: 20_000 }, { policy }) })
    ran(op, 20_000, { end: 'failed', abortReason: 'elsewhere' })
    ran(op, 21_000, { runId: id, life: 2, end })
    const run = { id, task: 'a', name: 'quick', state: end, endedAt: 21_010 } as RunView
    const reasons: Explanation['reasons'] = [{ code: 'completed', text: '' }]
    tasks.pastRuns = [run]
    tasks.explanations = new Map([['a@20000', { verdict: 'ran', reasons, run } as Explanation]])
    expect(judged(runHistoryChecker)).toEqual(Array(count).fill('a@20000 is explained as ran, '))
  })
})

describe('durability', () => {
  test('a poison run must be listed, must have been invoked, and needs a third crash in isolation', () => {
    const op = oneShot('a', 1000, 20_000)
    for (const node of [0, 1]) history.ends.push({ at: 21_000, node })
    expect(judged(durabilityChecker)).toEqual([expect.stringContaining('was not executed')])
    tasks.pastRuns = [
      { id: 'a@20000', task: 'a', scheduledAt: 20_000, error: { name: 'SetAside' } } as RunView,
    ]
    expect(judged(durabilityChecker)).toEqual([expect.stringContaining('never invoked')])
    ran(op, 20_001, { end: 'killed' })
    expect(judged(durabilityChecker)).toEqual([expect.stringContaining('after 2 crashes')])
    history.ends[2] = { at: 50_000, node: 2 }
    expect(judged(durabilityChecker)).toEqual([expect.stringContaining('none of them in isolation')])
    history.ends[2] = { at: 82_000, node: 2 }
    expect(judged(durabilityChecker)).toEqual([expect.stringContaining('none of them in isolation')])
    history.ends[2] = { at: 82_000, node: 0 }
    expect(judged(durabilityChecker)).toEqual([])
    history.ends[1] = { at: 21_000, node: 1, isOrderly: true }
    expect(judged(durabilityChecker)).toEqual([expect.stringContaining('after 2 crashes')])
    // An earlier crash counts only if it was noticed after the run became due.
    history.ends[1] = { at: 14_000, node: 1 }
    history.views[0] = { at: 15_000, node: 0, view: { stores: [], ranges: 16, replicas: 3 } as never }
    expect(judged(durabilityChecker)).toEqual([expect.stringContaining('after 2 crashes')])
    history.views[0] = { at: 20_000, node: 0, view: { stores: [], ranges: 16, replicas: 3 } as never }
    expect(judged(durabilityChecker)).toEqual([])
  })

  test('an unknown run does not excuse other runs of its task', () => {
    oneShot('a', 1000, 20_000, { spec: spec({ kind: 'at', at: 20_000 }, { policy: AT_MOST_ONCE }) })
    call(tasks.taskLog('a'), 'trigger', 5000, { answer: { run: 'a@5000' } })
    listed('a@9000', 'unknown')
    expect(judged(durabilityChecker)).toEqual([expect.stringContaining('due at 20.000 s')])
    listed('a@20000', 'unknown')
    expect(judged(durabilityChecker)).toEqual([expect.stringContaining('a@5000')])
  })

  test('rejects an acknowledged task that never started', () => {
    ran(oneShot('a', 1000, 20_000), 20_001)
    expect(judged(durabilityChecker)).toEqual([])
    oneShot('b', 1000, 20_000)
    expect(judged(durabilityChecker)).toEqual([
      'b was acknowledged at 1.005 s and due at 20.000 s, but was not executed',
    ])
  })

  test('a run counts as finished only when its last attempt has ended', () => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 20_001, { end: 'killed' })
    ran(op, 21_000, { end: 'failed', attempt: 2 })
    expect(judged(durabilityChecker)).toHaveLength(1)
    // The lost attempt does not count towards the limit.
    ran(op, 22_000, { end: 'failed', attempt: DEFAULT_POLICY.retry.max })
    expect(judged(durabilityChecker)).toHaveLength(1)
    ran(op, 23_000, { end: 'failed', attempt: DEFAULT_POLICY.retry.max + 1 })
    expect(judged(durabilityChecker)).toEqual([])
  })

  test('a due task must run or remain stored after a pause with an unknown effect', () => {
    const op = oneShot('a', 1000, 20_000)
    call(op.story, 'pause', 2000, { unknown: true })
    tasks.inspections = [looked(0, 0)]
    expect(judged(durabilityChecker)).toEqual([expect.stringContaining('exists in every order')])
    ran(op, 20_001)
    expect(judged(durabilityChecker)).toEqual([])
  })

  test('only the tenth lost attempt finishes a run', () => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 20_001, { end: 'orphaned', attempt: DEFAULT_POLICY.retry.max - 1 })
    expect(judged(durabilityChecker)).toHaveLength(1)
    ran(op, 22_000, { end: 'orphaned', attempt: DEFAULT_POLICY.retry.max })
    expect(judged(durabilityChecker)).toHaveLength(1)
    ran(op, 23_000, { end: 'orphaned', attempt: 10 })
    expect(judged(durabilityChecker)).toEqual([])
  })

  test("a deduplicated task needs one run, or a retry that is not yet due by the failing node's clock", () => {
    const schedule: Schedule = { kind: 'at', at: 20_000 }
    const op = call(tasks.taskLog('key', true), 'schedule', 1000, {
      spec: spec(schedule),
      outcome: 'created',
    })
    expect(judged(durabilityChecker)).toEqual(['key was created at 1.005 s, but was never executed'])
    const failed = ran(op, 20_001, { end: 'failed' })
    expect(judged(durabilityChecker)).toHaveLength(1)
    failed.endedWall = 20_011 + 500_000
    expect(judged(durabilityChecker)).toEqual([])
  })

  test('ignores tasks that were cancelled, rejected, unacknowledged or due at the very end', () => {
    call(oneShot('a', 1000, 20_000).story as MeshTaskLog, 'cancel', 2000, { answer: { cancelled: true } })
    oneShot('b', 1000, 20_000, { outcome: 'INVALID' })
    oneShot('c', 1000, 20_000, { ackAt: undefined, outcome: undefined })
    oneShot('d', 1000, ENDED_AT - 1000)
    expect(judged(durabilityChecker)).toEqual([])
  })

  test('a stored task must run if it is overdue whichever definition took effect', () => {
    const op = oneShot('a', 1000, 20_000)
    oneShot('a', 2000, 30_000, { unknown: true, outcome: 'NOT_DURABLE' })
    tasks.inspections = [looked(0, rangeOf('a', RANGES), { records: new Map([['a', '']]) })]
    expect(judged(durabilityChecker)).toEqual([
      'a is overdue in every order of its calls, but was not executed',
    ])
    ran(op, 20_000)
    expect(judged(durabilityChecker)).toEqual([])
  })

  test('a definition that follows an ambiguous call is checked again', () => {
    const { story } = oneShot('a', 1000, 2000)
    call(story, 'cancel', 3000, { answer: { cancelled: false }, sendCount: 2 })
    ran(oneShot('a', 5000, 20_000), 20_000, { end: 'killed' })
    expect(judged(durabilityChecker)).toEqual([
      expect.stringContaining('due at 20.000 s, but was not executed'),
    ])
  })

  test('a cancel that found nothing to cancel excuses nothing', () => {
    call(oneShot('a', 1000, 20_000).story as MeshTaskLog, 'cancel', 2000, { answer: { cancelled: false } })
    expect(judged(durabilityChecker)).toHaveLength(1)
  })

  test('the later change of two separated owners holds, unless a clock was wrong', () => {
    const op = oneShot('a', 1000, 20_000, { sends: [{ at: 1000, node: 1 }] })
    call(op.story as MeshTaskLog, 'schedule', 8000, { spec: op.spec, outcome: 'replaced' })
    expect(judged(durabilityChecker)).toHaveLength(1)
    strike('halves', 7000, 9000, [0], [1, 2])
    expect(judged(durabilityChecker)).toHaveLength(1)
    strike('halves', 500, 7000, [0], [1, 2])
    expect(judged(durabilityChecker)).toHaveLength(1)
    tasks.skews.push({ at: 0, node: 1, ms: 8000 })
    expect(judged(durabilityChecker)).toEqual([])
  })

  test('a single change must survive a partition', () => {
    strike('halves', 500, 9000, [0], [1, 2])
    oneShot('a', 1000, 20_000)
    expect(judged(durabilityChecker)).toHaveLength(1)
  })

  test('future tasks must be on all replicas of their range', () => {
    oneShot('a', 1000, ENDED_AT + 60_000)
    const has = new Map([['a', '…']])
    tasks.inspections = [looked(0, 3, { records: has }), looked(1, 3, { records: has }), looked(2, 4)]
    expect(judged(durabilityChecker)).toEqual([])
    tasks.inspections = [looked(0, 3, { records: has }), looked(1, 3), looked(2, 4)]
    expect(judged(durabilityChecker)).toEqual([
      'a was acknowledged at 1.005 s and is not due yet, but of the replicas n0 n1, only n0 store it',
    ])
    tasks.inspections = [looked(0, 3), looked(1, 3)]
    expect(judged(durabilityChecker)).toEqual([
      'a was acknowledged at 1.005 s and is not due yet, but no member stores it',
    ])
  })

  test('misfire skip may skip an occurrence of a task that is resumed late', () => {
    const skips: Policy = { ...DEFAULT_POLICY, misfire: { kind: 'skip', max: 100, afterMs: 60_000 } }
    const schedule: Schedule = { kind: 'at', at: 20_000 }
    const op = oneShot('a', 1000, 20_000, { spec: spec(schedule, { policy: skips }) })
    call(op.story as MeshTaskLog, 'pause', 10_000)
    const resume = call(op.story as MeshTaskLog, 'resume', 79_000)
    expect(judged(durabilityChecker)).toHaveLength(1)
    resume.ackAt = 81_000
    expect(judged(durabilityChecker)).toEqual([])
  })

  test('a node that may have missed the resume may skip occurrences of a paused task', () => {
    const skips: Policy = { ...DEFAULT_POLICY, misfire: { kind: 'skip', max: 100, afterMs: 60_000 } }
    const schedule: Schedule = { kind: 'at', at: 20_000 }
    const op = oneShot('a', 1000, 20_000, { spec: spec(schedule, { policy: skips }) })
    const pause = call(op.story as MeshTaskLog, 'pause', 10_000, { answer: { firm: false } })
    tasks.inspections = [looked(0, 3)]
    expect(judged(durabilityChecker)).toHaveLength(1)
    strike('crash', 9000, 81_000)
    expect(judged(durabilityChecker)).toEqual([])
    pause.answer = { firm: true }
    expect(judged(durabilityChecker)).toEqual([
      'a was acknowledged at 1.005 s and is not due yet, but no member stores it',
    ])
    pause.answer = { firm: false }
    Object.assign(op, { spec: spec(schedule) })
    expect(judged(durabilityChecker)).toHaveLength(1)
  })

  test('an earlier cancel may override a creation on an isolated node with a slow clock', () => {
    const op = oneShot('a', 1000, 20_000)
    call(op.story as MeshTaskLog, 'cancel', 8000, { answer: { cancelled: true } })
    const again = oneShot('a', 15_000, 20_000)
    expect(judged(durabilityChecker)).toHaveLength(1)
    tasks.skews.push({ at: 14_000, node: 0, ms: -6900 })
    // The call was acknowledged immediately, so its node knew about the cancel.
    expect(judged(durabilityChecker)).toHaveLength(1)
    again.answers.unshift({ at: 15_001, node: 0, code: 'NOT_OWNER' })
    expect(judged(durabilityChecker)).toHaveLength(1)
    again.ackAt = 16_000
    tasks.skews[0] = { at: 14_000, node: 0, ms: -7000 }
    expect(judged(durabilityChecker)).toEqual([])
    again.ackAt = 15_999
    expect(judged(durabilityChecker)).toHaveLength(1)
    tasks.skews[0] = { at: 14_000, node: 0, ms: -6900 }
    again.answers.unshift({ at: 15_001, node: 0, code: 'NOT_DURABLE' })
    expect(judged(durabilityChecker)).toHaveLength(1)
    tasks.skews[0] = { at: 14_000, node: 0, ms: -7000 }
    expect(judged(durabilityChecker)).toEqual([])
  })

  test('misfire skip may rely only on the clock of a running node of the task', () => {
    const skips: Policy = { ...DEFAULT_POLICY, misfire: { kind: 'skip', max: 100, afterMs: 60_000 } }
    const at = ENDED_AT + 60_000
    const schedule: Schedule = { kind: 'at', at }
    const op = oneShot('a', 50_000, at, { spec: spec(schedule, { policy: skips }) })
    tasks.inspections = [looked(0, 3)]
    started(1, 0)
    const wrong = (from: number, to: number, ms: number): void => {
      tasks.skews.splice(0, 9, { at: from, node: 1, ms }, { at: to, node: 1, ms: 0 })
    }
    wrong(100_000, 110_000, at + 60_000 - 105_000)
    expect(judged(durabilityChecker)).toHaveLength(1)
    op.sends[0].node = 1
    expect(judged(durabilityChecker)).toEqual([])
    // The clock was not fast enough, was fast only before the call, or was never read.
    wrong(100_000, 110_000, at + 60_000 - 110_001)
    expect(judged(durabilityChecker)).toHaveLength(1)
    wrong(10_000, 49_000, 600_000)
    expect(judged(durabilityChecker)).toHaveLength(1)
    wrong(100_000, 110_000, 600_000)
    history.ends.push({ at: 99_000, node: 1 })
    expect(judged(durabilityChecker)).toHaveLength(1)
    history.ends.length = 0
    oneShot('b', 50_000, at)
    expect(judged(durabilityChecker)).toEqual([
      'b was acknowledged at 50.005 s and is not due yet, but no member stores it',
    ])
  })

  test('a retry delayed by a fast clock requires the task to stay stored', () => {
    const op = oneShot('a', 1000, 20_000)
    const failed = ran(op, 20_001, { end: 'failed', endedWall: 20_011 })
    tasks.inspections = [looked(0, 3, { records: new Map([['a', '…']]) }), looked(1, 3)]
    expect(judged(durabilityChecker)).toEqual([
      'a was acknowledged at 1.005 s and due at 20.000 s, but was not executed',
    ])
    failed.endedWall = ENDED_AT + 50_000
    expect(judged(durabilityChecker)).toEqual([
      'a awaits a retry after 350.000 s, but of the replicas n0 n1, only n0 store it',
    ])
    tasks.inspections = [looked(0, 3, { records: new Map([['a', '…']]) })]
    expect(judged(durabilityChecker)).toEqual([])
  })

  test.each([
    ['replacement', 'schedule', 1],
    ['cancellation', 'cancel', 0],
  ] as const)('a recurring task is missing after a %s with an unknown effect', (_, method, failures) => {
    const every = spec({ kind: 'every', everyMs: 50_000, from: 'phase', anchor: 0 })
    call(tasks.taskLog('a'), 'schedule', 1000, { spec: every })
    call(tasks.taskLog('a'), method, 2000, { spec: method === 'schedule' ? every : undefined, unknown: true })
    tasks.inspections = [looked(0, 3)]
    expect(judged(durabilityChecker)).toHaveLength(failures)
  })

  test('an endless recurring task must still be stored at the end', () => {
    const schedule: Schedule = { kind: 'every', everyMs: 5000, from: 'phase', anchor: 0 }
    const op = call(tasks.taskLog('a'), 'schedule', 1000, { spec: spec(schedule) })
    ran(op, 5000)
    tasks.inspections = [looked(0, 3)]
    expect(judged(durabilityChecker)).toEqual(['a is a recurring task, but no member stores it'])
  })

  test('an acknowledged manual run must execute', () => {
    const op = oneShot('a', 1000, ENDED_AT + 60_000)
    call(op.story as MeshTaskLog, 'trigger', 30_000, { answer: { run: 'a@30001' } })
    expect(judged(durabilityChecker)).toEqual([
      'a@30001 was triggered manually and acknowledged at 30.005 s, but was not executed',
    ])
    ran(op, 30_010, { instant: 30_001 })
    expect(judged(durabilityChecker)).toEqual([])
  })

  test('an at-most-once run may be listed as unknown without an event, and no other run may', () => {
    const at: Schedule = { kind: 'at', at: 20_000 }
    oneShot('a', 1000, 20_000, { spec: spec(at, { policy: AT_MOST_ONCE }) })
    oneShot('b', 1000, 20_000)
    const lost = (): string[] => judged(durabilityChecker).map(text => text.slice(0, 1))
    listed('b@20000', 'unknown')
    expect(lost()).toEqual(['a', 'b'])
    listed('a@20000', 'missed')
    expect(lost()).toEqual(['a', 'b'])
    listed('a@20000', 'unknown')
    expect(lost()).toEqual(['b'])
  })

  test('a follow-up must execute only if its parent run completed', () => {
    const maker = ran(oneShot('a', 1000, 20_000), 20_001)
    const story = tasks.taskLog(`${maker.runId}/0`)
    const child = spec({ kind: 'at', at: 20_010 })
    story.parent = { runId: maker.runId, spec: child, attempts: [maker] }
    expect(judged(durabilityChecker)[0]).toMatch(
      /^a@20000\/0 is a follow-up of a@20000, .* but was not executed$/,
    )
    // The worker is on another node, so the outcome arrives after the cancel.
    const cancelled = call(maker.story as MeshTaskLog, 'cancel', (maker.endedAt as number) + 20)
    expect(judged(durabilityChecker)).toHaveLength(1)
    cancelled.answers[0] = { at: 20_050, node: 1, code: 'done' }
    expect(judged(durabilityChecker)).toEqual([])
    maker.story.ops.pop()
    const run = ran(maker.version as MeshOp, 20_020, { story })
    story.attempts.push(run)
    expect(judged(durabilityChecker)).toEqual([])
    maker.end = 'killed'
    expect(judged(durabilityChecker)).toContain('a@20000/0 started, but no run scheduled it as a follow-up')
  })

  test('a lost completion is not repeated after its task was replaced', () => {
    const maker = ran(oneShot('a', 1000, 20_000), 20_001)
    const { runId } = maker
    tasks.taskLog(`${runId}/0`).parent = { runId, spec: spec({ kind: 'at', at: 20_010 }), attempts: [maker] }
    ran(oneShot('a', 25_000, 26_000, { outcome: 'replaced' }), 26_001)
    expect(judged(durabilityChecker)).toHaveLength(1)
    history.ends.push({ at: 20_012, node: 0 })
    expect(judged(durabilityChecker)).toEqual([])
    listed(runId, 'completed')
    expect(judged(durabilityChecker)).toHaveLength(1)
  })

  test('a cancel may overtake the outcome of a forwarded run on a lossy link', () => {
    const maker = ran(oneShot('a', 1000, 20_000), 20_001)
    const { runId } = maker
    tasks.taskLog(`${runId}/0`).parent = { runId, spec: spec({ kind: 'at', at: 20_010 }), attempts: [maker] }
    call(maker.story as MeshTaskLog, 'cancel', 26_000, { answer: { cancelled: true } })
    listed(runId, 'cancelled')
    history.injectedFaults.push({ fault: 'loss', nodes: [], others: [], from: 10_000, to: 27_000 })
    expect(judged(durabilityChecker)).toHaveLength(1)
    history.ownershipChanges.push({ at: 0, node: 1, range: rangeOf('a', RANGES), acts: true })
    expect(judged(durabilityChecker)).toEqual([])
    history.injectedFaults.pop()
    expect(judged(durabilityChecker)).toHaveLength(1)
  })

  test('the follow-up of an at-most-once run may be lost only if the completion was not accepted', () => {
    const at: Schedule = { kind: 'at', at: 20_000 }
    const maker = ran(oneShot('a', 1000, 20_000, { spec: spec(at, { policy: AT_MOST_ONCE }) }), 20_001)
    const { runId } = maker
    tasks.taskLog(`${runId}/0`).parent = { runId, spec: spec({ kind: 'at', at: 20_010 }), attempts: [maker] }
    listed('a@19000', 'unknown')
    expect(judged(durabilityChecker)[0]).toMatch(
      /^a@20000\/0 is a follow-up of a@20000, .* but was not executed$/,
    )
    listed(runId, 'unknown')
    expect(judged(durabilityChecker)).toEqual([])
    tasks.accepted.push({ at: 20_020, node: 0, runId, state: 'completed' })
    expect(judged(durabilityChecker)).toHaveLength(1)
  })

  test('an unacknowledged manual run may be lost with its disk, and its follow-up too', () => {
    const op = call(tasks.taskLog('a'), 'schedule', 1000, {
      spec: spec({ kind: 'every', everyMs: 60_000, from: 'phase', anchor: 5000 }),
    })
    const trigger = call(op.story as MeshTaskLog, 'trigger', 20_000, {
      sendCount: 2,
      ackAt: 26_000,
      answer: { run: 'a@25000' },
    })
    const maker = ran(op, 20_010, { instant: 20_010 })
    const child = spec({ kind: 'at', at: 20_020 })
    tasks.taskLog(`${maker.runId}/0`).parent = { runId: maker.runId, spec: child, attempts: [maker] }
    ran(op, 25_001, { instant: 25_000 })
    const lost = /^a@20010\/0 is a follow-up of a@20010, .* but was not executed$/
    const complaints = (): string[] => judged(durabilityChecker).filter(text => lost.test(text))
    started(0, 0)
    started(0, 21_000)
    expect(complaints()).toHaveLength(1)
    history.starts.push({ ...(history.starts[0] as (typeof history.starts)[0]), at: 22_000, disk: 2 })
    expect(complaints()).toEqual([])
    trigger.answer = { run: maker.runId }
    expect(complaints()).toHaveLength(1)
  })

  test('a late run may be lost with the only disk that had it, and its follow-up too', () => {
    const once = { ...DEFAULT_POLICY, misfire: { kind: 'once', max: 100, afterMs: 60_000 } } as const
    const all = { ...DEFAULT_POLICY, misfire: { kind: 'all', max: 100, afterMs: 60_000 } } as const
    const schedule: Schedule = { kind: 'every', everyMs: 60_000, from: 'phase', anchor: 5000 }
    const op = call(tasks.taskLog('a'), 'schedule', 1000, { spec: spec(schedule, { policy: once }) })
    const maker = ran(op, 65_001, { instant: 65_000 })
    const child = spec({ kind: 'at', at: 65_020 })
    tasks.taskLog(`${maker.runId}/0`).parent = { runId: maker.runId, spec: child, attempts: [maker] }
    const lost = /^a@65000\/0 is a follow-up of a@65000, .* but was not executed$/
    const complaints = (): string[] => judged(durabilityChecker).filter(text => lost.test(text))
    started(0, 0)
    started(1, 90_000)
    history.starts.push({ ...(history.starts[0] as (typeof history.starts)[0]), at: 80_000, disk: 2 })
    expect(complaints()).toEqual([])
    // Another replica would have the run by then.
    history.starts.splice(1, 1)
    started(1, 70_000)
    expect(complaints()).toHaveLength(1)
    history.starts.splice(-1)
    expect(complaints()).toEqual([])
    Object.assign(op, { spec: spec(schedule, { policy: all }) })
    expect(complaints()).toHaveLength(1)
    call(op.story as MeshTaskLog, 'cancel', 30_000)
    expect(complaints()).toEqual([])
    history.starts.splice(1)
    expect(complaints()).toHaveLength(1)
    history.ends.push({ at: 65_012, node: 0 })
    expect(complaints()).toEqual([])
  })

  test('a follow-up delayed by a wrong clock must be stored on all replicas', () => {
    const maker = ran(oneShot('a', 1000, 20_000), 20_001)
    const story = tasks.taskLog(`${maker.runId}/0`)
    const child = spec({ kind: 'at', at: ENDED_AT + 60_000 })
    story.parent = { runId: maker.runId, spec: child, attempts: [maker] }
    tasks.inspections = [0, 1].map(node => looked(node, 3, { records: new Map([['other', '']]) }))
    expect(judged(durabilityChecker)).toEqual([
      'a@20000/0 is a follow-up of a@20000 and is not due yet, but no member stores it',
    ])
    tasks.inspections = [0, 1].map(node => looked(node, 3, { records: new Map([[story.id, '']]) }))
    expect(judged(durabilityChecker)).toEqual([])
  })
})

describe('cancel', () => {
  const cancelled = (firm: boolean): MeshOp => {
    const op = oneShot('a', 1000, 20_000)
    call(op.story as MeshTaskLog, 'cancel', 19_000, { answer: { cancelled: true, firm } })
    return op
  }

  test.each([true, false])('rejects a start after a cancel in a fault-free mesh (firm: %s)', firm => {
    ran(cancelled(firm), 20_001)
    expect(judged(cancelChecker)).toHaveLength(1)
  })

  test('accepts a start that was in flight when the cancel was acknowledged', () => {
    ran(cancelled(true), 19_009)
    expect(judged(cancelChecker)).toEqual([])
  })

  test('a node that missed the cancel and then found its peers down may start the run only if both sides decide', () => {
    const op = oneShot('a', 1000, 60_000)
    call(op.story as MeshTaskLog, 'cancel', 19_000, { answer: { cancelled: true, firm: true } })
    ran(op, 60_001, { client: 1 })
    strike('isolate', 15_000, 20_000, [1], [0, 2])
    expect(judged(cancelChecker)).toHaveLength(1)
    history.ends.push({ at: 21_000, node: 0 }, { at: 21_000, node: 2 })
    expect(judged(cancelChecker)).toHaveLength(1)
    expect(judged(cancelChecker, 'available')).toEqual([])
    expect(history.counters).toMatchObject({ 'started after a cancel: cut off': 1 })
    ran(op, 70_001, { client: 2, instant: 70_000 })
    expect(judged(cancelChecker, 'available')).toHaveLength(1)
  })

  test('a rejected trigger that succeeds when resent after a pause may start its run', () => {
    const { story } = oneShot('a', 1000, 200_000)
    const trigger = call(story as MeshTaskLog, 'trigger', 2000, { outcome: 'NOT_FOUND' })
    call(story as MeshTaskLog, 'pause', 3000, { answer: { paused: true, firm: true } })
    ran(trigger, 5002, { instant: 5001 })
    trigger.answers[0] = { at: 2005, node: 0, code: 'NOT_FOUND' }
    trigger.sends.push({ at: 5000, node: 0 })
    trigger.answers.push({ at: 5003, node: 0, code: 'NOT_FOUND' })
    expect(judged(cancelChecker)).toHaveLength(1)
    trigger.answers[1] = { at: 5003, node: 0, code: 'done' }
    expect(judged(cancelChecker)).toEqual([])
    // This excuses neither an earlier start nor the run of an already acknowledged trigger.
    trigger.sends[1] = { at: 5003, node: 0 }
    expect(judged(cancelChecker)).toHaveLength(1)
    Object.assign(trigger, { outcome: 'done', sends: [{ at: 5000, node: 0 }] })
    expect(judged(cancelChecker)).toHaveLength(1)
  })

  test('a dispatched run may start late on a busy machine if its worker was notified of the cancel', () => {
    const op = oneShot('a', 1000, 20_000)
    call(op.story as MeshTaskLog, 'cancel', 20_005, { answer: { cancelled: true, firm: true } })
    const attempt = ran(op, 20_050, { abortReason: 'cancelled' })
    expect(judged(cancelChecker)).toHaveLength(1)
    strike('busy-machine', 15_000, 19_000)
    expect(judged(cancelChecker)).toEqual([])
    Object.assign(attempt, { abortReason: undefined })
    expect(judged(cancelChecker)).toHaveLength(1)
  })

  test('a cancel that cancelled nothing forbids nothing', () => {
    const op = oneShot('a', 1000, 20_000)
    call(op.story as MeshTaskLog, 'cancel', 19_000, { answer: { cancelled: false, firm: true } })
    ran(op, 20_001)
    expect(judged(cancelChecker)).toEqual([])
  })

  test('one crash excuses no start, and two crashes excuse it only if the cancel was not firm', () => {
    history.ends.push({ at: 19_500, node: 0 })
    const [firm, soft] = [cancelled(true), oneShot('b', 1000, 20_000)]
    call(soft.story as MeshTaskLog, 'cancel', 19_000, { answer: { cancelled: true, firm: false } })
    ran(firm, 20_001)
    ran(soft, 20_001)
    expect(judged(cancelChecker).map(text => text.slice(0, 2))).toEqual(['a@', 'b@'])
    history.ends.push({ at: 19_600, node: 1 })
    expect(judged(cancelChecker).map(text => text.slice(0, 2))).toEqual(['a@'])
    expect(history.counters['started after a cancel: several down']).toBe(1)
  })

  test('a node with unconfirmed ranges may override the cancel and then crash', () => {
    const op = cancelled(true)
    ran(op, 20_001)
    history.ends.push({ at: 18_000, node: 0 }, { at: 18_000, node: 1 })
    started(2, 1000)
    op.sends.push({ at: 18_500, node: 2 })
    // The node is up, so it has the cancel too.
    expect(judged(cancelChecker)).toHaveLength(1)
    history.ends.push({ at: 18_900, node: 2 })
    expect(judged(cancelChecker)).toEqual([])
  })

  test('only a partitioned node may start a cancelled run', () => {
    strike('isolate', 19_500, 40_000, [2], [0, 1])
    const op = cancelled(true)
    ran(op, 20_001, { client: 2 })
    expect(judged(cancelChecker)).toEqual([])
    ran(op, 20_002, { client: 1 })
    expect(judged(cancelChecker)).toHaveLength(1)
  })

  test('the retry of a rejected call may restart a task, and the retry of an executed call may not', () => {
    const op = oneShot('a', 1000, 20_000)
    const story = op.story as MeshTaskLog
    const again = (at: number): void => void op.sends.push({ at, node: 0 })
    call(story, 'cancel', 19_000, { answer: { cancelled: true, firm: true } })
    ran(op, 20_001)
    again(19_500)
    expect(judged(cancelChecker)).toHaveLength(1)
    history.ends.push({ at: 19_400, node: 0 }, { at: 19_400, node: 1 })
    expect(judged(cancelChecker)).toHaveLength(1)
    history.ends.length = 0
    const sends = [1500, 20_002].map(at => ({ at, node: 0 }))
    const refused = call(story, 'resume', 1500, { outcome: 'NOT_FOUND', sends })
    story.ops.unshift(...story.ops.splice(-1))
    expect(judged(cancelChecker)).toHaveLength(1)
    refused.sends.push({ at: 19_600, node: 0 })
    refused.answers.push({ at: 19_700, node: 0, code: 'done' })
    expect(judged(cancelChecker)).toEqual([])
  })

  test.each([
    [{ kind: 'at', at: 20_000 }, 1],
    [{ kind: 'every', everyMs: 20_000 }, 0],
  ])('a run that began on a cut-off node restarts during the pause of %j', (schedule, failures) => {
    const op = oneShot('a', 1000, 20_000, { spec: spec(schedule) })
    call(op.story as MeshTaskLog, 'pause', 15_000, { answer: { paused: true, firm: true } })
    ran(op, 20_000, { client: 2, end: 'killed' })
    ran(op, 90_000, { instant: 20_000, attempt: 2 })
    expect(judged(cancelChecker)).toHaveLength(1)
    strike('isolate', 10_000, 30_000, [2], [0, 1])
    expect(judged(cancelChecker)).toHaveLength(1)
    expect(judged(cancelChecker, 'available')).toHaveLength(failures)
  })

  test('a paused task must not start until it is resumed', () => {
    const op = oneShot('a', 1000, 20_000)
    call(op.story as MeshTaskLog, 'pause', 19_000, { answer: { paused: true, firm: true } })
    ran(op, 25_000)
    expect(judged(cancelChecker)).toHaveLength(1)
    call(op.story as MeshTaskLog, 'resume', 24_000)
    expect(judged(cancelChecker)).toEqual([])
  })
})

describe('duplicates', () => {
  test('a crash may lose a completion only while links are congested', () => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 20_001)
    history.ends.push({ at: 35_000, node: 0 })
    ran(op, 36_000, { client: 1 })
    history.congestionPeriods.push({ from: 19_000, to: 34_000 })
    expect(judged(duplicatesChecker)).toHaveLength(1)
    history.congestionPeriods[0] = { from: 19_000, to: 35_500 }
    expect(judged(duplicatesChecker)).toEqual([])
  })

  test('accepts a retry of a failed attempt, but not of a completed or running attempt', () => {
    const failed = oneShot('a', 1000, 20_000)
    ran(failed, 20_001, { end: 'failed' })
    ran(failed, 21_001, { attempt: 2, client: 1 })
    expect(judged(duplicatesChecker)).toEqual([])
    const twice = oneShot('b', 1000, 20_000)
    ran(twice, 20_001)
    ran(twice, 25_000, { client: 1 })
    const atOnce = oneShot('c', 1000, 20_000)
    ran(atOnce, 20_001, { endedAt: 29_000 })
    ran(atOnce, 25_000, { client: 1 })
    expect(judged(duplicatesChecker).map(text => text.slice(0, 1))).toEqual(['b', 'c'])
  })

  test.each<[string, (op: MeshOp) => void]>([
    ['crash', () => history.ends.push({ at: 21_000, node: 0 })],
    ['worker loss', () => tasks.workerLosses.push({ at: 20_005, node: 0 })],
    ['partition', () => strike('halves', 15_000, 22_000, [0], [1, 2])],
    ['pause', () => strike('pause', 15_000, 22_000, [0])],
    ['pause', () => strike('pause', 20_001, 22_000, [1])],
    ['orderly stop', () => history.stops.push({ at: 20_005, node: 0, graceMs: 0 })],
    ['held for away', () => heldForAway(0, 1)],
    ['held for away', () => heldForAway(1, 2)],
    ['out of reach', () => justStarted(1, 0)],
    ['out of reach', () => justStarted(0, 1)],
    ['several down', () => history.ends.push({ at: 22_000, node: 1 }, { at: 23_000, node: 2 })],
  ])('accepts and counts a duplicate after a %s', (kind, happen) => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 20_001)
    ran(op, 25_000, { client: 1 })
    happen(op)
    expect(judged(duplicatesChecker)).toEqual([])
    expect(history.counters[`duplicates, completed twice: ${kind}`]).toBe(1)
  })

  test('a node that resumes after suspension must not start runs that others have executed', () => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 20_001)
    ran(op, 25_000, { client: 1 })
    strike('pause', 15_000, 24_999, [1])
    heldForAway(1, 2)
    expect(judged(duplicatesChecker)).toHaveLength(1)
  })

  test('partition recovery may take longer on busy machines', () => {
    const op = oneShot('a', 1000, 40_000)
    ran(op, 40_001)
    ran(op, 42_000, { client: 1 })
    strike('isolate', 10_000, 22_000, [1], [0, 2])
    expect(judged(duplicatesChecker)).toHaveLength(1)
    strike('busy-machine', 21_000, 32_000, [0, 1, 2])
    expect(judged(duplicatesChecker)).toEqual([])
  })

  test('on a busy machine a run may reach its worker long after its node died', () => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 22_000, { end: 'orphaned' })
    ran(op, 25_000, { client: 1 })
    history.ends.push({ at: 21_000, node: 0 })
    expect(judged(duplicatesChecker)).toHaveLength(1)
    strike('busy-machine', 15_000, 20_500, [0])
    expect(judged(duplicatesChecker)).toEqual([])
  })

  test("on a busy machine the dead node's attempt may start second", () => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 22_000, { client: 1 })
    ran(op, 22_400)
    history.ends.push({ at: 21_900, node: 0 })
    expect(judged(duplicatesChecker)).toHaveLength(1)
    strike('busy-machine', 15_000, 23_000, [0])
    expect(judged(duplicatesChecker)).toEqual([])
  })

  test('a timed-out attempt counts as failed even if its handler keeps running', () => {
    const policy: Policy = { ...DEFAULT_POLICY, timeoutMs: 1000 }
    const schedule: Schedule = { kind: 'at', at: 20_000 }
    const op = oneShot('a', 1000, 20_000, { spec: spec(schedule, { policy }) })
    const first = ran(op, 20_001, { endedAt: 21_005 })
    const again = ran(op, 21_001, { attempt: 2 })
    expect(judged(duplicatesChecker)).toEqual([])
    // These are violations: the attempt finished in time, or was retried before its timeout.
    first.endedAt = 20_500
    expect(judged(duplicatesChecker)).toHaveLength(1)
    Object.assign(first, { endedAt: 21_005 })
    Object.assign(again, { startedAt: 20_900 })
    expect(judged(duplicatesChecker)).toHaveLength(1)
  })

  test('a stopping node that becomes live again counts as falsely suspected', () => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 20_001)
    ran(op, 25_000, { client: 1 })
    heldForAway(0, 1)
    history.stops.push({ at: 20_100, node: 0, graceMs: 10_000 })
    expect(judged(duplicatesChecker)).toHaveLength(1)
    const stores = [{ store: 's0', boot: 1, state: 'live', zone: '', weight: 1 }]
    history.views.push({ at: 21_500, node: 1, view: { stores, ranges: RANGES, replicas: 3 } as never })
    expect(judged(duplicatesChecker)).toEqual([])
  })

  test('a suspended owner that forwards the run on resuming excuses a second start', () => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 20_001)
    ran(op, 40_000)
    strike('pause', 22_000, 39_999, [2])
    expect(judged(duplicatesChecker)).toHaveLength(1)
    strike('worker-loss', 19_500, 45_000, [2])
    expect(judged(duplicatesChecker)).toEqual([])
  })

  test('a creation that is retried at an isolated node does not excuse a repetition on another node', () => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 38_000)
    ran(op, 40_000, { runId: runIdOf('a', 1, true, 20_000), life: 2 })
    strike('isolate', 10_000, 39_999, [2])
    expect(judged(duplicatesChecker)).toHaveLength(1)
    op.answers.push({ at: 40_000, node: 1, code: 'created' })
    expect(judged(duplicatesChecker)).toHaveLength(1)
    op.answers.push({ at: 40_000, node: 2, code: 'exists' })
    expect(judged(duplicatesChecker)).toHaveLength(1)
    op.answers.push({ at: 40_000, node: 2, code: 'created' })
    expect(judged(duplicatesChecker)).toHaveLength(1)
  })

  test('a partitioned node may retry its own failed attempt on any worker', () => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 20_001)
    const attempt = ran(op, 20_001, { client: 1, end: 'failed' })
    ran(op, 25_000, { attempt: 2 })
    strike('isolate', 15_000, 24_000, [1], [])
    expect(judged(duplicatesChecker)).toEqual([])
    Object.assign(attempt, { client: 2 })
    expect(judged(duplicatesChecker)).not.toEqual([])
  })

  test('a completion is unreplicated while the other replica is partitioned', () => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 20_001)
    ran(op, 60_000, { client: 1 })
    strike('isolate', 15_000, 35_000, [2], [0, 1])
    expect(judged(duplicatesChecker)).toHaveLength(1)
    history.ends.push({ at: 55_000, node: 0 })
    expect(judged(duplicatesChecker)).toHaveLength(1)
    history.ends.push({ at: 45_000, node: 0 })
    expect(judged(duplicatesChecker)).toHaveLength(1)
    started(2, 0)
    const stores = [{ store: 's2', state: 'live', zone: '', weight: 1 }]
    history.views.push({ at: 0, node: 0, view: { stores, ranges: RANGES, replicas: 3 } as never })
    expect(judged(duplicatesChecker)).toEqual([])
  })

  test('a forwarded run may repeat if its owner is lost', () => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 20_001, { end: undefined, endedAt: undefined })
    ran(op, 25_000, { client: 1 })
    history.stops.push({ at: 21_000, node: 2, graceMs: 0 })
    expect(judged(duplicatesChecker)).toHaveLength(1)
    strike('worker-loss', 15_000, 19_500, [2])
    expect(judged(duplicatesChecker)).toEqual([])
  })

  test.each<[string, () => void]>([
    ['stopped', () => history.stops.push({ at: 19_950, node: 2, graceMs: 0 })],
    ['died', () => history.ends.push({ at: 19_950, node: 2 })],
  ])('a forwarded run may repeat if it was in transit when its owner %s', (_what, happen) => {
    const op = oneShot('a', 1000, 19_900)
    ran(op, 20_001)
    ran(op, 25_000, { client: 1 })
    happen()
    expect(judged(duplicatesChecker)).toHaveLength(1)
    strike('worker-loss', 15_000, 30_000, [2])
    expect(judged(duplicatesChecker)).toEqual([])
  })

  test('links that time out count as a partition, but slow links and busy machines do not', () => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 20_001)
    ran(op, 25_000, { client: 1 })
    strike('slow-links', 15_000, 22_000, [1])
    expect(judged(duplicatesChecker)).toHaveLength(1)
    history.states.push({ at: 1000, node: 1, state: 'cut-off' }, { at: 14_000, node: 1, state: 'up' })
    expect(judged(duplicatesChecker)).toHaveLength(1)
    history.states.push({ at: 15_000, node: 1, state: 'cut-off' }, { at: 22_000, node: 1, state: 'up' })
    expect(judged(duplicatesChecker)).toEqual([])
  })

  test.each<[string, () => void]>([
    ['a crash of another node', () => history.ends.push({ at: 21_000, node: 2 })],
    ['a worker that was lost later', () => tasks.workerLosses.push({ at: 21_000, node: 0 })],
    ['an orderly end', () => history.ends.push({ at: 21_000, node: 0, isOrderly: true })],
    ['a stop that gave it the time', () => history.stops.push({ at: 20_005, node: 0, graceMs: 10_000 })],
    ['a stop after it', () => history.stops.push({ at: 20_100, node: 0, graceMs: 0 })],
    ['a stop of who starts it again', () => history.stops.push({ at: 20_005, node: 1, graceMs: 0 })],
    [
      'a view that changed',
      () =>
        history.views.push({
          at: 19_900,
          node: 1,
          view: { stores: [], ranges: RANGES, replicas: 3 } as never,
        }),
    ],
    ['another that was held for away', () => heldForAway(2, 1)],
    [
      'one that had ended, and was held for away',
      () => {
        history.ends.push({ at: 20_900, node: 0, isOrderly: true })
        heldForAway(0, 1)
      },
    ],
    ['a busy machine', () => strike('busy-machine', 15_000, 30_000, [0, 1, 2])],
    ['a pause of another node', () => strike('pause', 15_000, 22_000, [2])],
    ['a crash before', () => history.ends.push({ at: 19_000, node: 0 })],
    ['a crash long after', () => history.ends.push({ at: 31_000, node: 0 })],
    ['a restart long after', () => history.stops.push({ at: 31_000, node: 0, graceMs: 0 })],
    ['a slow disk', () => strike('slow-disk', 15_000, 30_000)],
    ['a partition that is long over', () => strike('halves', 1000, 3000, [0], [1, 2])],
  ])('%s does not excuse a duplicate', (_what, happen) => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 20_001)
    ran(op, 35_000, { client: 1 })
    happen()
    expect(judged(duplicatesChecker)).toHaveLength(1)
    // Events after the end of the run are not checked.
    history.endedAt = 34_000
    expect(judged(duplicatesChecker)).toEqual([])
  })
})

test.each([
  ['an earlier attempt', 1, 30_001, 0],
  ['the same attempt', 2, 30_001, 1],
  ['an earlier attempt, but much later', 1, 35_000, 1],
])('a node that was paused before a run was due repeats it with %s', (_, attempt, at, failures) => {
  const op = oneShot('a', 1000, 20_000)
  strike('pause', 15_000, 30_000, [1])
  ran(op, 28_000, { attempt: 2 })
  ran(op, at, { attempt, client: 1 })
  expect(judged(duplicatesChecker)).toHaveLength(failures)
})

describe('requests', () => {
  test('a resent creation must produce only one generation', () => {
    const op = oneShot('a', 1000, 20_000, { sendCount: 4 })
    ran(op, 20_001)
    expect(judged(requestsChecker)).toEqual([])
    ran(op, 21_000, { life: 2, runId: 'a~2@20000' })
    expect(judged(requestsChecker)).toEqual(['a was created once, but has 2 generations'])
  })

  test('a trigger makes one run', () => {
    const op = oneShot('a', 1000, 20_000)
    call(op.story as MeshTaskLog, 'trigger', 19_000)
    ran(op, 19_006, { instant: 19_005 })
    ran(op, 20_001)
    expect(judged(requestsChecker)).toEqual([])
    ran(op, 20_100, { instant: 20_099 })
    expect(judged(requestsChecker)).toEqual(['a was created once and triggered 1 times, and has 3 runs'])
  })

  test('a recreated id may have a second generation', () => {
    const op = oneShot('a', 1000, 2000)
    ran(op, 2001)
    ran(oneShot('a', 5000, 6000), 6001, { life: 2 })
    expect(judged(requestsChecker)).toEqual([])
  })

  test('a partition excuses a second generation, but a crash alone does not', () => {
    const op = oneShot('a', 1000, 2000, { ackAt: 9000 })
    ran(op, 2001, { end: 'failed' })
    ran(op, 8900, { life: 2 })
    history.ends.push({ at: 5000, node: 0 })
    expect(judged(requestsChecker)).toEqual(['a was created once, but has 2 generations'])
    strike('lone-wipe', 500, 6000, [0], [1, 2])
    repeat(op, 5500, 1)
    expect(judged(requestsChecker)).toEqual([])
  })

  test.each([
    ['separates the two receivers', [0], [1, 2], 0],
    ['leaves both receivers on one side', [2], [0, 1], 1],
  ])('a second generation after a partition that %s', (_, nodes, others, failures) => {
    const op = oneShot('a', 1000, 2000, { ackAt: 9000 })
    repeat(op, 5500, 1)
    ran(op, 2001, { end: 'failed' })
    ran(op, 8900, { life: 2 })
    strike('halves', 500, 6000, nodes, others)
    expect(judged(requestsChecker)).toHaveLength(failures)
  })

  test.each([
    ['never', [], 1],
    ['before it', [3000], 1],
    ['during it', [11_000], 0],
    ['after the second generation has started', [13_000], 1],
  ])(
    'a later partition excuses a second generation only with a repeated call: %s',
    (_, repeats, failures) => {
      const op = oneShot('a', 1000, 2000)
      for (const at of repeats) repeat(op, at, 1)
      ran(op, 2001, { end: 'failed' })
      ran(op, 12_000, { life: 2 })
      strike('halves', 10_000, 15_000, [0], [1, 2])
      expect(judged(requestsChecker)).toHaveLength(failures)
    },
  )

  test.each([
    ['before its isolation', 9000, 0],
    ['during its isolation', 10_500, 1],
  ])(
    'an isolated node may execute a repeated creation only if it started earlier: started %s',
    (_, startedAt, failures) => {
      const op = oneShot('a', 1000, 2000)
      repeat(op, 9900, 2)
      repeat(op, 11_000, 1)
      ran(op, 2001, { end: 'failed' })
      ran(op, 12_000, { life: 2 })
      started(0, 0)
      started(1, startedAt)
      strike('isolate', 10_000, 15_000, [1], [0, 2])
      expect(judged(requestsChecker)).toHaveLength(failures)
    },
  )

  test.each([
    ['the first owner', 0, 0],
    ['another node', 2, 1],
  ])('only a pause of the first owner excuses a repeated creation: pausing %s', (_, node, failures) => {
    const op = oneShot('a', 1000, 2000)
    repeat(op, 11_000, 1)
    ran(op, 2001, { end: 'failed' })
    ran(op, 12_000, { life: 2 })
    strike('pause', 10_000, 15_000, [node])
    expect(judged(requestsChecker)).toHaveLength(failures)
  })

  test('clogged links excuse a second generation only if they cause a failover', () => {
    const op = oneShot('a', 1000, 2000, { ackAt: 9000, isRouted: true })
    ran(op, 2001)
    ran(op, 8900, { life: 2 })
    started(0, 0)
    history.ownershipChanges.push({ at: 0, node: 0, range: rangeOf('a', RANGES), acts: true })
    strike('swizzle', 500, 9000, [0, 1, 2])
    expect(judged(requestsChecker)).toHaveLength(1)
    history.alarms.push({
      at: 7000,
      node: 1,
      about: 0,
      state: 'away',
      healthyMs: undefined,
      excuse: undefined,
    })
    expect(judged(requestsChecker)).toEqual([])
  })

  test.each([
    ['crashes', false, 0],
    ['graceful restarts', true, 1],
  ])('a second generation after two %s in a row', (_, isOrderly, failures) => {
    const op = oneShot('a', 1000, 2000, { ackAt: 9000 })
    ran(op, 2001, { end: 'failed' })
    ran(op, 8900, { life: 2 })
    for (const node of [0, 1]) {
      history.ends.push({ at: 3000 + 2000 * node, node, isOrderly })
      started(node, 4000 + 2000 * node)
    }
    expect(judged(requestsChecker)).toHaveLength(failures)
  })

  test.each([
    ['before the acknowledgement', 0, 500, 6000, 0],
    ['after the acknowledgement', 0, 500, 9500, 1],
    ['but it could replicate the task first', 0, 1500, 6000, 1],
    ['but another node has created the task', 1, 500, 6000, 1],
  ])('an isolated node loses its disk %s, and a second generation starts', (_, node, from, to, failures) => {
    const op = oneShot('a', 1000, 2000, { ackAt: 9000 })
    ran(op, 2001, { end: 'failed' })
    ran(op, 9900, { life: 2 })
    strike('lone-wipe', from, to, [node], [1 - node, 2])
    expect(judged(requestsChecker)).toHaveLength(failures)
  })

  test('a task created while two of three nodes were down may have two generations', () => {
    const op = oneShot('a', 1000, 2000, { ackAt: 9000 })
    ran(op, 2001, { end: 'failed' })
    ran(op, 8900, { life: 2 })
    history.ends.push({ at: 5000, node: 0 })
    expect(judged(requestsChecker)).toHaveLength(1)
    history.ends.push({ at: 6000, node: 1 })
    expect(judged(requestsChecker)).toEqual([])
  })

  test('rejects a call that never got a response', () => {
    oneShot('a', 1000, ENDED_AT + 1, { ackAt: undefined, outcome: undefined })
    expect(judged(requestsChecker)[0]).toMatch(/^schedule a n=\d+ was never answered$/)
  })
})

describe('timeliness', () => {
  test('rejects an early start unless clock skew explains it', () => {
    ran(oneShot('a', 1000, 20_000), 20_000)
    expect(judged(timelinessChecker)).toEqual([])
    ran(oneShot('b', 1000, 20_000), 19_950, { client: 1 })
    expect(judged(timelinessChecker)).toEqual([
      'b@20000 started on n1 at 19.950 s, 50 ms before its scheduled time',
    ])
    tasks.skews.push({ at: 10_000, node: 2, ms: 80 })
    expect(judged(timelinessChecker)).toHaveLength(1)
    tasks.skews.push({ at: 10_000, node: 1, ms: 80 })
    expect(judged(timelinessChecker)).toEqual([])
  })

  // Seed 114229 of `flow-storm`.
  test.each([
    [{ node: 0, setAt: 20_500, startedAt: 22_000 }, 0],
    [{ node: 0, setAt: 20_500, startedAt: 22_001 }, 1],
    [{ node: 0, setAt: 19_000, startedAt: 21_501 }, 1],
    [{ node: 0, setAt: 23_000, startedAt: 23_500 }, 0],
    [{ node: 0, setAt: 23_000, startedAt: 23_501 }, 1],
    [{ node: 1, setAt: 20_500, startedAt: 21_501 }, 1],
  ])("a run is due when its owner's slow clock shows its time: %j", ({ node, setAt, startedAt }, count) => {
    history.ownershipChanges.push({ at: 0, node: 0, range: rangeOf('a', RANGES), acts: true })
    tasks.skews.push({ at: 10_000, node, ms: -2000 }, { at: setAt, node, ms: 0 })
    ran(oneShot('a', 1000, 20_000), startedAt)
    expect(judged(timelinessChecker)).toHaveLength(count)
  })

  test('a clock that is slow only after the due time excuses nothing', () => {
    history.ownershipChanges.push({ at: 0, node: 0, range: rangeOf('a', RANGES), acts: true })
    tasks.skews.push({ at: 22_000, node: 0, ms: -4900 }, { at: 24_000, node: 0, ms: 0 })
    ran(oneShot('a', 1000, 20_000), 25_400)
    expect(judged(timelinessChecker)).toHaveLength(1)
  })

  test('a fault excuses a late start only for a limited time after its end', () => {
    strike('crash', 90_000, 95_000)
    ran(oneShot('a', 1000, 92_000), 120_000)
    ran(oneShot('b', 1000, 92_000), 130_000)
    expect(judged(timelinessChecker)).toEqual(['b@92000 started 35000 ms after the last fault had ended'])
    tasks.skews.push({ at: 10_000, node: 2, ms: 9000 }, { at: 140_000, node: 0, ms: 9000 })
    expect(judged(timelinessChecker)).toHaveLength(1)
    tasks.skews.push({ at: 10_000, node: 0, ms: 9000 })
    expect(judged(timelinessChecker)).toEqual([])
  })

  test.each([
    [[0], 1],
    [[0, 4], 1],
    [[0, 0], 0],
  ])("a wait for quarantine needs two losses on the task's nodes: %j", (nodes, count) => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 20_000, { end: 'killed' })
    ran(op, 85_000, { attempt: 3 })
    ran(op, 86_000, { instant: 80_000 })
    tasks.workerLosses.push(...nodes.map((node, i) => ({ node, at: 21_000 + i })))
    expect(judged(timelinessChecker)).toHaveLength(count)
  })

  test('a quarantine excuses no delay after its isolated attempt has completed', () => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 20_000, { end: 'killed' })
    const isolated = ran(op, 85_000, { attempt: 3 })
    ran(op, 95_000, { instant: 80_000 })
    tasks.workerLosses.push({ node: 0, at: 21_000 }, { node: 0, at: 22_000 })
    expect(judged(timelinessChecker)).toEqual(['a@80000 started 9990 ms late without a recent fault'])
    isolated.endedAt = 94_900
    expect(judged(timelinessChecker)).toEqual([])
  })

  test.each([
    ['one voter is stopped after another has lost its disk', 1, true, 0],
    ['the voter that lost its disk is stopped again', 2, true, 1],
    ['the other voter keeps running', 1, false, 1],
  ])('a strict run is late while %s', (_, restarted, hasStopped, failures) => {
    for (const node of [0, 1, 2]) started(node, 0)
    ran(oneShot('a', 1000, 100_000), 110_000, { fence: 1 })
    strike('wipe', 70_000, 71_000, [2])
    strike('restart', 72_000, 110_000, [restarted])
    if (hasStopped) history.ends.push({ at: 72_100, node: restarted, isOrderly: true })
    expect(judged(timelinessChecker)).toHaveLength(failures)
  })

  test.each([
    ["the owner's clock is 3 s behind", 0, -3000, 0],
    ["the owner's clock is 1 s behind", 0, -1000, 1],
    ["the owner's clock is so far behind that the mesh corrects it", 0, -6000, 1],
    ["another node's clock is 3 s behind", 1, -3000, 1],
  ])('a run starts 3 s late, and %s', (_, node, ms, failures) => {
    history.ownershipChanges.push({ at: 0, node: 0, range: rangeOf('a', RANGES), acts: true })
    ran(oneShot('a', 1000, 100_000), 103_000)
    tasks.skews.push({ at: 10_000, node, ms })
    expect(judged(timelinessChecker)).toHaveLength(failures)
  })

  test.each([
    [0, 103_000, 0],
    [1, 103_000, 1],
    [0, 90_000, 1],
  ])('the slow link of n%d has frames in flight until %d ms', (node, to, failures) => {
    ran(oneShot('a', 1000, 100_000), 103_000)
    strike('slow-links', 70_000, 75_000, [node])
    history.congestionPeriods.push({ from: 70_010, to })
    expect(judged(timelinessChecker)).toHaveLength(failures)
  })

  test('rejects a late start without a recent fault', () => {
    ran(oneShot('a', 1000, 100_000), 102_000)
    expect(judged(timelinessChecker)).toEqual(['a@100000 started 2000 ms late without a recent fault'])
    strike('crash', 90_000, 95_000)
    expect(judged(timelinessChecker)).toEqual([])
  })

  test.each([
    ['a crash of another node', 'crash', 1, 99_000, 2000, 1],
    ['a crash that ended 20 seconds earlier', 'crash', 0, 80_000, 2000, 1],
    ['a graceful restart, for a few seconds', 'restart', 0, 99_000, 2000, 0],
    ['a graceful restart, for ten seconds', 'restart', 0, 99_000, 10_000, 1],
  ])('a start is late after %s', (_, fault, node, endedAt, lateMs, failures) => {
    ran(oneShot('a', 1000, 100_000), 100_000 + lateMs)
    strike(fault, endedAt - 5000, endedAt, [node])
    expect(judged(timelinessChecker)).toHaveLength(failures)
  })

  test.each([
    [100, 0],
    [2000, 1],
  ])('a run starts %d ms after its task was resumed', (lateMs, failures) => {
    const op = oneShot('a', 1000, 20_000)
    call(tasks.taskLog('a'), 'pause', 2000)
    call(tasks.taskLog('a'), 'resume', 50_000)
    ran(op, 50_000 + lateMs)
    expect(judged(timelinessChecker)).toHaveLength(failures)
  })

  describe('node 0 owns a range with three replicas', () => {
    const range = rangeOf('a', RANGES)
    beforeEach(() => {
      const stores = [0, 1, 2].map(node => {
        const store = String(node).repeat(32)
        history.starts.push({ at: 0, node, store, boot: 1, startId: '', disk: 0 })
        return { store, state: 'live', zone: '', weight: 1 }
      })
      history.views.push({ at: 0, node: 0, view: { stores, ranges: RANGES, replicas: 3 } })
      history.ownershipChanges.push({ at: 1000, node: 0, range, acts: true })
    })

    test.each([
      ['an acknowledged task needs no replica', 100_005, 0, [1, 2], 1],
      ['a pending call needs no more than a quorum', 103_005, 0, [1], 1],
      ['a pending call needs a quorum', 103_005, 0, [1, 2], 0],
      ['a pending call needs the node that received it', 103_005, 1, [1], 0],
    ])('%s', (_, ackAt, node, crashed, failures) => {
      ran(oneShot('a', 100_000, 100_000, { ackAt, sends: [{ at: 100_000, node }] }), 103_000)
      strike('crash', 99_000, 103_000, crashed)
      expect(judged(timelinessChecker)).toHaveLength(failures)
    })

    test.each([
      ['a pending call needs a majority of the voters', 103_005, [0, 3, 4], 0],
      ['a pending call needs no more than that majority', 103_005, [0, 1, 2, 3, 4], 1],
      ['a start needs a majority of the voters', 100_005, [0, 3, 4], 0],
      ['a start needs no more than that majority', 100_005, [0, 1, 2, 3, 4], 1],
      ['a start needs no voter if both sides decide', 100_005, [0, 3, 4], 1, 'available'],
    ])('%s', (_, ackAt, voters, failures, partitions = 'majority') => {
      ran(oneShot('a', 100_000, 100_000, { ackAt }), 103_000)
      strike('crash', 99_000, 103_000, [3, 4])
      history.voterSets.push({ at: 99_000, node: 0, voters })
      expect(judged(timelinessChecker, partitions)).toHaveLength(failures)
    })

    test('a member that has lost its disk is missing from the quorum', () => {
      ran(oneShot('a', 100_000, 100_000, { ackAt: 120_005 }), 120_000)
      strike('restart', 99_000, 120_000, [1])
      strike('wipe', 10_000, 11_000, [2])
      expect(judged(timelinessChecker)).toHaveLength(1)
      history.starts.push({ ...history.starts[2], at: 11_000, store: 'new', disk: 1 })
      expect(judged(timelinessChecker)).toEqual([])
    })

    test('a follow-up needs a quorum for the completion of its parent', () => {
      const parent = ran(oneShot('a', 2000, 100_000), 100_000)
      ran(oneShot('b', 2000, 100_000), 103_000).story.parent = { ...parent, attempts: [parent] }
      strike('crash', 99_000, 103_000, [1])
      expect(judged(timelinessChecker)).toHaveLength(1)
      strike('disk-full', 99_000, 103_000, [2])
      expect(judged(timelinessChecker)).toEqual([])
    })

    test.each([1, 2])('the paused replica n%d delays a run only as the successor in a takeover', node => {
      ran(oneShot('a', 2000, 100_000), 103_000)
      strike('pause', 99_000, 103_000, [node])
      expect(judged(timelinessChecker)).toHaveLength(1)
      history.ownershipChanges.push({ at: 103_000, node: 0, range, acts: true })
      const { view } = history.views[0]
      view.stores[0].state = 'away'
      const successor = replicasOf(view, range).find(store => store !== view.stores[0].store)
      expect(judged(timelinessChecker)).toHaveLength(successor === view.stores[node].store ? 0 : 1)
      view.stores[node].state = 'away'
      expect(judged(timelinessChecker)).toHaveLength(1)
    })

    test('two replicas that fail in turn leave a quorum', () => {
      ran(oneShot('a', 100_000, 100_000, { ackAt: 130_005 }), 130_000)
      strike('crash', 86_000, 87_000, [1])
      strike('crash', 120_000, 121_000, [2])
      expect(judged(timelinessChecker)).toHaveLength(1)
    })

    test.each([
      [500, 2000, 0],
      [500, 9000, 1],
      [1500, 2000, 1],
    ])('the mesh forms at 1000 ms, and a run due at %d ms starts %d ms late', (at, lateMs, failures) => {
      ran(oneShot('a', 100, at), at + lateMs)
      expect(judged(timelinessChecker)).toHaveLength(failures)
    })
  })

  test('a task that was already overdue when scheduled does not count as late', () => {
    ran(oneShot('a', 100_000, 50_000), 100_007)
    ran(oneShot('b', 100_000, 50_000, { sends: [{ at: 109_000, node: 1 }], ackAt: 109_800 }), 109_010)
    expect(judged(timelinessChecker)).toEqual([])
  })
})

describe('recurrence', () => {
  const every: Schedule = { kind: 'every', everyMs: 50_000, from: 'phase', anchor: 0 }
  const story = (): MeshTaskLog => tasks.taskLog('a')

  test('rejects a skipped occurrence unless a fault explains it', () => {
    const op = call(story(), 'schedule', 1000, { spec: spec(every) })
    for (const at of [50_000, 150_000, 200_000, 250_000]) ran(op, at)
    expect(judged(recurrenceChecker)[0]).toMatch(/^a was due at 100.000 s, but that occurrence was skipped; /)
    strike('isolate', 99_000, 110_000, [0], [1, 2])
    expect(judged(recurrenceChecker)).toEqual([])
  })

  test('occurrences skipped by a fast clock stay skipped after the clock is corrected', () => {
    const op = call(story(), 'schedule', 1000, { spec: spec(every) })
    for (const at of [50_000, 200_000, 250_000]) ran(op, at)
    ran(op, 60_000, { instant: 150_000 })
    tasks.skews.push({ at: 60_000, node: 0, ms: 59_000 }, { at: 61_000, node: 0, ms: 0 })
    expect(judged(recurrenceChecker)[0]).toMatch(/^a was due at 100.000 s, but that occurrence was skipped; /)
    tasks.skews[0] = { at: 60_000, node: 0, ms: 95_000 }
    expect(judged(recurrenceChecker)).toEqual([])
    tasks.skews[0] = { at: 5000, node: 0, ms: 90_000 }
    expect(judged(recurrenceChecker)).toHaveLength(1)
    history.ownershipChanges.push({ at: 60_500, node: 0, range: 1, acts: true })
    expect(judged(recurrenceChecker)).toEqual([])
  })

  /** Builds a history in which one occurrence is lost during a fault. The task catches up at most `max` occurrences. */
  function neverCaughtUp(max: number): MeshOp {
    const policy: Policy = { ...DEFAULT_POLICY, misfire: { kind: 'all', max, afterMs: 60_000 } }
    strike('isolate', 99_000, 110_000, [0], [1, 2])
    const op = call(story(), 'schedule', 1000, { spec: spec(every, { policy }) })
    for (const at of [50_000, 150_000, 200_000, 250_000]) ran(op, at)
    expect(judged(recurrenceChecker)[0]).toMatch(
      /^a was due at 100.000 s, but that occurrence was never caught up; /,
    )
    return op
  }

  test('an at-most-once occurrence may be listed as unknown without an event', () => {
    const op = call(story(), 'schedule', 1000, { spec: spec(every, { policy: AT_MOST_ONCE }) })
    for (const at of [50_000, 150_000, 200_000, 250_000]) ran(op, at)
    listed('a@150000', 'unknown')
    expect(judged(recurrenceChecker)).toHaveLength(1)
    listed('a@100000', 'unknown')
    expect(judged(recurrenceChecker)).toEqual([])
  })

  test('with misfire all, accepts an occurrence that is caught up late, even if the task is paused afterwards', () => {
    const op = neverCaughtUp(100)
    ran(op, 170_000, { instant: 100_000 })
    expect(judged(recurrenceChecker)).toEqual([])
    call(story(), 'pause', 260_000)
    expect(judged(recurrenceChecker)).toEqual([])
  })

  test('accepts a missing occurrence if a clock jump exceeded the catch-up limit', () => {
    neverCaughtUp(7)
    tasks.skews.push({ at: 98_000, node: 0, ms: 360_000 })
    expect(judged(recurrenceChecker)).toEqual([])
  })

  test('accepts missing occurrences before one that the previous definition ran on a fast clock', () => {
    const before = call(story(), 'schedule', 1000, { spec: spec(every) })
    ran(before, 20_000, { instant: 150_000 })
    const op = call(story(), 'schedule', 30_000, { spec: spec(every), outcome: 'replaced' })
    for (const at of [200_000, 250_000]) ran(op, at)
    expect(judged(recurrenceChecker)).toEqual([])
    ran(op, 200_000)
    before.story?.attempts.shift()
    expect(judged(recurrenceChecker)[0]).toMatch(/^a was due at 50.000 s, but that occurrence was skipped; /)
    // With that clock, the occurrence may also have counted as missed.
    tasks.skews.push({ at: 20_000, node: 0, ms: 130_000 }, { at: 25_000, node: 0, ms: 0 })
    expect(judged(recurrenceChecker)).toEqual([])
  })

  test('requires exactly max occurrences', () => {
    const op = call(story(), 'schedule', 1000, { spec: spec({ ...every, max: 2 }) })
    ran(op, 50_000)
    expect(judged(recurrenceChecker)).toHaveLength(1)
    ran(op, 100_000)
    expect(judged(recurrenceChecker)).toEqual([])
    ran(op, 150_000)
    expect(judged(recurrenceChecker)[0]).toBe('a has 3 occurrences, but its max is 2')
    history.ownershipChanges.push({ at: 0, node: 0, range: rangeOf('a', RANGES), acts: true })
    history.ends.push({ at: 120_000, node: 1 })
    expect(judged(recurrenceChecker)).toHaveLength(1)
    history.ends[0].node = 0
    expect(judged(recurrenceChecker)).toEqual([])
  })

  test('rejects an off-schedule run unless it was triggered manually', () => {
    const op = call(story(), 'schedule', 1000, { spec: spec(every) })
    for (const at of [50_000, 100_000, 150_000, 200_000, 250_000]) ran(op, at)
    ran(op, 120_000)
    expect(judged(recurrenceChecker)[0]).toMatch(/^a@120000 is not an occurrence of its schedule /)
    call(story(), 'trigger', 119_990, { answer: { run: 'a@120000' } })
    expect(judged(recurrenceChecker)).toEqual([])
  })

  test("a replaced definition may start by the slowest clock, and a new task by the caller's clock", () => {
    call(story(), 'schedule', 1000, { spec: spec({ kind: 'at', at: 290_000 }) })
    const changes = { spec: spec(every, { madeAtWall: 103_000 }) }
    const op = call(story(), 'schedule', 103_000, { ...changes, outcome: 'replaced' })
    for (const at of [150_000, 200_000, 250_000]) ran(op, at)
    expect(judged(recurrenceChecker)).toEqual([])
    ran(op, 106_000, { instant: 100_000 })
    expect(judged(recurrenceChecker)[0]).toMatch(/^a@100000 is not an occurrence of its schedule /)
    tasks.skews.push({ at: 90_000, node: 1, ms: -6000 }, { at: 110_000, node: 1, ms: 0 })
    expect(judged(recurrenceChecker)).toEqual([])
    op.outcome = 'created'
    expect(judged(recurrenceChecker)).toHaveLength(1)
  })

  test('a trigger sent to two nodes may execute late only on a suspended node', () => {
    const op = call(story(), 'schedule', 1000, { spec: spec(every) })
    for (const at of [50_000, 100_000, 150_000, 200_000, 250_000]) ran(op, at)
    call(story(), 'trigger', 119_990, { answer: { run: 'a@120000' }, isRouted: true })
    for (const at of [120_000, 131_000]) ran(op, at)
    expect(judged(recurrenceChecker)[0]).toMatch(/^a@131000 is not an occurrence of its schedule /)
    strike('pause', 110_000, 130_000)
    expect(judged(recurrenceChecker)).toEqual([])
  })

  test('a rejected trigger counts as new if it succeeds when resent', () => {
    const op = call(story(), 'schedule', 1000, { spec: spec(every) })
    for (const at of [50_000, 100_000, 131_000, 150_000, 200_000, 250_000]) ran(op, at)
    const sends = [120_000, 130_995].map(at => ({ at, node: 0 }))
    const trigger = call(story(), 'trigger', 120_000, { outcome: 'NOT_FOUND', sendCount: 2, sends })
    trigger.answers[0] = { at: 120_005, node: 0, code: 'NOT_FOUND' }
    expect(judged(recurrenceChecker)).toHaveLength(1)
    trigger.answers.push({ at: 131_002, node: 0, code: 'done' })
    expect(judged(recurrenceChecker)).toEqual([])
  })

  test('a trigger resent while a majority is down may create a second run', () => {
    const op = call(story(), 'schedule', 1000, { spec: spec(every) })
    for (const at of [50_000, 100_000, 120_000, 131_000, 150_000, 200_000, 250_000]) ran(op, at)
    const trigger = call(story(), 'trigger', 119_990, { answer: { run: 'a@120000' }, sendCount: 2 })
    trigger.answers.push({ at: 131_002, node: 0, code: 'done' })
    expect(judged(recurrenceChecker)[0]).toMatch(/^a@131000 is not an occurrence of its schedule /)
    history.ends.push({ at: 125_000, node: 1 }, { at: 126_000, node: 2 })
    expect(judged(recurrenceChecker)).toEqual([])
  })

  test('an occurrence in a daylight saving gap is due once, an hour later', () => {
    const [{ at, tz }] = DST_TRANSITIONS as [DstTransition]
    tasks = new TaskHistory(at - 100_000)
    history.tasks = tasks
    // 02:01 does not exist, and 03:01 is one minute after the transition.
    const schedule: Schedule = {
      kind: 'cron',
      pattern: '1 2 * * *',
      tz,
      dst: { gap: 'shift', overlap: 'auto' },
    }
    const op = call(story(), 'schedule', 1000, { spec: spec(schedule, { madeAtWall: at - 99_000 }) })
    expect(judged(recurrenceChecker)[0]).toMatch(/^a was due at 160.000 s, but that occurrence was skipped; /)
    ran(op, 160_000, { instant: at + 60_000 })
    expect(judged(recurrenceChecker)).toEqual([])
    ran(op, 161_000, { instant: at + 61_000 })
    expect(judged(recurrenceChecker)).toHaveLength(1)
  })

  test('differing zone data excuses only the occurrences on which hosts disagree', () => {
    const [{ at, tz }] = DST_TRANSITIONS as [DstTransition]
    tasks = new TaskHistory(at - 100_000)
    history.tasks = tasks
    // The clocks go to 3:00 at 100 s, or a week later.
    const nightly: Schedule = {
      kind: 'cron',
      pattern: '1 3 * * *',
      tz,
      dst: { gap: 'auto', overlap: 'auto' },
    }
    const hourly: Schedule = { ...nightly, pattern: '1 * * * *' }
    const madeAtWall = at - 99_000
    call(story(), 'schedule', 1000, { spec: spec(nightly, { madeAtWall }) })
    const op = call(tasks.taskLog('b'), 'schedule', 1000, { spec: spec(hourly, { madeAtWall }) })
    const passedOver = 'was due at 160.000 s, but that occurrence was skipped'
    expect(judged(recurrenceChecker)).toHaveLength(2)
    const rule = { tz, at, wasAt: at + 7 * 86_400_000 }
    tasks.outdatedZoneRules.push({ rule, to: 150_000 })
    // With the older data the nightly task is due an hour later. The hourly task is due with both.
    expect(judged(recurrenceChecker)).toEqual([expect.stringContaining(`b ${passedOver}`)])
    ran(op, 160_000, { instant: at + 60_000 })
    expect(judged(recurrenceChecker)).toEqual([])
  })
})

describe('convergence', () => {
  const equal = new Map([['a', 'text']])

  test('accepts one owner with identical replicas and reports other range states', () => {
    const good = [0, 1, 2].map(node => looked(node, 3, { records: equal }))
    expect(findUnconvergedRanges(good).size).toBe(0)
    const why = (...changed: Inspection[]): string | undefined => findUnconvergedRanges(changed).get(3)
    expect(why(...good.map(each => ({ ...each, owns: false })))).toBe('range 3: no node owns it')
    expect(why(...good.map(each => ({ ...each, owns: true })))).toBe(
      'range 3: it has several owners: n0 n1 n2',
    )
    const left = [...good, looked(4, 3, { isListed: false, records: equal })]
    expect(why(...left)).toBeUndefined()
    expect(findUnconvergedRanges(left, true).get(3)).toMatch(/n4 are not replicas, but still have records/)
    expect(why(...good.slice(1), looked(0, 3, { isListed: false }))).toMatch(
      /n0 owns it, but is not a replica/,
    )
    expect(why(...good.slice(0, 2), looked(2, 3))).toMatch(/n0 and n2 differ in 1 records, for example a/)
    expect(why(...good.slice(0, 2), looked(2, 3, { records: new Map([['a', 'other']]) }))).toMatch(/differ/)
    expect(why(...good, looked(4, 3, { isListed: false }))).toBeUndefined()
  })

  test('a long-lived record may lack only old dots that the version vector covers', () => {
    const all = [...'abcdefghij'].map(actor => [actor, 5])
    const replica = (node, dots, vector) =>
      looked(node, 3, { dots: new Map([['task', new Map(dots)]]), vector: new Map(vector) })
    const compare = (dots, vector) =>
      findUnconvergedRanges([replica(0, all, all), replica(1, dots, vector)]).get(3)
    expect(compare(all.slice(2), all)).toBeUndefined()
    expect(compare(all.slice(2), all.slice(1))).toMatch('n1 lacks change 5 of actor a')
    expect(compare(all.with(-1, ['j', 4]), all)).toMatch('n1 lacks change 5 of actor j')
  })

  test('replicas of a task may differ while it waits for a permit', () => {
    const flow = new FlowHistory(() => 0)
    const isApart = (queued: string[] = []): boolean => {
      const replicas = [looked(0, 3, { records: equal, queued: new Set(queued) }), looked(1, 3)]
      return findUnconvergedRanges(replicas, false, flow.waitingIn(replicas)).size > 0
    }
    expect(isApart()).toBe(true)
    flow.tasks.push({ story: tasks.taskLog('a'), handler: 'paced', tenant: 'acme' })
    expect(isApart()).toBe(false)
    const entry = flow.recordStart({ handler: 'paced', tenant: 'acme', taskId: 'a', attempt: 1, node: 0 })
    expect(isApart()).toBe(false)
    flow.recordEnd(entry, true)
    expect(isApart()).toBe(true)
    // Seed 114321 of `flow-storm`: the completion was lost, so the run is queued again.
    expect(isApart(['a'])).toBe(false)
  })

  test('replicas may differ while the owner reports that the retry of a lost attempt is waiting', () => {
    const isApart = (...waits: string[][]): boolean =>
      findUnconvergedRanges(
        waits.map((ids, node) =>
          looked(node, 3, { waiting: new Set(ids), records: node === 0 ? equal : new Map() }),
        ),
      ).size > 0
    expect(isApart([], [])).toBe(true)
    expect(isApart(['a'], [])).toBe(false)
    expect(isApart([], ['a'])).toBe(true)
  })

  test('replicas must agree on the revision of a waiting task', () => {
    const replicas = ['1', '2'].map((revision, node) =>
      looked(node, 3, { waiting: new Set(['a']), records: equal, versions: new Map([['a', revision]]) }),
    )
    expect(findUnconvergedRanges(replicas).size).toBe(1)
  })

  test('rejects a mesh that converges too late or diverges again', () => {
    // A change may be in flight at the end, but a second owner is never allowed.
    tasks.inspections = [looked(0, 3, { records: equal }), looked(1, 3)]
    expect(judged(convergenceChecker)).toEqual([])
    tasks.unconvergedRanges = new Map([[3, 'range 3: no node owns it']])
    expect(judged(convergenceChecker)).toEqual([
      'no convergence in time after the views settled (still diverged): range 3: no node owns it',
    ])
    tasks.inspections = [looked(0, 3, { records: equal }), looked(1, 3, { records: equal })]
    expect(judged(convergenceChecker)).toEqual([
      'no convergence in time after the views settled (converged later): range 3: no node owns it',
    ])
    tasks.unconvergedRanges = new Map()
    tasks.inspections = [looked(0, 3), looked(1, 3, { owns: true })]
    expect(judged(convergenceChecker)).toEqual(['in the final state, range 3: it has several owners: n0 n1'])
  })

  test('passes where the engines report nothing', () => {
    expect(judged(convergenceChecker)).toEqual([])
  })
})

describe('limits', () => {
  const calm = { timers: 5, connections: 2, queued: 0, running: 1, ready: true, withoutWorker: [] }

  /** Checks two resource samples from each of three nodes. */
  function gauged(changes: Partial<NodeSample>, later: Partial<NodeSample> = {}): string[] {
    tasks.gauges.length = 0
    for (const at of [200_000, 230_000]) {
      for (const node of [0, 1, 2])
        tasks.gauges.push({
          ...calm,
          at,
          node,
          ...(node === 1 ? changes : {}),
          ...(at > 200_000 ? later : {}),
        })
    }
    return judged(resourceLeakChecker)
  }

  test('accepts idle nodes and reports leaked resources', () => {
    expect(gauged({})).toEqual([])
    const both = (what: string): string[] =>
      ['200.000', '230.000'].map(at => `n1 at ${at} s, with no active fault, ${what}`)
    expect(gauged({ timers: 80 })).toEqual(both('has 80 timers'))
    expect(gauged({ connections: 3 })).toEqual(both('has 3 connections for 2 peers'))
    expect(gauged({ queued: 210 })).toEqual(both('has 210 queued runs'))
    expect(gauged({ running: 120 })).toEqual(both('has 120 attempts in flight'))
    expect(gauged({ ready: false })).toEqual(both('is not ready'))
    expect(gauged({ withoutWorker: ['quick'] })).toEqual(both('finds no worker for runs of quick'))
  })

  test('a node may stay unready briefly after its disk was full', () => {
    strike('disk-full', 190_000, 199_000, [1])
    expect(gauged({ ready: false })).toEqual(['n1 at 230.000 s, with no active fault, is not ready'])
    expect(gauged({ ready: false }, { ready: true })).toEqual([])
  })

  test('rejects a growing timer count on an idle node', () => {
    expect(gauged({}, { timers: 15 })).toEqual([])
    expect(gauged({}, { timers: 20 })[0]).toBe(
      'n0 has 15 more timers than 30.000 s ago, although no fault occurred',
    )
  })
})

test('task checkers pass a history without tasks', () => {
  oneShot('a', 1000, 20_000)
  history.tasks = undefined
  expect(TASK_CHECKERS.length).toBeGreaterThan(0)
  for (const checker of TASK_CHECKERS) expect(judged(checker)).toEqual([])
})

test.each([
  ['aaaaa', 0, 1],
  ['bcaab', 0, 1],
  ['bcaaa', 0, 0],
  ['bcaaa', 2, 1],
  ['aaabc', 0, 1],
])('in the zones %s, node %d decides while nodes 0 and 1 are cut off', (zones, node, failures) => {
  tasks.beganAt = 0
  strike('halves', 50_000, 150_000, [0, 1], [2, 3, 4])
  oneShot('a', 100_000, 200_000, { answers: [{ at: 100_005, node, code: 'created' }] })
  const found = []
  minorityChecker.check(history, { ...PLAN, nodes: [...zones].map(zone => ({ zone })) }, text =>
    found.push(text),
  )
  expect(found).toHaveLength(failures)
})
