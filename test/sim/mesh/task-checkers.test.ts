/** The checkers of tasks on histories made by hand: each passes a correct one, and refuses the fault that it is for. */

import { beforeEach, describe, expect, test } from 'vitest'
import type { Attempt, Method, Spec } from '../../../sim/history.ts'
import { cancel } from '../../../sim/mesh/checkers/cancel.ts'
import type { MeshChecker } from '../../../sim/mesh/checkers/checker.ts'
import { convergence, unconverged } from '../../../sim/mesh/checkers/convergence.ts'
import { duplicates } from '../../../sim/mesh/checkers/duplicates.ts'
import { durability } from '../../../sim/mesh/checkers/durability.ts'
import { TASK_CHECKERS } from '../../../sim/mesh/checkers/index.ts'
import { limits } from '../../../sim/mesh/checkers/limits.ts'
import { recurrence } from '../../../sim/mesh/checkers/recurrence.ts'
import { requests } from '../../../sim/mesh/checkers/requests.ts'
import { timeliness } from '../../../sim/mesh/checkers/timeliness.ts'
import { RANGES } from '../../../sim/mesh/engine-node.ts'
import { FlowHistory } from '../../../sim/mesh/flow/flow-history.ts'
import type { Gauge } from '../../../sim/mesh/gauges.ts'
import { MeshHistory } from '../../../sim/mesh/history.ts'
import { planMesh } from '../../../sim/mesh/planner.ts'
import { NIGHTS, type Night } from '../../../sim/mesh/tasks/calendar-draws.ts'
import type { MeshOp, MeshStory } from '../../../sim/mesh/tasks/mesh-op.ts'
import { type Inspection, TaskHistory } from '../../../sim/mesh/tasks/task-history.ts'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { rangeOf } from '../../../src/lib/hash.ts'
import { runIdOf } from '../../../src/model/task/ids.ts'
import { DEFAULT_POLICY, type Policy } from '../../../src/model/task/policy.ts'
import type { Schedule } from '../../../src/model/task/schedule/schedule.ts'
import type { RunView } from '../../../src/model/task/views.ts'
import type { StoreId } from '../../../src/protocols/membership/view.ts'

const PLAN = planMesh({ seed: 1, mix: 'task-calm', minutes: 3, nodes: 3 })
const ENDED_AT = 300_000

let history: MeshHistory
let tasks: TaskHistory
let serial = 0

beforeEach(() => {
  const clock = new VirtualClock({ wallMs: 0 })
  history = new MeshHistory(clock)
  // The wall clock shows what the monotonic one does.
  tasks = new TaskHistory(0)
  history.tasks = tasks
  Object.assign(history, { healedAt: 180_000, agreedAt: 185_000, restsAt: 195_000, endedAt: ENDED_AT })
})

function judged(checker: MeshChecker): string[] {
  const found: string[] = []
  checker.check(history, PLAN, text => found.push(text.split('\n')[0] as string))
  return found
}

function spec(schedule: Schedule, changes: Partial<Spec> = {}): Spec {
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

/** A call that was answered 5 ms after it was sent, unless it says otherwise. */
function call(story: MeshStory, method: Method, sentAt: number, changes: Partial<MeshOp> = {}): MeshOp {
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

function oneShot(id: string, sentAt: number, at: number, changes: Partial<MeshOp> = {}): MeshOp {
  const schedule: Schedule = { kind: 'at', at }
  return call(tasks.story(id), 'schedule', sentAt, {
    spec: spec(schedule, { madeAtWall: sentAt }),
    ...changes,
  })
}

/** An attempt of 10 ms on node 0 that completed, unless it says otherwise. */
function ran(op: MeshOp, startedAt: number, changes: Partial<Attempt> = {}): Attempt {
  const story = op.story as MeshStory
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

/** The list of past runs has this one alone. */
function listed(id: string, state: RunView['state']): void {
  tasks.pastRuns = [{ id, state } as RunView]
}

function strike(fault: string, from: number, to: number, nodes: number[] = [0], others: number[] = []): void {
  history.strikes.push({ fault, from, to, nodes, others })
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
  return { node, range, owns: node === 0, isListed: true, records: new Map(), waiting: new Set(), ...changes }
}

describe('durability', () => {
  test('a poison run must be listed, must have been invoked, and needs two crashes', () => {
    const op = oneShot('a', 1000, 20_000)
    for (const node of [0, 1]) history.ends.push({ at: 21_000, node })
    expect(judged(durability)).toEqual([expect.stringContaining('was not carried out')])
    tasks.pastRuns = [
      { id: 'a@20000', task: 'a', scheduledAt: 20_000, error: { name: 'SetAside' } } as RunView,
    ]
    expect(judged(durability)).toEqual([expect.stringContaining('never invoked')])
    ran(op, 20_001, { end: 'killed' })
    expect(judged(durability)).toEqual([])
    history.ends[1] = { at: 21_000, node: 1, isOrderly: true }
    expect(judged(durability)).toEqual([expect.stringContaining('after 1 crashes')])
    // An earlier crash counts only if it was noticed after the run became due.
    history.ends[1] = { at: 14_000, node: 1 }
    history.views[0] = { at: 15_000, node: 0, view: { stores: [] } as never }
    expect(judged(durability)).toEqual([expect.stringContaining('after 1 crashes')])
    history.views[0] = { at: 20_000, node: 0, view: { stores: [] } as never }
    expect(judged(durability)).toEqual([])
  })

  test('an unknown run does not excuse other runs of its task', () => {
    oneShot('a', 1000, 20_000, { spec: spec({ kind: 'at', at: 20_000 }, { policy: AT_MOST_ONCE }) })
    call(tasks.story('a'), 'trigger', 5000, { answer: { run: 'a@5000' } })
    listed('a@5000', 'unknown')
    expect(judged(durability)).toEqual([expect.stringContaining('due at 20.000 s')])
    listed('a@20000', 'unknown')
    expect(judged(durability)).toEqual([expect.stringContaining('a@5000')])
  })

  test('a triggered run may lose its last attempt with its worker', () => {
    const op = oneShot('a', 1000, 900_000)
    call(tasks.story('a'), 'trigger', 5000, { answer: { run: 'a@5000' } })
    ran(op, 9000, { instant: 5000, end: 'failed', attempt: DEFAULT_POLICY.retry.max - 1 })
    listed('a@5000', 'failed')
    expect(judged(durability)).toHaveLength(1)
    tasks.workerLosses.push({ at: 12_000, node: 0 })
    expect(judged(durability)).toEqual([])
  })

  test('passes what was carried out, and refuses what was acknowledged and never started', () => {
    ran(oneShot('a', 1000, 20_000), 20_001)
    expect(judged(durability)).toEqual([])
    oneShot('b', 1000, 20_000)
    expect(judged(durability)).toEqual([
      'b was acknowledged at 1.005 s, due at 20.000 s, and was not carried out',
    ])
  })

  test('an attempt that did not end is no end, and the last of all attempts is one', () => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 20_001, { end: 'killed' })
    ran(op, 21_000, { end: 'failed', attempt: 2 })
    expect(judged(durability)).toHaveLength(1)
    ran(op, 22_000, { end: 'failed', attempt: DEFAULT_POLICY.retry.max })
    expect(judged(durability)).toEqual([])
  })

  test('a worker that was lost with the last of all attempts leaves none', () => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 20_001, { end: 'orphaned', attempt: DEFAULT_POLICY.retry.max - 1 })
    expect(judged(durability)).toHaveLength(1)
    ran(op, 22_000, { end: 'orphaned', attempt: DEFAULT_POLICY.retry.max })
    expect(judged(durability)).toEqual([])
  })

  test('of what many asked for it wants one run, or a next attempt that is far off by the clock where the last one failed', () => {
    const schedule: Schedule = { kind: 'at', at: 20_000 }
    const op = call(tasks.story('key', true), 'schedule', 1000, { spec: spec(schedule), outcome: 'created' })
    expect(judged(durability)).toEqual(['key was made at 1.005 s, and was never carried out'])
    const failed = ran(op, 20_001, { end: 'failed' })
    expect(judged(durability)).toHaveLength(1)
    failed.endedWall = 20_011 + 500_000
    expect(judged(durability)).toEqual([])
  })

  test('asks nothing of what was cancelled, refused, not answered, or due in the last moment', () => {
    call(oneShot('a', 1000, 20_000).story as MeshStory, 'cancel', 2000, { answer: { cancelled: true } })
    oneShot('b', 1000, 20_000, { outcome: 'INVALID' })
    oneShot('c', 1000, 20_000, { ackAt: undefined, outcome: undefined })
    oneShot('d', 1000, ENDED_AT - 1000)
    expect(judged(durability)).toEqual([])
  })

  test('a cancel that found nothing to cancel excuses nothing', () => {
    call(oneShot('a', 1000, 20_000).story as MeshStory, 'cancel', 2000, { answer: { cancelled: false } })
    expect(judged(durability)).toHaveLength(1)
  })

  test('of changes that two owners may have taken it does not say which holds', () => {
    const op = oneShot('a', 1000, 20_000)
    call(op.story as MeshStory, 'schedule', 8000, { spec: op.spec, outcome: 'replaced' })
    expect(judged(durability)).toHaveLength(1)
    strike('halves', 7000, 9000, [0], [1, 2])
    expect(judged(durability)).toHaveLength(1)
    strike('halves', 500, 7000, [0], [1, 2])
    expect(judged(durability)).toEqual([])
  })

  test('a single change must last in a partition, too', () => {
    strike('halves', 500, 9000, [0], [1, 2])
    oneShot('a', 1000, 20_000)
    expect(judged(durability)).toHaveLength(1)
  })

  test('future tasks are on all stores that are listed for their range', () => {
    oneShot('a', 1000, ENDED_AT + 60_000)
    const has = new Map([['a', '…']])
    tasks.inspections = [looked(0, 3, { records: has }), looked(1, 3, { records: has }), looked(2, 4)]
    expect(judged(durability)).toEqual([])
    tasks.inspections = [looked(0, 3, { records: has }), looked(1, 3), looked(2, 4)]
    expect(judged(durability)).toEqual([
      'a was acknowledged at 1.005 s, lies ahead, and of n0 n1 only n0 have it',
    ])
    tasks.inspections = [looked(0, 3), looked(1, 3)]
    expect(judged(durability)).toEqual(['a was acknowledged at 1.005 s, lies ahead, and no store has it'])
  })

  test('an instant with misfire skip is also skipped when its task is resumed late', () => {
    const skips: Policy = { ...DEFAULT_POLICY, misfire: { kind: 'skip', max: 100, afterMs: 60_000 } }
    const schedule: Schedule = { kind: 'at', at: 20_000 }
    const op = oneShot('a', 1000, 20_000, { spec: spec(schedule, { policy: skips }) })
    call(op.story as MeshStory, 'pause', 10_000)
    const resume = call(op.story as MeshStory, 'resume', 79_000)
    expect(judged(durability)).toHaveLength(1)
    resume.ackAt = 81_000
    expect(judged(durability)).toEqual([])
  })

  test('a node that need not know of the resume may pass over instants of a paused task', () => {
    const skips: Policy = { ...DEFAULT_POLICY, misfire: { kind: 'skip', max: 100, afterMs: 60_000 } }
    const schedule: Schedule = { kind: 'at', at: 20_000 }
    const op = oneShot('a', 1000, 20_000, { spec: spec(schedule, { policy: skips }) })
    const pause = call(op.story as MeshStory, 'pause', 10_000, { answer: { firm: false } })
    tasks.inspections = [looked(0, 3)]
    expect(judged(durability)).toHaveLength(1)
    strike('crash', 9000, 81_000)
    expect(judged(durability)).toEqual([])
    pause.answer = { firm: true }
    expect(judged(durability)).toEqual(['a was acknowledged at 1.005 s, lies ahead, and no store has it'])
    pause.answer = { firm: false }
    Object.assign(op, { spec: spec(schedule) })
    expect(judged(durability)).toHaveLength(1)
  })

  test('a node that was alone, with a clock that is behind, may create a task that was cancelled before', () => {
    const op = oneShot('a', 1000, 20_000)
    call(op.story as MeshStory, 'cancel', 8000, { answer: { cancelled: true } })
    const again = oneShot('a', 15_000, 20_000)
    expect(judged(durability)).toHaveLength(1)
    tasks.skews.push({ at: 14_000, node: 0, ms: -6900 })
    // It was answered at once: its node knew of the cancel.
    expect(judged(durability)).toHaveLength(1)
    again.answers.unshift({ at: 15_001, node: 0, code: 'NOT_OWNER' })
    expect(judged(durability)).toHaveLength(1)
    again.ackAt = 16_000
    tasks.skews[0] = { at: 14_000, node: 0, ms: -7000 }
    expect(judged(durability)).toEqual([])
    again.ackAt = 15_999
    expect(judged(durability)).toHaveLength(1)
    tasks.skews[0] = { at: 14_000, node: 0, ms: -6900 }
    again.answers.unshift({ at: 15_001, node: 0, code: 'NOT_DURABLE' })
    expect(judged(durability)).toHaveLength(1)
    tasks.skews[0] = { at: 14_000, node: 0, ms: -7000 }
    expect(judged(durability)).toEqual([])
  })

  test('misfire skip may follow the clock of a node that was up, and no other', () => {
    const skips: Policy = { ...DEFAULT_POLICY, misfire: { kind: 'skip', max: 100, afterMs: 60_000 } }
    const at = ENDED_AT + 60_000
    const schedule: Schedule = { kind: 'at', at }
    oneShot('a', 50_000, at, { spec: spec(schedule, { policy: skips }) })
    tasks.inspections = [looked(0, 3)]
    started(1, 0)
    const wrong = (from: number, to: number, ms: number): void => {
      tasks.skews.splice(0, 9, { at: from, node: 1, ms }, { at: to, node: 1, ms: 0 })
    }
    wrong(100_000, 110_000, at + 60_000 - 105_000)
    expect(judged(durability)).toEqual([])
    // Its clock was never seen as too late, only before the call, or not at all.
    wrong(100_000, 110_000, at + 60_000 - 110_001)
    expect(judged(durability)).toHaveLength(1)
    wrong(10_000, 49_000, 600_000)
    expect(judged(durability)).toHaveLength(1)
    wrong(100_000, 110_000, 600_000)
    history.ends.push({ at: 99_000, node: 1 })
    expect(judged(durability)).toHaveLength(1)
    history.ends.length = 0
    oneShot('b', 50_000, at)
    expect(judged(durability)).toEqual(['b was acknowledged at 50.005 s, lies ahead, and no store has it'])
  })

  test('the retry of a run that failed by a fast clock comes at that time, and the task is kept until then', () => {
    const op = oneShot('a', 1000, 20_000)
    const failed = ran(op, 20_001, { end: 'failed', endedWall: 20_011 })
    tasks.inspections = [looked(0, 3, { records: new Map([['a', '…']]) }), looked(1, 3)]
    expect(judged(durability)).toEqual([
      'a was acknowledged at 1.005 s, due at 20.000 s, and was not carried out',
    ])
    failed.endedWall = ENDED_AT + 50_000
    expect(judged(durability)).toEqual([
      'a is to be tried again after 350.000 s, and of n0 n1 only n0 have it',
    ])
    tasks.inspections = [looked(0, 3, { records: new Map([['a', '…']]) })]
    expect(judged(durability)).toEqual([])
  })

  test('a task that recurs for ever is there in the end', () => {
    const schedule: Schedule = { kind: 'every', everyMs: 5000, from: 'phase', anchor: 0 }
    const op = call(tasks.story('a'), 'schedule', 1000, { spec: spec(schedule) })
    ran(op, 5000)
    tasks.inspections = [looked(0, 3)]
    expect(judged(durability)).toEqual(['a recurs, and no store has it'])
  })

  test('a run by hand that was acknowledged is carried out', () => {
    const op = oneShot('a', 1000, ENDED_AT + 60_000)
    call(op.story as MeshStory, 'trigger', 30_000, { answer: { run: 'a@30001' } })
    expect(judged(durability)).toEqual([
      'a@30001 was asked for by hand, acknowledged at 30.005 s, and was not carried out',
    ])
    ran(op, 30_010, { instant: 30_001 })
    expect(judged(durability)).toEqual([])
  })

  test('the last attempt may have been lost on its way to a worker that was cut off', () => {
    const policy = { ...DEFAULT_POLICY, retry: { ...DEFAULT_POLICY.retry, max: 3 } }
    const op = oneShot('a', 1000, 20_000, { spec: spec({ kind: 'at', at: 20_000 }, { policy }) })
    ran(op, 20_001, { end: 'failed' })
    strike('bridge', 21_000, 25_000, [0], [1])
    expect(judged(durability)).toHaveLength(1)
    ran(op, 21_001, { end: 'failed', attempt: 2 })
    expect(judged(durability)).toHaveLength(1)
    listed('a@20000', 'failed')
    expect(judged(durability)).toEqual([])
    history.strikes.splice(0)
    expect(judged(durability)).toHaveLength(1)
  })

  test('each worker that is lost may take an attempt with it that it had not begun', () => {
    listed('a@20000', 'failed')
    const policy = { ...DEFAULT_POLICY, retry: { ...DEFAULT_POLICY.retry, max: 3 }, timeoutMs: 1000 }
    const op = oneShot('a', 1000, 20_000, { spec: spec({ kind: 'at', at: 20_000 }, { policy }) })
    // Its handler went on after its time was over.
    ran(op, 20_001, { end: 'orphaned', endedAt: 23_000 })
    history.ends.push({ at: 22_000, node: 0 })
    expect(judged(durability)).toHaveLength(1)
    tasks.workerLosses.push({ at: 24_000, node: 1 })
    expect(judged(durability)).toEqual([])
  })

  test('an at-most-once run may be listed as unknown without an event, and no other run may', () => {
    const at: Schedule = { kind: 'at', at: 20_000 }
    oneShot('a', 1000, 20_000, { spec: spec(at, { policy: AT_MOST_ONCE }) })
    oneShot('b', 1000, 20_000)
    const lost = (): string[] => judged(durability).map(text => text.slice(0, 1))
    listed('b@20000', 'unknown')
    expect(lost()).toEqual(['a', 'b'])
    listed('a@20000', 'missed')
    expect(lost()).toEqual(['a', 'b'])
    listed('a@20000', 'unknown')
    expect(lost()).toEqual(['b'])
  })

  test('a follow-up of a completed run is carried out, and no other', () => {
    const maker = ran(oneShot('a', 1000, 20_000), 20_001)
    const story = tasks.story(`${maker.runId}/0`)
    const child = spec({ kind: 'at', at: 20_010 })
    story.parent = { runId: maker.runId, spec: child, attempts: [maker] }
    expect(judged(durability)[0]).toMatch(/^a@20000\/0 follows a@20000, .* and was not carried out$/)
    // Its worker is another node's, and its end comes after the cancel.
    const cancelled = call(maker.story as MeshStory, 'cancel', (maker.endedAt as number) + 20)
    expect(judged(durability)).toHaveLength(1)
    cancelled.answers[0] = { at: 20_050, node: 1, code: 'done' }
    expect(judged(durability)).toEqual([])
    maker.story.ops.pop()
    const run = ran(maker.version as MeshOp, 20_020, { story })
    story.attempts.push(run)
    expect(judged(durability)).toEqual([])
    maker.end = 'killed'
    expect(judged(durability)).toContain('a@20000/0 was started, and no run asked for it')
  })

  test('a lost completion is not repeated after its task was replaced', () => {
    const maker = ran(oneShot('a', 1000, 20_000), 20_001)
    const { runId } = maker
    tasks.story(`${runId}/0`).parent = { runId, spec: spec({ kind: 'at', at: 20_010 }), attempts: [maker] }
    ran(oneShot('a', 25_000, 26_000, { outcome: 'replaced' }), 26_001)
    expect(judged(durability)).toHaveLength(1)
    history.ends.push({ at: 20_012, node: 0 })
    expect(judged(durability)).toEqual([])
    listed(runId, 'completed')
    expect(judged(durability)).toHaveLength(1)
  })

  test('a cancel may overtake the outcome of a forwarded run on a lossy link', () => {
    const maker = ran(oneShot('a', 1000, 20_000), 20_001)
    const { runId } = maker
    tasks.story(`${runId}/0`).parent = { runId, spec: spec({ kind: 'at', at: 20_010 }), attempts: [maker] }
    call(maker.story as MeshStory, 'cancel', 26_000, { answer: { cancelled: true } })
    listed(runId, 'cancelled')
    history.strikes.push({ fault: 'loss', nodes: [], others: [], from: 10_000, to: 27_000 })
    expect(judged(durability)).toHaveLength(1)
    history.acting.push({ at: 0, node: 1, range: rangeOf('a', RANGES), acts: true })
    expect(judged(durability)).toEqual([])
    history.strikes.pop()
    expect(judged(durability)).toHaveLength(1)
  })

  test('a follow-up is lost with the completion of an at-most-once run, unless that has counted', () => {
    const at: Schedule = { kind: 'at', at: 20_000 }
    const maker = ran(oneShot('a', 1000, 20_000, { spec: spec(at, { policy: AT_MOST_ONCE }) }), 20_001)
    const { runId } = maker
    tasks.story(`${runId}/0`).parent = { runId, spec: spec({ kind: 'at', at: 20_010 }), attempts: [maker] }
    listed('a@19000', 'unknown')
    expect(judged(durability)[0]).toMatch(/^a@20000\/0 follows a@20000, .* and was not carried out$/)
    listed(runId, 'unknown')
    expect(judged(durability)).toEqual([])
    tasks.accepted.push({ at: 20_020, node: 0, runId, state: 'completed' })
    expect(judged(durability)).toHaveLength(1)
  })

  test('an unacknowledged manual run may be lost with its disk, and its follow-up too', () => {
    const op = call(tasks.story('a'), 'schedule', 1000, {
      spec: spec({ kind: 'every', everyMs: 60_000, from: 'phase', anchor: 5000 }),
    })
    const trigger = call(op.story as MeshStory, 'trigger', 20_000, {
      sendCount: 2,
      ackAt: 26_000,
      answer: { run: 'a@25000' },
    })
    const maker = ran(op, 20_010, { instant: 20_010 })
    const child = spec({ kind: 'at', at: 20_020 })
    tasks.story(`${maker.runId}/0`).parent = { runId: maker.runId, spec: child, attempts: [maker] }
    ran(op, 25_001, { instant: 25_000 })
    const lost = /^a@20010\/0 follows a@20010, .* and was not carried out$/
    const complaints = (): string[] => judged(durability).filter(text => lost.test(text))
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
    const op = call(tasks.story('a'), 'schedule', 1000, { spec: spec(schedule, { policy: once }) })
    const maker = ran(op, 65_001, { instant: 65_000 })
    const child = spec({ kind: 'at', at: 65_020 })
    tasks.story(`${maker.runId}/0`).parent = { runId: maker.runId, spec: child, attempts: [maker] }
    const lost = /^a@65000\/0 follows a@65000, .* and was not carried out$/
    const complaints = (): string[] => judged(durability).filter(text => lost.test(text))
    started(0, 0)
    started(1, 90_000)
    history.starts.push({ ...(history.starts[0] as (typeof history.starts)[0]), at: 80_000, disk: 2 })
    expect(complaints()).toEqual([])
    // Another would have it by then.
    history.starts.splice(1, 1)
    started(1, 70_000)
    expect(complaints()).toHaveLength(1)
    history.starts.splice(-1)
    expect(complaints()).toEqual([])
    Object.assign(op, { spec: spec(schedule, { policy: all }) })
    expect(complaints()).toHaveLength(1)
    call(op.story as MeshStory, 'cancel', 30_000)
    expect(complaints()).toEqual([])
    history.starts.splice(1)
    expect(complaints()).toHaveLength(1)
    history.ends.push({ at: 65_012, node: 0 })
    expect(complaints()).toEqual([])
  })

  test('a follow-up that lies ahead, by a clock that was wrong, is in all stores that should have it', () => {
    const maker = ran(oneShot('a', 1000, 20_000), 20_001)
    const story = tasks.story(`${maker.runId}/0`)
    const child = spec({ kind: 'at', at: ENDED_AT + 60_000 })
    story.parent = { runId: maker.runId, spec: child, attempts: [maker] }
    tasks.inspections = [0, 1].map(node => looked(node, 3, { records: new Map([['other', '']]) }))
    expect(judged(durability)).toEqual(['a@20000/0 follows a@20000, lies ahead, and no store has it'])
    tasks.inspections = [0, 1].map(node => looked(node, 3, { records: new Map([[story.id, '']]) }))
    expect(judged(durability)).toEqual([])
  })
})

describe('cancel', () => {
  const cancelled = (firm: boolean): MeshOp => {
    const op = oneShot('a', 1000, 20_000)
    call(op.story as MeshStory, 'cancel', 19_000, { answer: { cancelled: true, firm } })
    return op
  }

  test.each([true, false])('refuses a start after it in a calm mesh, firm: %s', firm => {
    ran(cancelled(firm), 20_001)
    expect(judged(cancel)).toHaveLength(1)
  })

  test('passes a start before it, or under way when it was answered', () => {
    ran(cancelled(true), 19_009)
    expect(judged(cancel)).toEqual([])
  })

  test('a node that was cut off then, and found the others down afterwards, may start it, and no node after it', () => {
    const op = oneShot('a', 1000, 60_000)
    call(op.story as MeshStory, 'cancel', 19_000, { answer: { cancelled: true, firm: true } })
    ran(op, 60_001, { client: 1 })
    strike('isolate', 15_000, 20_000, [1], [0, 2])
    expect(judged(cancel)).toHaveLength(1)
    history.ends.push({ at: 21_000, node: 0 }, { at: 21_000, node: 2 })
    expect(judged(cancel)).toEqual([])
    expect(history.counters).toMatchObject({ 'started after a cancel: cut off': 1 })
    ran(op, 70_001, { client: 2, instant: 70_000 })
    expect(judged(cancel)).toHaveLength(1)
  })

  test('a trigger that was refused, and is carried out when it is sent again after a pause, starts what it asked for', () => {
    const { story } = oneShot('a', 1000, 200_000)
    const trigger = call(story as MeshStory, 'trigger', 2000, { outcome: 'NOT_FOUND' })
    call(story as MeshStory, 'pause', 3000, { answer: { paused: true, firm: true } })
    ran(trigger, 5002, { instant: 5001 })
    trigger.answers[0] = { at: 2005, node: 0, code: 'NOT_FOUND' }
    trigger.sends.push({ at: 5000, node: 0 })
    trigger.answers.push({ at: 5003, node: 0, code: 'NOT_FOUND' })
    expect(judged(cancel)).toHaveLength(1)
    trigger.answers[1] = { at: 5003, node: 0, code: 'done' }
    expect(judged(cancel)).toEqual([])
    // Not what started before, nor what an answered one asked for.
    trigger.sends[1] = { at: 5003, node: 0 }
    expect(judged(cancel)).toHaveLength(1)
    Object.assign(trigger, { outcome: 'done', sends: [{ at: 5000, node: 0 }] })
    expect(judged(cancel)).toHaveLength(1)
  })

  test('a run that was handed out before may start late on a busy machine, if its worker was told of the cancel', () => {
    const op = oneShot('a', 1000, 20_000)
    call(op.story as MeshStory, 'cancel', 20_005, { answer: { cancelled: true, firm: true } })
    const attempt = ran(op, 20_050, { abortReason: 'cancelled' })
    expect(judged(cancel)).toHaveLength(1)
    strike('busy-machine', 15_000, 19_000)
    expect(judged(cancel)).toEqual([])
    Object.assign(attempt, { abortReason: undefined })
    expect(judged(cancel)).toHaveLength(1)
  })

  test('a cancel that cancelled nothing forbids nothing', () => {
    const op = oneShot('a', 1000, 20_000)
    call(op.story as MeshStory, 'cancel', 19_000, { answer: { cancelled: false, firm: true } })
    ran(op, 20_001)
    expect(judged(cancel)).toEqual([])
  })

  test('a crash is no reason, and two are one for who takes over if it was not firm', () => {
    history.ends.push({ at: 19_500, node: 0 })
    const [firm, soft] = [cancelled(true), oneShot('b', 1000, 20_000)]
    call(soft.story as MeshStory, 'cancel', 19_000, { answer: { cancelled: true, firm: false } })
    ran(firm, 20_001)
    ran(soft, 20_001)
    expect(judged(cancel).map(text => text.slice(0, 2))).toEqual(['a@', 'b@'])
    history.ends.push({ at: 19_600, node: 1 })
    expect(judged(cancel).map(text => text.slice(0, 2))).toEqual(['a@'])
    expect(history.counters['started after a cancel: several down']).toBe(1)
  })

  test('a node that was unsure of its ranges before may have made a change that beats it, and be down with that', () => {
    const op = cancelled(true)
    ran(op, 20_001)
    history.ends.push({ at: 18_000, node: 0 }, { at: 18_000, node: 1 })
    started(2, 1000)
    op.sends.push({ at: 18_500, node: 2 })
    // It is there, and has the cancel as well.
    expect(judged(cancel)).toHaveLength(1)
    history.ends.push({ at: 18_900, node: 2 })
    expect(judged(cancel)).toEqual([])
  })

  test('a node that is cut off may still start it, and the others may not', () => {
    strike('isolate', 19_500, 40_000, [2], [0, 1])
    const op = cancelled(true)
    ran(op, 20_001, { client: 2 })
    expect(judged(cancel)).toEqual([])
    ran(op, 20_002, { client: 1 })
    expect(judged(cancel)).toHaveLength(1)
  })

  test('the retry of a rejected call may restart a task, and the retry of an executed call may not', () => {
    const op = oneShot('a', 1000, 20_000)
    const story = op.story as MeshStory
    const again = (at: number): void => void op.sends.push({ at, node: 0 })
    call(story, 'cancel', 19_000, { answer: { cancelled: true, firm: true } })
    ran(op, 20_001)
    again(19_500)
    expect(judged(cancel)).toHaveLength(1)
    history.ends.push({ at: 19_400, node: 0 }, { at: 19_400, node: 1 })
    expect(judged(cancel)).toHaveLength(1)
    history.ends.length = 0
    const sends = [1500, 20_002].map(at => ({ at, node: 0 }))
    const refused = call(story, 'resume', 1500, { outcome: 'NOT_FOUND', sends })
    story.ops.unshift(...story.ops.splice(-1))
    expect(judged(cancel)).toHaveLength(1)
    refused.sends.push({ at: 19_600, node: 0 })
    refused.answers.push({ at: 19_700, node: 0, code: 'done' })
    expect(judged(cancel)).toEqual([])
  })

  test('a pause holds back what falls due after it, until somebody resumes', () => {
    const op = oneShot('a', 1000, 20_000)
    call(op.story as MeshStory, 'pause', 19_000, { answer: { paused: true, firm: true } })
    ran(op, 25_000)
    expect(judged(cancel)).toHaveLength(1)
    call(op.story as MeshStory, 'resume', 24_000)
    expect(judged(cancel)).toEqual([])
  })
})

describe('duplicates', () => {
  test('a crash loses a completion for as long as links are jammed', () => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 20_001)
    history.ends.push({ at: 35_000, node: 0 })
    ran(op, 36_000, { client: 1 })
    history.jams.push({ from: 19_000, to: 34_000 })
    expect(judged(duplicates)).toHaveLength(1)
    history.jams[0] = { from: 19_000, to: 35_500 }
    expect(judged(duplicates)).toEqual([])
  })

  test('passes a retry of what failed, and refuses one of what completed, or runs', () => {
    const failed = oneShot('a', 1000, 20_000)
    ran(failed, 20_001, { end: 'failed' })
    ran(failed, 21_001, { attempt: 2, client: 1 })
    expect(judged(duplicates)).toEqual([])
    const twice = oneShot('b', 1000, 20_000)
    ran(twice, 20_001)
    ran(twice, 25_000, { client: 1 })
    const atOnce = oneShot('c', 1000, 20_000)
    ran(atOnce, 20_001, { endedAt: 29_000 })
    ran(atOnce, 25_000, { client: 1 })
    expect(judged(duplicates).map(text => text.slice(0, 1))).toEqual(['b', 'c'])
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
  ])('bears and counts one after a %s', (kind, happen) => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 20_001)
    ran(op, 25_000, { client: 1 })
    happen(op)
    expect(judged(duplicates)).toEqual([])
    expect(history.counters[`duplicates, completed twice: ${kind}`]).toBe(1)
  })

  test('a node that goes on after a stop starts nothing that others ran meanwhile, and was away rightly', () => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 20_001)
    ran(op, 25_000, { client: 1 })
    strike('pause', 15_000, 24_999, [1])
    heldForAway(1, 2)
    expect(judged(duplicates)).toHaveLength(1)
  })

  test('after a cut it takes longer until they have met again where machines are busy', () => {
    const op = oneShot('a', 1000, 40_000)
    ran(op, 40_001)
    ran(op, 42_000, { client: 1 })
    strike('isolate', 10_000, 22_000, [1], [0, 2])
    expect(judged(duplicates)).toHaveLength(1)
    strike('busy-machine', 21_000, 32_000, [0, 1, 2])
    expect(judged(duplicates)).toEqual([])
  })

  test('on a busy machine a run comes to its worker long after its node has died', () => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 22_000, { end: 'orphaned' })
    ran(op, 25_000, { client: 1 })
    history.ends.push({ at: 21_000, node: 0 })
    expect(judged(duplicates)).toHaveLength(1)
    strike('busy-machine', 15_000, 20_500, [0])
    expect(judged(duplicates)).toEqual([])
  })

  test('on a busy machine that of a node that has died may also be the second to start', () => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 22_000, { client: 1 })
    ran(op, 22_400)
    history.ends.push({ at: 21_900, node: 0 })
    expect(judged(duplicates)).toHaveLength(1)
    strike('busy-machine', 15_000, 23_000, [0])
    expect(judged(duplicates)).toEqual([])
  })

  test('an attempt has failed when its time is over, also if its handler goes on', () => {
    const policy: Policy = { ...DEFAULT_POLICY, timeoutMs: 1000 }
    const schedule: Schedule = { kind: 'at', at: 20_000 }
    const op = oneShot('a', 1000, 20_000, { spec: spec(schedule, { policy }) })
    const first = ran(op, 20_001, { endedAt: 21_005 })
    const again = ran(op, 21_001, { attempt: 2 })
    expect(judged(duplicates)).toEqual([])
    // It was in time after all, or was tried again before that.
    first.endedAt = 20_500
    expect(judged(duplicates)).toHaveLength(1)
    Object.assign(first, { endedAt: 21_005 })
    Object.assign(again, { startedAt: 20_900 })
    expect(judged(duplicates)).toHaveLength(1)
  })

  test('a node that was stopping and lived on was held for away by mistake, if it was live again', () => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 20_001)
    ran(op, 25_000, { client: 1 })
    heldForAway(0, 1)
    history.stops.push({ at: 20_100, node: 0, graceMs: 10_000 })
    expect(judged(duplicates)).toHaveLength(1)
    const stores = [{ store: 's0', boot: 1, state: 'live' }]
    history.views.push({ at: 21_500, node: 1, view: { stores } as never })
    expect(judged(duplicates)).toEqual([])
  })

  test('a second start is explained by an owner that was stopped and handed the run to a worker when it went on', () => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 20_001)
    ran(op, 40_000)
    strike('pause', 22_000, 39_999, [2])
    expect(judged(duplicates)).toHaveLength(1)
    strike('worker-loss', 19_500, 45_000, [2])
    expect(judged(duplicates)).toEqual([])
  })

  test('a creation that is retried at an isolated node does not excuse a repetition on another node', () => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 38_000)
    ran(op, 40_000, { runId: runIdOf('a', 1, true, 20_000), life: 2 })
    strike('isolate', 10_000, 39_999, [2])
    expect(judged(duplicates)).toHaveLength(1)
    op.answers.push({ at: 40_000, node: 1, code: 'created' })
    expect(judged(duplicates)).toHaveLength(1)
    op.answers.push({ at: 40_000, node: 2, code: 'exists' })
    expect(judged(duplicates)).toHaveLength(1)
    op.answers.push({ at: 40_000, node: 2, code: 'created' })
    expect(judged(duplicates)).toHaveLength(1)
  })

  test('a node that was cut off and had tried the run goes by what it knew, wherever it has it run', () => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 20_001)
    const attempt = ran(op, 20_001, { client: 1, end: 'failed' })
    ran(op, 25_000, { attempt: 2 })
    strike('isolate', 15_000, 24_000, [1], [])
    expect(judged(duplicates)).toEqual([])
    Object.assign(attempt, { client: 2 })
    expect(judged(duplicates)).not.toEqual([])
  })

  test('a completion is with its node alone as long as the other that should keep it is cut off', () => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 20_001)
    ran(op, 60_000, { client: 1 })
    strike('isolate', 15_000, 35_000, [2], [0, 1])
    expect(judged(duplicates)).toHaveLength(1)
    history.ends.push({ at: 55_000, node: 0 })
    expect(judged(duplicates)).toHaveLength(1)
    history.ends.push({ at: 45_000, node: 0 })
    expect(judged(duplicates)).toEqual([])
  })

  test('a run that went to another node, as its own had no worker, is lost with its own', () => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 20_001, { end: undefined, endedAt: undefined })
    ran(op, 25_000, { client: 1 })
    history.stops.push({ at: 21_000, node: 2, graceMs: 0 })
    expect(judged(duplicates)).toHaveLength(1)
    strike('worker-loss', 15_000, 19_500, [2])
    expect(judged(duplicates)).toEqual([])
  })

  test.each<[string, () => void]>([
    ['stopped', () => history.stops.push({ at: 19_950, node: 2, graceMs: 0 })],
    ['died', () => history.ends.push({ at: 19_950, node: 2 })],
  ])('a run was on its way to another node when its own %s', (_what, happen) => {
    const op = oneShot('a', 1000, 19_900)
    ran(op, 20_001)
    ran(op, 25_000, { client: 1 })
    happen()
    expect(judged(duplicates)).toHaveLength(1)
    strike('worker-loss', 15_000, 30_000, [2])
    expect(judged(duplicates)).toEqual([])
  })

  test('links over which no answer comes in time are cut; slow ones are not, nor is a busy machine', () => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 20_001)
    ran(op, 25_000, { client: 1 })
    strike('slow-links', 15_000, 22_000, [1])
    expect(judged(duplicates)).toHaveLength(1)
    history.states.push({ at: 1000, node: 1, state: 'cut-off' }, { at: 14_000, node: 1, state: 'up' })
    expect(judged(duplicates)).toHaveLength(1)
    history.states.push({ at: 15_000, node: 1, state: 'cut-off' }, { at: 22_000, node: 1, state: 'up' })
    expect(judged(duplicates)).toEqual([])
  })

  test.each<[string, () => void]>([
    ['a crash of another node', () => history.ends.push({ at: 21_000, node: 2 })],
    ['a worker that was lost later', () => tasks.workerLosses.push({ at: 21_000, node: 0 })],
    ['an orderly end', () => history.ends.push({ at: 21_000, node: 0, isOrderly: true })],
    ['a stop that gave it the time', () => history.stops.push({ at: 20_005, node: 0, graceMs: 10_000 })],
    ['a stop after it', () => history.stops.push({ at: 20_100, node: 0, graceMs: 0 })],
    ['a stop of who starts it again', () => history.stops.push({ at: 20_005, node: 1, graceMs: 0 })],
    ['a view that changed', () => history.views.push({ at: 19_900, node: 1, view: {} as never })],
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
  ])('%s is no reason', (_what, happen) => {
    const op = oneShot('a', 1000, 20_000)
    ran(op, 20_001)
    ran(op, 35_000, { client: 1 })
    happen()
    expect(judged(duplicates)).toHaveLength(1)
    // Events after the end of the run are not checked.
    history.endedAt = 34_000
    expect(judged(duplicates)).toEqual([])
  })
})

describe('requests', () => {
  test('passes one life and one run of what was sent many times, and refuses two', () => {
    const op = oneShot('a', 1000, 20_000, { sendCount: 4 })
    ran(op, 20_001)
    expect(judged(requests)).toEqual([])
    ran(op, 21_000, { life: 2, runId: 'a~2@20000' })
    expect(judged(requests)).toEqual(['a was created once, and has lived 2 times'])
  })

  test('a trigger makes one run', () => {
    const op = oneShot('a', 1000, 20_000)
    call(op.story as MeshStory, 'trigger', 19_000)
    ran(op, 19_006, { instant: 19_005 })
    ran(op, 20_001)
    expect(judged(requests)).toEqual([])
    ran(op, 20_100, { instant: 20_099 })
    expect(judged(requests)).toEqual(['a was created once and triggered 1 times, and has 3 runs'])
  })

  test('an id that was made again may live again', () => {
    const op = oneShot('a', 1000, 2000)
    ran(op, 2001)
    ran(oneShot('a', 5000, 6000), 6001, { life: 2 })
    expect(judged(requests)).toEqual([])
  })

  test('a task created on both sides of a partition may have two lives, also if one side crashed; a crash alone is no reason', () => {
    const op = oneShot('a', 1000, 2000, { ackAt: 9000 })
    ran(op, 2001, { end: 'failed' })
    ran(op, 8900, { life: 2 })
    history.ends.push({ at: 5000, node: 0 })
    expect(judged(requests)).toEqual(['a was created once, and has lived 2 times'])
    strike('lone-wipe', 500, 6000, [0], [1, 2])
    expect(judged(requests)).toEqual([])
  })

  test('clogged links excuse a second generation only if they cause a failover', () => {
    const op = oneShot('a', 1000, 2000, { ackAt: 9000, isRouted: true })
    ran(op, 2001)
    ran(op, 8900, { life: 2 })
    started(0, 0)
    strike('swizzle', 500, 9000, [0, 1, 2])
    expect(judged(requests)).toHaveLength(1)
    history.alarms.push({
      at: 7000,
      node: 1,
      about: 0,
      state: 'away',
      healthyMs: undefined,
      excuse: undefined,
    })
    expect(judged(requests)).toEqual([])
  })

  test('a task created while two of three were down may have two lives', () => {
    const op = oneShot('a', 1000, 2000, { ackAt: 9000 })
    ran(op, 2001, { end: 'failed' })
    ran(op, 8900, { life: 2 })
    history.ends.push({ at: 5000, node: 0 })
    expect(judged(requests)).toHaveLength(1)
    history.ends.push({ at: 6000, node: 1 })
    expect(judged(requests)).toEqual([])
  })

  test('refuses a call that was never answered', () => {
    oneShot('a', 1000, ENDED_AT + 1, { ackAt: undefined, outcome: undefined })
    expect(judged(requests)[0]).toMatch(/^schedule a n=\d+ was never answered$/)
  })
})

describe('timeliness', () => {
  test('refuses a start before its instant, by the clock of whoever may have found it due', () => {
    ran(oneShot('a', 1000, 20_000), 20_000)
    expect(judged(timeliness)).toEqual([])
    ran(oneShot('b', 1000, 20_000), 19_950, { client: 1 })
    expect(judged(timeliness)).toEqual(['b@20000 started on n1 at 19.950 s, 50 ms before its instant'])
    tasks.skews.push({ at: 10_000, node: 1, ms: 80 })
    expect(judged(timeliness)).toEqual([])
  })

  test('refuses a late start where nothing is the matter', () => {
    ran(oneShot('a', 1000, 100_000), 102_000)
    expect(judged(timeliness)).toEqual(['a@100000 started 2000 ms late, and nothing was the matter for long'])
    strike('crash', 90_000, 95_000)
    expect(judged(timeliness)).toEqual([])
  })

  test('a call that was late itself is not carried out late', () => {
    ran(oneShot('a', 100_000, 50_000), 100_007)
    ran(oneShot('b', 100_000, 50_000, { sends: [{ at: 109_000, node: 1 }], ackAt: 109_800 }), 109_010)
    expect(judged(timeliness)).toEqual([])
  })
})

describe('recurrence', () => {
  const every: Schedule = { kind: 'every', everyMs: 50_000, from: 'phase', anchor: 0 }
  const story = (): MeshStory => tasks.story('a')

  test('refuses an occurrence that was passed over, unless there was trouble', () => {
    const op = call(story(), 'schedule', 1000, { spec: spec(every) })
    for (const at of [50_000, 150_000, 200_000, 250_000]) ran(op, at)
    expect(judged(recurrence)[0]).toMatch(/^a was due at 100.000 s, and that was passed over; /)
    strike('isolate', 99_000, 110_000, [0], [1, 2])
    expect(judged(recurrence)).toEqual([])
  })

  test('instants that a clock set far forward has passed stay passed when it is right again', () => {
    const op = call(story(), 'schedule', 1000, { spec: spec(every) })
    for (const at of [50_000, 200_000, 250_000]) ran(op, at)
    ran(op, 60_000, { instant: 150_000 })
    tasks.skews.push({ at: 60_000, node: 0, ms: 59_000 }, { at: 61_000, node: 0, ms: 0 })
    expect(judged(recurrence)[0]).toMatch(/^a was due at 100.000 s, and that was passed over; /)
    tasks.skews[0] = { at: 60_000, node: 0, ms: 95_000 }
    expect(judged(recurrence)).toEqual([])
    tasks.skews[0] = { at: 5000, node: 0, ms: 90_000 }
    expect(judged(recurrence)).toHaveLength(1)
    history.acting.push({ at: 60_500, node: 0, range: 1, acts: true })
    expect(judged(recurrence)).toEqual([])
  })

  /** One occurrence is missing, in trouble, of a task of which so many are caught up at once. */
  function neverCaughtUp(max: number): MeshOp {
    const policy: Policy = { ...DEFAULT_POLICY, misfire: { kind: 'all', max, afterMs: 60_000 } }
    strike('isolate', 99_000, 110_000, [0], [1, 2])
    const op = call(story(), 'schedule', 1000, { spec: spec(every, { policy }) })
    for (const at of [50_000, 150_000, 200_000, 250_000]) ran(op, at)
    expect(judged(recurrence)[0]).toMatch(/^a was due at 100.000 s, and that was never caught up; /)
    return op
  }

  test('an at-most-once occurrence may be listed as unknown without an event', () => {
    const op = call(story(), 'schedule', 1000, { spec: spec(every, { policy: AT_MOST_ONCE }) })
    for (const at of [50_000, 150_000, 200_000, 250_000]) ran(op, at)
    listed('a@150000', 'unknown')
    expect(judged(recurrence)).toHaveLength(1)
    listed('a@100000', 'unknown')
    expect(judged(recurrence)).toEqual([])
  })

  test('the last attempt may have been lost with its worker before its start was seen', () => {
    listed('a@100000', 'failed')
    const op = neverCaughtUp(100)
    ran(op, 180_000, { instant: 100_000, end: 'failed', attempt: DEFAULT_POLICY.retry.max - 1 })
    expect(judged(recurrence)).toHaveLength(1)
    tasks.workerLosses.push({ at: 180_500, node: 0 })
    expect(judged(recurrence)).toEqual([])
  })

  test('where all is to be caught up no trouble excuses, nor is a pause one', () => {
    const op = neverCaughtUp(100)
    ran(op, 170_000, { instant: 100_000 })
    expect(judged(recurrence)).toEqual([])
    call(story(), 'pause', 260_000)
    expect(judged(recurrence)).toEqual([])
  })

  test('nor for more than are caught up at once, where a clock was set forward past so many', () => {
    neverCaughtUp(7)
    tasks.skews.push({ at: 98_000, node: 0, ms: 360_000 })
    expect(judged(recurrence)).toEqual([])
  })

  test('nor for what lies before an instant that ran by the definition before, by a fast clock', () => {
    const before = call(story(), 'schedule', 1000, { spec: spec(every) })
    ran(before, 20_000, { instant: 150_000 })
    const op = call(story(), 'schedule', 30_000, { spec: spec(every), outcome: 'replaced' })
    for (const at of [200_000, 250_000]) ran(op, at)
    expect(judged(recurrence)).toEqual([])
    ran(op, 200_000)
    before.story?.attempts.shift()
    expect(judged(recurrence)[0]).toMatch(/^a was due at 50.000 s, and that was passed over; /)
    // By that clock it may as well have been missed.
    tasks.skews.push({ at: 20_000, node: 0, ms: 130_000 }, { at: 25_000, node: 0, ms: 0 })
    expect(judged(recurrence)).toEqual([])
  })

  test('asks only for as many as were asked for, and takes no more', () => {
    const op = call(story(), 'schedule', 1000, { spec: spec({ ...every, max: 2 }) })
    ran(op, 50_000)
    expect(judged(recurrence)).toHaveLength(1)
    ran(op, 100_000)
    expect(judged(recurrence)).toEqual([])
    ran(op, 150_000)
    expect(judged(recurrence)[0]).toBe('a has 3 occurrences, its max is 2')
  })

  test('refuses a run at an instant of no calendar, unless it was asked for by hand', () => {
    const op = call(story(), 'schedule', 1000, { spec: spec(every) })
    for (const at of [50_000, 100_000, 150_000, 200_000, 250_000]) ran(op, at)
    ran(op, 120_000)
    expect(judged(recurrence)[0]).toMatch(/^a@120000 is at none of the instants of its schedule /)
    call(story(), 'trigger', 119_990, { answer: { run: 'a@120000' } })
    expect(judged(recurrence)).toEqual([])
  })

  test('a definition in the place of another begins by the clock that is behind, one of a new task by that of who calls', () => {
    call(story(), 'schedule', 1000, { spec: spec({ kind: 'at', at: 290_000 }) })
    const changes = { spec: spec(every, { madeAtWall: 103_000 }) }
    const op = call(story(), 'schedule', 103_000, { ...changes, outcome: 'replaced' })
    for (const at of [150_000, 200_000, 250_000]) ran(op, at)
    expect(judged(recurrence)).toEqual([])
    ran(op, 106_000, { instant: 100_000 })
    expect(judged(recurrence)[0]).toMatch(/^a@100000 is at none of the instants of its schedule /)
    tasks.skews.push({ at: 90_000, node: 1, ms: -6000 }, { at: 110_000, node: 1, ms: 0 })
    expect(judged(recurrence)).toEqual([])
    op.outcome = 'created'
    expect(judged(recurrence)).toHaveLength(1)
  })

  test('a trigger that was sent to two nodes is carried out late only by one that stood still', () => {
    const op = call(story(), 'schedule', 1000, { spec: spec(every) })
    for (const at of [50_000, 100_000, 150_000, 200_000, 250_000]) ran(op, at)
    call(story(), 'trigger', 119_990, { answer: { run: 'a@120000' }, isRouted: true })
    for (const at of [120_000, 131_000]) ran(op, at)
    expect(judged(recurrence)[0]).toMatch(/^a@131000 is at none of the instants of its schedule /)
    strike('pause', 110_000, 130_000)
    expect(judged(recurrence)).toEqual([])
  })

  test('a trigger that was refused is a new one when it comes again, if it is carried out then', () => {
    const op = call(story(), 'schedule', 1000, { spec: spec(every) })
    for (const at of [50_000, 100_000, 131_000, 150_000, 200_000, 250_000]) ran(op, at)
    const sends = [120_000, 130_995].map(at => ({ at, node: 0 }))
    const trigger = call(story(), 'trigger', 120_000, { outcome: 'NOT_FOUND', sendCount: 2, sends })
    trigger.answers[0] = { at: 120_005, node: 0, code: 'NOT_FOUND' }
    expect(judged(recurrence)).toHaveLength(1)
    trigger.answers.push({ at: 131_002, node: 0, code: 'done' })
    expect(judged(recurrence)).toEqual([])
  })

  test('a trigger that is repeated to one of few that are up, who may not know of it, makes another run', () => {
    const op = call(story(), 'schedule', 1000, { spec: spec(every) })
    for (const at of [50_000, 100_000, 120_000, 131_000, 150_000, 200_000, 250_000]) ran(op, at)
    const trigger = call(story(), 'trigger', 119_990, { answer: { run: 'a@120000' }, sendCount: 2 })
    trigger.answers.push({ at: 131_002, node: 0, code: 'done' })
    expect(judged(recurrence)[0]).toMatch(/^a@131000 is at none of the instants of its schedule /)
    history.ends.push({ at: 125_000, node: 1 }, { at: 126_000, node: 2 })
    expect(judged(recurrence)).toEqual([])
  })

  test('knows a night on which clocks change: what its gap moved is due an hour later, and once', () => {
    const [{ at, tz }] = NIGHTS as [Night]
    tasks = new TaskHistory(at - 100_000)
    history.tasks = tasks
    // 2:01 is not there; 3:01 is a minute after the change.
    const schedule: Schedule = {
      kind: 'cron',
      pattern: '1 2 * * *',
      tz,
      dst: { gap: 'shift', overlap: 'auto' },
    }
    const op = call(story(), 'schedule', 1000, { spec: spec(schedule, { madeAtWall: at - 99_000 }) })
    expect(judged(recurrence)[0]).toMatch(/^a was due at 160.000 s, and that was passed over; /)
    ran(op, 160_000, { instant: at + 60_000 })
    expect(judged(recurrence)).toEqual([])
    ran(op, 161_000, { instant: at + 61_000 })
    expect(judged(recurrence)).toHaveLength(1)
  })

  test('bears of hosts whose zone data differ what they disagree about, and no more', () => {
    const [{ at, tz }] = NIGHTS as [Night]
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
    const op = call(tasks.story('b'), 'schedule', 1000, { spec: spec(hourly, { madeAtWall }) })
    const passedOver = 'was due at 160.000 s, and that was passed over'
    expect(judged(recurrence)).toHaveLength(2)
    const rule = { tz, at, wasAt: at + 7 * 86_400_000 }
    tasks.oldRules.push({ rule, to: 150_000 })
    // In an hour, by the older data; what is at each hour is so by both.
    expect(judged(recurrence)).toEqual([expect.stringContaining(`b ${passedOver}`)])
    ran(op, 160_000, { instant: at + 60_000 })
    expect(judged(recurrence)).toEqual([])
  })
})

describe('convergence', () => {
  const equal = new Map([['a', 'text']])

  test('passes one owner with equal records, and reports the faults of a range', () => {
    const good = [0, 1, 2].map(node => looked(node, 3, { records: equal }))
    expect(unconverged(good).size).toBe(0)
    const why = (...changed: Inspection[]): string | undefined => unconverged(changed).get(3)
    expect(why(...good.map(each => ({ ...each, owns: false })))).toBe('range 3: nobody acts for it')
    expect(why(...good.map(each => ({ ...each, owns: true })))).toBe('range 3: n0 n1 n2 act for it')
    const left = [...good, looked(4, 3, { isListed: false, records: equal })]
    expect(why(...left)).toBeUndefined()
    expect(unconverged(left, true).get(3)).toMatch(/n4 are not listed, and still have records/)
    expect(why(...good.slice(1), looked(0, 3, { isListed: false }))).toMatch(/n0 acts, and is not listed/)
    expect(why(...good.slice(0, 2), looked(2, 3))).toMatch(/n0 and n2 differ in 1 records, one is a/)
    expect(why(...good.slice(0, 2), looked(2, 3, { records: new Map([['a', 'other']]) }))).toMatch(/differ/)
    expect(why(...good, looked(4, 3, { isListed: false }))).toBeUndefined()
  })

  test('lets the record of a task differ while that waits for a permit', () => {
    const flow = new FlowHistory(() => 0)
    const isApart = (): boolean =>
      unconverged([looked(0, 3, { records: equal }), looked(1, 3)], false, flow.waiting).size > 0
    expect(isApart()).toBe(true)
    flow.tasks.push({ story: tasks.story('a'), handler: 'paced', tenant: 'acme' })
    expect(isApart()).toBe(false)
    const entry = flow.enter({ handler: 'paced', tenant: 'acme', taskId: 'a', attempt: 1, node: 0 })
    expect(isApart()).toBe(false)
    flow.leave(entry, true)
    expect(isApart()).toBe(true)
  })

  test('and while its owner says that the attempt after a lost one waits', () => {
    const isApart = (...waits: string[][]): boolean =>
      unconverged(
        waits.map((ids, node) =>
          looked(node, 3, { waiting: new Set(ids), records: node === 0 ? equal : new Map() }),
        ),
      ).size > 0
    expect(isApart([], [])).toBe(true)
    expect(isApart(['a'], [])).toBe(false)
    expect(isApart([], ['a'])).toBe(true)
  })

  test('refuses a mesh that did not come there in time, and one that did not stay', () => {
    // A change may be under way in the last moment; a second one that acts may not.
    tasks.inspections = [looked(0, 3, { records: equal }), looked(1, 3)]
    expect(judged(convergence)).toEqual([])
    tasks.apart = new Map([[3, 'range 3: nobody acts for it']])
    expect(judged(convergence)).toEqual([
      'not within the bound after the views were at rest, nor later: range 3: nobody acts for it',
    ])
    tasks.inspections = [looked(0, 3, { records: equal }), looked(1, 3, { records: equal })]
    expect(judged(convergence)).toEqual([
      'not within the bound after the views were at rest, but later: range 3: nobody acts for it',
    ])
    tasks.apart = new Map()
    tasks.inspections = [looked(0, 3), looked(1, 3, { owns: true })]
    expect(judged(convergence)).toEqual(['in the end range 3: n0 n1 act for it'])
  })

  test('passes where the engines report nothing', () => {
    expect(judged(convergence)).toEqual([])
  })
})

describe('limits', () => {
  const calm = { timers: 5, connections: 2, queued: 0, running: 1, takesWork: true, withoutWorker: [] }

  /** Three nodes, twice. */
  function gauged(changes: Partial<Gauge>, later: Partial<Gauge> = {}): string[] {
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
    return judged(limits)
  }

  test('passes idle nodes, and reports what a node has left over', () => {
    expect(gauged({})).toEqual([])
    const both = (what: string): string[] =>
      ['200.000', '230.000'].map(at => `n1 at ${at} s, though all is well, ${what}`)
    expect(gauged({ timers: 80 })).toEqual(both('has 80 timers'))
    expect(gauged({ connections: 3 })).toEqual(both('has 3 connections with 2 others'))
    expect(gauged({ queued: 210 })).toEqual(both('has 210 runs that wait'))
    expect(gauged({ running: 120 })).toEqual(both('has 120 attempts under way'))
    expect(gauged({ takesWork: false })).toEqual(both('takes no work'))
    expect(gauged({ withoutWorker: ['quick'] })).toEqual(both('finds nobody for runs of quick'))
  })

  test('a node whose disk was full a moment ago has not found out yet', () => {
    strike('disk-full', 190_000, 199_000, [1])
    expect(gauged({ takesWork: false })).toEqual(['n1 at 230.000 s, though all is well, takes no work'])
    expect(gauged({ takesWork: false }, { takesWork: true })).toEqual([])
  })

  test('refuses timers that grow though nothing happens', () => {
    expect(gauged({}, { timers: 15 })).toEqual([])
    expect(gauged({}, { timers: 20 })[0]).toBe(
      'n0 has 15 timers more than 30.000 s ago, and nothing happened',
    )
  })
})

test('without tasks there is nothing to check', () => {
  oneShot('a', 1000, 20_000)
  history.tasks = undefined
  expect(TASK_CHECKERS.length).toBeGreaterThan(0)
  for (const checker of TASK_CHECKERS) expect(judged(checker)).toEqual([])
})
