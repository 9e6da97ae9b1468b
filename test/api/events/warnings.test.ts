import { beforeEach, describe, expect, test } from 'vitest'
import {
  MISSING_HANDLER_DELAY_MS,
  MISSING_REPLICAS_DELAY_MS,
  NOT_READY_DELAY_MS,
  Warnings,
} from '../../../src/api/events/warnings.ts'
import type { StatusView } from '../../../src/model/task/views.ts'
import type { EngineEvent } from '../../../src/model/wire/engine-event.ts'

let lines: string[]
let heard: Set<string>
let timers: Array<{ act: () => void; ms: number }>
let mesh: unknown
let now: number
let current: Partial<StatusView> | Error
let hasEnded: boolean
let missing: string | undefined
let warnings: Warnings

beforeEach(() => {
  lines = []
  heard = new Set()
  timers = []
  mesh = null
  now = 0
  current = { withoutWorker: [] }
  hasEnded = false
  warnings = new Warnings({
    hasEnded: () => hasEnded,
    log: line => lines.push(line),
    hasListener: type => heard.has(type),
    status: async () =>
      current instanceof Error ? Promise.reject(current) : ({ mesh, now, ...current } as StatusView),
    waitsFor: () => missing,
    later: (act, ms) => timers.push({ act, ms }),
  })
})

/** Advances time and fires the pending timers. */
async function pass(ms: number): Promise<void> {
  now += ms
  for (const timer of timers.splice(0)) {
    expect(timer.ms).toBe(ms)
    timer.act()
  }
  await new Promise(setImmediate)
}

describe('a permanently failed run', () => {
  const run = { id: 'mail@17', name: 'mail', attempt: 5, error: { name: 'Error', message: 'no\nluck' } }
  const failing = (count: number) => ({ type: 'failing', run, count }) as unknown as EngineEvent

  test('is logged on one line with its error', () => {
    warnings.event(failing(1))
    warnings.event(failing(12))
    expect(lines).toEqual([
      'Run mail@17 of "mail" failed permanently after 5 attempts: Error: no\\nluck',
      'Run mail@17 of "mail" failed permanently after 5 attempts: Error: no\\nluck (11 more of this handler\'s runs failed since the last warning)',
    ])
  })

  test.each(['failing', 'run'])('is not logged if a %s listener exists', type => {
    heard.add(type)
    warnings.event(failing(1))
    expect(lines).toEqual([])
  })
})

describe('a missing handler', () => {
  const waiting = (runs: number): EngineEvent => ({ type: 'no-worker', name: 'mail', waiting: runs })

  test('is logged once, with the current number of waiting runs', async () => {
    warnings.event(waiting(1))
    warnings.event(waiting(2))
    current = { withoutWorker: [{ name: 'mail', waiting: 3 }] }
    expect(lines).toEqual([])
    await pass(MISSING_HANDLER_DELAY_MS)
    warnings.event(waiting(4))
    await pass(MISSING_HANDLER_DELAY_MS)
    expect(lines).toEqual([
      'No process has registered handler "mail", and 3 runs are waiting for it. Register the handler, or check the task\'s name.',
    ])
  })

  test('is not logged if the engine that reported it was replaced by one with a worker', async () => {
    warnings.event(waiting(1))
    await pass(MISSING_HANDLER_DELAY_MS)
    expect(lines).toEqual([])
  })

  test('is logged only after the standbys have reconnected to a new scheduler', async () => {
    const withoutWorker = [{ name: 'mail', waiting: 1 }]
    current = { withoutWorker, isReconnecting: true }
    warnings.event(waiting(1))
    await pass(MISSING_HANDLER_DELAY_MS)
    expect(lines).toEqual([])
    current = { withoutWorker }
    await pass(MISSING_HANDLER_DELAY_MS)
    expect(lines).toHaveLength(1)
  })

  test('is logged after a status call has failed', async () => {
    current = new Error('no scheduler')
    warnings.event(waiting(1))
    await pass(MISSING_HANDLER_DELAY_MS)
    current = { withoutWorker: [{ name: 'mail', waiting: 1 }] }
    await pass(MISSING_HANDLER_DELAY_MS)
    expect(lines).toHaveLength(1)
  })

  test('is not checked again once the node has closed', async () => {
    current = new Error('closed')
    warnings.event(waiting(1))
    hasEnded = true
    await pass(MISSING_HANDLER_DELAY_MS)
    expect(timers).toEqual([])
  })

  test('is not logged if it is registered soon afterwards', async () => {
    current = { withoutWorker: [{ name: 'mail', waiting: 1 }] }
    warnings.event(waiting(1))
    warnings.event(waiting(0))
    await pass(MISSING_HANDLER_DELAY_MS)
    expect(lines).toEqual([])
  })
})

describe('missing replicas', () => {
  const member = (state: string) => ({ type: 'member', state }) as unknown as EngineEvent
  const ranges = (belowReplicas: number) => ({ belowReplicas, of: 256 })
  const stores = [
    { node: 'live-one', state: 'live', addresses: [] },
    { node: 'the-node-that-is-12345678', boot: 1, state: 'away', addresses: ['10.0.0.2:7400'] },
  ]

  test('are logged once, and so is their recovery', async () => {
    mesh = { ranges: ranges(128), stores }
    warnings.event(member('away'))
    warnings.event(member('gone'))
    await pass(MISSING_REPLICAS_DELAY_MS)
    warnings.event(member('live'))
    await pass(MISSING_REPLICAS_DELAY_MS)
    mesh = { ranges: ranges(0), stores: [] }
    warnings.event(member('live'))
    await pass(MISSING_REPLICAS_DELAY_MS)
    expect(lines).toEqual([
      '50% of all tasks have too few replicas. Unreachable nodes: 12345678 at 10.0.0.2:7400.',
      'All tasks are fully replicated again.',
    ])
  })

  test('are not logged during a rolling restart', async () => {
    warnings.event(member('away'))
    for (let boot = 1; boot < 9; boot++) {
      mesh = { ranges: ranges(128), stores: [{ ...stores[1], boot }] }
      await pass(MISSING_REPLICAS_DELAY_MS)
    }
    expect(lines).toEqual([])
  })

  test('are not logged if the node returns quickly', async () => {
    mesh = { ranges: ranges(0), stores: [] }
    warnings.event(member('away'))
    await pass(MISSING_REPLICAS_DELAY_MS)
    expect(lines).toEqual([])
  })
})

test('a mesh that is slow to become ready logs the reason', async () => {
  missing = 'of 3 expected nodes 1 is here'
  warnings.warnIfNotReady()
  await pass(NOT_READY_DELAY_MS)
  missing = undefined
  warnings.warnIfNotReady()
  await pass(NOT_READY_DELAY_MS)
  expect(lines).toEqual(['The mesh is not ready yet, so calls are waiting: of 3 expected nodes 1 is here'])
})

test('a rejected node is logged once, and a full disk and a stopped engine are logged too', () => {
  warnings.event({ type: 'refused', code: 'OTHER_MESH', line: 'a line' })
  warnings.event({ type: 'refused', code: 'OTHER_MESH', line: 'a line' })
  warnings.event({ type: 'store-full', full: true, freeBytes: 0 })
  warnings.event({ type: 'stopped', error: null })
  warnings.event({ type: 'stopped', error: { name: 'Error', message: 'the disk failed' } })
  expect(lines).toEqual([
    'OTHER_MESH: a line',
    'This node is temporarily rejecting new tasks: the disk is full, or too many files are open',
    'The scheduler engine stopped, so this node runs no more tasks: the disk failed',
  ])
})
