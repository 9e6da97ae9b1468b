import { expect, test } from 'vitest'
import { rangeOf } from '../../../../src/lib/hash.ts'
import { matrix } from '../../../support/matrix.ts'
import { type FixtureNode, MeshFixture, RANGES } from '../fixture.ts'

/** Lists the runs continuously while a node joins over a slow link. Returns the runs that a later list has omitted. */
async function vanishedRuns(seed: number): Promise<string[]> {
  const bed = new MeshFixture(1, { routed: true, seed: `joins${seed}` })
  bed.handle('work', () => undefined)
  await bed.found()
  const [first] = bed.nodes
  const joined = bed.add()
  await bed.restart(joined)
  bed.switch.disturb([first.host], [joined.host], { bytesPerMs: 50 })
  bed.switch.disturb([joined.host], [first.host], { bytesPerMs: 50 })
  const vanished: string[] = []
  const calls: Array<Promise<unknown>> = []
  const list = async () => {
    for (let before: string[] = []; calls.length < 400; await first.sleep(5)) {
      const ids = (await Array.fromAsync(first.api.runs({}))).map(({ id }) => id)
      vanished.push(...before.filter(id => !ids.includes(id)))
      before = ids
    }
  }
  const listing = list()
  while (calls.length < 400) {
    calls.push(first.api.schedule({ id: `t${calls.length}`, name: 'work' }))
    await bed.advance(15)
  }
  await bed.done(Promise.all([listing, ...calls]), 30_000)
  await bed.stop()
  return vanished
}

test('a run that was listed stays listed while a node joins', async () => {
  for (let seed = 0; seed < 24; seed++) expect(await vanishedRuns(seed)).toEqual([])
})

/** Completes tasks one by one during `change`. Returns those that a list or a count has omitted after their result. */
async function omittedAfterResult(
  seed: number,
  change: (bed: MeshFixture) => Promise<void>,
): Promise<string[]> {
  const bed = new MeshFixture(3, { routed: true, seed: `lists${seed}` })
  bed.handle('work', () => undefined)
  await bed.found()
  bed.add()
  const [caller] = bed.nodes
  // A quorum does not need this replica, so it lags.
  const slow = bed.nodes[seed % 2 === 0 ? 0 : 2]
  const others = bed.nodes.filter(node => node !== slow && node !== caller).map(({ host }) => host)
  bed.switch.disturb(others, [slow.host], { bytesPerMs: 40 })
  const omitted: string[] = []
  let isChanging = true
  const work = async () => {
    for (let count = 1; isChanging; count++) {
      const id = `t${count}`
      await caller.sleep(25)
      await caller.api.schedule({ id, name: 'work' })
      await caller.api.result(id)
      const [runs, counts] = await Promise.all([
        Array.fromAsync(caller.api.runs({})),
        caller.api.runs({}).counts(),
      ])
      if (runs.length !== count) omitted.push(`${id} in the list`)
      if (counts.reduce((sum, { completed }) => sum + completed, 0) !== count)
        omitted.push(`${id} in the counts`)
    }
  }
  const working = work()
  await change(bed)
  await bed.advance(4000)
  isChanging = false
  await bed.done(working, 30_000)
  await bed.stop()
  return omitted
}

test.each(
  matrix([
    ['joins', (bed: MeshFixture) => bed.restart(bed.nodes[3])],
    [
      'restarts',
      async (bed: MeshFixture) => {
        await bed.nodes[1].stop(5000)
        await bed.advance(500)
        await bed.restart(bed.nodes[1])
      },
    ],
  ]),
)('lists and counts include a run whose result has arrived while a node %s', async (_, change) => {
  for (let seed = 0; seed < 16; seed++)
    expect(await omittedAfterResult(seed, change), `seed ${seed}`).toEqual([])
})

/** Completes 40 tasks on a node that has just joined, while one of its replicas receives nothing from it. */
async function joinWithLaggingReplica(seed: number, lagging: number) {
  const bed = new MeshFixture(3, { routed: true, seed: `lags${seed}` })
  bed.handle('work', () => undefined)
  await bed.found()
  const [{ api }] = bed.nodes
  // These runs keep the new node busy with the history.
  await bed.done(api.schedule(Array.from({ length: 500 }, (_, i) => ({ id: `old${i}`, name: 'work' }))))
  await bed.advance(3000)
  const others = bed.nodes.map(({ host }) => host)
  const joined = bed.add()
  await bed.restart(joined)
  bed.switch.disturb(others, [joined.host], { bytesPerMs: 100 })
  const candidates = Array.from({ length: 1000 }, (_, i) => `t${i}`)
  const lacksHistory = (range: number) =>
    bed.actingFor(range).includes(joined) &&
    joined.engine.mesh.missingData.historyRejection(range) !== undefined
  const owned = () => candidates.filter(id => lacksHistory(rangeOf(id, RANGES))).slice(0, 40)
  for (const until = bed.now + 10_000; owned().length < 40; await bed.advance(5))
    expect(bed.now).toBeLessThan(until)
  const repair = bed.switch.disturb([joined.host, others[3 - lagging]], [others[lagging]], { clog: true })
  const ids = owned()
  await bed.done(api.schedule(ids.map(id => ({ id, name: 'work', after: 400 }))))
  await bed.done(Promise.all(ids.map(id => api.result(id))))
  return { bed, api, repair }
}

test.each(matrix([1, 2]))(
  'the history includes the latest runs while replica %i lags during a join',
  async lagging => {
    for (let seed = 0; seed < 8; seed++) {
      const { bed, api, repair } = await joinWithLaggingReplica(seed, lagging)
      const answers = Promise.all([Array.fromAsync(api.runs({})), api.runs({}).counts()])
      await bed.advance(4000)
      repair()
      const [runs, counts] = await bed.done(answers, 10_000)
      expect(runs.length, `seed ${seed}`).toBe(540)
      expect(counts, `seed ${seed}`).toMatchObject([{ completed: 540 }])
      await bed.stop()
    }
  },
)

test('a list ends within its deadline if both disks become slow during a join', async () => {
  const bed = await meshWithRuns(1)
  await bed.restart(bed.add())
  await bed.advance(500)
  for (const node of bed.nodes) node.diskLatencyMs = 1000
  const [first] = bed.nodes
  const durations: Array<Promise<number>> = []
  for (let i = 0; i < 160; i++, await bed.advance(50)) {
    first.api
      .schedule({ id: `later${i}`, name: 'work', after: '1h' })
      .catch(error => expect(error.code).not.toBe('INVALID'))
    const beganAt = bed.now
    if (i % 5 === 0)
      durations.push(
        first.api
          .runs({ limit: 5 })
          .page()
          .catch(error => expect(error.code).toBe('NOT_OWNER'))
          .then(() => bed.now - beganAt),
      )
  }
  expect(Math.max(...(await bed.done(Promise.all(durations), 60_000)))).toBeLessThan(40_000)
  for (const node of bed.nodes) node.diskLatencyMs = 0.2
  await bed.stop()
})

test('a list waits for the takeover of an owner that does not respond', async () => {
  const bed = new MeshFixture(3, { routed: true })
  bed.handle('work', () => undefined)
  await bed.found()
  await bed.call(node => node.schedule({ id: 't', name: 'work' }))
  await bed.call(node => node.result('t'))
  await bed.advance(200)
  const owner = bed.ownerOf('t')
  const caller = bed.nodes.find(node => node !== owner)
  owner.pause(true)
  const runs = await bed.done(Array.fromAsync(caller.api.runs({})), 15_000)
  expect(runs.map(({ task }) => task)).toEqual(['t'])
  owner.pause(false)
  await bed.stop()
})

test('the hourly counts keep the runs that end while a node joins', async () => {
  const bed = new MeshFixture(3, { routed: true })
  bed.handle('work', () => undefined)
  await bed.found()
  const [{ api }] = bed.nodes
  const calls: Array<Promise<unknown>> = []
  while (calls.length < 1000) {
    if (calls.length === 400) await bed.restart(bed.add())
    calls.push(api.schedule({ id: `t${calls.length}`, name: 'work' }))
    await bed.advance(10)
  }
  await bed.done(Promise.all(calls))
  await bed.advance(8000)
  expect(await bed.done(api.runs({}).counts())).toMatchObject([{ completed: 1000 }])
  await bed.stop()
})

/** Creates a mesh in which 60 runs have finished. */
async function meshWithRuns(size: number): Promise<MeshFixture> {
  const bed = new MeshFixture(size, { routed: true })
  bed.handle('work', () => undefined)
  await bed.found()
  await bed.done(
    bed.nodes[0].api.schedule(Array.from({ length: 60 }, (_, i) => ({ id: `t${i}`, name: 'work' }))),
  )
  await bed.advance(2000)
  return bed
}

/** Changes every range. A full disk can keep the calls from being acknowledged. */
function writeToAllRanges({ api }: FixtureNode, prefix = 'later'): void {
  for (let i = 0; i < 60; i++)
    api
      .schedule({ id: `${prefix}${i}`, name: 'work', after: '1h' })
      .catch(error => expect(error.code).not.toBe('INVALID'))
}

/** Returns the number of listed runs, or the code of the rejection. */
function listed(bed: MeshFixture, { api }: FixtureNode): Promise<number | string> {
  const outcome = Array.fromAsync(api.runs({})).then(
    ({ length }) => length,
    ({ code }) => code,
  )
  return bed.done(outcome, 40_000)
}

async function expectWholeListsOrRejections(bed: MeshFixture, node: FixtureNode): Promise<void> {
  for (const until = bed.now + 15_000; bed.now < until; await bed.advance(100))
    expect([60, 'NOT_OWNER']).toContain(await listed(bed, node))
}

test.each(matrix([0, 1]))(
  'node %i lists all runs or rejects while one disk is full and a node has crashed',
  async caller => {
    const bed = await meshWithRuns(3)
    const [healthy, full, lost] = bed.nodes
    full.fillDisk(true)
    writeToAllRanges(healthy)
    await bed.advance(200)
    lost.crash()
    await expectWholeListsOrRejections(bed, bed.nodes[caller])
    full.fillDisk(false)
    await bed.advance(5000)
    expect(await listed(bed, bed.nodes[caller])).toBe(60)
    await bed.stop()
  },
)

test.each(matrix([0, 1]))(
  'the runs can be listed if the disk of node %i fills up during a join',
  async full => {
    for (const delayMs of [100, 300, 500, 700, 900, 1100]) {
      const bed = await meshWithRuns(1)
      await bed.restart(bed.add())
      await bed.advance(delayMs)
      bed.nodes[full].fillDisk(true)
      writeToAllRanges(bed.nodes[0])
      await bed.advance(100)
      writeToAllRanges(bed.nodes[1], 'last')
      for (const until = bed.now + 15_000; bed.now < until; await bed.advance(100))
        expect(await listed(bed, bed.nodes[0])).toBe(60)
      bed.nodes[full].fillDisk(false)
      await bed.stop()
    }
  },
)

test('the runs can be listed while waiting calls fill the link of a pair', async () => {
  const bed = await meshWithRuns(2)
  const [caller] = bed.nodes
  const tasks = Array.from({ length: 30_000 }, (_, i) => ({ id: `later${i}`, name: 'work', after: '1h' }))
  await bed.done(caller.api.schedule(tasks), 30_000)
  for (const { id } of tasks) caller.api.result(id).catch(() => undefined)
  await bed.advance(2000)
  expect([...caller.engine.mesh.links.all].map(({ isFull }) => isFull)).toEqual([true])
  expect(await bed.done(Array.fromAsync(caller.api.runs({})), 1000)).toHaveLength(60)
  await bed.stop()
})

test('a list is whole or rejects while both disks of a pair are slow', async () => {
  const bed = await meshWithRuns(2)
  const [first, second] = bed.nodes
  first.diskLatencyMs = 1500
  second.diskLatencyMs = 5000
  let isWriting = true
  const write = async () => {
    for (; isWriting; await first.sleep(40))
      first.api
        .schedule({ id: `later${bed.now}`, name: 'work', after: '1h' })
        .catch(error => expect(error.code).not.toBe('INVALID'))
  }
  const writing = write()
  await bed.advance(3000)
  await expectWholeListsOrRejections(bed, first)
  isWriting = false
  for (const node of bed.nodes) node.diskLatencyMs = 0.2
  await bed.done(writing)
  expect(await listed(bed, first)).toBe(60)
  await bed.stop()
})
