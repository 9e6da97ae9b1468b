/** A restarted node starts tasks in the right order while it is still scanning its backlog. */

import { describe, expect, test } from 'vitest'
import { below, pickOf, SeededRandom } from '../../sim/seeded-random.ts'
import { SimulatedStore } from '../../sim/simulated-store.ts'
import { DEFAULT_OPTIONS } from '../../src/engine/config.ts'
import { BACKLOG_CHECKPOINT_KEY } from '../../src/engine/store/keys.ts'
import { toChecksummedJson, tryParseChecksummedJson } from '../../src/lib/checksum.ts'
import { NodeFixture, SHORT_SEGMENTS } from './fixture.ts'

const OPTIONS = {
  ...SHORT_SEGMENTS,
  dispatcher: { ...DEFAULT_OPTIONS.dispatcher, queueMax: 100 },
  backlogMax: 160,
  dueLoader: { ...DEFAULT_OPTIONS.dueLoader, loadedMax: 600, pageMax: 10 },
}
/** With this latency, the scan needs about 1 ms for each task. */
const READ_MS = 10

const times = (length, make = _ => ({})) => Array.from({ length }, (_, i) => make(i))

async function started() {
  const bed = new NodeFixture(OPTIONS, { concurrency: 1 })
  await bed.start()
  return bed
}

async function fill(bed, tasks) {
  for (let at = 0; at < tasks.length; at += 20) {
    await bed.done(bed.node.schedule(tasks.slice(at, at + 20).map(task => ({ name: 'work', ...task }))))
    await bed.clock.advanceBy(2)
  }
}

/** Returns the duration of the startup. */
async function restart(bed, how) {
  if (how === 'crash') bed.crash()
  else await bed.stop()
  bed.disk.latencyMs = call => (call === 'read' ? READ_MS : 0.2)
  const from = bed.now
  await bed.start()
  return bed.now - from
}

function record(bed, name = 'work') {
  const payloads = []
  bed.handle(name, run => void payloads.push(run.payload))
  return payloads
}

describe.each(['shutdown', 'crash'])('after a %s', how => {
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

  describe('a lower priority does not overtake', () => {
    const urgent = (payload, tenant = 'a') => ({ payload, tenant, priority: 5, inOrder: true })
    const plain = count => times(count, () => ({ payload: 'plain' }))

    test('a stored inOrder task, and starts once the scan has passed that task', async () => {
      const bed = await started()
      await fill(bed, [...plain(1000), urgent('urgent'), ...plain(4000)])
      await restart(bed, how)
      const [work, other] = [record(bed), record(bed, 'other')]
      await fill(bed, [{ name: 'other', payload: 'new' }])
      await bed.clock.advanceBy(100)
      expect([work, other]).toEqual([[], ['new']])
      while (work.length < 2 && bed.engine.isLoading) await bed.clock.advanceBy(50)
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

async function withStore(bed, use) {
  const store = new SimulatedStore(bed.disk)
  await bed.done(store.open())
  return bed.done(use(store).finally(() => store.close()))
}

test('only a large backlog has a checkpoint', async () => {
  const bed = await started()
  const stored = async () => {
    await bed.stop()
    const bytes = await withStore(bed, store => store.get(BACKLOG_CHECKPOINT_KEY))
    await bed.start()
    return tryParseChecksummedJson(bytes)
  }
  await fill(bed, times(40))
  expect(await stored()).toBeUndefined()
  await fill(bed, times(400))
  expect((await stored()).ids).toHaveLength(20)
  record(bed)
  await bed.clock.advanceBy(5000)
  expect(await stored()).toBeNull()
  await bed.stop()
})

const WRONG = {
  boot: 1,
  at: 9e15,
  ids: ['gone'],
  levels: [{ queue: 'work', priority: 7, lanes: [['a', 9e15], [3, 0], ['a']] }],
  fifoLevels: [{ queue: 'work', priority: 9, lastAt: 9e15 }],
}

test.each([
  ['corrupt', Buffer.from('not a checkpoint')],
  ['malformed', toChecksummedJson({ ...WRONG, levels: [{ queue: 'work', priority: 0, lanes: [null] }] })],
  ['wrong', toChecksummedJson(WRONG)],
])('every task runs once despite a %s checkpoint', async (_, value) => {
  const bed = await started()
  await fill(
    bed,
    times(500, payload => ({ payload })),
  )
  await bed.stop()
  await withStore(bed, store =>
    store.write([{ type: 'put', key: BACKLOG_CHECKPOINT_KEY, value }], { sync: true }),
  )
  await bed.start()
  const payloads = record(bed)
  await bed.clock.advanceBy(10_000)
  expect(payloads.sort((a, b) => a - b)).toEqual(times(500, i => i))
  await bed.stop()
})

test('a call that waits for the scan is rejected when the disk fills up', async () => {
  const bed = await started()
  await fill(bed, times(3000))
  await restart(bed, 'shutdown')
  bed.node.handle('work', () => undefined, { limit: { rate: '1/h', waiting: 5000 } })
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
