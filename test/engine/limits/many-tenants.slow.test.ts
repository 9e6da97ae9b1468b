/** The work of a limit per tenant does not grow with the number of tenants that it holds back. */

import { expect, test, vi } from 'vitest'
import { LimitAllowance } from '../../../src/engine/limits/allowance.ts'
import { Limits } from '../../../src/engine/limits/limits.ts'
import { PermitPool } from '../../../src/engine/limits/permit-pool.ts'
import { ManualClock } from '../dispatch/fixture.ts'

const HOURLY = { rate: { max: 1, periodMs: 3_600_000 } }

/** Serves the tenants in the order in which they were first throttled. Waking a tenant takes `wakeMs` of CPU time. */
function nodeWith(limit, { wakeMs = 0, syncMs = 0, allowancesMax = Number.POSITIVE_INFINITY } = {}) {
  const clock = new ManualClock()
  let busyMs = 0
  let missedTurns = 0
  let hasTurn = false
  const queues = new Map<string, { left: number; missedTurn: number }>()
  const ready = new Set<string>()
  const started: string[] = []
  const placeOf = (tenant: string): number => queues.get(tenant)?.missedTurn || Number.MAX_SAFE_INTEGER
  const dispatch = (): void => {
    for (const tenant of [...ready].sort((a, b) => placeOf(a) - placeOf(b))) {
      const queue = queues.get(tenant) as { left: number; missedTurn: number }
      const admission =
        queue.left === 0 ? 'tenant' : limits.admit('work', tenant, queue.left, undefined, queue.missedTurn)
      if (admission === 'all') return
      if (admission === 'tenant') {
        ready.delete(tenant)
        queue.missedTurn ||= ++missedTurns
        continue
      }
      const permit = limits.take()
      permit.begin()
      permit.release()
      started.push(tenant)
      queues.set(tenant, { left: queue.left - 1, missedTurn: 0 })
      requestTurnEnd()
    }
  }
  const requestTurnEnd = (): void => {
    if (hasTurn) return
    hasTurn = true
    clock.setTimer(1, () => {
      hasTurn = false
      dispatch()
      limits.flush()
    })
  }
  const usageStore = {
    load: (_, done) => done(),
    set: () => undefined,
    flush: () => undefined,
    trackChanges() {
      const syncedAt = clock.monotonic() + syncMs
      clock.setTimer(syncMs, requestTurnEnd)
      return () => clock.monotonic() >= syncedAt
    },
  }
  const limits: Limits = new Limits({
    clock: {
      now: () => clock.now(),
      monotonic: () => clock.monotonic() + busyMs,
      setTimer: (ms, callback) => clock.setTimer(ms, callback),
    },
    mesh: () => undefined,
    allowancesMax,
    usageStore: usageStore as never,
    ready(_, tenant = '') {
      busyMs += wakeMs
      ready.add(tenant)
    },
    requestTurnEnd,
  })
  limits.setLimit('work', { tenant: limit })
  const add = (prefix: string, count: number, left: number): void => {
    for (let i = 0; i < count; i++) {
      queues.set(prefix + i, { left, missedTurn: 0 })
      ready.add(prefix + i)
    }
    requestTurnEnd()
  }
  return { clock, limits, add, started }
}

test.each([0, 20])(
  'all tenants start although their grants take longer than a token lasts (sync: %i ms)',
  syncMs => {
    const { clock, add, started } = nodeWith(HOURLY, { wakeMs: 0.2, syncMs })
    add('t', 2000, 1)
    clock.advance(500)
    expect(new Set(started).size).toBe(2000)
  },
)

test('a heartbeat visits only a slice of the throttled tenants', () => {
  const { clock, add, started } = nodeWith(HOURLY)
  add('t', 4000, 2)
  clock.advance(2000)
  expect(started).toHaveLength(4000)
  using tick = vi.spyOn(LimitAllowance.prototype, 'tick')
  using expire = vi.spyOn(PermitPool.prototype, 'expire')
  clock.advance(1200)
  expect(tick.mock.calls.length).toBeLessThan(6000)
  expect(expire.mock.calls.length).toBeLessThan(6000)
  expect(new Set(tick.mock.contexts).size).toBe(4000)
})

test('each heartbeat renews the permits in use, however many tenants are throttled', () => {
  const { clock, limits, add } = nodeWith(HOURLY)
  add('t', 4000, 2)
  clock.advance(2000)
  limits.setLimit('other', { all: { concurrency: 1 } })
  limits.takeRunning('other', '')
  clock.advance(300)
  using request = vi.spyOn(PermitPool.prototype, 'receiveRequest')
  clock.advance(1220)
  expect(request.mock.calls.filter(([, { handler }]) => handler === 'other')).toHaveLength(4)
})

test("the end of one tenant's rate window does not rebalance the other tenants", () => {
  const { clock, add, started } = nodeWith({ rate: { max: 1, periodMs: 2000 } })
  add('early', 1, 2)
  clock.advance(1000)
  add('late', 500, 2)
  clock.advance(900)
  using balance = vi.spyOn(PermitPool.prototype, 'balance')
  clock.advance(200)
  expect(started.slice(500)).toEqual(['late499', 'early0'])
  expect(balance.mock.calls.length).toBeLessThan(10)
})

test('thousands of tenants leave no timer once their rate windows have ended', () => {
  const { clock, add, started } = nodeWith({ rate: { max: 1, periodMs: 2000 } })
  add('t', 3000, 2)
  clock.advance(30_000)
  expect(started).toHaveLength(6000)
  expect(clock.pending).toBe(0)
})

/** Returns the allowances and pools that the node visits in the next heartbeats. */
function countInMemory(clock: ManualClock): number {
  using tick = vi.spyOn(LimitAllowance.prototype, 'tick')
  using expire = vi.spyOn(PermitPool.prototype, 'expire')
  clock.advance(11_000)
  return new Set([...tick.mock.contexts, ...expire.mock.contexts]).size
}

test.each([
  { limit: HOURLY, runsEach: 1 },
  { limit: HOURLY, runsEach: 2 },
  { limit: { ...HOURLY, concurrency: 1 }, runsEach: 2 },
])('a node keeps few allowances for $runsEach runs per tenant under $limit', ({ limit, runsEach }) => {
  const { clock, add, started } = nodeWith(limit, { allowancesMax: 50 })
  add('t', 1500, runsEach)
  clock.advance(3000)
  expect(countInMemory(clock)).toBeLessThanOrEqual(2 * 50)
  add('t', 1500, 1)
  clock.advance(3_580_000)
  expect(started).toHaveLength(1500)
  clock.advance(9000)
  expect(new Set(started.slice(1500)).size).toBe(1500)
})

test('the allowances of a short period are deleted soon after it has ended', () => {
  const { clock, add } = nodeWith({ rate: { max: 1, periodMs: 1000 } }, { allowancesMax: 50 })
  add('t', 12_000, 1)
  clock.advance(2400)
  expect(countInMemory(clock)).toBeLessThanOrEqual(2 * 50)
})

test('an evicted tenant continues with its earlier starts', () => {
  const { clock, limits, add, started } = nodeWith({ rate: { ...HOURLY.rate, max: 3 } }, { allowancesMax: 0 })
  for (let i = 0; i < 5; i++) {
    add('t', 1, 1)
    clock.advance(60_000)
  }
  expect(started).toHaveLength(3)
  expect(limits.rateUsage(['work'])).toMatchObject([{ tenant: 't0', starts: { length: 3 } }])
})

test('a dormant tenant is reported as waiting, and starts when its rate is raised', () => {
  const { clock, limits, add, started } = nodeWith(HOURLY, { allowancesMax: 0 })
  add('t', 10, 3)
  clock.advance(5000)
  expect(countInMemory(clock)).toBe(0)
  expect(limits.views(() => 2)).toMatchObject([{ waiting: 20 }])
  expect(limits.blockedReason('work', 't3')).toContain('for tenant "t3" has reached its rate limit of 1/h')
  limits.setLimit('work', { tenant: { rate: { ...HOURLY.rate, max: 2 } } })
  clock.advance(100)
  expect(started).toHaveLength(20)
})

test('the starts of an evicted tenant count for a period that has become longer', () => {
  const { clock, limits, add, started } = nodeWith(
    { rate: { max: 1, periodMs: 60_000 } },
    { allowancesMax: 0 },
  )
  add('t', 1, 2)
  clock.advance(30_000)
  limits.setLimit('work', { tenant: HOURLY })
  clock.advance(600_000)
  expect(started).toHaveLength(1)
})
