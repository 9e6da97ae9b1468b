import { afterEach, beforeEach, expect, test, vi } from 'vitest'
import { STALL_MS, type WindowClock } from '../../src/api/call-window.ts'
import { EngineCalls } from '../../src/api/calls.ts'
import { EngineLink } from '../../src/api/engine-link.ts'
import { CarillonError } from '../../src/errors.ts'
import type { DefinitionInput } from '../../src/model/task/definition.ts'
import { wireError } from '../../src/model/wire/frame.ts'
import { channelPair } from '../support/channel-pair.ts'
import { FakeEngine } from '../support/fake-engine.ts'

const clock: WindowClock = {
  monotonic: () => Date.now(),
  setTimer: (ms, act) => {
    const timer = setTimeout(act, ms)
    return { cancel: () => clearTimeout(timer) }
  },
}

let engine: FakeEngine
let calls: EngineCalls
let answered: number

function connect(options: { defers?: boolean; outstandingBytesMax?: number } = {}): void {
  const [ours, theirs] = channelPair()
  const link = new EngineLink(ours)
  const random = { float: () => 0.5, bytes: (length: number) => new Uint8Array(length).fill(0xab) }
  engine = new FakeEngine(theirs)
  answered = 0
  calls = new EngineCalls(
    { link, random, now: () => Date.now() },
    { outstandingMax: 20_000, separatesPlainTasks: true, windowClock: clock, ...options },
    () => undefined,
  )
  link.start(calls)
}

beforeEach(() => {
  vi.useFakeTimers({ toFake: ['Date', 'setTimeout', 'clearTimeout'] })
  connect()
})
afterEach(() => void vi.useRealTimers())

function tasks(prefix: string, length: number, isGenerated = false): DefinitionInput[] {
  const at = Date.now()
  return Array.from({ length }, (_, i) => ({
    ...{ id: isGenerated ? calls.mintId() : `${prefix}${i}`, isGenerated, ifAbsent: false, keyTtlMs: 0 },
    ...{ name: 'x', madeAt: at, schedule: { kind: 'at', at }, policyText: '', payload: undefined },
  }))
}

async function pass(ms = 0): Promise<void> {
  await vi.advanceTimersByTimeAsync(ms)
  for (let i = 0; i < 20; i++) await new Promise(resolve => setImmediate(resolve))
}

const sent = () => engine.of('schedule').flatMap(({ definitions }) => definitions)
const methods = () => engine.of('call').map(({ request }) => request.method)

/** Answers the unanswered batches after `ms`, and returns their number of tasks. */
async function answer(ms = 0, error?: CarillonError): Promise<number> {
  await pass(ms)
  const batches = engine.of('schedule').slice(answered)
  answered += batches.length
  for (const { call, definitions } of batches)
    engine.scheduled(call, error === undefined ? definitions.length : definitions.map(() => wireError(error)))
  await pass()
  return batches.reduce((sum, { definitions }) => sum + definitions.length, 0)
}

test('the window follows the recent answers, and recovers from a pause', async () => {
  const list = tasks('a', 15_000)
  const outcomes = calls.schedule(list)
  const rounds: number[] = []
  for (const ms of [10, 10, 10, 10, 5000, 10, 10, 10]) rounds.push(await answer(ms))
  expect(rounds).toEqual([500, 500, 1000, 2000, 4000, 4000, 3000, 0])
  expect(await outcomes).toEqual({ answers: undefined, copies: 1 })
  expect(sent().map(({ id }) => id)).toEqual(list.map(({ id }) => id))
  void calls.schedule(tasks('b', 3000))
  await answer()
  expect(Math.max(...engine.of('schedule').map(({ definitions }) => definitions.length))).toBe(1000)
})

test('a slow scheduler gets 500 tasks at a time, which are dated when they are sent', async () => {
  for (const task of tasks('a', 2000)) void calls.schedule([task])
  for (let round = 0; round < 3; round++) expect(await answer(40_000)).toBe(500)
  expect(sent().at(-1)?.madeAt).toBe(Date.now())
})

test('the parts of a list with a request ID keep their positions', async () => {
  void calls.scheduleWithRequestId(new Uint8Array(8), tasks('a', 1200))
  while ((await answer(1000)) > 0);
  expect(sent().map(({ requestNumber }) => requestNumber)).toEqual([...Array(1200).keys()])
})

test('calls about tasks wait behind waiting tasks, but the calls of running attempts do not', async () => {
  void calls.schedule(tasks('a', 1000))
  void calls.change('cancel', 'a999')
  void calls.call({ method: 'task', id: 'a999' })
  void calls.call({ method: 'queues' })
  void calls.call({ method: 'owned', id: 'b', attempt: 1 })
  void calls.call({ method: 'status' })
  await pass()
  expect(methods()).toEqual(['owned', 'status'])
  await answer(70_000)
  expect(engine.heard.slice(-4).map(({ type }) => type)).toEqual(['schedule', 'call', 'call', 'call'])
  expect(engine.of('call')[2]?.request).toMatchObject({ method: 'cancel', madeAt: Date.now() })
})

test('a call that is aborted while it waits is never sent', async () => {
  const controller = new AbortController()
  void calls.schedule(tasks('a', 500))
  const aborted = [
    calls.schedule(tasks('b', 19_000), controller.signal),
    calls.change('cancel', 'a0', controller.signal),
  ]
  controller.abort()
  for (const call of aborted) await expect(call).rejects.toMatchObject({ code: 'ABORTED' })
  await answer()
  expect([sent().length, methods()]).toEqual([500, []])
  void calls.schedule(tasks('c', 20_000))
  expect(await answer()).toBe(500)
})

test('waiting tasks count towards the limits on tasks and memory', async () => {
  void calls.schedule(tasks('a', 20_000))
  await expect(calls.schedule(tasks('b', 1))).rejects.toMatchObject({ code: 'TOO_MANY' })
  connect({ outstandingBytesMax: 1_000_000 })
  void calls.schedule(tasks('a', 2000))
  expect(calls.overloadError?.code).toBe('TOO_MANY')
  while ((await answer()) > 0);
  expect(calls.overloadError).toBeUndefined()
})

test('plain tasks overtake calls that no scheduler answers', async () => {
  void calls.schedule(tasks('a', 1000))
  const plain = calls.schedule(tasks('', 1000, true))
  await pass(STALL_MS - 1)
  expect(sent()).toHaveLength(500)
  answered = 1
  expect([await answer(1), await answer(), await answer()]).toEqual([500, 500, 0])
  expect((await plain).answers).toBeUndefined()
})

test('tasks that need a scheduler do not delay a call that may be deferred', async () => {
  connect({ defers: true })
  void calls.schedule(tasks('a', 1000))
  void calls.schedule(tasks('b', 1000), undefined, true)
  expect(await answer()).toBe(1500)
})

test('without a scheduler, the calls that have waited for a whole deadline fail together', async () => {
  const outcomes = calls.schedule(tasks('a', 5000))
  await pass(9000)
  void calls.schedule(tasks('b', 1))
  await answer(1000, new CarillonError('NOT_CONNECTED', 'No scheduler responded.'))
  expect((await outcomes).answers?.at(-1)).toMatchObject({ code: 'NOT_CONNECTED' })
  expect(
    sent()
      .slice(500)
      .map(({ id }) => id),
  ).toEqual(['b0'])
})

test('closing sends the calls that still wait after the given time', async () => {
  void calls.schedule(tasks('a', 3000))
  const closing = calls.sendWaitingCalls(1000)
  await pass(900)
  expect(sent()).toHaveLength(500)
  await pass(200)
  await closing
  expect(sent()).toHaveLength(3000)
})

test('a stop rejects the waiting calls', async () => {
  const waiting = [
    calls.schedule(tasks('a', 1000)),
    calls.schedule(tasks('b', 1)),
    calls.change('cancel', 'b0'),
  ]
  calls.stop(new CarillonError('CLOSED', 'The node was closed.'))
  for (const call of waiting) await expect(call).rejects.toMatchObject({ code: 'CLOSED' })
})
