/** The rules for starting a run hold after any kind of wait, and backing off delays only the runs concerned. */

import { describe, expect, test } from 'vitest'
import { defineHandler, NonRetryableError, RateLimitError, type Run } from '../../../src/index.ts'
import { meshOf } from '../meshes.ts'

const tasks = (length: number, more: object = {}) => Array.from({ length }, () => ({ name: 'work', ...more }))

/** Returns a handler whose call number `at` reports a rate limit. */
function limitedOnce(retryAfter: string, at = 1): () => void {
  let calls = 0
  return () => {
    if (++calls === at) throw new RateLimitError({ retryAfter })
  }
}

describe('several rates', () => {
  test.each([1, 3])('all hold for the steps of a shared limit on %i nodes', async nodes => {
    const limit = ['3/s', '8/h'].map(rate => ({ name: 'partner', rate }))
    let calls = 0
    const work = (run: Run) => run.step('call', () => calls++, { limit: 'partner' })
    const mesh = await meshOf({ nodes, handlers: { other: defineHandler({ limit }, () => 0), work } })
    await mesh.advance('5s')
    await mesh.node.schedule(tasks(12))
    await mesh.advance(900)
    expect(calls).toBe(3)
    await mesh.advance('15s')
    expect(calls).toBe(8)
  })

  test.each([
    [10, 3],
    [400, 2],
  ])('have their own costs (%i tokens allow %i runs)', async (payload, count) => {
    const mesh = await meshOf()
    mesh.node.handle('work', () => 0, { limit: [{ rate: '3/m' }, { rate: '1000/m', cost: n => n }] })
    await mesh.node.schedule(tasks(9, { payload }))
    await mesh.advance('30s')
    expect(mesh.runs).toHaveLength(count)
  })

  test('can be changed separately, up to the maximum that the error names', async () => {
    const mesh = await meshOf()
    mesh.node.handle('work', () => 0, { limit: [{ rate: '3/s' }, { rate: '2000/d' }] })
    await mesh.node.setLimit('work:1s', { rate: '5/s' })
    await mesh.node.schedule(tasks(9))
    await mesh.advance(500)
    expect(mesh.runs).toHaveLength(5)
    await expect(mesh.node.setLimit('work', { rate: '20000000/m' })).rejects.toThrow('at most 1000000')
  })
})

describe('a rate limit error', () => {
  test.each([
    ['skip', [1, 1]],
    ['once', [1, 1, 6]],
    [{ kind: 'all', max: 3 }, [1, 1, 4, 5, 6]],
  ] as const)('counts as downtime for misfire %j', async (misfire, hours) => {
    const mesh = await meshOf({ handlers: { work: limitedOnce('5h30m') } })
    await mesh.node.schedule({ name: 'work', cron: '@hourly', misfire })
    await mesh.advance('6h45m')
    expect(mesh.runs.map(run => new Date(run.scheduledAt).getUTCHours())).toEqual(hours)
  })

  test.each([
    [1, 'handler'],
    [3, 'handler'],
    [1, 'step'],
    [1, 'call'],
  ] as const)('pauses only its tenant (%i nodes, limit on the %s)', async (nodes, place) => {
    const mesh = await meshOf({ nodes })
    const limit = { name: 'shop', rate: '10/s', per: 'tenant' } as const
    const request = limitedOnce('10s')
    for (const node of mesh.nodes) {
      node.handle(place === 'handler' ? 'work' : 'other', request, { limit })
      if (place === 'step') node.handle('work', run => run.step('call', request, { limit: 'shop' }))
      if (place === 'call') node.handle('work', ({ tenant }) => node.withLimit('shop', request, { tenant }))
    }
    await mesh.node.schedule(tasks(1, { tenant: 'a/1', payload: 'a' }))
    await mesh.advance('5s')
    await mesh.node.schedule([
      ...tasks(4, { tenant: 'a/1', payload: 'a' }),
      ...tasks(4, { tenant: 'b', payload: 'b' }),
    ])
    const completed = () =>
      mesh
        .ran({ outcome: 'completed' })
        .map(run => run.payload)
        .sort()
        .join('')
    await mesh.advance('4s')
    expect(completed()).toBe('bbbb')
    await mesh.advance('8s')
    expect(completed()).toBe('aaaaabbbb')
  })
})

describe('a forecast', () => {
  test('carries the wait across closing time, and has no start beyond a deadline', async () => {
    const mesh = await meshOf({ startAt: '2026-01-05T16:58:00Z' })
    await mesh.node.calendars.set('office', { hours: '09:00-17:00' })
    mesh.node.handle('work', () => mesh.sleep('1s'), { limit: { rate: '10/m' } })
    await mesh.node.schedule([
      ...tasks(55, { only: 'office' }),
      { id: 'last', name: 'work', only: 'office' },
      { id: 'late', name: 'work', only: 'office', startWithin: '1h' },
    ])
    await mesh.advance('10s')
    const { startsAt } = await mesh.node.forecast('last')
    expect(new Date(startsAt ?? 0).toISOString()).toMatch(/^2026-01-06T09:03/)
    expect(await mesh.node.forecast('late')).toMatchObject({ startsAt: null })
  })

  test("includes the pause of the run's tenant", async () => {
    const mesh = await meshOf()
    mesh.node.handle('work', limitedOnce('1h'), { limit: { rate: '1/s', per: 'tenant' } })
    await mesh.node.schedule({ id: 'a', name: 'work', tenant: 'acme' })
    await mesh.advance('1m')
    const { startsAt, blockedBy } = await mesh.node.forecast('a')
    expect(((startsAt ?? 0) - mesh.now) / 60_000).toBeCloseTo(59)
    expect(blockedBy?.text).toContain('paused for tenant "acme"')
  })
})

test.each<[string, (run: Run) => unknown, boolean]>([
  ['non-retryable errors', () => Promise.reject(new NonRetryableError('bad address')), false],
  [
    'some errors among sleeping workflows',
    run => (run.payload === 0 ? Promise.reject(new Error()) : run.sleep('1d')),
    false,
  ],
  [
    'steps that wait for a retry',
    run => run.step('call', () => Promise.reject(new Error()), { retry: { kind: 'fixed', base: '1h' } }),
    true,
  ],
])('a circuit breaker judges %s', async (_, work, isOpen) => {
  const mesh = await meshOf()
  mesh.node.handle('work', work, { circuitBreaker: true, concurrency: 1 })
  await mesh.node.schedule(tasks(60, { retry: false }).map((task, i) => ({ ...task, payload: i % 4 })))
  await mesh.advance('3s')
  expect((await mesh.node.status()).limits?.[0]?.circuitOpen ?? false).toBe(isOpen)
})

describe.each([{ debounce: '1s' }, { throttle: '1s' }])('with %j', options => {
  test.each([
    ['sleeps', 'new'],
    ['sleeps', 'old'],
    ['is running', 'new'],
    ['is rate-limited', 'new'],
  ])('a call follows a workflow that %s (%s payload)', async (state, latest) => {
    const mesh = await meshOf()
    const events: string[] = []
    const request = limitedOnce('1m')
    mesh.node.handle('work', async run => {
      await run.step('read', () => events.push(`read ${run.payload}`))
      if (state === 'is rate-limited') request()
      else await (state === 'sleeps' ? run : mesh).sleep('1m')
      events.push(`write ${run.payload}`)
    })
    for (const payload of ['old', latest, latest]) {
      await mesh.node.schedule({ name: 'work', key: 'doc', payload, ...options })
      await mesh.advance('5s')
    }
    await mesh.advance('4m')
    expect(events).toEqual(['read old', 'write old', `read ${latest}`, `write ${latest}`])
  })
})

test('a prefetched run that returns to the queue keeps its start deadline', async () => {
  const mesh = await meshOf()
  mesh.node.handle('work', limitedOnce('1m', 50), { concurrency: 1 })
  await mesh.node.schedule(tasks(100, { startWithin: '10s' }))
  await mesh.advance('2m')
  expect(mesh.runs.filter(run => run.lateMs > 10_000).map(run => run.id)).toEqual([mesh.runs[49]?.id])
})

test('an interval from completion can be paused while it runs', async () => {
  const mesh = await meshOf()
  mesh.node.handle('work', () => mesh.sleep('5s'))
  await mesh.node.schedule({ id: 'a', name: 'work', every: '10s', from: 'completion' })
  await mesh.until(() => mesh.runs.length > 0)
  await mesh.node.pause('a')
  await mesh.advance('1m')
  expect(mesh.runs).toHaveLength(1)
  await mesh.node.resume('a')
  await mesh.advance('11s')
  expect(mesh.runs).toHaveLength(2)
})

test.each([undefined, { rate: '50/s', per: 'tenant' } as const])(
  'resetting the limit %j ends its pause on all nodes',
  async limit => {
    const mesh = await meshOf({ nodes: 3, handlers: { work: defineHandler({ limit }, limitedOnce('1h')) } })
    for (const count of [1, 9]) {
      await mesh.node.schedule(tasks(count, { tenant: 'acme' }))
      await mesh.advance('4s')
    }
    expect(mesh.runs).toHaveLength(1)
    await mesh.node.setLimit('work', { rate: null })
    await mesh.advance('2s')
    expect(mesh.ran({ outcome: 'completed' })).toHaveLength(10)
  },
)

test.each([1, 2])('tenants with a concurrency limit share %i busy workers equally', async concurrency => {
  const mesh = await meshOf()
  mesh.node.handle('work', () => mesh.sleep('2s'), { concurrency, limit: { concurrency: 1, per: 'tenant' } })
  await mesh.node.schedule([...'abcde'].flatMap(tenant => tasks(10, { tenant, payload: tenant })))
  await mesh.until(() => mesh.runs.length >= 15)
  expect(
    mesh.runs
      .slice(0, 15)
      .map(run => run.payload)
      .sort()
      .join(''),
  ).toBe('aaabbbcccdddeee')
})
