/** Run history is replicated with its range, so it survives the node that executed the runs. */

import { afterEach, expect, test, vi } from 'vitest'
import { encodePosition } from '../../../../src/engine/store/history/history-format.ts'
import { CarillonError } from '../../../../src/errors.ts'
import { listed } from '../../../node/fixture.ts'
import { type FixtureNode, MeshFixture } from '../fixture.ts'

let bed: MeshFixture

afterEach(() => bed.stop())

test('the runs and logs of a crashed node remain available, and each run is counted once', async () => {
  bed = new MeshFixture(3, { routed: true })
  bed.handle('work', run => run.log('did', run.taskId))
  await bed.found()
  const [first, second] = bed.nodes as [(typeof bed.nodes)[0], (typeof bed.nodes)[0]]
  const ids = Array.from({ length: 40 }, (_, i) => `task-${i}`)
  await bed.done(first.api.schedule(ids.map(id => ({ id, name: 'work' }))), 20_000)
  await bed.advance(5000)
  const before = await bed.done(listed(second.api.runs({})), 20_000)
  expect(before.map(({ task }) => task).sort()).toEqual(ids.toSorted())
  const ranThere = before.filter(({ node }) => node === first.host.name)
  expect(ranThere.length).toBeGreaterThan(0)
  first.crash()
  await bed.advance(100)
  expect(await bed.done(listed(second.api.runs({})), 20_000)).toEqual(before)
  await bed.settled()
  const [{ task } = { task: '' }] = ranThere
  expect(await bed.done(second.api.logs(task), 20_000)).toMatchObject([{ line: `did ${task}` }])
  const counts = await bed.done(second.api.runs({}).counts(), 20_000)
  expect(counts.map(({ completed }) => completed)).toEqual([40])
})

test('a joining node receives the run history and last successes of its ranges', async () => {
  bed = new MeshFixture(2, { routed: true, replicas: 2, seed: 'joins' })
  bed.handle('work')
  await bed.found()
  const [first] = bed.nodes as [(typeof bed.nodes)[0]]
  const ids = Array.from({ length: 30 }, (_, i) => `task-${i}`)
  await bed.done(first.api.schedule(ids.map(id => ({ id, name: 'work' }))), 20_000)
  const daily = ids.map(id => ({ id: `${id}-daily`, name: 'work', every: '1d', keep: { runs: 0 } }) as const)
  await bed.done(first.api.schedule(daily.map(task => ({ ...task, start: bed.clock.now() + 1000 }))), 20_000)
  await bed.advance(3000)
  const joined = bed.add()
  await bed.restart(joined)
  await bed.settled()
  await bed.advance(20_000)
  expect(bed.actingFor(0).length + joined.engine.mesh!.ranges.status().acting).toBeGreaterThan(1)
  const runs = await bed.done(listed(joined.api.runs({})), 20_000)
  expect(runs.map(({ task }) => task).sort()).toEqual(ids.toSorted())
  const { minutes, isWhole } = await bed.done(joined.api.runsPerMinute(), 20_000)
  expect([minutes.reduce((sum, { finished }) => sum + finished, 0), isWhole]).toEqual([60, true])
  // These tasks all ran before the node joined.
  const taken = daily.filter(({ id }) => bed.ownerOf(id) === joined)
  expect(taken).not.toEqual([])
  for (const { id } of taken)
    expect((await bed.done(joined.api.task(id)))?.lastSuccess).toEqual({
      startedAt: expect.any(Number),
      endedAt: expect.any(Number),
    })
})

const HISTORY_QUERIES: Record<string, (node: FixtureNode['api']) => Promise<number>> = {
  list: async node => (await listed(node.runs({}))).length,
  counts: async node => (await node.runs({}).counts()).reduce((sum, each) => sum + each.completed, 0),
  backup: async node => (await node.copyHistory(undefined)).runs.length,
  logs: async node => (await Promise.all(DAILY_IDS.map(id => node.logs(id)))).flat().length,
  runs: async node =>
    (await Promise.all(DAILY_IDS.map(id => node.runs(id)))).flat().filter(({ endedAt }) => endedAt).length,
}
const DAILY_IDS = Array.from({ length: 30 }, (_, i) => `daily-${i}`)

test.each(Object.keys(HISTORY_QUERIES).flatMap(name => [1, 3].map(n => [name, n] as const)))(
  'the %s query misses no run while ranges move to a joining node (replicas: %i)',
  async (query, replicas) => {
    bed = new MeshFixture(2, { routed: true, replicas, seed: 'joins' })
    bed.handle('work', run => run.log('did'))
    await bed.found()
    const [first] = bed.nodes as [FixtureNode]
    const start = bed.clock.now() + 1000
    await bed.call(node => node.schedule(DAILY_IDS.map(id => ({ id, name: 'work', every: '1m', start }))))
    await bed.advance(130_000)
    const joined = bed.add()
    await bed.restart(joined)
    const counts: Array<Promise<number>> = []
    for (let i = 0; i < 100; i++) {
      counts.push(HISTORY_QUERIES[query](first.api))
      await bed.advance(100)
    }
    expect(new Set(await bed.done(Promise.all(counts), 20_000))).toEqual(new Set([90]))
    expect(DAILY_IDS.some(id => bed.ownerOf(id) === joined)).toBe(true)
  },
)

test.each(['unreachable', 'failing'])(
  'a new owner lists its history without the part of a member that is %s',
  async fault => {
    bed = new MeshFixture(3, { routed: true, seed: 'joins' })
    bed.handle('work', run => run.log('did'))
    await bed.found()
    await bed.call(node => node.schedule(DAILY_IDS.map(id => ({ id, name: 'work' }))))
    await bed.advance(5000)
    const [first, , absent] = bed.nodes as [FixtureNode, FixtureNode, FixtureNode]
    if (fault === 'unreachable') absent.crash()
    else
      vi.spyOn(absent.engine.storage.store.historyTransfer, 'servePage').mockRejectedValue(
        new CarillonError('STORE_UNREACHABLE', 'The disk does not respond.'),
      )
    const joined = bed.add()
    await bed.restart(joined)
    await bed.advance(20_000)
    expect(DAILY_IDS.some(id => bed.ownerOf(id) === joined)).toBe(true)
    expect(await bed.done(HISTORY_QUERIES.logs(first.api))).toBe(30)
  },
)

test.each([1, 3])(
  'queries about one task do not wait for a slow move of the history (replicas: %i)',
  async replicas => {
    bed = new MeshFixture(2, { routed: true, replicas, seed: 'joins' })
    bed.handle('work', run => run.log('did'))
    await bed.found()
    const start = bed.clock.now() + 1000
    await bed.call(node =>
      node.schedule(DAILY_IDS.map(id => ({ id, name: 'work', every: '1m', start, max: 3 }))),
    )
    await bed.advance(130_000)
    slowDownHistoryMoves()
    const joined = bed.add()
    await bed.restart(joined)
    await bed.advance(20_000)
    const { store } = joined.engine.storage
    const moved = DAILY_IDS.filter(id => bed.ownerOf(id) === joined)
    expect(moved.filter(id => store.historyTransfer.arrivedRanges.has(store.rangeOf(id)))).not.toEqual([])
    for (const query of ['runs', 'logs'])
      expect(await bed.done(HISTORY_QUERIES[query](joined.api), 500)).toBe(90)
    const unknown = Array.from({ length: 30 }, (_, i) =>
      joined.api.result(`unknown-${i}`).catch(({ code }) => code),
    )
    expect(new Set(await bed.done(Promise.all(unknown), 500))).toEqual(new Set(['NOT_FOUND']))
  },
)

test("a new owner fetches more than one page of a task's runs", async () => {
  bed = new MeshFixture(1, { routed: true, replicas: 1, seed: 'joins' })
  bed.handle('work', () => undefined)
  await bed.found()
  const ids = DAILY_IDS.slice(0, 4)
  await bed.call(node => node.schedule(ids.map(id => ({ id, name: 'work', every: '1s', max: 620 }))))
  await bed.advance(630_000)
  slowDownHistoryMoves()
  const joined = bed.add()
  await bed.restart(joined)
  await bed.advance(20_000)
  const moved = ids.find(id => bed.ownerOf(id) === joined)
  expect(await bed.done(joined.api.runs(moved, { limit: 1000 }), 500)).toHaveLength(620)
})

/** Makes the current nodes serve an endless series of empty pages. */
function slowDownHistoryMoves() {
  const after = encodePosition({ endedAt: bed.clock.now(), range: 0, instant: 0, id: 'a' })
  for (const node of bed.nodes)
    vi.spyOn(node.engine.storage.store.historyTransfer, 'servePage').mockImplementation(async () => {
      await node.sleep(1000)
      return { runs: [], starts: {}, counts: [], successes: [], after }
    })
}

test('the run and logs of a running one-off task do not wait for the history of its range', async () => {
  bed = new MeshFixture(2, { routed: true })
  bed.handle('work', (run, node) => {
    run.log('started')
    return node.sleep(60_000)
  })
  await bed.found()
  await bed.call(node => node.schedule({ id: 'long', name: 'work' }))
  await bed.advance(3000)
  const { api, engine } = bed.ownerOf('long')
  const { store } = engine.storage
  store.historyTransfer.arrivedRanges.add(store.rangeOf('long'))
  expect(await bed.done(api.runs('long'), 100)).toMatchObject([{ state: 'running' }])
  expect(await bed.done(api.logs('long'), 100)).toMatchObject([{ line: 'started' }])
})

test.each([
  ['at-most-once', 2],
  ['at-least-once', 1],
  ['at-least-once', 3],
] as const)(
  'a recreated %s task gets a new run ID after its range moves (replicas: %i)',
  async (guarantee, replicas) => {
    bed = new MeshFixture(3, { routed: true, replicas, seed: 'joins' })
    bed.handle('work')
    await bed.found()
    const at = Math.ceil(bed.clock.now()) + 1000
    const tasks = Array.from({ length: 20 }, (_, i) => ({ id: `task-${i}`, name: 'work', at, guarantee }))
    await bed.call(node => node.schedule(tasks))
    await bed.advance(15_000)
    const joined = bed.add()
    await bed.restart(joined)
    await bed.settled()
    await bed.advance(3000)
    joined.crash()
    await bed.restart(joined)
    await bed.settled()
    await bed.advance(3000)
    expect(tasks.some(({ id }) => bed.ownerOf(id) === joined)).toBe(true)
    await bed.call(node => node.schedule(tasks))
    await bed.advance(5000)
    expect(bed.entered).toHaveLength(40)
    expect(new Set(bed.entered.map(({ key }) => key)).size).toBe(40)
  },
)

test('explain names a past owner after its crash and after its restart', async () => {
  bed = new MeshFixture(3, { routed: true, seed: 'owners' })
  bed.handle('work')
  await bed.found()
  const id = 'each-minute'
  const { api } = bed.nodes[0] as (typeof bed.nodes)[0]
  await bed.done(api.schedule({ id, name: 'work', every: '1m' }), 20_000)
  await bed.advance(150_000)
  const first = bed.ownerOf(id)
  const alone = Math.floor(bed.clock.now() / 60_000) * 60_000
  first.crash()
  await bed.settled()
  await bed.advance(120_000)
  const second = bed.ownerOf(id)
  const [asked] = bed.up as [(typeof bed.nodes)[0]]
  const ownersAt = async (at: number): Promise<readonly (string | null)[]> => {
    const { ownerThen, owner } = await bed.done(asked.api.explain(id, at), 20_000)
    return [ownerThen, owner]
  }
  const names = [first, second].map(({ host }) => host.name) as [string, string]
  expect(names[0]).not.toBe(names[1])
  // The owner is also known between two runs.
  expect(await ownersAt(alone)).toEqual([names[0], names[1]])
  expect(await ownersAt(alone - 30_000)).toEqual([names[0], names[1]])
  const later = Math.floor(bed.clock.now() / 60_000) * 60_000
  expect(await ownersAt(later)).toEqual([names[1], names[1]])
  // A future owner is unknown.
  expect((await ownersAt(later + 3_600_000))[0]).toBeNull()

  // The restarted node never saw the interim owner, so it takes the name from the run.
  await bed.restart(first)
  await bed.settled()
  await bed.advance(20_000)
  expect(bed.ownerOf(id)).toBe(first)
  expect(await ownersAt(later)).toEqual([names[1], names[0]])
  expect(await ownersAt(alone)).toEqual([names[0], names[0]])
})

test('explain attributes a lost attempt to the crashed node', async () => {
  bed = new MeshFixture(3, { routed: true, seed: 'lost' })
  bed.handle('slow', (_, node: FixtureNode) => node.sleep(8000))
  await bed.found()
  const owner = bed.ownerOf('long')
  await bed.call(node => node.schedule({ name: 'slow', id: 'long', after: 100 }))
  await bed.advance(3000)
  owner.crash()
  await bed.settled()
  await bed.advance(20_000)
  const [asked] = bed.up as [FixtureNode]
  const { attempts, run } = await bed.done(asked.api.explain('long'), 20_000)
  expect(attempts.map(({ node, end }) => [node, end])).toEqual([
    [owner.host.name, 'lost'],
    [run?.node, 'completed'],
  ])
  expect(run?.node).not.toBe(owner.host.name)
})

test('running tasks are listed mesh-wide, and the attempt-lost reason names the crashed node', async () => {
  bed = new MeshFixture(3, { routed: true, seed: 'lost' })
  bed.handle('slow', (_, node) => node.sleep(30_000))
  await bed.found()
  const { api } = bed.nodes[0] as (typeof bed.nodes)[0]
  const ids = Array.from({ length: 12 }, (_, i) => `slow-${i}`)
  await bed.done(api.schedule(ids.map(id => ({ id, name: 'slow' }))), 20_000)
  await bed.advance(3000)
  const running = await bed.done(listed(api.tasks({ state: 'running' })), 20_000)
  expect(running.map(({ id }) => id).sort()).toEqual(ids.toSorted())
  const nodes = running.map(({ open }) => open[0]?.node)
  const first = bed.nodes.find(({ host }) => host.name === nodes[0]) as (typeof bed.nodes)[0]
  const id = running[0]?.id as string
  first.crash()
  await bed.settled()
  await bed.advance(120_000)
  const [asked] = bed.up as [(typeof bed.nodes)[0]]
  const { attempts, reasons } = await bed.done(asked.api.explain(id), 20_000)
  expect(attempts[0]).toMatchObject({ end: 'lost', node: first.host.name })
  expect(reasons.find(({ code }) => code === 'attempt-lost')?.text).toContain(first.host.name.slice(-8))
})

test('a restarted owner explains its lost attempt as the interim owner did', async () => {
  bed = new MeshFixture(3, { routed: true, seed: 'back' })
  bed.handle('slow', async (run, node: FixtureNode) => {
    await node.sleep(1500)
    run.log('goes on')
    await node.sleep(3500)
  })
  await bed.found()
  await bed.advance(20_000)
  const owner = bed.ownerOf('long')
  await bed.call(node => node.schedule({ name: 'slow', id: 'long', after: 100 }))
  await bed.advance(3000)
  owner.crash()
  await bed.settled()
  await bed.advance(20_000)
  const [asked] = bed.up as [FixtureNode]
  const before = await bed.done(asked.api.explain('long'), 20_000)
  const runs = await bed.done(listed(asked.api.runs({})), 20_000)
  expect(before.reasons.map(({ code }) => code)).toEqual([
    'completed',
    'attempt-lost',
    'ran-twice',
    'taken-over',
  ])
  expect(before.attempts.map(({ attempt, end }) => [attempt, end])).toEqual([
    [1, 'lost'],
    [2, 'completed'],
  ])
  expect(before.attempts[0]).toMatchObject({ node: owner.host.name, worker: `w${owner.number}` })
  expect(before.ownerThen).toBe(owner.host.name)
  expect(runs[0]?.worker).toBe(before.attempts[1]?.worker)

  await bed.restart(owner)
  // `settled` alone would return before the node has taken its ranges back.
  await bed.advance(5000)
  await bed.settled()
  expect(bed.ownerOf('long')).toBe(owner)
  const told = await bed.done(asked.api.explain('long'), 20_000)
  expect({ ...told, run: null }).toEqual({ ...before, run: null, owner: owner.host.name })
  await bed.advance(10_000)
  expect(await bed.done(listed(asked.api.runs({})), 20_000)).toEqual(runs)
})

test('runs that only a long-absent node has are fetched when that node returns', async () => {
  bed = new MeshFixture(4, { routed: true, replicas: 2 })
  bed.handle('work')
  await bed.found()
  const ids = Array.from({ length: 60 }, (_, i) => `task-${i}`)
  await bed.call(node => node.schedule(ids.map(id => ({ id, name: 'work' }))))
  await bed.advance(5000)
  const [wiped, first, , absent] = bed.nodes as [FixtureNode, FixtureNode, FixtureNode, FixtureNode]
  await absent.stop()
  // The tasks are copied to other nodes in this time, but their past runs are not.
  await bed.advance(500)
  wiped.crash()
  wiped.wipe()
  await bed.restart(wiped)
  await bed.advance(150_000)
  await bed.restart(absent)
  await bed.settled()
  await bed.advance(20_000)
  absent.crash()
  const runs = await bed.done(listed(first.api.runs({})), 20_000)
  expect(runs.map(({ task }) => task).sort()).toEqual(ids.toSorted())
})
