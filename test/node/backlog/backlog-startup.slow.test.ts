/** A restarted node starts tasks in the right order while it is still scanning its backlog. */

import { describe, expect, test, vi } from 'vitest'
import { below, pickOf, SeededRandom } from '../../../sim/seeded-random.ts'
import { DueScans } from '../../../src/engine/runs/backlog/due-scans.ts'
import { OrderedTasks } from '../../../src/engine/runs/backlog/in-order.ts'
import { LaneCursors } from '../../../src/engine/runs/backlog/lane-cursors.ts'
import { matrix } from '../../support/matrix.ts'
import { NodeFixture, SHORT_SEGMENTS } from '../fixture.ts'
import { fill, record, removeLaneIndex, restart, started, times } from './backlog-fixture.ts'

describe.each(matrix(['crash', 'shutdown']))('after a %s', how => {
  test('startup takes equally long with ten times the backlog', async () => {
    const durations = []
    for (const count of [400, 4000]) {
      const bed = await started()
      await fill(bed, times(count))
      durations.push(await restart(bed, how))
      expect((await bed.done(bed.node.status())).runs.queued).toBe(count)
      await bed.stop()
    }
    expect(durations[1]).toBeLessThan(1.2 * durations[0])
  })

  test('an urgent task, a small tenant and another handler do not wait for the scan', async () => {
    const bed = await started()
    await fill(
      bed,
      times(2000, payload => ({ payload })),
    )
    await fill(bed, [
      { payload: 'urgent', priority: 5 },
      { payload: 'small', tenant: 'small' },
      { name: 'other', payload: 'stored' },
    ])
    await fill(bed, times(2000))
    await restart(bed, how)
    const [work, other] = [record(bed), record(bed, 'other')]
    await fill(bed, [{ name: 'other', payload: 'new' }])
    await bed.clock.advanceBy(100)
    expect(work.slice(0, 5)).toEqual(['urgent', 0, 'small', 1, 2])
    expect(other).toEqual(['stored', 'new'])
    expect(bed.engine.isLoading).toBe(true)
    await bed.stop()
  })

  test('the first start on the data of version 0.6.0 logs its migration, and keeps the start order', async () => {
    const bed = await started()
    const ordered = times(20, i => ({ name: 'other', inOrder: true, tenant: 'a', payload: i }))
    const plain = times(8000, payload => ({ payload }))
    await fill(bed, [
      ...ordered.slice(0, 10),
      ...plain,
      ...ordered.slice(10),
      { payload: 'urgent', priority: 5 },
    ])
    await restart(bed, how, 0, removeLaneIndex, 60_000)
    expect(bed.logged[0]).toMatch(/^Indexing the stored tasks before the node starts: \d+ so far/)
    expect(bed.logged.at(-1)).toMatch(/^Indexed \d+ stored tasks in \d+ s/)
    bed.disk.latencyMs = call => (call === 'read' ? 10 : 0.2)
    const [work, other] = [record(bed), record(bed, 'other')]
    await bed.clock.advanceBy(2000)
    expect([other, bed.engine.isLoading]).toEqual([times(20, i => i), true])
    await bed.clock.advanceBy(120_000)
    expect(work).toEqual(['urgent', ...times(8000, i => i)])
    await bed.stop()
  })

  describe('a lower priority does not overtake', () => {
    const urgent = (payload, tenant = 'a') => ({ payload, tenant, priority: 5, inOrder: true })
    const plain = count => times(count, () => ({ payload: 'plain' }))

    test('a stored inOrder task, which starts before the scan reaches it', async () => {
      const bed = await started()
      await fill(bed, [...plain(4000), urgent('urgent'), ...plain(1000)])
      await restart(bed, how)
      const work = record(bed)
      await bed.clock.advanceBy(100)
      expect(work.slice(0, 2)).toEqual(['urgent', 'plain'])
      expect(bed.engine.isLoading).toBe(true)
      await bed.stop()
    })

    test('a new inOrder task', async () => {
      const bed = await started()
      await fill(bed, plain(2000))
      await restart(bed, how)
      await fill(bed, [urgent('urgent')])
      const work = record(bed)
      await bed.clock.advanceBy(30_000)
      expect([work.indexOf('urgent'), work.length]).toEqual([0, 2001])
      await bed.stop()
    })

    test('an inOrder task that the scan finds long after its predecessor', async () => {
      const bed = await started()
      await fill(bed, [urgent('first'), ...plain(2000), urgent('second'), ...plain(1000)])
      await restart(bed, how)
      const work = record(bed)
      await bed.clock.advanceBy(30_000)
      expect(work.slice(0, 3)).toEqual(['first', 'second', 'plain'])
      await bed.stop()
    })

    test('a few inOrder tasks among more sequences of their own handler than fit in memory', async () => {
      const bed = await started()
      const ordinary = times(1500, i => ({ payload: 'plain', inOrder: true, tenant: `t${i}` }))
      const urgents = times(20, i => urgent('urgent', `u${i}`))
      await fill(bed, [...urgents, ...ordinary, ...times(10, () => urgents).flat(), ...plain(1000)])
      await restart(bed, how)
      const work = record(bed)
      await bed.clock.advanceBy(120_000)
      // The last urgent task waits for its predecessor, so the worker can get one other task first.
      expect([work.lastIndexOf('urgent'), work.length]).toEqual([220, 2720])
      await bed.stop()
    })

    test('an inOrder task while the sequences do not fit in memory', async () => {
      const bed = await started()
      await fill(
        bed,
        times(300, i => ({ name: 'other', inOrder: true, tenant: `t${i}` })),
      )
      await fill(bed, [...plain(500), urgent('urgent'), ...plain(2500)])
      await restart(bed, how)
      const work = record(bed)
      await bed.clock.advanceBy(80_000)
      expect([work[0], work.length]).toEqual(['urgent', 3001])
      await bed.stop()
    })
  })

  test('an inOrder task that waits for the scan does not delay its own priority', async () => {
    const bed = await started()
    await fill(bed, [...times(2000), { inOrder: true, tenant: 'a' }])
    await restart(bed, how)
    const work = record(bed)
    await bed.clock.advanceBy(100)
    expect(work.length).toBeGreaterThan(5)
    expect(bed.engine.isLoading).toBe(true)
    await bed.stop()
  })

  test.each([
    ['a long queue', {}],
    ['a long FIFO queue', { inOrder: true, tenant: 'a' }],
    ['a long queue of tasks with a start deadline', { startWithin: '1h' }],
  ])('%s drains in order before the scan reaches it', async (_, options) => {
    const bed = await started()
    await fill(bed, times(20_000))
    await fill(
      bed,
      times(300, payload => ({ name: 'other', payload, ...options })),
    )
    await restart(bed, how)
    const other = record(bed, 'other')
    await bed.clock.advanceBy(8000)
    expect(bed.engine.isLoading).toBe(true)
    expect(other).toEqual(times(300, i => i))
    await bed.stop()
  })

  test('a FIFO queue starts before the scan ends, although the FIFO queues do not fit in memory', async () => {
    const bed = await started()
    await fill(
      bed,
      times(3000, i => ({ inOrder: true, tenant: `t${i % 500}` })),
    )
    await fill(
      bed,
      times(3, payload => ({ name: 'other', inOrder: true, tenant: 'a', payload })),
    )
    await restart(bed, how)
    const other = record(bed, 'other')
    await bed.clock.advanceBy(1500)
    expect([other, bed.engine.isLoading]).toEqual([[0, 1, 2], true])
    await bed.stop()
  })

  test('an inOrder task that waits for its retry keeps its turn against an older task that was resumed', async () => {
    const bed = await started()
    const fifo = {
      name: 'other',
      inOrder: true,
      tenant: 'a',
      retry: { kind: 'fixed', base: '1m', jitter: false },
    }
    const { id } = await bed.done(bed.node.schedule({ ...fifo, payload: 'older', after: 1000 }))
    await bed.done(bed.node.pause(id))
    await bed.clock.advanceBy(1000)
    await fill(bed, [...times(4000), { ...fifo, payload: 'newer' }])
    const starts = []
    bed.handle('other', ({ payload, attempt }) => {
      starts.push(payload)
      if (payload === 'newer' && attempt === 1) throw new Error('not yet')
    })
    await bed.clock.advanceBy(100)
    await bed.done(bed.node.resume(id))
    await fill(bed, times(400))
    await restart(bed, how)
    await bed.clock.advanceBy(120_000)
    expect(starts).toEqual(['newer', 'newer', 'older'])
    await bed.stop()
  })

  test('tasks that became due during the downtime neither delay the startup nor hide an urgent task', async () => {
    const durations = []
    for (const count of [800, 8000]) {
      const bed = await started()
      const at = Math.ceil(bed.clock.now()) + 3_600_000
      await fill(bed, [
        ...times(count, payload => ({ at, payload })),
        { at: at + 1000, payload: 'urgent', priority: 5 },
      ])
      durations.push(await restart(bed, how, 7_200_000))
      const work = record(bed)
      await bed.clock.advanceBy(100)
      expect([work.slice(0, 4), bed.engine.isLoading]).toEqual([['urgent', 0, 1, 2], true])
      await bed.stop()
    }
    expect(durations[1]).toBeLessThan(1.2 * durations[0])
  })

  test.each([
    ['shortly before', 9000, 1],
    ['long before', 1000, 0],
  ])(
    "the scan's duration does not count for `misfire: 'skip'` (due %s the restart)",
    async (_, dueMs, runs) => {
      const bed = await started()
      await fill(bed, times(8000))
      const at = Math.ceil(bed.clock.now()) + dueMs
      await fill(bed, [{ payload: 'skippable', at, misfire: { kind: 'skip', after: '3s' } }, ...times(400)])
      await restart(bed, how, 10_000)
      const work = record(bed)
      await bed.clock.advanceBy(60_000)
      expect([work.filter(each => each === 'skippable').length, work.length]).toEqual([runs, 8400 + runs])
      await bed.stop()
    },
  )

  describe('a waiting limit does not wait for the scan', () => {
    /** Returns the error codes of the calls, which are made one by one after a restart. */
    async function outcomesOf(stored, limit, calls) {
      const bed = await started()
      await fill(bed, [...times(10_000), ...stored])
      await restart(bed, how)
      bed.node.handle('work', () => new Promise(() => undefined), { limit })
      bed.node.handle('other', () => new Promise(() => undefined), { limit })
      await bed.done(bed.node.freeze({ for: '1h' }))
      const outcomes = []
      for (const call of calls) {
        const outcome = bed.node.schedule({ name: 'work', ...call }).then(({ status }) => status)
        outcomes.push(await bed.done(outcome.catch(({ code }) => code)))
      }
      expect(bed.engine.isLoading).toBe(true)
      bed.crash()
      return outcomes
    }
    const ONE_FITS = ['created', 'QUEUE_FULL']

    test.each([
      [5000, ['QUEUE_FULL']],
      [20_000, ['created']],
    ])('of %i on the handler with the backlog', async (waiting, expected) => {
      expect(await outcomesOf([], { waiting }, [{}])).toEqual(expected)
    })

    test('of another handler, and counts only the delayed tasks that are due', async () => {
      const other = { name: 'other' }
      const stored = [
        ...times(49, () => ({ ...other, after: 1 })),
        ...times(20, () => ({ ...other, after: '1d' })),
      ]
      expect(await outcomesOf([...stored, ...times(400)], { waiting: 50 }, [other, other])).toEqual(ONE_FITS)
    })

    test('of a tenant, and counts all of its priorities and FIFO tasks', async () => {
      const tenant = 'small'
      const stored = times(49, i => ({ tenant, priority: i % 4, inOrder: i % 5 === 0 }))
      expect(await outcomesOf(stored, { per: 'tenant', waiting: 50 }, [{ tenant }, { tenant }])).toEqual(
        ONE_FITS,
      )
    })
  })

  test('recurring and delayed tasks start on time during the scan', async () => {
    const bed = await started()
    bed.handle('timed')
    await fill(bed, [
      { name: 'timed', id: 'tick', every: '1s' },
      { name: 'timed', id: 'later', after: '20s' },
    ])
    await fill(bed, times(4000))
    await restart(bed, how)
    bed.disk.latencyMs = call => (call === 'read' ? 100 : 0.2)
    const from = bed.now
    await bed.clock.advanceBy(25_000)
    expect(bed.engine.isLoading).toBe(true)
    const lateness = bed.entered
      .filter(each => each.scheduledAt > from)
      .map(each => each.at - each.scheduledAt)
    expect(lateness).toHaveLength(26)
    expect(Math.max(...lateness)).toBeLessThan(20)
    await bed.stop()
  })

  test.each([1, 2, 3, 4])('the start order is the same as without a restart (seed %i)', async seed => {
    const random = new SeededRandom(`startup ${seed}`)
    const tenants = pickOf(random, [1, 5, 40])
    // The higher priority begins in the middle, where the scan arrives late.
    const tasks = times(1200, payload => ({
      payload,
      priority: payload < 600 ? 0 : pickOf(random, [0, 0, 9]),
      tenant: `t${below(random, 1 + below(random, tenants))}`,
    }))
    const orders = []
    for (const restarts of [false, true]) {
      const bed = await started()
      await fill(bed, tasks)
      if (restarts) await restart(bed, how)
      expect(bed.engine.isLoading).toBe(restarts)
      orders.push(record(bed))
      await bed.clock.advanceBy(30_000)
      await bed.stop()
    }
    expect(orders[0]).toHaveLength(tasks.length)
    expect(orders[1]).toEqual(orders[0])
  })

  test('further restarts during the scan lose no task, even beyond the limit on lanes', async () => {
    const bed = await started()
    await fill(
      bed,
      times(2400, payload => ({ payload, tenant: `t${payload % 600}` })),
    )
    await restart(bed, how)
    const payloads = record(bed)
    for (const ms of [0, 50, 300]) {
      await bed.clock.advanceBy(ms)
      expect(bed.engine.isLoading).toBe(true)
      await restart(bed, how)
    }
    await bed.clock.advanceBy(60_000)
    const byTenant = Map.groupBy(new Set(payloads), payload => payload % 600)
    expect(byTenant.size).toBe(600)
    for (const [tenant, own] of byTenant) expect(own).toEqual(times(4, i => tenant + 600 * i))
    expect(await bed.done(bed.node.status())).toMatchObject({ runs: { queued: 0 }, withoutWorker: [] })
    await bed.stop()
  })
})

test('a FIFO backlog starts in order during the scan', async () => {
  const bed = await started()
  await fill(
    bed,
    times(1500, payload => ({ payload, inOrder: true, tenant: 'a' })),
  )
  await restart(bed, 'shutdown')
  const payloads = record(bed)
  await fill(bed, [{ payload: 1500, inOrder: true, tenant: 'a' }])
  await bed.clock.advanceBy(500)
  expect(bed.engine.isLoading).toBe(true)
  expect(payloads.length).toBeGreaterThan(5)
  await bed.clock.advanceBy(60_000)
  expect(payloads).toEqual(times(1501, i => i))
  await bed.stop()
})

test.each(
  matrix([
    ['one handler', 1, SHORT_SEGMENTS],
    ['50 handlers', 50, SHORT_SEGMENTS],
    ['the journal', 1, {}],
  ]),
)('a turn after a restart checks few of the FIFO queues of %s', async (_, handlers, options) => {
  const queues = 3000
  const bed = new NodeFixture(options)
  await bed.start()
  const queueOf = i => ({ name: `work-${i % handlers}`, tenant: `t${i % queues}` })
  await fill(
    bed,
    times(3 * queues, i => ({ ...queueOf(i), inOrder: true, payload: i })),
  )
  using checks = vi.spyOn(DueScans.prototype, 'cursorHasMore')
  using turns = vi.spyOn(OrderedTasks.prototype, 'next')
  using seeks = vi.spyOn(LaneCursors.prototype, 'request')
  await restart(bed, 'shutdown', 0, undefined, 60_000)
  const payloads = times(handlers, i => record(bed, `work-${i}`))
  await bed.clock.advanceBy(30_000)
  const byQueue = Map.groupBy(payloads.flat(), payload => payload % queues)
  expect(byQueue).toEqual(new Map(times(queues, i => [i, [i, i + queues, i + 2 * queues]])))
  expect(checks.mock.calls.length / turns.mock.calls.length).toBeLessThan(queues / 10)
  // Without the scan's help, each queue would need two cursors.
  expect(new Set(seeks.mock.calls.map(([prefix]) => prefix)).size).toBeLessThan(1.1 * queues)
  await bed.stop()
})

test('a waiting limit counts the tasks that the scan has yet to find', async () => {
  const bed = await started()
  await fill(bed, times(1000))
  await restart(bed, 'shutdown')
  bed.node.handle('work', () => undefined, { limit: { rate: '1/h', waiting: 900 } })
  await bed.clock.advanceBy(5)
  expect(bed.engine.isLoading).toBe(true)
  await expect(bed.done(bed.node.schedule({ name: 'work' }), 5000)).rejects.toThrow('900 runs')
  await bed.stop()
})

test('a call that waits for the count of its queue is rejected when the disk fills up', async () => {
  const bed = await started()
  await fill(bed, times(3000))
  await restart(bed, 'shutdown')
  bed.node.handle('work', () => undefined, { limit: { rate: '1/h', waiting: 2900, per: 'tenant' } })
  await bed.clock.advanceBy(5)
  const outcome = bed.node.schedule({ name: 'work' }).catch(error => error.code)
  await bed.clock.advanceBy(5)
  bed.disk.full(true)
  expect(await bed.done(outcome, 10_000)).toBe('STORE_FULL')
  await bed.stop()
})

test('tasks that are replaced just ahead of the scan run once', async () => {
  const bed = await started()
  const versionOf = version => times(1500, i => ({ id: `task-${i}`, payload: version * 1500 + i }))
  await fill(bed, versionOf(0))
  await restart(bed, 'shutdown')
  await fill(bed, versionOf(1).slice(0, 900))
  await bed.clock.advanceBy(10_000)
  expect((await bed.done(bed.node.status())).runs.queued).toBe(1500)
  const payloads = record(bed)
  await bed.clock.advanceBy(30_000)
  expect(payloads.sort((a, b) => a - b)).toEqual(times(1500, i => 900 + i))
  await bed.stop()
})
