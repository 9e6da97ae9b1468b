import { expect, test } from 'vitest'
import { findWrongLaneEntries } from '../../../../sim/count-scan.ts'
import { groupOf } from '../../../../src/engine/store/counts/group.ts'
import { INVALIDATE_COUNTS } from '../../../../src/engine/store/counts/stored-counts.ts'
import { countsRowKey, META_KEY, taskKey } from '../../../../src/engine/store/keys.ts'
import { encodeMeta, readJournalStart } from '../../../../src/engine/store/meta.ts'
import { NO_TASKS, type QueueCounts } from '../../../../src/model/task/controls/queues.ts'
import { listed, NodeFixture } from '../../../node/fixture.ts'
import { Crashed, OPTIONS, StoreFixture } from '../fixture.ts'
import { IDS, MeshWorld } from '../mesh-model.ts'
import { TaskDriver, VERBS, type Verb } from '../task-driver.ts'

type CountsByHandler = Map<string, QueueCounts>

const FAIL: readonly Verb[] = ['create', 'reach', 'start', 'fail']
const SCRIPTS: ReadonlyArray<readonly Verb[]> = [
  ...VERBS.map(verb => [verb]),
  FAIL,
  FAIL,
  ['create', 'reach', 'start', 'retry'],
  ['cancel', 'create'],
]

function countsOf(
  { counts }: Pick<StoreFixture['tasks'], 'counts'>,
  now: number,
  ranges?: Set<number>,
): CountsByHandler {
  return new Map(
    [...counts.byHandler(now, ranges)].map(([name, row]) => {
      const { queuedSince: _since, furtherQueued: _queued, furtherRunning: _running, ...tasks } = row
      return [name, tasks]
    }),
  )
}

/** Compares the counts, the dead letters and the lane index with a full scan, which loads no records into memory. */
async function expectExact(bed: StoreFixture, where = '', range?: number): Promise<CountsByHandler> {
  const { tasks } = bed
  const expected: CountsByHandler = new Map()
  const dead: string[] = []
  for (const record of (await bed.run(tasks.page(undefined, 10_000, range))).records) {
    const group = groupOf(record)
    if (group === undefined) continue
    const counts = expected.get(group.name) ?? NO_TASKS
    expected.set(group.name, { ...counts, [group.state]: counts[group.state] + 1 })
    if (group.state === 'dead') dead.push(record.id)
  }
  expect(countsOf(tasks, -Infinity, range === undefined ? undefined : new Set([range])), where).toEqual(
    expected,
  )
  if (range === undefined) expect(tasks.deadLetters.count, where).toBe(dead.length)
  await bed.run(tasks.flushesIdle())
  expect(findWrongLaneEntries(tasks, bed.disk), where).toEqual([])
  const letters = (await bed.run(listed(tasks.deadLetters.pages(range)))).flat()
  expect(letters.map(({ id }) => id).sort(), where).toEqual(dead.sort())
  return expected
}

/** Closes the store, and leaves the metadata as an earlier release does. */
async function closeAsEarlierRelease(
  bed: StoreFixture,
  dropped: object = { summariesFrom: undefined, lanesFrom: undefined },
): Promise<void> {
  await bed.settle()
  const journalFrom = readJournalStart((await bed.run(bed.store.get(META_KEY))) as Uint8Array)
  await bed.close()
  await bed.overwrite(META_KEY, encodeMeta({ ...bed.tasks.identity.meta, journalFrom, ...dropped }))
}

/** Kills a startup at its nth write, and opens the store again. Returns false if the startup had fewer writes. */
async function openWithKill(bed: StoreFixture, n: number, repair = false): Promise<boolean> {
  let writes = 0
  bed.onWrite = () => {
    if (++writes === n) queueMicrotask(() => bed.crash({ powerCut: n % 2 === 0 }))
  }
  await bed.open({ repair }).catch(error => expect(error).toBeInstanceOf(Crashed))
  bed.onWrite = () => undefined
  if (bed.isAlive) return false
  await bed.open()
  return true
}

async function flushAll(bed: StoreFixture): Promise<void> {
  await bed.settle()
  await bed.clock.advanceBy(6000)
  bed.tasks.journal.closeIdle()
  await bed.settle()
}

/** Stores dead tasks that each have their own handler. */
async function storeWithDeadTasks(count: number): Promise<StoreFixture> {
  const bed = new StoreFixture()
  await bed.open()
  const driver = new TaskDriver(bed)
  for (let i = 0; i < count; i++) {
    driver.handler = `h${i}`
    for (const verb of FAIL) driver.carryOut(verb, `t${i}`, false, 0)
  }
  await flushAll(bed)
  expect(bed.tasks.size).toBe(0)
  return bed
}

test.each([
  { replicated: false, replayBytesMax: OPTIONS.replayBytesMax },
  { replicated: false, replayBytesMax: 0 },
  { replicated: true, replayBytesMax: OPTIONS.replayBytesMax },
  { replicated: true, replayBytesMax: 0 },
])('the counts equal a full scan through random changes and kills, with %o', async options => {
  const seenStates = new Set<string>()
  for (let seed = 0; seed < 10; seed++) {
    const bed = new StoreFixture({ ...options, endedKeepMs: 1e9, requestWindowMs: 1e14 }, seed)
    const random = bed.random.fork('steps')
    const below = (bound: number): number => Math.floor(random.float() * bound)
    const pick = <T>(items: readonly T[]): T => items[below(items.length)] as T
    await bed.open()
    const world = new MeshWorld(bed)
    if (options.replicated) {
      await world.openPeer()
      world.begin()
    }
    for (let step = 0; step < 200; step++) {
      const [id, range] = [pick(IDS), below(2)]
      world.rooms.handler = pick(['mail', 'sync', 'bill'])
      for (const verb of pick(SCRIPTS)) await world.act(verb, id, below(4) === 0, below(4))
      if (options.replicated && below(2) === 0) {
        await world.peerAct(pick(VERBS), pick(IDS), false, 0)
        await pick<() => unknown>([
          () => world.deliver(range, 3),
          () => world.copy(range, id),
          () => world.drop(range, id),
          () => world.followUp(id),
          () => world.stable(range),
          () => below(2) === 0 && world.deleteRange(range),
        ])()
      }
      bed.tasks.flush()
      await bed.clock.advanceBy(pick([0.1, 1, 3, 30]))
      if (below(15) === 0) {
        if (below(5) === 0) await closeAsEarlierRelease(bed)
        else bed.crash({ powerCut: below(2) === 0 })
        await openWithKill(bed, 1 + below(8))
        world.rooms.restarted()
        if (options.replicated) await world.restarted()
      }
      if (below(4) > 0) continue
      const only = options.replicated && below(2) === 0 ? range : undefined
      for (const counts of (await expectExact(bed, `seed ${seed}, step ${step}`, only)).values())
        for (const [state, count] of Object.entries(counts)) if (count > 0) seenStates.add(state)
    }
    expect(bed.failures).toEqual([])
  }
  expect([...seenStates].sort()).toEqual(['dead', 'paused', 'queued', 'retrying', 'running', 'scheduled'])
})

test('a node counts each state in memory and in the index, and omits finished tasks', async () => {
  const bed = new NodeFixture()
  bed.handle('job', async run => {
    if (run.payload === 'fail') throw new Error('down')
    if (run.payload === 'sleep') await run.sleep('1d')
  })
  await bed.start()
  await bed.done(
    bed.node.schedule([
      { name: 'job', after: '1d' },
      { name: 'job', after: '1d', id: 'paused' },
      { name: 'job', payload: 'fail', retry: false },
      { name: 'job', payload: 'fail', retry: { base: '1h' } },
      { name: 'job', payload: 'sleep' },
      { name: 'job', key: 'retained' },
    ]),
  )
  await bed.done(bed.node.pause('paused'))
  await bed.clock.advanceBy(1000)
  const expected = new Map([
    ['job', { ...NO_TASKS, scheduled: 1, retrying: 1, sleeping: 1, paused: 1, dead: 1 }],
  ])
  expect(countsOf(bed.engine.storage.store, bed.now)).toEqual(expected)
  bed.engine.storage.store.journal.closeSegment()
  await bed.clock.advanceBy(15_000)
  await bed.away(1)
  expect(bed.engine.storage.store.size).toBe(0)
  expect(countsOf(bed.engine.storage.store, bed.now)).toEqual(expected)
  await bed.stop()
})

test.each([false, true])('a recount survives a kill at each write, with repair: %s', async repair => {
  let n = 0
  for (let wasKilled = true; wasKilled; ) {
    const bed = await storeWithDeadTasks(3)
    if (repair) await bed.close()
    else {
      await closeAsEarlierRelease(bed)
      await bed.overwrite(taskKey(bed.tasks.rangeOf('t0'), 't0'), undefined)
    }
    wasKilled = await openWithKill(bed, ++n, repair)
    expect((await expectExact(bed, `write ${n}`)).size).toBe(repair ? 3 : 2)
  }
  expect(n).toBeGreaterThan(5)
})

test('the lane index is rebuilt after version 0.6.0 has changed the store, despite a kill at each write', async () => {
  let n = 0
  for (let wasKilled = true; wasKilled; ) {
    const bed = new StoreFixture()
    await bed.open()
    const driver = new TaskDriver(bed)
    for (let i = 0; i < 1500; i++) driver.carryOut('create', `t${i}`, false, 0)
    await flushAll(bed)
    const [[missing]] = await bed.dump('l')
    await closeAsEarlierRelease(bed, { lanesFrom: undefined })
    await bed.overwrite(missing, undefined)
    await bed.overwrite(Uint8Array.of(...missing, 120), Uint8Array.of(0))
    wasKilled = await openWithKill(bed, ++n)
    await expectExact(bed, `write ${n}`)
    expect(await bed.dump('l')).toHaveLength(1500)
    await bed.close()
    bed.onWrite = (_, __, ops) => expect(ops).not.toContain(INVALIDATE_COUNTS)
    await bed.open()
  }
  expect(n).toBeGreaterThan(5)
})

test('the counts of many handlers survive a restart, a corrupt row and joining a mesh', async () => {
  const bed = await storeWithDeadTasks(1100)
  await bed.close()
  bed.onWrite = (_, __, ops) => expect(ops).not.toContain(INVALIDATE_COUNTS)
  await bed.open()
  bed.onWrite = () => undefined
  expect((await expectExact(bed)).size).toBe(1100)
  await bed.close()
  await bed.overwrite(countsRowKey(1099), Uint8Array.of(1, 2, 3, 4, 5))
  await bed.open()
  await expectExact(bed)
  await bed.close()
  await bed.open({ replicated: true })
  expect((await expectExact(bed, '', 1)).size).toBeGreaterThan(0)
})

test('a handler without stored tasks has no row', async () => {
  const bed = await storeWithDeadTasks(1)
  expect(await bed.dump('b')).toHaveLength(1)
  await bed.run(bed.tasks.load(['t0']))
  new TaskDriver(bed).carryOut('drop', 't0', false, 0)
  await flushAll(bed)
  expect(await bed.dump('b')).toEqual([])
})
