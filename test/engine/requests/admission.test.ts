/** Connects real callers to real sessions, whose engine answers only when the test says so. */

import { beforeEach, expect, test } from 'vitest'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { EngineCalls } from '../../../src/api/calls.ts'
import { EngineLink } from '../../../src/api/engine-link.ts'
import { localChannels } from '../../../src/engine/instance/local-channel.ts'
import { ADMISSION_WAIT_MS_MAX, Admission, WINDOW_TASKS_MIN } from '../../../src/engine/requests/admission.ts'
import { Session } from '../../../src/engine/requests/session.ts'
import type { DefinitionInput } from '../../../src/model/task/definition.ts'

let clock: VirtualClock
let admission: Admission
/** What the engine has begun to execute. */
let executed: string[]
let unanswered: Array<() => void>

beforeEach(() => {
  clock = new VirtualClock()
  admission = new Admission(clock)
  executed = []
  unanswered = []
})

function inputOf(id: string): DefinitionInput {
  const now = clock.now()
  const rest = { isGenerated: true, ifAbsent: false, keyTtlMs: 0, policyText: '', payload: undefined }
  return { id, name: 'job', madeAt: now, schedule: { kind: 'at', at: now }, ...rest }
}

function connect(name: string) {
  const [near, far] = localChannels(clock)
  const worker = { takeOutgoing: () => undefined } as unknown as Session['connection']
  const session: Session = new Session(
    far,
    worker,
    {
      schedule: (_, call, { length }) => {
        executed.push(`${name} ${length}`)
        unanswered.push(() => session.scheduled(call, [], length, 1))
      },
      call: (_, __, { method }) => void executed.push(`${name} ${method}`),
      closed: () => undefined,
      received: () => undefined,
      requestTurnEnd: () => queueMicrotask(() => session.flush()),
      failed: error => expect.unreachable(String(error)),
    },
    { admission },
  )
  session.start()
  const link = new EngineLink(near)
  const calls = new EngineCalls(
    { link, random: new SeededRandom(name), now: () => clock.now() },
    { outstandingMax: 1e6, isPaced: true },
    () => undefined,
  )
  link.start(calls)
  const schedule = (length: number) => {
    const answer = calls.schedule(Array.from({ length }, () => inputOf(calls.mintId())))
    link.flush()
    return answer
  }
  return { calls, schedule, session }
}

async function answerAll(): Promise<void> {
  for (const answer of unanswered.splice(0)) answer()
  await clock.advanceBy(1)
}

test('a long list reaches the engine in parts, and another caller does not wait for all of them', async () => {
  const [importer, web] = [connect('import'), connect('web')]
  void importer.schedule(5000)
  await clock.advanceBy(1)
  void web.schedule(1)
  await clock.advanceBy(1)
  expect(executed).toEqual(['import 1000'])
  await answerAll()
  await answerAll()
  expect(executed.slice(0, 3)).toEqual(['import 1000', 'import 1000', 'web 1'])
})

test.for([
  ['fast', 10, 2500, Number.POSITIVE_INFINITY],
  ['slow', 1500, 0, 1000],
] as const)(
  'a %s engine works on about as many tasks as it has recently answered',
  async ([, ms, least, most]) => {
    const { schedule } = connect('a')
    for (let i = 0; i < 200; i++) void schedule(100)
    for (let round = 0; round < 4; round++) {
      await clock.advanceBy(ms)
      await answerAll()
    }
    expect(100 * unanswered.length).toBeGreaterThan(least)
    expect(100 * unanswered.length).toBeLessThan(most)
  },
)

test('a call about a task waits for the earlier tasks of its session, but a health check does not', async () => {
  const [a, b] = [connect('a'), connect('b')]
  void a.schedule(WINDOW_TASKS_MIN)
  void a.schedule(1)
  void a.calls.change('cancel', 'task')
  void a.calls.call({ method: 'ready', waitMs: 0 })
  void b.calls.change('cancel', 'task')
  await clock.advanceBy(1)
  expect(executed).toEqual([`a ${WINDOW_TASKS_MIN}`, 'a ready', 'b cancel'])
  await answerAll()
  expect(executed.slice(3)).toEqual(['a 1', 'a cancel'])
})

test('a call that gets no answer holds back other calls only for a few seconds', async () => {
  void connect('a').schedule(WINDOW_TASKS_MIN)
  void connect('b').schedule(1)
  await clock.advanceBy(1000)
  expect(executed).not.toContain('b 1')
  await clock.advanceBy(3000)
  expect(executed).toContain('b 1')
})

test('a session that ends frees its share, and its waiting calls never execute', async () => {
  const [a, b] = [connect('a'), connect('b')]
  for (const count of [WINDOW_TASKS_MIN, 2]) a.schedule(count).catch(() => undefined)
  void b.schedule(1)
  await clock.advanceBy(1)
  a.session.close()
  await clock.advanceBy(1)
  expect(executed).toEqual([`a ${WINDOW_TASKS_MIN}`, 'b 1'])
})

test('a call that has waited too long fails with TOO_MANY, and never executes', async () => {
  const { schedule } = connect('a')
  for (let i = 0; i < 30; i++) void schedule(WINDOW_TASKS_MIN)
  const last = schedule(1)
  await clock.advanceBy(ADMISSION_WAIT_MS_MAX + 1000)
  expect((await last).answers).toMatchObject([{ code: 'TOO_MANY' }])
  await answerAll()
  expect(executed).not.toContain('a 1')
})

test.for([
  ['accepts further calls if the scheduler will answer them in time', 10_000, undefined],
  ['rejects further calls immediately if they would wait too long', 30_000, 'TOO_MANY'],
] as const)('a caller %s', async ([, backlog, code]) => {
  const { calls, schedule } = connect('a')
  for (let i = 0; i < backlog; i += WINDOW_TASKS_MIN) void schedule(WINDOW_TASKS_MIN)
  for (let round = 0; round < 5; round++) {
    await clock.advanceBy(1000)
    await answerAll()
  }
  expect(calls.overloadError?.code).toBe(code)
  while (unanswered.length > 0) await answerAll()
  expect(calls.overloadError).toBeUndefined()
})
