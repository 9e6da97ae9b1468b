/** Process exits that a handler cannot have caused do not fail its run as poison. */

import { describe, expect, onTestFinished, test, vi } from 'vitest'
import { RunCosts } from '../../../src/engine/dispatch/run-costs.ts'
import { Recovery } from '../../../src/engine/runs/crashes/crash-recovery.ts'
import { type FixtureNode, MeshFixture } from './fixture.ts'

test.each(['at-least-once', 'at-most-once', 'exactly-once'] as const)(
  '%s runs that became due before a crash was detected start together',
  async guarantee => {
    const bed = new MeshFixture(3, { routed: true })
    bed.handle('work', (_, node) => node.sleep(50))
    await bed.found()
    const owner = bed.ownerOf('t0')
    const ids = Array.from({ length: 60 }, (_, i) => `t${i}`).filter(id => bed.ownerOf(id) === owner)
    await bed.call(node => node.schedule(ids.map(id => ({ id, name: 'work', after: 2000, guarantee }))))
    await bed.advance(1000)
    owner.crash({ powerCut: true })
    await bed.advance(30_000)
    const starts = bed.entered.map(({ at }) => at)
    expect(starts).toHaveLength(ids.length)
    const together = starts.filter(at => at < Math.min(...starts) + 50).length
    expect(together).toBeGreaterThan(bed.up.length)
  },
)

/** Crashes the owner of a 20 s run twice, and returns once the third attempt has started in isolation. */
async function withIsolatedRun(
  guarantee: 'at-least-once' | 'exactly-once',
): Promise<{ bed: MeshFixture; owner: FixtureNode }> {
  // The tests stop a third node, which leaves five nodes without a majority.
  const partitions = guarantee === 'at-least-once' ? 'available' : undefined
  const bed = new MeshFixture(guarantee === 'exactly-once' ? 7 : 5, { replicas: 5, routed: true, partitions })
  bed.handle('work', (_, node) => node.sleep(20_000))
  await bed.found()
  await bed.call(node => node.schedule({ id: 'a', name: 'work', guarantee }))
  for (let i = 0; i < 2; i++) {
    await bed.advance(3000)
    bed.ownerOf('a').crash()
  }
  await bed.clock.runUntil(() => bed.entered.length === 3, 70_000)
  expect(bed.entered).toHaveLength(3)
  return { bed, owner: bed.ownerOf('a') }
}

const runsOf = (bed: MeshFixture) => bed.call(node => node.runs('a'))
const POISON = [{ state: 'failed', error: { name: 'SetAside' } }]

describe.each(['at-least-once', 'exactly-once'] as const)('an isolated %s run', guarantee => {
  test('fails when a peer witnesses the crash of its node', async () => {
    const { bed, owner } = await withIsolatedRun(guarantee)
    owner.crash()
    await bed.advance(5000)
    expect(await runsOf(bed)).toMatchObject(POISON)
  })

  test('whose node falls silent fails only when that node restarts', async () => {
    const { bed, owner } = await withIsolatedRun(guarantee)
    owner.crash({ powerCut: true })
    await bed.advance(25_000)
    expect(await runsOf(bed)).toMatchObject([{ state: 'queued' }])
    await bed.restart(owner)
    await bed.advance(10_000)
    expect(await runsOf(bed)).toMatchObject(POISON)
  })

  test.each([
    ['suspension', 15_000],
    ['partition', 15_000],
    ['partition', 100_000],
  ])('completes despite a %s of %i ms', async (fault, ms) => {
    const { bed, owner } = await withIsolatedRun(guarantee)
    if (fault === 'suspension') owner.pause(true)
    else bed.isolate(owner)
    await bed.advance(ms)
    const other = bed.up.find(node => node !== owner)!
    expect(await bed.done(other.api.runs('a'), 20_000)).toMatchObject([
      { state: ms < 60_000 ? 'queued' : 'completed' },
    ])
    if (fault === 'suspension') owner.pause(false)
    else bed.switch.heal()
    await bed.advance(30_000)
    expect(await runsOf(bed)).toMatchObject([{ state: 'completed' }])
  })

  test('is not blamed if its node is killed during a graceful shutdown', async () => {
    const { bed, owner } = await withIsolatedRun(guarantee)
    void owner.engine.stop(30_000)
    await bed.advance(1000)
    owner.crash()
    await bed.advance(100_000)
    expect(await runsOf(bed)).toMatchObject([{ state: 'completed' }])
  })

  test('restarts immediately if its node crashes after the isolation period', async () => {
    const { bed, owner } = await withIsolatedRun(guarantee)
    await bed.advance(15_000)
    owner.crash()
    await bed.advance(25_000)
    expect(await runsOf(bed)).toMatchObject([{ state: 'completed', attempt: 4 }])
  })
})

test('a node that has lost the range still replicates that its attempt has survived', async () => {
  const bed = new MeshFixture(3)
  bed.handle('work', (_, node) => node.sleep(600_000))
  await bed.found()
  const first = bed.ownerOf('a')
  await bed.done(first.api.schedule({ id: 'a', name: 'work' }))
  await bed.advance(8000)
  first.crash()
  await bed.advance(2000)
  const second = bed.ownerOf('a')
  await bed.restart(first)
  await bed.advance(65_000)
  expect(bed.ownerOf('a').number).toBe(first.number)
  await bed.expectConverged()
  second.crash()
  await bed.advance(5000)
  expect(bed.entered).toHaveLength(3)
})

test('a run that kills a worker process of several owners is the only run that fails', async () => {
  const bed = new MeshFixture(3, { routed: true })
  await bed.found()
  const gateway = bed.nodes[0]!
  let crashes = 0
  const startWorker = (): void => {
    const kill = gateway.addWorker(`worker-${crashes}`, {
      slow: () => gateway.sleep(10_000),
      deadly: async () => {
        await gateway.sleep(3000)
        kill()
        crashes++
        await gateway.sleep(1000)
        startWorker()
      },
    })
  }
  startWorker()
  const ids = Array.from({ length: 9 }, (_, i) => `slow-${i}`)
  await bed.call(node =>
    node.schedule([...ids.map(id => ({ id, name: 'slow' })), { id: 'a', name: 'deadly' }]),
  )
  await bed.advance(240_000)
  expect(crashes).toBe(3)
  expect(await runsOf(bed)).toMatchObject(POISON)
  for (const id of ids) expect(await bed.call(node => node.runs(id))).toMatchObject([{ state: 'completed' }])
})

describe('a run whose cost is a function', () => {
  async function runsAfterTwoCrashes() {
    const bed = new MeshFixture(5, { replicas: 5 })
    await bed.found()
    const invoked: string[] = []
    for (const { api } of bed.up)
      api.handle('work', run => void invoked.push(run.taskId), { limit: { rate: '2/30s', cost: () => 2 } })
    for (const id of ['first', 'a']) {
      await bed.call(node => node.schedule({ id, name: 'work' }))
      await bed.advance(4000)
    }
    bed.ownerOf('a').crash()
    await bed.clock.runUntil(() => bed.up.some(({ engine }) => engine.status.runs.running > 0), 10_000)
    await bed.advance(500)
    bed.ownerOf('a').crash()
    expect(invoked).toEqual(['first'])
    await bed.advance(40_000)
    return runsOf(bed)
  }

  test('is not blamed for crashes while it waits for rate tokens', async () => {
    expect(await runsAfterTwoCrashes()).toMatchObject([{ state: 'completed' }])
  })

  /** Makes runs wait for their tokens in the worker, as they do with a worker of version 0.4.0. */
  function hideCosts(): void {
    const spy = vi.spyOn(RunCosts.prototype, 'of').mockReturnValue(null)
    onTestFinished(() => spy.mockRestore())
  }

  test('is not blamed for crashes while it waits in its worker', async () => {
    hideCosts()
    expect(await runsAfterTwoCrashes()).toMatchObject([{ state: 'completed' }])
  })

  test('is quarantined with the mutant blamed-before-permit', async () => {
    hideCosts()
    const mutant = vi.spyOn(Recovery.prototype, 'suspendBlame').mockReturnValue(undefined)
    onTestFinished(() => mutant.mockRestore())
    expect(await runsAfterTwoCrashes()).toMatchObject([{ state: 'queued' }])
  })

  // The first crash leaves no stored start.
  test.each([
    { crashes: 3, place: 'its worker', cost: () => 2 },
    { crashes: 3, place: 'the queue', cost: () => 2 },
    { crashes: 3, place: 'the queue with a fixed cost', cost: 2 },
  ])(
    'fails as poison after $crashes crashes if each attempt waits in $place',
    async ({ crashes, place, cost }) => {
      if (place === 'its worker') hideCosts()
      const bed = new MeshFixture(crashes + 2, { replicas: crashes + 2, partitions: 'available' })
      await bed.found()
      for (const node of bed.up)
        node.api.handle('work', () => node.crash(), { limit: { rate: '2/80s', cost } })
      await bed.call(node => node.schedule({ id: 'a', name: 'work', after: 4000 }))
      await bed.advance(crashes * 80_000 + 20_000)
      expect(bed.up).toHaveLength(2)
      expect(await runsOf(bed)).toMatchObject(POISON)
    },
  )
})
