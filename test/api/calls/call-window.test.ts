import { afterEach, beforeEach, expect, test, vi } from 'vitest'
import type { WindowClock } from '../../../src/api/calls/call-window.ts'
import { EngineCalls } from '../../../src/api/calls/calls.ts'
import { EngineLink } from '../../../src/api/calls/engine-link.ts'
import { CarillonError } from '../../../src/errors.ts'
import type { DefinitionInput } from '../../../src/model/task/definition.ts'
import { wireError } from '../../../src/model/wire/frame.ts'
import { channelPair } from '../../support/channel-pair.ts'
import { FakeEngine } from '../../support/fake-engine.ts'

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

function connect(options: { outstandingBytesMax?: number; windowClock?: undefined } = {}): void {
  const [ours, theirs] = channelPair()
  const link = new EngineLink(ours)
  const random = { float: () => 0.5, bytes: (length: number) => new Uint8Array(length).fill(0xab) }
  engine = new FakeEngine(theirs)
  answered = 0
  calls = new EngineCalls(
    { link, random, now: () => Date.now() },
    { outstandingMax: 20_000, windowClock: clock, ...options },
    () => undefined,
  )
  link.start(calls)
}

beforeEach(() => {
  vi.useFakeTimers({ toFake: ['Date', 'setTimeout', 'clearTimeout'] })
  connect()
})
afterEach(() => void vi.useRealTimers())

/** Without a prefix, the tasks get generated IDs. */
function tasks(prefix: string, length: number, afterMs = 0): DefinitionInput[] {
  const [madeAt, isGenerated] = [Date.now(), prefix === '']
  return Array.from({ length }, (_, i) => ({
    ...{ id: isGenerated ? calls.mintId() : `${prefix}${i}`, isGenerated, ifAbsent: false, keyTtlMs: 0 },
    ...{
      name: 'x',
      madeAt,
      schedule: { kind: 'at', at: madeAt + afterMs },
      policyText: '',
      payload: undefined,
    },
  }))
}

async function pass(ms = 0): Promise<void> {
  await vi.advanceTimersByTimeAsync(ms)
  for (let i = 0; i < 20; i++) await new Promise(resolve => setImmediate(resolve))
}

const sent = () => engine.of('schedule').flatMap(({ definitions }) => definitions)
const sentIds = () => sent().map(({ id }) => id)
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

async function answerAll(): Promise<void> {
  while ((await answer()) > 0);
}

test('the window grows with prompt answers, and shrinks after an idle period', async () => {
  const list = tasks('a', 20_000)
  const outcomes = calls.schedule(list)
  const rounds: number[] = []
  for (const ms of [10, 10, 10, 10, 10, 10]) rounds.push(await answer(ms))
  expect(rounds).toEqual([1000, 1000, 2000, 4000, 8000, 4000])
  expect(await outcomes).toEqual({ answers: undefined, copies: 1 })
  expect(sentIds()).toEqual(list.map(({ id }) => id))
  await pass(5000)
  void calls.schedule(tasks('b', 5000))
  expect(await answer()).toBe(1000)
})

test('a mesh sends all tasks immediately', async () => {
  connect({ windowClock: undefined })
  void calls.schedule(tasks('a', 5000))
  expect(await answer()).toBe(5000)
})

test('a task that has waited is dated when it is sent, and keeps its due time', async () => {
  const at = Date.now() + 1000
  for (const task of tasks('a', 2000, 1000)) void calls.schedule([task])
  for (let round = 0; round < 3; round++) expect(await answer(40_000)).toBeLessThanOrEqual(501)
  expect(sent().at(-1)).toMatchObject({ madeAt: Date.now(), at })
})

test('the retry of a call that has waited repeats its request', async () => {
  void calls.schedule(tasks('a', 500))
  void calls.schedule(tasks('b', 1, 60_000))
  await answer(5000)
  await answer(0, new CarillonError('NOT_DURABLE', 'The write was not confirmed.'))
  void calls.schedule(tasks('b', 1, 60_000))
  await pass()
  const [first, retry] = sent().slice(500)
  expect([retry?.requestNumber, retry?.at]).toEqual([500, first?.at])
})

test('the parts of a list with a request ID keep their positions', async () => {
  void calls.scheduleWithRequestId(new Uint8Array(8), tasks('a', 2200))
  expect(await answer()).toBe(1000)
  await answerAll()
  expect(sent().map(({ requestNumber }) => requestNumber)).toEqual([...Array(2200).keys()])
})

test('only the calls about a waiting task wait behind that task', async () => {
  void calls.schedule(tasks('a', 500))
  void calls.schedule(tasks('b', 1))
  void calls.change('cancel', 'b0')
  void calls.call({ method: 'task', id: 'b0' })
  void calls.schedule(tasks('b', 1))
  void calls.change('pause', 'a0')
  void calls.call({ method: 'owned', id: 'b0', attempt: 1 })
  void calls.call({ method: 'status' })
  await pass()
  expect(methods()).toEqual(['pause', 'owned', 'status'])
  await answer(70_000)
  expect(engine.heard.slice(-4)).toMatchObject([
    { type: 'schedule' },
    { request: { method: 'cancel', madeAt: Date.now() } },
    { request: { method: 'task' } },
    { type: 'schedule' },
  ])
})

test('a call that is aborted while it waits is never sent', async () => {
  const controller = new AbortController()
  void calls.schedule(tasks('a', 500))
  const aborted = [
    calls.schedule(tasks('b', 19_000), controller.signal),
    calls.change('cancel', 'b0', controller.signal),
  ]
  controller.abort()
  for (const call of aborted) await expect(call).rejects.toMatchObject({ code: 'ABORTED' })
  await answer()
  expect([sent().length, methods()]).toEqual([500, []])
  void calls.schedule(tasks('c', 20_000))
  expect(await answer()).toBe(1000)
})

test('an aborted list is sent completely once its first part is sent, and its retry repeats the requests', async () => {
  const controller = new AbortController()
  const list = tasks('a', 2500)
  const aborted = calls.schedule(list, controller.signal)
  controller.abort()
  await expect(aborted).rejects.toMatchObject({ code: 'ABORTED' })
  await answerAll()
  void calls.schedule(list)
  await answerAll()
  const numbers = [...list.keys()]
  expect(sent().map(({ requestNumber }) => requestNumber)).toEqual([...numbers, ...numbers])
})

test('waiting tasks count towards the limits on tasks and memory', async () => {
  void calls.schedule(tasks('a', 20_000))
  await expect(calls.schedule(tasks('b', 1))).rejects.toMatchObject({ code: 'TOO_MANY' })
  connect({ outstandingBytesMax: 1_000_000 })
  for (const prefix of ['a', 'b', 'c']) {
    void calls.schedule(tasks(prefix, 1400))
    await pass()
    expect(calls.overloadError).toBeUndefined()
    void calls.schedule(tasks(`${prefix}-`, 300))
    expect(calls.overloadError?.code).toBe('TOO_MANY')
    await answerAll()
    await pass(10_000)
  }
})

test('plain tasks do not wait behind tasks that need a scheduler', async () => {
  void calls.schedule(tasks('a', 2000))
  const plain = calls.schedule(tasks('', 2000))
  await pass()
  answered = 1
  expect([await answer(), await answer(), await answer()]).toEqual([1000, 1000, 0])
  expect((await plain).answers).toBeUndefined()
})

test('without a scheduler, the calls that have waited for a whole deadline fail together', async () => {
  const outcomes = calls.schedule(tasks('a', 5000))
  await pass(100)
  const single = calls.schedule(tasks('b', 1))
  await pass(9000)
  void calls.schedule(tasks('c', 1))
  await answer(900, new CarillonError('NOT_CONNECTED', 'No scheduler responded.'))
  const answers = [...((await outcomes).answers ?? []), ...((await single).answers ?? [])]
  expect(answers.map(error => (error as CarillonError).code)).toEqual(Array(5001).fill('NOT_CONNECTED'))
  expect(sentIds().slice(1000)).toEqual(['c0'])
})

test('the rejection of a batch for another reason fails no waiting call', async () => {
  void calls.schedule(tasks('a', 2000))
  await answer(10_000, new CarillonError('NOT_OWNER', 'The range is moving.'))
  expect(sent()).toHaveLength(2000)
})

test('closing sends the calls that still wait after the given time', async () => {
  void calls.schedule(tasks('a', 3000))
  const closing = calls.sendWaitingCalls(1000)
  await pass(900)
  expect(sent()).toHaveLength(1000)
  await pass(200)
  await closing
  expect(sent()).toHaveLength(3000)
})

test('a stop rejects the waiting calls', async () => {
  const waiting = [
    calls.schedule(tasks('a', 2000)),
    calls.schedule(tasks('b', 1)),
    calls.change('cancel', 'b0'),
  ]
  calls.stop(new CarillonError('CLOSED', 'The node was closed.'))
  const results = await Promise.allSettled(waiting)
  expect(results).toMatchObject(Array(3).fill({ reason: { code: 'CLOSED' } }))
})
