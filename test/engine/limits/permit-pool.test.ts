import { expect, test } from 'vitest'
import { PermitCoordinator } from '../../../src/engine/limits/permit-coordinator.ts'
import { PermitPool } from '../../../src/engine/limits/permit-pool.ts'
import type { QuotaRequest, SharedStarts } from '../../../src/model/wire/limits.ts'

const LEASE_MS = 2000

const ask = (held: number, wants: number, at: number): QuotaRequest => ({
  ...{ handler: 'work', bound: { concurrency: 2 }, held, wants, starts: 0, back: 0, seen: 0, at },
})

test('the permits of a restarted node are released when their lease expires', () => {
  let number = 0
  const pool = new PermitPool({ handler: 'work' }, () => ++number)
  pool.receiveRequest('a', ask(0, 2, 0), 0)
  pool.balance(0)
  pool.takeGrants()
  expect(pool.taken).toBe(2)
  // The node stays live but silent, because its new process needs no permits yet.
  expect(pool.expire(LEASE_MS + 1, LEASE_MS, () => true)).toBe(false)
  pool.markRestarted('a')
  expect(pool.expire(LEASE_MS, LEASE_MS, () => true)).toBe(false)
  expect(pool.expire(LEASE_MS + 1, LEASE_MS, () => true)).toBe(true)
  expect(pool.taken).toBe(0)
})

/** Creates a coordinator that has recorded one start under a limit of ten per hour. */
function keeperWithStart(isAlone: boolean) {
  const time = { now: 0 }
  const recorded: SharedStarts[] = []
  const disk = { isSynced: true }
  const record = (copies: readonly SharedStarts[]) => {
    recorded.push(...copies)
    return () => disk.isSynced
  }
  const keeper = new PermitCoordinator({
    usage: { isLoading: false, load: () => undefined, get: () => undefined, record },
    ...{ now: () => time.now, ownedSince: () => undefined, isOnlyNode: () => isAlone },
    ...{ noMajorityReason: () => undefined, isLive: node => node === 'live', isUncounted: () => false },
  })
  const bound = { rate: { max: 10, periodMs: 3_600_000 } }
  keeper.receiveRequest('a', { ...ask(0, 0, 0), bound, pending: 0, life: 1, recent: [[0, 1]] })
  keeper.flush()
  return { keeper, time, recorded, disk, bound }
}

test('a node that is about to become coordinator retains the starts reported to it', () => {
  const { recorded } = keeperWithStart(false)
  expect(recorded).toMatchObject([{ handler: 'work', starts: [[expect.anything(), [[0, 1]]]] }])
})

test('a standalone coordinator discards a limit after its period', () => {
  const { keeper, time } = keeperWithStart(true)
  expect(keeper.isIdle).toBe(false)
  time.now = 2 * 3_600_000
  keeper.sweep()
  expect([keeper.isIdle, keeper.hasUnrecordedUsage]).toEqual([true, false])
})

test('tokens of a long rate are granted only after a snapshot with them is recorded', () => {
  const { keeper, recorded, disk, bound } = keeperWithStart(true)
  const granted = (): number => keeper.flush().reduce((sum, { grant }) => sum + grant.starts, 0)
  disk.isSynced = false
  keeper.receiveRequest('live', { ...ask(0, 0, 0), bound, pending: 0, life: 2, starts: 20 })
  expect([granted(), granted()]).toEqual([0, 0])
  expect(recorded.at(-1)?.granted).toMatchObject([{ process: 'live/2', count: 9 }])
  disk.isSynced = true
  expect([granted(), granted()]).toEqual([9, 0])
})

test('a node that has stopped gets no share of the rate', () => {
  const pool = new PermitPool({ handler: 'work' }, () => 1)
  const request = { ...ask(0, 0, 0), bound: { rate: { max: 10, periodMs: 1000 } }, starts: 10, pending: 0 }
  for (const node of ['stopped', 'live']) pool.receiveRequest(node, request, 0)
  pool.balance(0, undefined, node => node === 'live')
  expect(pool.takeGrants().map(({ grant }) => grant.starts)).toEqual([0, 10])
})

test.each([1, 2, 4, 5])('three nodes get equal shares of a rate of %i per period', max => {
  const pool = new PermitPool({ handler: 'work' }, () => 1)
  const request = { ...ask(0, 0, 0), bound: { rate: { max, periodMs: 1000 } }, starts: 64 }
  const totals: Record<string, number> = { a: 0, b: 0, c: 0 }
  for (const node of Object.keys(totals)) pool.receiveRequest(node, request, 0)
  for (let round = 1; round <= 6; round++) {
    pool.balance(2000 * round)
    for (const { node, grant } of pool.takeGrants()) totals[node] = Number(totals[node]) + grant.starts
  }
  expect(totals).toEqual({ a: 2 * max, b: 2 * max, c: 2 * max })
})
