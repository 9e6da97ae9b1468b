import { afterEach, beforeEach, expect, test, vi } from 'vitest'
import { SlotWatcher } from '../../../src/adapters/instance/slot-watcher.ts'
import { FAILOVER_RENEW_MS, type KnownSlot, LEASE_MS } from '../../../src/adapters/stores/databases/slots.ts'
import { type SlotHolder, thisProcess } from '../../../src/adapters/system/process-identity.ts'
import type { SlotSurvey } from '../../../src/engine/instance/ports.ts'
import { CarillonError } from '../../../src/errors.ts'

beforeEach(() => void vi.useFakeTimers())
afterEach(() => void vi.useRealTimers())

interface SlotRow extends Pick<KnownSlot, 'isDisconnected' | 'isAwaited'> {
  /** Absent for a released slot. */
  readonly holder?: Partial<SlotHolder>
  readonly epoch?: number
  /** When the holder last renewed its lease. By default, it keeps renewing. */
  readonly renewedAt?: number
  readonly address?: string
}

const OTHER_MACHINE = { ...thisProcess(), machine: 'another machine' }
const A = { holder: { instance: 'a' } }
const B = { holder: { instance: 'b' } }
const OLDER_VERSION = { holder: {} }
const pass = (ms: number) => vi.advanceTimersByTimeAsync(ms)
const silent = (row: SlotRow): SlotRow => ({ ...row, renewedAt: performance.now() })

function knownSlot({ holder, epoch = 1, address = 'database:1', ...row }: SlotRow, index: number): KnownSlot {
  const now = performance.now()
  const { renewedAt = now - (now % FAILOVER_RENEW_MS), ...flags } = row
  const ids = { slot: index + 1, epoch: String(epoch) }
  const lease = { until: String(renewedAt), silentMs: now - renewedAt, isOver: now - renewedAt >= LEASE_MS }
  const held = holder && {
    ...ids,
    ...lease,
    token: `token-${epoch}`,
    addresses: [address],
    holder: { ...OTHER_MACHINE, ...holder },
  }
  return { ...ids, ...flags, store: `store-${index}`, held }
}

/** Starts a watcher, and by default lets its grace period after startup pass. */
async function watching(rows: SlotRow[], { schedulers = 1, forMs = 6000 } = {}) {
  const database = {
    rows,
    isDown: false,
    all: vi.fn(async (): Promise<KnownSlot[]> => {
      if (database.isDown) throw new CarillonError('STORE_UNREACHABLE', 'The database is down.')
      return database.rows.map(knownSlot)
    }),
    requestHandover: vi.fn(async () => undefined),
  }
  const watcher = new SlotWatcher(database, { self: 'self', schedulers, usesTcp: false })
  const surveys: SlotSurvey[] = []
  watcher.watch(survey => surveys.push(survey))
  watcher.setPace('successor')
  await watcher.read()
  await pass(forMs)
  return { watcher, database, surveys, sawVacancy: () => surveys.some(({ hasVacancy }) => hasVacancy) }
}

test.for<[string, SlotRow[], number, number | 'any' | undefined]>([
  ['an empty database', [], 1, 1],
  ['a client', [], 0, undefined],
  ['a live scheduler', [A], 1, undefined],
  ['too few schedulers', [A], 3, 2],
  ['a released slot', [{}], 1, 1],
  ['a released surplus slot', [A, {}], 1, undefined],
  ['a surplus slot that was released for a standby', [A, { isAwaited: true }], 1, 2],
  ['a lease that expired before startup', [{ ...A, renewedAt: -60_000 }], 1, 1],
  ['a holder of an older version', [A, OLDER_VERSION], 1, 'any'],
  ['a holder with another transport', [{ ...A, address: '127.0.0.1:7400' }], 1, 'any'],
  ['a mesh with replicas', [A], Number.POSITIVE_INFINITY, 'any'],
])('the vacancy at startup with %s', async ([, rows, schedulers, expected]) => {
  const { vacancy } = (await watching(rows, { schedulers, forMs: 0 })).watcher
  expect(typeof vacancy === 'object' ? vacancy.slot : vacancy).toBe(expected)
})

test.for([
  ['closed', true, 500],
  ['unknown', undefined, LEASE_MS],
  ['open', false, 8000],
] as const)(
  'a silent holder whose sessions are %s gets its time to return',
  async ([, isDisconnected, ms]) => {
    const { database, sawVacancy } = await watching([A])
    database.rows = [silent({ ...A, isDisconnected })]
    await pass(ms - 1)
    expect(sawVacancy()).toBe(false)
    await pass(500)
    expect(sawVacancy()).toBe(true)
  },
)

test('a throttled holder that always renews late keeps its slot', async () => {
  const { database, sawVacancy } = await watching([A])
  for (let round = 0; round < 10; round++) {
    database.rows = [silent({ ...A, isDisconnected: false })]
    await pass(LEASE_MS + 2000)
  }
  expect(sawVacancy()).toBe(false)
})

test("a database restart is reported as an outage, and not as the holder's silence", async () => {
  const { database, surveys, sawVacancy } = await watching([A])
  database.rows = [silent({ ...A, isDisconnected: true })]
  database.isDown = true
  await pass(2000)
  expect(surveys.at(-1)?.outage).toBeUndefined()
  await pass(8000)
  expect(surveys.at(-1)?.outage?.code).toBe('STORE_UNREACHABLE')
  database.isDown = false
  await pass(9000)
  expect(surveys.at(-1)).toMatchObject({ outage: undefined, holders: ['a'], isSteady: false })
  expect(sawVacancy()).toBe(false)
  await pass(3000)
  expect(sawVacancy()).toBe(true)
})

test('a failed query after a suspension of this process is no outage', async () => {
  const { database, surveys } = await watching([A])
  const now = performance.now.bind(performance)
  const suspended = vi.spyOn(performance, 'now').mockImplementation(() => now() + 60_000)
  database.isDown = true
  await pass(3000)
  expect(surveys.filter(({ outage }) => outage !== undefined)).toEqual([])
  await pass(2000)
  expect(surveys.at(-1)?.outage?.code).toBe('STORE_UNREACHABLE')
  suspended.mockRestore()
})

test('a stalled holder counts as replaced until it acquires a slot again', async () => {
  const { watcher, database, surveys } = await watching([A])
  const [stale, queriedAt] = [await database.all(), performance.now()]
  database.rows = [{ ...B, epoch: 2 }]
  await pass(500)
  watcher.observe(stale, queriedAt)
  expect(surveys.at(-1)).toMatchObject({ holders: ['b'], replaced: ['a'] })
  database.rows = [{ ...A, epoch: 3 }]
  await pass(500)
  expect(surveys.at(-1)).toMatchObject({ holders: ['a'], replaced: ['b'] })
})

test('a scheduler does not count as replaced when another instance takes its former slot', async () => {
  const { database, surveys } = await watching([{}, A], { schedulers: 2 })
  database.rows = [{ ...A, epoch: 2 }, {}]
  await pass(2000)
  database.rows = [
    { ...A, epoch: 2 },
    { ...B, epoch: 2 },
  ]
  await pass(2000)
  expect(surveys.at(-1)?.holders).toEqual(['a', 'b'])
  expect(surveys.flatMap(({ replaced }) => replaced)).toEqual([])
})

test.for<[string, SlotRow[]]>([
  ['an earlier holder', [{ ...A, renewedAt: -60_000 }]],
  ['no slots', []],
])('a database that recovers with %s leaves the slot to its latest holder for a while', async ([, rows]) => {
  const { database, surveys, sawVacancy } = await watching([{ ...B, epoch: 2 }])
  database.rows = rows
  await pass(2 * LEASE_MS)
  expect([sawVacancy(), surveys.at(-1)?.replaced]).toEqual([false, []])
  await pass(1000)
  expect(sawVacancy()).toBe(true)
})

test('a standby replaces its stopped scheduler while a node of an older version holds another slot', async () => {
  const { watcher, database } = await watching([A])
  database.rows = [{}, OLDER_VERSION]
  await pass(1000)
  expect(watcher.vacancy).toMatchObject({ slot: 1 })
})

test('during a rollback, a standby takes a slot only when no scheduler of its version remains', async () => {
  const { watcher, database } = await watching([A])
  database.rows = [A, OLDER_VERSION]
  await pass(1000)
  expect(watcher.vacancy).toBeUndefined()
  database.rows = [{ holder: { isStandIn: true }, epoch: 2 }, OLDER_VERSION]
  await pass(1000)
  expect(watcher.vacancy).toBe('any')
})

test('only a prepared successor requests a slot from a failover engine', async () => {
  const { watcher, database } = await watching([A, { holder: { instance: 'a', isStandIn: true } }], {
    schedulers: 2,
  })
  watcher.setPace('normal')
  watcher.isPrepared = true
  await pass(3000)
  expect(database.requestHandover).not.toHaveBeenCalled()
  watcher.setPace('successor')
  await pass(500)
  expect(database.requestHandover).toHaveBeenCalledWith(expect.objectContaining({ slot: 2 }))
})

test('a preferred slot comes first until an instance has acquired it', async () => {
  const { watcher, database } = await watching([{}, {}])
  watcher.prefer({ slot: 2, epoch: '1' })
  await pass(500)
  expect(watcher.vacancy).toMatchObject({ slot: 2 })
  database.rows = [{}, { epoch: 2 }]
  await pass(500)
  expect(watcher.vacancy).toMatchObject({ slot: 1 })
})

test('fast polling ends if no scheduler appears, and all polling ends with stop()', async () => {
  const { watcher, database } = await watching([], { schedulers: 0 })
  const pollsDuring = async (ms: number): Promise<number> => {
    database.all.mockClear()
    await pass(ms)
    return database.all.mock.calls.length
  }
  watcher.setPace('urgent')
  expect(await pollsDuring(6000)).toBeGreaterThan(40)
  expect(await pollsDuring(10_000)).toBeLessThanOrEqual(10)
  watcher.stop()
  expect(await pollsDuring(10_000)).toBe(0)
})

test.for([
  ['a standby', A, 1],
  ['a scheduler', { holder: { instance: 'self' } }, 0],
] as const)('only a standby asks a failover engine for its slot: %s', async ([, first, requests]) => {
  const { watcher, database } = await watching([first, { holder: { ...first.holder, isStandIn: true } }])
  watcher.isPrepared = true
  await watcher.read()
  expect(database.requestHandover).toHaveBeenCalledTimes(requests)
})

test('a handover begins no earlier than the first holder that was seen alive', async () => {
  const dead = { holder: { instance: 'a', startedAt: 1000 }, renewedAt: -60_000 }
  const { watcher, database } = await watching([dead])
  const now = Date.now()
  expect(watcher.servedSince).toBe(Number.POSITIVE_INFINITY)
  for (const startedAt of [now - 2000, now - 1000]) {
    database.rows = [{ holder: { instance: 'b', startedAt } }]
    await watcher.read()
    expect(watcher.servedSince).toBe(now - 2000)
  }
})
