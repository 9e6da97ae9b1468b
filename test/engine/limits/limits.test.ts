import { expect, test } from 'vitest'
import type { LimitsMesh } from '../../../src/engine/limits/limit-peers.ts'
import { Limits } from '../../../src/engine/limits/limits.ts'
import { RateWindow } from '../../../src/engine/limits/rate-window.ts'
import { ManualClock } from '../dispatch/fixture.ts'

/** Creates a node that flushes automatically. `start` asks to admit one run of `work`. */
function nodeWith(mesh?: LimitsMesh) {
  const clock = new ManualClock()
  const limits: Limits = new Limits({
    clock,
    mesh: () => mesh,
    ready: () => undefined,
    requestTurnEnd: () => clock.defer(() => limits.flush()),
  })
  const start = (tenant = ''): boolean => {
    const isAdmitted = limits.admit('work', tenant, 5) === 'yes'
    clock.defer(() => limits.flush())
    return isAdmitted
  }
  return { clock, limits, start }
}

test('a standalone node grants itself permits up to the limit and has no timers when idle', () => {
  const { clock, limits, start } = nodeWith()
  limits.setLimit('work', { all: { concurrency: 2 } })
  expect(start()).toBe(false)
  clock.advance(1)
  const permits = [1, 2].map(() => {
    expect(start()).toBe(true)
    return limits.take()
  })
  expect(start()).toBe(false)
  expect(limits.blockedReason('work', undefined)).toBe(
    'is waiting for the concurrency limit of handler "work": 2 of 2 slots are in use',
  )
  permits[0]?.release()
  clock.advance(1)
  expect(start()).toBe(true)
  limits.take().release()
  permits[1]?.release()
  clock.advance(60_000)
  expect(clock.pending).toBe(0)
})

test('stopping leaves no timer for runs that still hold a permit of a shared rate limit', () => {
  const { clock, limits, start } = nodeWith()
  const all = { rate: { max: 10, periodMs: 1000 } }
  limits.setLimit('work', { all, uses: [{ name: 'api', all }] })
  start()
  clock.advance(1)
  const [startsBefore, startsAfter] = [1, 2].map(() => {
    expect(start()).toBe(true)
    return limits.take()
  })
  clock.advance(0)
  startsBefore?.begin()
  limits.stop()
  startsAfter?.begin()
  expect(clock.pending).toBe(0)
})

test('a rate token that is granted just before a heartbeat is returned if no run uses it', () => {
  const { clock, limits, start } = nodeWith()
  limits.setLimit('work', { tenant: { rate: { max: 1, periodMs: 3_600_000 } } })
  start('first')
  clock.advance(250)
  start('second')
  clock.advance(60_000)
  start('second')
  clock.advance(1)
  expect(start('second')).toBe(true)
})

test('a stricter limit applies as soon as it is received', () => {
  const { clock, limits, start } = nodeWith()
  limits.setLimit('work', { all: { concurrency: 5 } })
  start()
  clock.advance(1)
  const permits = [1, 2, 3].map(() => start() && limits.take())
  limits.setLimit('work', { all: { concurrency: 1 } })
  clock.advance(500)
  expect(start()).toBe(false)
  for (const permit of permits.slice(1)) if (permit) permit.release()
  clock.advance(500)
  expect(start()).toBe(false)
  limits.setLimit('work', undefined)
  expect(start()).toBe(true)
})

// On a slow link, the coordinator can grant twice before it learns that demand has ended. Without a response, it would
// count the second permit as held until the lease expires.
test('every permit that arrives after demand has ended is returned', () => {
  const seen: number[] = []
  const mesh: LimitsMesh = {
    ...{ self: 'here', reunitedAt: Number.NEGATIVE_INFINITY, rangeOf: () => 0, ownerOf: () => 'keeper' },
    missingMajority: () => undefined,
    nodes: () => ['here', 'keeper'].map(node => ({ node, isLive: true })),
    send: (_, { asks }, done) => {
      for (const ask of asks) if (ask.held === 0) seen.push(ask.seen)
      done({})
    },
  }
  const { clock, limits } = nodeWith(mesh)
  for (const n of [7, 8]) {
    const grant = { handler: 'work', n, quota: 1, starts: 0, at: 0, taken: 1 }
    limits.receive({ method: 'permits', from: 'keeper', asks: [], grants: [grant] })
    clock.advance(1)
  }
  clock.advance(60_000)
  expect(seen).toEqual([7, 8])
  expect(clock.pending).toBe(0)
})

test('no sliding window contains more starts than the rate allows', () => {
  const rate = { max: 7, periodMs: 1000 }
  const window = new RateWindow()
  const starts: number[] = []
  for (let now = 0; now < 20_000; now += 1 + ((now * 7919) % 37)) {
    const free = rate.max - window.count(now, rate)
    const begun = Math.min(free, 1 + (now % 3))
    window.add(now, begun, rate)
    for (let i = 0; i < begun; i++) starts.push(now)
  }
  for (const at of starts)
    expect(starts.filter(each => each >= at && each < at + rate.periodMs).length).toBeLessThanOrEqual(
      rate.max,
    )
  // The throughput also stays close to the rate.
  expect(starts.length).toBeGreaterThan(0.9 * 20 * rate.max)
})

test.each([
  ['were reported to the coordinator', 1000],
  ['were not yet reported to the coordinator', 0],
])('starts that %s still count while the only worker is disconnected', (_, ms) => {
  const { clock, limits, start } = nodeWith()
  const limit = { all: { rate: { max: 5, periodMs: 3_600_000 } } }
  const startAll = () => startUpTo(5, { clock, limits }, start)
  limits.setLimit('work', limit)
  expect(startAll()).toBe(5)
  if (ms > 0) clock.advance(ms)
  limits.setLimit('work', undefined)
  clock.advance(60_000)
  limits.setLimit('work', limit)
  expect(startAll()).toBe(0)
  clock.advance(3_530_000)
  expect(startAll()).toBe(0)
  clock.advance(11_000)
  expect(startAll()).toBe(5)
})

/** Starts runs until the coordinator grants no more tokens, and returns how many started. */
function startUpTo(
  most: number,
  { clock, limits }: Pick<ReturnType<typeof nodeWith>, 'clock' | 'limits'>,
  admit: () => boolean,
): number {
  for (let count = 0; count < most; count++) {
    if (!admit()) clock.advance(1)
    if (!admit()) return count
    limits.take().release()
  }
  return most
}

/** Creates a rate-limited one-node mesh. `hearAnew` makes its coordinator collect the state again. */
function ratedNode(max: number) {
  const mesh: LimitsMesh = {
    ...{ self: 'here', reunitedAt: Number.NEGATIVE_INFINITY, rangeOf: () => 0, ownerOf: () => 'here' },
    missingMajority: () => undefined,
    nodes: () => [{ node: 'here', isLive: true, start }],
    send: () => undefined,
  }
  let start = 'first'
  const { clock, limits } = nodeWith(mesh)
  const limit = { all: { rate: { max, periodMs: 3_600_000 } } }
  const admit = (waiting: number): boolean => {
    clock.defer(() => limits.flush())
    return limits.admit('work', '', waiting) === 'yes'
  }
  /** Starts up to `most` of the `waiting` runs and returns how many started. */
  const run = (most: number, waiting = most): number =>
    startUpTo(most, { clock, limits }, () => admit(waiting))
  const restartWorker = (): void => {
    limits.setLimit('work', undefined)
    clock.advance(60_000)
    limits.setLimit('work', limit)
  }
  limits.setLimit('work', limit)
  const hearAnew = (): void => {
    start = 'second'
    clock.advance(20_000)
  }
  return { clock, limits, run, restartWorker, hearAnew }
}

test('unused granted starts are available again when the only worker reconnects', () => {
  const { run, restartWorker } = ratedNode(50)
  expect(run(1, 100)).toBe(1)
  restartWorker()
  expect(run(100)).toBe(49)
})

test('a node resends the starts from before a worker restart to the coordinator', () => {
  const { clock, run, restartWorker, hearAnew } = ratedNode(10)
  expect(run(5)).toBe(5)
  clock.advance(1000)
  restartWorker()
  expect(run(1)).toBe(1)
  clock.advance(1000)
  hearAnew()
  expect(run(10)).toBe(4)
})

test('a rate limit removed while runs wait leaves no timers after its period', () => {
  const { clock, limits, run } = ratedNode(2)
  expect(run(5)).toBe(2)
  limits.setLimit('work', undefined)
  clock.advance(3_700_000)
  expect(clock.pending).toBe(0)
})

test('a paused limit starts nothing, and then resumes at even intervals', () => {
  const { clock, limits, start } = nodeWith()
  limits.setLimit('work', { all: { rate: { max: 10, periodMs: 1000 } } })
  limits.pause('work', 500, 'the partner is busy')
  expect(limits.blockedReason('work', undefined)).toBe('is waiting because the partner is busy')
  const starts: number[] = []
  for (let at = 0; at < 2500; at += 5) {
    for (; start(); starts.push(at)) limits.take().release()
    clock.advance(5)
  }
  expect(starts.map(at => Math.floor(at / 100))).toEqual(Array.from({ length: 20 }, (_, i) => 5 + i))
})

test('a node that keeps using one permit returns the others', () => {
  const held: number[] = []
  const mesh: LimitsMesh = {
    ...{ self: 'here', reunitedAt: Number.NEGATIVE_INFINITY, rangeOf: () => 0, ownerOf: () => 'there' },
    missingMajority: () => undefined,
    nodes: () => ['here', 'there'].map(node => ({ node, isLive: true })),
    send: (_, { asks }, done) => {
      for (const ask of asks) held.push(ask.held + ask.wants)
      done({})
    },
  }
  const { clock, limits, start } = nodeWith(mesh)
  limits.setLimit('work', { all: { concurrency: 10 } })
  start()
  clock.advance(1)
  const grant = { handler: 'work', n: 1, quota: 4, starts: 0, at: clock.monotonic(), taken: 4 }
  limits.receive({ method: 'permits', from: 'there', asks: [], grants: [grant] })
  for (let i = 0; i < 15; i++) {
    expect(start()).toBe(true)
    const permit = limits.take()
    clock.advance(100)
    permit.release()
  }
  expect([held[0], held.at(-1)]).toEqual([5, 1])
})

test('a run can use the slot that its handler has reserved for another tenant', () => {
  const { clock, limits, start } = nodeWith()
  const partner = { name: 'partner', all: { concurrency: 1 } }
  limits.setLimit('other', { ...partner, uses: [partner] })
  limits.setLimit('work', { all: { concurrency: 1 }, uses: [{ all: { concurrency: 1 } }, partner] })
  limits.admit('other', '', 1)
  clock.defer(() => limits.flush())
  clock.advance(1)
  expect(limits.admit('other', '', 1)).toBe('yes')
  const blocker = limits.take()
  for (let i = 0; i < 2; i++) {
    expect(start('first')).toBe(false)
    clock.advance(1)
  }
  blocker.release()
  expect(start('urgent')).toBe(true)
  limits.take().release()
  expect(start('first')).toBe(true)
})
