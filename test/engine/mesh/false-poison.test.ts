/** Process exits that a handler cannot have caused do not fail its run as poison. */

import { describe, expect, test } from 'vitest'
import { BEGAN_AT, type FixtureNode, MeshFixture } from './fixture.ts'

test.each([0.2, 0.4])(
  'a run completes when its second owner crashes %f ms into committing the start',
  async delayMs => {
    const bed = new MeshFixture(3)
    bed.handle('work')
    await bed.found()
    const first = bed.ownerOf('a')
    await bed.done(first.api.schedule({ id: 'a', name: 'work', at: BEGAN_AT + bed.now + 2000 }))
    await bed.advance(1000)
    first.crash({ powerCut: true })
    await bed.clock.runUntil(() => bed.up.some(({ engine }) => engine.status.runs.running > 0), 30_000)
    await bed.advance(delayMs)
    bed.ownerOf('a').crash()
    expect(bed.entered).toEqual([])
    await bed.advance(20_000)
    expect(await bed.call(node => node.runs('a'))).toMatchObject([{ state: 'completed' }])
  },
)

test.each([
  ['at-least-once', 'one at a time'],
  ['at-most-once', 'together'],
  ['exactly-once', 'together'],
] as const)('%s runs that became due before a crash was detected start %s', async (guarantee, expected) => {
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
  expect(together > bed.up.length ? 'together' : 'one at a time').toBe(expected)
})

test('orderly shutdowns do not count as the first of two crashes', async () => {
  const bed = new MeshFixture(5, { replicas: 5 })
  await bed.found()
  await bed.call(node => node.schedule({ id: 'a', name: 'work' }))
  for (let i = 0; i < 2; i++) {
    await bed.ownerOf('a').stop()
    await bed.advance(1000)
  }
  const owner = bed.ownerOf('a')
  let isInvoked = false
  owner.api.handle('work', () => {
    isInvoked = true
    return owner.sleep(1000)
  })
  await bed.clock.runUntil(() => isInvoked, 5000)
  owner.crash()
  for (const { api } of bed.up) api.handle('work', () => undefined)
  await bed.advance(20_000)
  expect(await bed.call(node => node.runs('a'))).toMatchObject([{ state: 'completed' }])
})

test('a node that has lost the range still replicates the end of a quarantine', async () => {
  const bed = new MeshFixture(3)
  bed.handle('work', (_, node) => node.sleep(60_000))
  await bed.found()
  const first = bed.ownerOf('a')
  await bed.done(first.api.schedule({ id: 'a', name: 'work' }))
  await bed.advance(8000)
  first.crash()
  await bed.advance(2000)
  const second = bed.ownerOf('a')
  await bed.restart(first)
  await bed.advance(25_000)
  expect(bed.ownerOf('a').number).toBe(first.number)
  await bed.expectConverged()
  second.crash()
  await bed.advance(70_000)
  expect(await bed.call(node => node.runs('a'))).toMatchObject([{ state: 'completed' }])
})

describe('a worker that disconnects', () => {
  /** Starts a worker at the owner, and disconnects that worker once it has the run. */
  async function disconnectDuringRun(bed: MeshFixture): Promise<void> {
    const owner = bed.ownerOf('a')
    const disconnect = await startRun(bed, owner)
    disconnect()
    await bed.advance(3000)
  }

  async function startRun(bed: MeshFixture, node: FixtureNode): Promise<() => void> {
    let isInvoked = false
    const disconnect = node.addWorker('worker', {
      work: () => {
        isInvoked = true
        return node.sleep(60_000)
      },
    })
    await bed.clock.runUntil(() => isInvoked, 10_000)
    expect(isInvoked).toBe(true)
    return disconnect
  }

  async function withWaitingRun(): Promise<MeshFixture> {
    const bed = new MeshFixture(5, { replicas: 5 })
    await bed.found()
    await bed.call(node => node.schedule({ id: 'a', name: 'work' }))
    return bed
  }

  async function expectCompletionAfterCrash(bed: MeshFixture): Promise<void> {
    bed.ownerOf('a').crash()
    for (const { api } of bed.up) api.handle('work', () => undefined)
    await bed.advance(20_000)
    expect(await bed.call(node => node.runs('a'))).toMatchObject([{ state: 'completed' }])
  }

  test('clears the crash mark of its run on all replicas', async () => {
    const bed = await withWaitingRun()
    bed.ownerOf('a').crash()
    await bed.advance(5000)
    await disconnectDuringRun(bed)
    await expectCompletionAfterCrash(bed)
  })

  test('does not count as a crash for the next owner', async () => {
    const bed = await withWaitingRun()
    await disconnectDuringRun(bed)
    await bed.ownerOf('a').stop()
    await bed.advance(1000)
    await startRun(bed, bed.ownerOf('a'))
    await expectCompletionAfterCrash(bed)
  })
})

describe('a run whose cost is a function', () => {
  test('is not blamed for crashes while it waits for rate tokens', async () => {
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
    expect(await bed.call(node => node.runs('a'))).toMatchObject([{ state: 'completed' }])
  })

  test('is not blamed for a crash before its worker has requested rate tokens', async () => {
    const bed = new MeshFixture(5, { replicas: 5 })
    await bed.found()
    const invoked: string[] = []
    let crashesLeft = 0
    for (const node of bed.up) {
      const cost = (): number => {
        // The worker has the run, and has yet to request its tokens.
        if (crashesLeft-- > 0) node.crash()
        return 2
      }
      node.api.handle('work', run => void invoked.push(run.taskId), { limit: { rate: '100/s', cost } })
    }
    await bed.call(node => node.schedule({ id: 'a', name: 'work', after: 4000 }))
    crashesLeft = 2
    await bed.advance(30_000)
    expect(bed.up).toHaveLength(3)
    expect(await bed.call(node => node.runs('a'))).toMatchObject([{ state: 'completed' }])
    expect(invoked).toEqual(['a'])
  })

  test('fails as poison after its handler has crashed two nodes', async () => {
    const bed = new MeshFixture(5, { replicas: 5 })
    await bed.found()
    for (const node of bed.up)
      node.api.handle('work', () => node.crash(), { limit: { rate: '100/s', cost: () => 2 } })
    await bed.call(node => node.schedule({ id: 'a', name: 'work', after: 4000 }))
    await bed.advance(20_000)
    expect(bed.up).toHaveLength(3)
    expect(await bed.call(node => node.runs('a'))).toMatchObject([{ error: { name: 'SetAside' } }])
  })
})

describe('a node that restarts after a crash', () => {
  /** Schedules a run that is due in 5 seconds. Its handler crashes the owner, and no other node has the handler. */
  async function withDeadlyRun(): Promise<{ bed: MeshFixture; owner: FixtureNode }> {
    const bed = new MeshFixture(3)
    await bed.found()
    const owner = bed.ownerOf('a')
    bed.handle('work', (_, node) => node.crash(), [owner.number])
    await bed.call(node => node.schedule({ id: 'a', name: 'work', after: 5000 }))
    return { bed, owner }
  }

  /** Restarts the node until it stays up, and returns the number of crashes. */
  async function countCrashes(bed: MeshFixture, node: FixtureNode): Promise<number> {
    for (let crashes = 0; crashes < 5; crashes++) {
      await bed.restart(node)
      await bed.advance(15_000)
      if (node.isUp) return crashes
    }
    return Number.POSITIVE_INFINITY
  }

  test.each([
    ['stayed up', false],
    ['restarted too', true],
  ])(
    'does not count that crash against a run that became due later, if its peers %s',
    async (_, restartsPeers) => {
      const { bed, owner } = await withDeadlyRun()
      owner.crash()
      await bed.advance(8000)
      for (const peer of restartsPeers ? bed.up : []) {
        await peer.stop()
        await bed.restart(peer)
        await bed.advance(3000)
      }
      expect(await countCrashes(bed, owner)).toBe(2)
      expect(await bed.call(node => node.runs('a'))).toMatchObject([{ error: { name: 'SetAside' } }])
    },
  )

  test('counts that crash against a run that was due before it', async () => {
    const { bed, owner } = await withDeadlyRun()
    await bed.advance(6000)
    owner.crash()
    await bed.advance(8000)
    expect(await countCrashes(bed, owner)).toBe(1)
    expect(await bed.call(node => node.runs('a'))).toMatchObject([{ error: { name: 'SetAside' } }])
  })
})
