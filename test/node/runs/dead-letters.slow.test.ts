import { afterEach, expect, test } from 'vitest'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import { DEFAULT_OPTIONS } from '../../../src/engine/config.ts'
import { COUNTS_HEADER_KEY, deadLetterKey, META_KEY, taskKey } from '../../../src/engine/store/keys.ts'
import { encodeMeta, readJournalStart } from '../../../src/engine/store/meta.ts'
import type { StoreOp } from '../../../src/ports/store.ts'
import { listed, NodeFixture } from '../fixture.ts'

let bed: NodeFixture
afterEach(() => bed.stop())

/** Starts a node without a run history, on which only two dead tasks have a recent result. */
async function start(history: Partial<typeof DEFAULT_OPTIONS.store.history> = {}): Promise<void> {
  const { store } = DEFAULT_OPTIONS
  bed = new NodeFixture({
    store: {
      ...store,
      ranges: 4,
      past: undefined,
      journal: { ...store.journal, segmentChangesMax: 8, idleChangesMin: 1 },
      history: { ...store.history, deadResultsMax: 2, ...history },
    },
  })
  bed.handle('sync', run => {
    if (run.payload !== 'fixed') throw new Error('The partner is down')
  })
  await bed.start()
}

const idsOf = (prefix: string, count: number): string[] =>
  Array.from({ length: count }, (_, i) => `${prefix}${i}`)
const flush = (): Promise<unknown> => bed.clock.advanceBy(15_000)
const write = (ops: StoreOp[]): Promise<void> =>
  bed.done(bed.engine.storage.store.shared.write(ops, { sync: true }))

/** An earlier release drops `summariesFrom` and `lanesFrom` from the metadata. */
async function restartAfterEarlierRelease(): Promise<void> {
  const { shared, identity } = bed.engine.storage.store
  const journalFrom = readJournalStart((await bed.done(shared.getMany([META_KEY])))[0] as Uint8Array)
  const value = encodeMeta({ ...identity.meta, journalFrom, summariesFrom: undefined, lanesFrom: undefined })
  await write([{ type: 'put', key: META_KEY, value }])
  await bed.away(1)
}

async function fail(ids: readonly string[]): Promise<void> {
  await bed.done(bed.node.schedule(ids.map(id => ({ id, name: 'sync', retry: false }))))
  for (const id of ids) await bed.done(bed.node.result(id))
}

async function expectDead(ids: Iterable<string>): Promise<void> {
  const expected = [...ids].sort()
  expect(bed.engine.status.tasks.dead).toBe(expected.length)
  expect((await bed.done(listed(bed.node.tasks({ state: 'dead' })))).map(({ id }) => id)).toEqual(expected)
}

test('dead letters that exist only on disk can be listed, inspected and retried, until they expire', async () => {
  await start()
  const ids = idsOf('t', 1100)
  await fail(ids)
  await flush()
  await bed.away(29 * 86_400_000)
  await expectDead(ids)
  await flush()
  expect(bed.engine.status.tasks.inMemory).toBe(0)
  expect(await bed.done(bed.node.runs('t0'))).toMatchObject([{ error: { message: 'The partner is down' } }])
  const run = await bed.done(bed.node.retry('t0', { payload: 'fixed' }))
  expect(await bed.done(bed.node.result(run))).toMatchObject({ state: 'completed' })
  await expectDead(ids.slice(1))
  await bed.away(86_400_000)
  await flush()
  await expectDead([])
})

test('the list and the count match a model through retries, cancellations, flushes and crashes', async () => {
  await start()
  const random = new SeededRandom('dead letters')
  const dead = new Set<string>()
  for (let step = 0; step < 400; step++) {
    const id = `t${Math.floor(random.float() * 20)}`
    const choice = random.float()
    if (!dead.has(id)) {
      await fail([id])
      dead.add(id)
    } else if (choice < 0.3) {
      await bed.done(bed.node.cancel(id))
      dead.delete(id)
    } else {
      const payload = choice < 0.6 ? 'fixed' : step
      await bed.done(bed.node.result(await bed.done(bed.node.retry(id, { payload }))))
      if (payload === 'fixed') dead.delete(id)
    }
    await bed.clock.advanceBy(random.float())
    if (random.float() < 0.15) {
      bed.crash()
      await bed.start()
    }
    await expectDead(dead)
  }
})

test('dead letters that replay evicts from memory are counted, keep their history, and expire', async () => {
  bed = new NodeFixture({ store: { ...DEFAULT_OPTIONS.store, ranges: 4, replayBytesMax: 2000 } })
  bed.handle('sync', () => Promise.reject(new Error('down')))
  await bed.start()
  const ids = idsOf('t', 40)
  for (const id of ids) await fail([id])
  bed.crash()
  await bed.start()
  expect(bed.engine.storage.store.history.runHistory?.unflushed.length).toBeLessThan(10)
  expect(await bed.done(listed(bed.node.runs({ state: 'failed' })))).toHaveLength(40)
  await expectDead(ids)
  bed.engine.storage.store.journal.closeSegment()
  await flush()
  await bed.away(30 * 86_400_000)
  await flush()
  await expectDead([])
})

test('the index is built from the data of an earlier release', async () => {
  await start({ deadResultsMax: 1000 })
  const ids = idsOf('t', 120)
  await fail(ids)
  await flush()
  await write([COUNTS_HEADER_KEY, ...ids.map(id => deadLetterKey(0, id))].map(key => ({ type: 'del', key })))
  await restartAfterEarlierRelease()
  await expectDead(ids)
})

test('the index is corrected after an earlier release has deleted one dead task and added another', async () => {
  await start()
  await fail(['a', 'b', 'c'])
  await fail(['new'])
  await flush()
  await write([
    { type: 'del', key: taskKey(bed.engine.storage.store.rangeOf('a'), 'a') },
    { type: 'del', key: deadLetterKey(0, 'new') },
  ])
  await restartAfterEarlierRelease()
  await expectDead(['b', 'c', 'new'])
})

test('a configured limit discards the oldest dead letters, and reports how many', async () => {
  await start({ deadMax: 70 })
  const events: unknown[] = []
  bed.node.on('dead-letters-discarded', event => events.push(event))
  await fail(idsOf('old', 70))
  await flush()
  expect(events).toEqual([])
  await fail(idsOf('new', 70))
  await flush()
  await expectDead(idsOf('new', 70))
  expect(events).toEqual([{ type: 'dead-letters-discarded', count: 70, limit: 70 }])
})
