import { describe, expect, test } from 'vitest'
import { numberFromKey } from '../../../../src/engine/store/keys.ts'
import {
  CALLER_ENTRIES_MIN,
  decodeCopiedRequests,
  MeshRequestLog,
  recordCopiedRequests,
} from '../../../../src/engine/store/requests/mesh-request-log.ts'
import { CALLERS_MAX } from '../../../../src/engine/store/requests/request-log.ts'
import type { StoreOp } from '../../../../src/ports/store.ts'
import { StoreFixture } from '../fixture.ts'

const COUNT = 3 * CALLER_ENTRIES_MIN

test.each([undefined, 'exists'])(
  "a full log rejects retries of a busy caller's oldest requests, also after a restart (response: %s)",
  answer => {
    const log = new MeshRequestLog(60_000, 0)
    log.learn('quiet', 0, 1, answer, { range: 2, actor: 0, n: 1 })
    // Alternating ranges prevent the requests from sharing a span.
    for (let n = 0; n < COUNT; n++) log.learn('busy', n, 1, answer, { range: n % 2, actor: 0, n: n + 1 })
    log.sweep(2)
    const restarted = new MeshRequestLog(60_000, 0)
    for (const op of log.takeOps(1, 2)) if (op.type === 'put') restarted.loadStoredBatch(1, op.value, 2)
    for (const each of [log, restarted]) {
      const oldestKept = COUNT - CALLER_ENTRIES_MIN
      expect(() => each.find('busy', oldestKept - 1, 1, 2)).toThrow(/too old/)
      expect(each.find('busy', oldestKept, 1, 2)).toMatchObject({ answer })
      expect(each.find('busy', COUNT, 1, 2)).toBeUndefined()
      expect(each.find('quiet', 0, 1, 2)).toMatchObject({ answer })
    }
  },
)

test('many callers with few requests need little memory, and are remembered after a restart or a range copy', async () => {
  const bed = new StoreFixture({ replicated: true })
  await bed.open()
  const { actors } = bed.tasks
  const actor = bed.tasks.mesh.mintActor(0)
  const hex = (word: number): string => (word >>> 0).toString(16).padStart(8, '0')
  // Groups of callers share their first word.
  const callers = Array.from({ length: CALLERS_MAX + 1 }, (_, i) => hex((i % 999) * 0x9e3779b1) + hex(~i))
  const requests = callers.flatMap((caller, i) =>
    [1, 2, 2 ** 32 + 1].map((n, k) => ({ caller, n, dot: { range: i % 2, actor, n: 3 * i + k + 1 } })),
  )
  const [log, restarted, copy, idle] = Array.from({ length: 4 }, () => new MeshRequestLog(60_000))
  for (const { caller, n, dot } of requests) log.learn(caller, n, 1, undefined, dot)
  for (const op of log.takeOps(1, 2))
    if (op.type === 'put') for (const each of [restarted, idle]) each.loadStoredBatch(1, op.value, 2)
  for (const each of [log, restarted]) expect(each.callerBytes).toBeLessThan(100 * callers.length)
  log.learn(callers[0], 7, 2, 'exists', undefined)
  for (const range of [0, 1])
    recordCopiedRequests(copy, decodeCopiedRequests(range, log.encodeExtras(range, actors)[0]!, actors), 2)
  for (const each of [log, restarted, copy]) {
    each.sweep(60_000)
    const found = requests.map(({ caller, n }) => each.find(caller, n, 1, 60_000)?.dot)
    expect(JSON.stringify(found)).toBe(JSON.stringify(requests.map(({ dot }) => dot)))
    expect(each.find(callers[1], 3, 1, 60_000)).toBeUndefined()
  }
  idle.sweep(60_002)
  expect(idle.callerBytes).toBe(0)
})

test('a paused log accepts and retains old requests until the pause ends or a range copy arrives', () => {
  const caller = 'ab'.repeat(8)
  const log = new MeshRequestLog(60_000)
  log.learn(caller, 1, 1000, 'exists', undefined)
  log.sweep(2000)
  log.pausedUntil = 200_000
  log.sweep(100_000)
  expect(log.find(caller, 1, 1000, 100_000)?.answer).toBe('exists')
  expect(log.find(caller, 2, 1000, 100_000)).toBeUndefined()
  expect(() => log.find(caller, 2, -60_000, 100_000)).toThrow('too old')
  expect(() => log.find(caller, 2, 1000, 200_000)).toThrow('too old')
  recordCopiedRequests(log, { requests: [], marks: [] }, 100_000)
  expect(() => log.find(caller, 2, 1000, 100_000)).toThrow('too old')
})

describe('the log of the next engine', () => {
  const caller = 'ab'.repeat(8)
  const NOW = 5_000_000

  /** Loads the flushes that `act` returns, the last of which ends at blob `seq`. */
  function successorOf(act: (log: MeshRequestLog) => StoreOp[], seq: number): MeshRequestLog {
    const next = new MeshRequestLog(60_000)
    for (const op of act(new MeshRequestLog(60_000, undefined, true)))
      if (op.type === 'put') next.loadStoredBatch(numberFromKey(op.key), op.value, NOW)
    next.endLoad(seq, NOW)
    next.pausedUntil = NOW + 30_000
    return next
  }

  function flushDuringPause(log: MeshRequestLog): StoreOp[] {
    log.sweep(100_000)
    log.pausedUntil = Number.POSITIVE_INFINITY
    log.learn(caller, 1, 100_000, 'exists', undefined)
    log.sweep(4_000_000)
    return log.takeOps(7, 4_000_000)
  }

  test('accepts exactly the requests that the previous engine could not have discarded', () => {
    const next = successorOf(flushDuringPause, 7)
    next.sweep(NOW)
    expect(next.find(caller, 1, 100_000, NOW)?.answer).toBe('exists')
    expect(next.find(caller, 2, 40_000, NOW)).toBeUndefined()
    expect(() => next.find(caller, 2, 39_999, NOW)).toThrow('too old')
  })

  test('rejects old requests after a later flush by version 0.5.0', () => {
    expect(() => successorOf(flushDuringPause, 8).find(caller, 2, 100_000, NOW)).toThrow('too old')
  })

  test('rejects the requests that a range copy may lack', () => {
    const next = successorOf(log => {
      recordCopiedRequests(log, { requests: [], marks: [] }, 200_000)
      return log.takeOps(7, 200_000)
    }, 7)
    expect(next.find(caller, 2, 140_000, NOW)).toBeUndefined()
    expect(() => next.find(caller, 2, 139_999, NOW)).toThrow('too old')
  })
})
