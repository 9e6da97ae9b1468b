import { beforeAll, expect, test, vi } from 'vitest'
import type { Run } from '../../../src/api/handlers/run.ts'
import type { LocalNode } from '../../../src/api/local-node.ts'
import { loadModules, type Member, onSharedDatabase, type SharedDatabase } from './shared-database.ts'

beforeAll(loadModules)

const TWO_SCHEDULERS = { schedulers: 2 }
/** Enough tasks to cover all ranges. */
const IDS = Array.from({ length: 16 }, (_, i) => `task-${i}`)

const drain = (node: Member) => node.call(api => (api as LocalNode).drain())

async function twoSchedulers(db: SharedDatabase): Promise<[Member, Member]> {
  const nodes: [Member, Member] = [await db.node(TWO_SCHEDULERS), await db.node(TWO_SCHEDULERS)]
  await db.sleep(2000)
  return nodes
}

test.each([0, 1].flatMap(slot => [0, 100, 200, 300, 500, 800].map(ms => [slot + 1, ms])))(
  'the next instance serves slot %i if its scheduler closed %i ms into a drain',
  (slot, ms) =>
    onSharedDatabase(async db => {
      const nodes = await twoSchedulers(db)
      const leaver = nodes[slot - 1] as Member
      for (const id of IDS) await leaver.schedule({ id, name: 'work', after: '1d' })
      await drain(leaver)
      await db.sleep(ms)
      await leaver.host.close(60_000)
      const next = await db.node(TWO_SCHEDULERS)
      for (const id of IDS) expect(await next.task(id)).toMatchObject({ id })
      await db.sleep(5000)
      const { stores = [] } = next.host.instance?.engine?.mesh?.membership.view ?? {}
      expect(stores.map(({ state }) => state)).toEqual(['live', 'live'])
    }),
)

test.each(['at-least-once', 'exactly-once', 'at-most-once'])(
  'a drain neither waits for long %s runs on a client nor repeats them',
  guarantee =>
    onSharedDatabase(async db => {
      const [stayer, leaver] = await twoSchedulers(db)
      const events: string[] = []
      const long = async ({ signal }: Run): Promise<void> => {
        events.push('started')
        await db.sleep(30_000)
        events.push(signal.aborted ? 'aborted' : 'ended')
      }
      await db.client({ handlers: { long } })
      for (const id of IDS) {
        await stayer.schedule({ id, name: 'long', guarantee })
        await stayer.schedule({ id: `every-${id}`, name: 'work', every: '1s', max: 10 })
      }
      await db.sleep(2000)
      await drain(leaver)
      await db.sleep(10_000)
      expect(db.ran).toHaveLength(10 * IDS.length)
      expect(leaver.host.instance?.isStopped).toBe(true)
      await db.sleep(40_000)
      expect(events).toEqual([...IDS.map(() => 'started'), ...IDS.map(() => 'ended')])
      for (const id of IDS)
        expect(await stayer.call(async api => (await api.task(id))?.state)).toBeUndefined()
    }),
)

test('a draining scheduler that hears late from a moved client leaves the attempts to their new owner', () =>
  onSharedDatabase(async db => {
    const leaver = await db.node(TWO_SCHEDULERS)
    let starts = 0
    const long = (): Promise<void> => {
      starts++
      return db.sleep(30_000)
    }
    const client = await db.client({ handlers: { long } })
    await client.call(api => api.ready())
    await db.node(TWO_SCHEDULERS)
    await db.sleep(2000)
    for (const id of IDS) await leaver.schedule({ id, name: 'long' })
    await db.sleep(1000)
    const { execution, turns } = leaver.host.instance.engine
    const { dispatcher } = execution
    const onAttemptList = dispatcher.onAttemptList.bind(dispatcher)
    vi.spyOn(dispatcher, 'onAttemptList').mockImplementation((...report) => {
      void leaver.host.process.run(async () => {
        // The new owner resumes the attempts in this time.
        await db.sleep(1000)
        onAttemptList(...report)
        turns.requestTurnEnd()
      })
    })
    await drain(leaver)
    await db.sleep(15_000)
    expect([leaver.host.instance?.isStopped, starts]).toEqual([true, IDS.length])
  }))

test.each([true, false])(
  'a drained scheduler finishes its own runs before it closes (known to its engine: %s)',
  isKnown =>
    onSharedDatabase(async db => {
      const events: string[] = []
      const long = async ({ signal }: Run): Promise<void> => {
        await db.sleep(15_000)
        events.push(signal.aborted ? 'aborted' : 'ended')
      }
      const stayer = await db.node(TWO_SCHEDULERS)
      const leaver = await db.node({ ...TWO_SCHEDULERS, handlers: { long } })
      for (const id of IDS) await stayer.schedule({ id, name: 'long', guarantee: 'at-most-once' })
      await db.sleep(2000)
      const { dispatcher } = leaver.host.instance.engine.execution
      const count = dispatcher.workers.countKeptAttempts.bind(dispatcher.workers)
      // The engine does not know a run that waits to be resumed by its new owner.
      if (!isKnown) dispatcher.workers.countKeptAttempts = isHosted => (isHosted === undefined ? count() : 0)
      await drain(leaver)
      await leaver.call(api => api.closed)
      leaver.host.exit()
      expect(events).toEqual(IDS.map(() => 'ended'))
      await db.sleep(1000)
      const runs = await stayer.call(api => Array.fromAsync(api.runs({ since: 0 })))
      expect(runs.map(({ state }) => state)).toEqual(IDS.map(() => 'completed'))
    }),
)

test('a drain waits for the other scheduler if its slot is changing its holder', () =>
  onSharedDatabase(async db => {
    const [stopped, leaver] = await twoSchedulers(db)
    await stopped.host.close(60_000)
    await expect(drain(leaver)).resolves.toHaveProperty('step')
  }))

test('the only scheduler keeps starting runs while its surplus slot is drained', () =>
  onSharedDatabase(async db => {
    const [first, second] = await twoSchedulers(db)
    const work = (): void => void db.ran.push('work')
    await db.node({ handlers: { work, long: () => db.sleep(60_000) } })
    await db.sleep(3000)
    await second.host.close(60_000)
    await db.sleep(1000)
    await first.host.close(60_000)
    const client = await db.client()
    await db.sleep(50_000)
    expect(db.server.slots.get(1)?.holder.isStandIn).toBe(true)
    await client.schedule({ name: 'long' })
    for (const id of IDS) await client.schedule({ id, name: 'work', every: '1s', max: 30 })
    await db.sleep(35_000)
    expect(db.ran).toHaveLength(30 * IDS.length)
    await db.sleep(55_000)
    expect((await client.call(api => api.status())).mesh?.stores).toHaveLength(1)
  }))

test.each([undefined, 300, 600, 900])(
  'every list of runs during a drain is complete (engine stops after %s ms)',
  stopMs =>
    onSharedDatabase(async db => {
      const [stayer, leaver] = await twoSchedulers(db)
      for (const id of IDS) await stayer.schedule({ id, name: 'work' })
      await db.sleep(5000)
      await drain(leaver)
      if (stopMs !== undefined) void db.sleep(stopMs).then(() => leaver.host.close(60_000))
      const lists: Array<Promise<number>> = []
      for (let i = 0; i < 300; i++) {
        lists.push(stayer.call(api => Array.fromAsync(api.runs({ since: 0 }))).then(({ length }) => length))
        await db.sleep(10)
      }
      expect(new Set(await Promise.all(lists))).toEqual(new Set([IDS.length]))
    }),
)

test('a workflow keeps its attempt if it wakes while its last worker closes during a drain', () =>
  onSharedDatabase(async db => {
    const flow = async (run: Run): Promise<void> => {
      await run.waitFor('go')
      db.ran.push(run.attempt)
    }
    const options = { ...TWO_SCHEDULERS, handlers: { flow } }
    const [stayer, leaver] = [await db.node(options), await db.node(options)]
    await db.client({ handlers: { flow } })
    await db.sleep(2000)
    const ids = Array.from({ length: 200 }, (_, i) => `flow-${i}`)
    await stayer.call(api => api.schedule(ids.map(id => ({ id, name: 'flow' }))))
    await db.sleep(500)
    await drain(leaver)
    await Promise.all([
      db.sleep(100).then(() => leaver.host.close(60_000)),
      ...ids.map((id, i) => db.sleep(5 * i).then(() => stayer.call(api => api.send(id, 'go')))),
    ])
    await db.sleep(20_000)
    expect(db.ran).toEqual(ids.map(() => 1))
  }))
