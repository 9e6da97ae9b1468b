/** Queue pauses and run-time concurrency, alone and together with other features. */

import { describe, expect, test } from 'vitest'
import { DEFAULT_OPTIONS } from '../../../src/engine/config.ts'
import { defineHandler, RateLimitError, type Run } from '../../../src/index.ts'
import { CONTROLS_MAX } from '../../../src/model/task/controls/queue-controls.ts'
import type { TestMesh } from '../../../testing/index.ts'
import { NodeFixture, SHORT_SEGMENTS } from '../../node/fixture.ts'
import { meshOf } from '../meshes.ts'

const tasks = (length: number, more: object = {}) =>
  Array.from({ length }, (_, payload) => ({ name: 'work', payload, ...more }))
const handlers = { work: () => 0, other: () => 0 }
const TINY = { ...SHORT_SEGMENTS, dispatcher: { ...DEFAULT_OPTIONS.dispatcher, queueMax: 8 }, backlogMax: 8 }

describe('pauseQueue', () => {
  test.each([{}, { guarantee: 'exactly-once' }, { inOrder: true }])(
    'holds queued and new tasks, and keeps their order (%j)',
    async kind => {
      const mesh = await meshOf({ concurrency: 1 })
      const all = tasks(10, { tenant: 'a', ...kind })
      const [first] = await mesh.node.schedule(all.slice(0, 5))
      await mesh.advance('1s')
      const { until } = await mesh.node.pauseQueue('work', { for: '1h' })
      mesh.node.handle('work', () => 0)
      await mesh.node.schedule(all.slice(5))
      await mesh.advance('59m')
      expect(mesh.runs).toHaveLength(0)
      expect((await mesh.node.explain(first.id)).reasons[0].text).toContain('queue "work" is paused until')
      await mesh.advance('2m')
      expect(mesh.runs.map(run => run.payload)).toEqual(all.map(task => task.payload))
      expect(mesh.runs[0].at - Number(until)).toBeLessThan(1100)
      const status = await mesh.node.status()
      expect([status.pausedQueues, status.counters.late]).toEqual([undefined, 0])
    },
  )

  test('a paused tenant blocks no other tenant, even beyond the limit on lanes, and survives a crash', async () => {
    const bed = new NodeFixture(TINY)
    await bed.start()
    const others = tasks(100).map(task => ({ ...task, tenant: `t${task.payload}` }))
    const all = [...tasks(40, { tenant: 'a' }), ...others, ...tasks(60, { tenant: 'b' }), ...others]
    for (let at = 0; at < all.length; at += 20) await bed.done(bed.node.schedule(all.slice(at, at + 20)))
    for (const tenant of ['a', 'b']) await bed.done(bed.node.pauseQueue('work', { tenant }))
    const order: unknown[] = []
    bed.handle('work', run => void (run.tenant === 'b' && order.push(run.payload)))
    for (const crashes of [false, true]) {
      if (crashes) {
        bed.crash()
        await bed.start()
      }
      await bed.clock.advanceBy(5000)
      const status = await bed.done(bed.node.status())
      expect([bed.entered.length, status.runs.queued]).toEqual([200, 100])
      expect((await bed.done(bed.node.queues()))[0]).toMatchObject({ queued: 100, scheduled: 0 })
      expect(status.tasks.inMemory).toBeLessThan(25)
    }
    await bed.done(bed.node.resumeQueue('work', { tenant: 'b' }))
    await bed.clock.advanceBy(5000)
    expect(order).toEqual(tasks(60).map(task => task.payload))
    expect(bed.entered).toHaveLength(260)
    await bed.stop()
  })

  test('holds retries, whether or not they are already queued', async () => {
    const bed = new NodeFixture(TINY, { concurrency: 1 })
    bed.handle('work', run => (run.attempt === 1 ? Promise.reject(new Error('down')) : bed.sleep(1000)))
    await bed.start()
    for (const base of ['1s', '10s'])
      await bed.done(bed.node.schedule(tasks(10, { retry: { kind: 'fixed', base } })))
    await bed.until(1500)
    await bed.done(bed.node.pauseQueue('work'))
    await bed.until(20_000)
    expect(bed.entered).toHaveLength(21)
    for (const { task } of bed.entered) await bed.done(bed.node.task(task))
    expect((await bed.done(bed.node.queues()))[0]).toMatchObject({ queued: 19, retrying: 0 })
    await bed.done(bed.node.resumeQueue('work'))
    await bed.until(45_000)
    expect(bed.entered).toHaveLength(40)
    await bed.stop()
  })

  test('reaches a restarting node before it runs the tasks of which it has the only replica', async () => {
    const mesh = await meshOf({ nodes: 3, replicas: 1, handlers })
    await mesh.node.schedule(tasks(20, { after: '3s' }))
    mesh.crash(2)
    await mesh.node.pauseQueue('work')
    await mesh.advance('5s')
    await mesh.restart(2)
    await mesh.advance('5s')
    expect(mesh.runs).toHaveLength(0)
  })

  test('reaches nodes that return or join, and a returning node does not revive it', async () => {
    const mesh = await meshOf({ nodes: 3, handlers })
    await mesh.node.schedule([
      ...tasks(20, { after: '3s' }),
      ...tasks(5, { after: '3s', guarantee: 'exactly-once' }),
    ])
    mesh.crash(2)
    expect((await mesh.node.pauseQueue('work')).unconfirmed).toHaveLength(1)
    await mesh.advance('5s')
    await mesh.restart(2)
    await mesh.advance('10s')
    mesh.crash(1)
    await mesh.restart(1, { wipe: true })
    await mesh.node.schedule({ name: 'other' })
    await mesh.advance('30s')
    expect(mesh.runs.map(run => run.handler)).toEqual(['other'])
    mesh.crash(2)
    expect(await mesh.nodes[1].resumeQueue('work')).toMatchObject({ resumed: true })
    await mesh.restart(2)
    await mesh.advance('30s')
    expect(new Set(mesh.ran('work').map(run => run.task)).size).toBe(25)
    for (const node of mesh.nodes) expect((await node.status()).pausedQueues).toBeUndefined()
  })

  test.each([
    ['skip', [4]],
    ['once', [3, 4]],
    ['all', [1, 2, 3, 4]],
  ] as const)('counts as downtime for misfire %s', async (misfire, hours) => {
    const mesh = await meshOf({ handlers })
    await mesh.node.schedule({ name: 'work', cron: '@hourly', misfire })
    await mesh.node.pauseQueue('work', { for: '3h30m' })
    await mesh.advance('4h10m')
    expect(mesh.runs.map(run => new Date(run.scheduledAt).getUTCHours())).toEqual(hours)
  })

  test('lets a workflow reach its next sleep, and does not pause a limit of the same name', async () => {
    const mesh = await meshOf()
    const steps: string[] = []
    const work = async (run: Run) => {
      await run.step('slow', () => mesh.sleep('5s'))
      await run.step('call', () => steps.push('call'), { limit: 'work' })
      await run.sleep('1m')
      await run.step('last', () => steps.push('last'))
    }
    mesh.node.handle('work', work, { limit: { name: 'work', rate: '10/s' } })
    await mesh.node.schedule({ name: 'work' })
    await mesh.advance('1s')
    await mesh.node.pauseQueue('work')
    await mesh.node.schedule({ id: 'soon', name: 'work', startWithin: '1m' })
    await mesh.advance('5m')
    expect(steps).toEqual(['call'])
    expect(JSON.stringify(await mesh.node.runs('soon'))).toContain('its queue was paused')
    await mesh.node.resumeQueue('work')
    await mesh.advance('1s')
    expect(steps).toEqual(['call', 'last'])
  })

  test('keeps a tenant out of batches and forecasts, also after its handler was resumed', async () => {
    const mesh = await meshOf()
    await mesh.node.pauseQueue('work', { tenant: 'a' })
    await mesh.node.pauseQueue('work')
    const batches: string[] = []
    mesh.node.handle('work', runs => void batches.push(runs.map(run => run.tenant).join('')), { batch: 9 })
    const all = await mesh.node.schedule([...tasks(3, { tenant: 'a' }), ...tasks(3, { tenant: 'b' })])
    expect(await mesh.node.forecast(all[0].id)).toMatchObject({ startsAt: null })
    expect(await mesh.node.forecast(all[5].id)).toMatchObject({ position: 3 })
    await mesh.node.resumeQueue('work')
    await mesh.advance('5s')
    expect(batches).toEqual(['bbb'])
  })

  test('limits the number of pauses and tombstones', async () => {
    const bed = new NodeFixture()
    await bed.start()
    const { queueControls } = bed.engine.execution
    const pause = { kind: 'pause', name: 'work', stamp: 1, since: 0 } as const
    queueControls.merge(
      tasks(3 * CONTROLS_MAX).map(({ payload: i }) => ({
        ...pause,
        tenant: `t${i}`,
        until: i % 3 === 0 ? null : 1,
      })),
    )
    await expect(bed.done(bed.node.pauseQueue('other'))).rejects.toThrow('the maximum')
    await bed.done(bed.node.resumeQueue('work', { tenant: 't0' }))
    await bed.done(bed.node.pauseQueue('other'))
    expect(queueControls.all).toHaveLength(2 * CONTROLS_MAX)
    await bed.stop()
  })

  test('stays ended after the return of a node that has missed more changes than the tombstone limit', async () => {
    const mesh = await meshOf({ nodes: 3 })
    await mesh.node.pauseQueue('work')
    mesh.crash(2)
    await mesh.advance('1m')
    await mesh.node.resumeQueue('work')
    await mesh.node.pauseQueue('work')
    await mesh.node.resumeQueue('work')
    await mesh.advance('1s')
    const ends = tasks(CONTROLS_MAX + 1).map(({ payload }) =>
      mesh.node.resumeQueue('other', { tenant: `t${payload}` }),
    )
    await mesh.until(Promise.all(ends))
    await mesh.restart(2)
    await mesh.advance('2m')
    for (const node of mesh.nodes) expect((await node.status()).pausedQueues).toBeUndefined()
  })
})

test.each(['rate limit', 'breaker'])('resumeQueue ends the pause of a %s on all nodes', async cause => {
  const mesh = await meshOf({ nodes: 3 })
  let isDown = true
  const work = () => {
    if (isDown) throw cause === 'breaker' ? new Error('down') : new RateLimitError({ retryAfter: '1h' })
  }
  mesh.node.handle('work', work, { circuitBreaker: true, retry: { kind: 'immediate', max: 1000 } })
  await mesh.node.schedule(tasks(12))
  await mesh.advance('1s')
  isDown = false
  expect(await mesh.nodes[1].resumeQueue('work')).toMatchObject({ resumed: true })
  await mesh.advance('1s')
  expect(mesh.ran({ outcome: 'completed' })).toHaveLength(12)
  expect(await mesh.node.resumeQueue('work')).toMatchObject({ resumed: false })
})

describe('a concurrency that is set at run time', () => {
  test.each([
    [3, undefined],
    [1, { concurrency: 6 }],
    [1, { name: 'partner', rate: '100/s', cost: () => 1 }],
  ])('counts running attempts, and expires (%i nodes, limit %j)', async (nodes, limit) => {
    const mesh = await meshOf({ nodes })
    const running = () => mesh.ran({ outcome: 'running' }).length
    mesh.node.handle('work', () => mesh.sleep('10s'), { limit })
    await mesh.node.schedule(tasks(4))
    await mesh.advance('1s')
    await mesh.node.setLimit('work', { concurrency: 2, for: '15s' })
    await mesh.node.schedule(tasks(6))
    await mesh.advance('7s')
    expect(running()).toBe(4)
    await mesh.advance('6s')
    expect(running()).toBe(2)
    expect((await mesh.node.status()).limits?.at(-1)).toMatchObject({
      concurrency: 2,
      running: 2,
      waiting: 4,
    })
    await mesh.advance('4s')
    expect(running()).toBe(6)
  })

  test.each([
    [undefined, 5],
    [{ concurrency: 1, per: 'tenant' }, 1],
  ] as const)('applies to one tenant after a restart (limit %j)', async (limit, declared) => {
    const work = defineHandler({ limit }, (): Promise<void> => mesh.sleep('1m'))
    const mesh: TestMesh = await meshOf({ handlers: { work } })
    await mesh.node.setLimit('work', { concurrency: 3, tenant: 'a' })
    mesh.crash(0)
    await mesh.restart(0)
    for (const tenant of ['a', 'b']) await mesh.node.schedule(tasks(5, { tenant, payload: tenant }))
    const started = () => ['a', 'b'].map(tenant => mesh.runs.filter(run => run.payload === tenant).length)
    await mesh.advance('5s')
    expect(started()).toEqual([3, declared])
    expect((await mesh.node.status()).limits?.at(-1)).toMatchObject({ tenant: 'a', running: 3, waiting: 2 })
    await mesh.node.setLimit('work', { concurrency: null, tenant: 'a' })
    await mesh.advance('5s')
    expect(started()).toEqual([Math.max(3, declared), declared])
  })
})

test('invalid options are rejected', async () => {
  const { node } = await meshOf({ handlers })
  await node.setLimit('work', { concurrency: 1 })
  for (const [field, call] of [
    ['name', () => node.pauseQueue('a/b')],
    ['tenant', () => node.pauseQueue('work', { tenant: '' })],
    ['for', () => node.pauseQueue('work', { for: '400d' })],
    ['concurrency', () => node.setLimit('work', { concurrency: 0 })],
    ['name', () => node.setLimit('wrok', { concurrency: 1 })],
    ['name', () => node.setLimit('work', { rate: '1/s' })],
    ['tenant', () => node.setLimit('work', { rate: '1/s', tenant: 'a' })],
  ] as const)
    await expect(call()).rejects.toMatchObject({ code: 'INVALID', field })
})
