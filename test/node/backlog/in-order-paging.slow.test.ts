/** FIFO sequences beyond their limit leave memory, and behave as if they had stayed. */

import { expect, test, vi } from 'vitest'
import { below, pickOf, SeededRandom } from '../../../sim/seeded-random.ts'
import { DEFAULT_OPTIONS } from '../../../src/engine/config.ts'
import { SortedLists } from '../../../src/engine/store/sorted-lists.ts'
import { BEGAN_AT, NodeFixture, SHORT_SEGMENTS } from '../fixture.ts'

const TINY = {
  ...SHORT_SEGMENTS,
  dispatcher: { ...DEFAULT_OPTIONS.dispatcher, queueMax: 8 },
  backlogMax: 8,
  dueLoader: { ...DEFAULT_OPTIONS.dueLoader, loadedMax: 40, pageMax: 10 },
}
/** The sequences of the runs in the dispatcher stay in memory even beyond the limit. */
const SEQUENCES_MAX = TINY.backlogMax / 2 + TINY.dispatcher.queueMax
const TENANTS = 150
const ROUND_MS = 40_000
const TASK = { name: 'work', inOrder: true, retry: { kind: 'fixed', base: 2.5 * ROUND_MS, jitter: false } }

const times = <T>(length: number, make: (i: number) => T): T[] => Array.from({ length }, (_, i) => make(i))

async function fill(bed: NodeFixture, tasks: object[]): Promise<string[]> {
  const ids: string[] = []
  for (let at = 0; at < tasks.length; at += 20) {
    const batch = tasks.slice(at, at + 20).map(task => ({ ...TASK, ...task }))
    ids.push(...(await bed.done(bed.node.schedule(batch))).map(({ id }) => id))
  }
  return ids
}

function expectBounded({ engine }: NodeFixture): void {
  expect(engine.storage.store.size).toBeLessThanOrEqual(SEQUENCES_MAX + TINY.dueLoader.loadedMax)
  expect(engine.execution.recordCache.orderedTasks.sequencesInMemory).toBeLessThanOrEqual(SEQUENCES_MAX)
}

/** Calls happen at the start of a round and timers fire later in it, so the speed of the node decides no race. */
async function play(seed: number, options: typeof SHORT_SEGMENTS): Promise<object> {
  const random = new SeededRandom(`paging ${seed}`)
  const bed = new NodeFixture(options, { concurrency: 8 })
  const starts: Record<string, string[]> = {}
  const observed: unknown[] = []
  const tasks: Array<{ id: string; tenant: string }> = []
  let count = 0
  bed.handle('work', async run => {
    const { n, kind } = run.payload
    // The clean-up of a cancelled workflow is a task of its own, which runs beside the tenant's next tasks.
    const isCleanUp = !bed.engine.execution.running().some(({ record }) => record.id === run.taskId)
    const key = isCleanUp ? `clean-up of ${n}` : run.tenant
    starts[key] = [...(starts[key] ?? []), `${n}.${run.attempt} in round ${Math.floor(bed.now / ROUND_MS)}`]
    const delayMs = (1.5 + (n % 4)) * ROUND_MS - (bed.now % ROUND_MS)
    if (kind === 'retry' && run.attempt === 1) throw new Error('not yet')
    if (kind === 'sleep') await run.sleep(delayMs)
  })
  const draw = (tenant: string, round: number) => ({
    tenant,
    retry: { ...TASK.retry, base: 2 * ROUND_MS + 5000 },
    payload: {
      n: count++,
      kind:
        tenant.endsWith('长') && round > 0 ? 'plain' : pickOf(random, ['plain', 'retry', 'sleep', 'sleep']),
    },
    ...(below(random, 4) === 0 && { at: BEGAN_AT + (round + 0.3 + below(random, 3)) * ROUND_MS }),
  })
  await bed.start()
  for (let round = 0; round < 45; round++) {
    if (round < 5) {
      for (let i = 0; i < 30 && round > 0; i++) {
        const { id, tenant } = pickOf(random, tasks)
        if (i % 3 === 0) await bed.done(bed.node.cancel(id))
        else if (i % 3 === 1) await fill(bed, [{ id, ...draw(tenant, round) }])
        else await bed.done(bed.node.task(id))
        await bed.clock.advanceBy(50)
      }
      // Two tenants get long tails.
      const tenants = times(TENANTS, i => (round === 0 ? i : below(random, i % 2 === 0 ? 2 : TENANTS)))
      const added = tenants.map(i => draw(i < 2 ? `${i}长` : `t${i}`, round))
      tasks.push(...(await fill(bed, added)).map((id, i) => ({ id, tenant: added[i].tenant })))
    }
    await bed.until((round + 0.95) * ROUND_MS)
    if (round < 8 && below(random, 3) === 0) await bed.away(10)
    await bed.until((round + 1) * ROUND_MS)
    if (round < 4) observed.push((await bed.done(bed.node.status())).runs.queued)
    if (options === TINY) expectBounded(bed)
  }
  const { waiting, sequencesInMemory, pager } = bed.engine.execution.recordCache.orderedTasks
  expect([waiting, sequencesInMemory, pager.pages.count]).toEqual([0, 0, 0])
  await bed.stop()
  return { starts, observed }
}

test.each([0, 1, 2, 3])('each tenant has the same starts as on an unlimited node (seed %i)', async seed => {
  expect(await play(seed, TINY)).toEqual(await play(seed, SHORT_SEGMENTS))
})

test.each([
  ['has a label', { label: 'gpu' }],
  ['was delayed', { name: 'absent', after: 500 }],
  ['is retrying', { payload: 'retry' }],
  ['is sleeping', { payload: 'sleep' }],
])('tenants whose first task %s leave memory, and do not delay others', async (_, first) => {
  const bed = new NodeFixture(TINY, { concurrency: 8 })
  bed.handle('work', run => {
    if (run.payload === 'retry') throw new Error('not yet')
    return run.payload === 'sleep' ? run.sleep('50s') : undefined
  })
  await bed.start()
  const ids = await fill(
    bed,
    times(2 * TENANTS, i => ({ tenant: `t${i % TENANTS}`, ...first })),
  )
  for (const restarts of [false, true]) {
    if (restarts) await bed.away(10)
    await bed.clock.advanceBy(3000)
    expectBounded(bed)
    const [other] = await fill(bed, [{ tenant: 'other' }])
    await bed.clock.advanceBy(50)
    expect(bed.startsOf(other)).toHaveLength(1)
    const { storage, execution } = bed.engine
    const blockers = storage.store
      .load(ids.slice(TENANTS))
      .then(records => records.map(record => execution.recordCache.orderedTasks.blockedBy(record)))
    expect(await bed.done(blockers)).toEqual(ids.slice(0, TENANTS))
  }
  await bed.stop()
})

test('pending backfills leave memory, and run in order', async () => {
  const bed = new NodeFixture(TINY, { concurrency: 1 })
  await bed.start()
  for (let i = 0; i < TENANTS; i++) {
    const { id } = await bed.done(
      bed.node.schedule({ id: `daily-${i}`, name: 'work', payload: i, cron: '0 12 * * *' }),
    )
    await bed.done(
      bed.node.backfill(id, { since: BEGAN_AT - 3 * 86_400_000, until: BEGAN_AT, concurrency: 2 }),
    )
  }
  await bed.clock.advanceBy(3000)
  expectBounded(bed)
  const hours = times(TENANTS, (): number[] => [])
  bed.handle('work', run => void hours[run.payload].push((run.scheduledAt - BEGAN_AT) / 3_600_000))
  await bed.clock.advanceBy(10_000)
  expect(hours).toEqual(times(TENANTS, () => [-60, -36, -12]))
  await bed.stop()
})

test.each([{}, { after: 500 }])('stored sequences stay due when the clock is set back (%o)', async delay => {
  const bed = new NodeFixture(TINY, { concurrency: 8 })
  await bed.start()
  await fill(
    bed,
    times(3 * TENANTS, i => ({ tenant: `t${i % TENANTS}`, payload: i, ...delay })),
  )
  await bed.clock.advanceBy(20_000)
  bed.clock.jump(-7_200_000)
  await bed.clock.advanceBy(3000)
  expectBounded(bed)
  const orders = times(TENANTS, (): number[] => [])
  bed.handle('work', ({ payload }) => void orders[payload % TENANTS].push(Math.floor(payload / TENANTS)))
  await bed.clock.advanceBy(10_000)
  expect(orders).toEqual(times(TENANTS, () => [0, 1, 2]))
  await bed.stop()
})

/** Each tenant has one sleeping task and two waiting tasks. */
async function startWithSleepers(options = {}): Promise<{ bed: NodeFixture; ids: string[] }> {
  const bed = new NodeFixture(TINY, { concurrency: 8 })
  await bed.start()
  bed.node.handle('work', run => run.sleep('5m'), options)
  const ids: string[] = []
  for (let round = 0; round < 3; round++) {
    ids.push(
      ...(await fill(
        bed,
        times(TENANTS, i => ({ tenant: `t${i}` })),
      )),
    )
    await bed.clock.advanceBy(3000)
  }
  expectBounded(bed)
  return { bed, ids }
}

test.each([true, false])(
  'the waiting limit of a tenant counts its page (new tasks are inOrder: %s)',
  async inOrder => {
    const { bed } = await startWithSleepers({ limit: { waiting: 3, per: 'tenant' } })
    const countAccepted = async (tenant: string): Promise<number> => {
      const calls = times(5, () => bed.node.schedule({ name: 'work', tenant, inOrder }))
      const results = await bed.done(Promise.allSettled(calls))
      for (const { reason } of results) expect(reason?.code ?? 'QUEUE_FULL').toBe('QUEUE_FULL')
      return results.filter(({ status }) => status === 'fulfilled').length
    }
    for (let i = 0; i < 20; i++) expect(await countAccepted(`t${i}`)).toBe(1)
    expect(await countAccepted('new')).toBe(3)
    await bed.clock.advanceBy(3000)
    expectBounded(bed)
    await bed.stop()
  },
)

test('the waiting limit of a handler counts the tasks that wait for a page', async () => {
  const { bed } = await startWithSleepers({ limit: { waiting: 2 * TENANTS + 5 } })
  const calls = times(50, i => bed.node.schedule({ ...TASK, tenant: `t${i}` }))
  const results = await bed.done(Promise.allSettled(calls))
  expect(results.filter(({ status }) => status === 'fulfilled')).toHaveLength(5)
  await bed.clock.advanceBy(3000)
  expect((await bed.done(bed.node.status())).runs.queued).toBe(2 * TENANTS + 5)
  await bed.stop()
})

test('the waiting limit of a new tenant does not count its delayed tasks', async () => {
  const { bed } = await startWithSleepers({ limit: { waiting: 3, per: 'tenant' } })
  const tasks = [{}, ...times(3, () => ({ after: '10s' })), {}].map(delay => ({ tenant: 'new', ...delay }))
  expect(await fill(bed, tasks)).toHaveLength(5)
  await bed.stop()
})

test('tasks in pages can be read while the disk is full, and then run in order', async () => {
  const { bed, ids } = await startWithSleepers()
  bed.disk.full(true)
  for (const id of ids) expect((await bed.done(bed.node.task(id)))?.id).toBe(id)
  expect(bed.engine.storage.store.writesBlockedBy?.code).toBe('STORE_FULL')
  expectBounded(bed)
  bed.disk.full(false)
  for (let round = 1; round <= 3; round++) {
    await bed.clock.advanceBy(300_000)
    expect(bed.engine.execution.recordCache.orderedTasks.waiting).toBe(Math.max(0, 2 - round) * TENANTS)
    for (const [i, id] of ids.entries())
      if (i % 15 === 0) expect((await bed.done(bed.node.task(id))) === null).toBe(i < round * TENANTS)
  }
  await bed.stop()
})

test('the waiting tasks of one tenant leave memory although their labels differ', async () => {
  const bed = new NodeFixture(TINY, { concurrency: 8 })
  await bed.start()
  await fill(
    bed,
    times(300, payload => ({ payload, tenant: 'a', label: ['gpu', 'ssd', undefined][payload % 3] })),
  )
  using add = vi.spyOn(SortedLists.prototype, 'add')
  await bed.away(10)
  await bed.done(bed.engine.loaded)
  expect(new Set(add.mock.calls.map(([, entry]) => entry)).size).toBeGreaterThan(280)
  const order: number[] = []
  bed.attach({ work: ({ payload }) => void order.push(payload) }, ['gpu', 'ssd'])
  await bed.clock.advanceBy(10_000)
  expect(order).toEqual(times(300, i => i))
  await bed.stop()
})

test('explain names the predecessor of a task in a page', async () => {
  const bed = new NodeFixture(TINY)
  await bed.start()
  const tasks = times(2 * TENANTS, i => ({ tenant: `t${i % TENANTS}` }))
  const ids = await fill(bed, tasks)
  await bed.clock.advanceBy(3000)
  for (let i = 0; i < TENANTS; i += 10)
    expect(JSON.stringify(await bed.done(bed.node.explain(ids[TENANTS + i])))).toContain(ids[i])
  await bed.stop()
})
