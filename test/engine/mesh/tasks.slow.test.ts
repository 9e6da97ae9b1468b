/** Tests task replication, ownership and failover with complete engines. */

import { afterEach, describe, expect, test } from 'vitest'
import type { RangeInspection } from '../../../src/engine/mesh/ranges/range-inspection.ts'
import { rangeOf } from '../../../src/lib/hash.ts'
import { BEGAN_AT, type FixtureNode, MeshFixture, RANGES } from './fixture.ts'
import { withoutRelays } from './partitions/without-relays.ts'

let bed: MeshFixture

afterEach(async () => {
  await bed?.stop()
})

describe('a mesh of three', () => {
  test('runs each task once and keeps its replicas equal', async () => {
    bed = new MeshFixture(3)
    bed.handle('work')
    await bed.found()
    const tasks = []
    for (let i = 0; i < 30; i++)
      tasks.push(await bed.call(node => node.schedule({ name: 'work', id: `t${i}`, after: 1000 })))
    await bed.advance(5000)
    expect(bed.entered.map(({ task }) => task).sort()).toEqual(tasks.map(({ id }) => id).sort())
    await bed.expectConverged()
  })

  test('runs every occurrence of a recurring task when its owner crashes', async () => {
    bed = new MeshFixture(3)
    bed.handle('tick')
    await bed.found()
    await bed.call(node => node.schedule({ name: 'tick', id: 'every', every: 1000, anchor: BEGAN_AT }))
    await bed.advance(5000)
    const before = bed.entered.length
    bed.ownerOf('every').crash()
    await bed.advance(20_000)
    const instants = bed.entered.map(({ scheduledAt }) => scheduledAt)
    expect(before).toBeGreaterThanOrEqual(4)
    // Every occurrence ran, including those that were due while the range had no owner.
    for (let i = 1; i < instants.length; i++)
      expect([0, 1000]).toContain((instants[i] as number) - (instants[i - 1] as number))
    expect(instants.at(-1)).toBeGreaterThan(20_000)
    expect(new Set(bed.entered.map(({ node }) => node)).size).toBe(2)
  })

  test('retries the attempt of a crashed node once, with the same idempotency key', async () => {
    bed = new MeshFixture(3)
    bed.handle('slow', (_, node: FixtureNode) => node.sleep(3000))
    await bed.found()
    await bed.call(node => node.schedule({ name: 'slow', id: 'long', after: 100 }))
    await bed.advance(1000)
    expect(bed.entered).toHaveLength(1)
    bed.ownerOf('long').crash()
    await bed.advance(30_000)
    expect(bed.entered.map(({ attempt }) => attempt)).toEqual([1, 2])
    expect(bed.entered[1]?.key).toBe(bed.entered[0]?.key)
    await bed.advance(60_000)
    expect(bed.entered).toHaveLength(2)
  })

  test('keeps acknowledged tasks after a power cut on all nodes', async () => {
    bed = new MeshFixture(3, { segmentChangesMax: 8 })
    bed.handle('work')
    await bed.found()
    for (let i = 0; i < 40; i++)
      await bed.call(node => node.schedule({ name: 'work', id: `t${i}`, after: 120_000 }))
    for (const node of bed.nodes) node.crash({ powerCut: true })
    await bed.advance(10_000)
    for (const node of bed.nodes) await bed.restart(node)
    await bed.settled()
    await bed.expectConverged()
    await bed.advance(130_000)
    expect(bed.entered.map(({ task }) => task).sort()).toEqual(
      Array.from({ length: 40 }, (_, i) => `t${i}`).sort(),
    )
  })

  test('restores all replicas on a node that lost its disk', async () => {
    bed = new MeshFixture(3, { segmentChangesMax: 8 })
    bed.handle('work')
    await bed.found()
    for (let i = 0; i < 40; i++)
      await bed.call(node => node.schedule({ name: 'work', id: `t${i}`, after: 300_000 }))
    const [first] = bed.nodes as [FixtureNode]
    first.crash()
    first.wipe()
    await bed.restart(first)
    await bed.advance(90_000)
    await bed.settled()
    await bed.expectConverged()
  })

  test('does not start a task after an acknowledged cancel', async () => {
    bed = new MeshFixture(3)
    bed.handle('work')
    await bed.found()
    await bed.call(node => node.schedule({ name: 'work', id: 'never', after: 2000 }))
    expect(await bed.call(node => node.cancel('never'))).toBe(true)
    await bed.advance(5000)
    expect(bed.entered).toEqual([])
    await bed.expectConverged()
  })

  test('a follow-up of another range runs once', async () => {
    bed = new MeshFixture(3)
    bed.handle('first', async run => {
      for (let i = 0; i < 5; i++) await run.schedule({ name: 'second' })
    })
    bed.handle('second')
    await bed.found()
    await bed.call(node => node.schedule({ name: 'first', id: 'parent', after: 10 }))
    await bed.advance(10_000)
    const followUps = bed.entered.filter(({ task }) => task !== 'parent').map(({ task }) => task)
    expect(new Set(followUps).size).toBe(5)
    expect(followUps).toHaveLength(5)
    await bed.expectConverged()
  })

  test('starts a follow-up in another range within 5 ms', async () => {
    bed = new MeshFixture(3)
    bed.handle('first', async run => {
      for (let i = 0; i < 5; i++) await run.schedule({ name: 'second' })
    })
    bed.handle('second')
    await bed.found()
    for (let i = 0; i < 20; i++) {
      await bed.call(node => node.schedule({ name: 'first', id: `parent-${i}`, after: 10 }))
      await bed.advance(137)
    }
    await bed.advance(2000)
    const late = bed.entered
      .filter(({ task }) => !task.startsWith('parent') || task.includes('/'))
      .map(({ at, scheduledAt }) => at - scheduledAt)
    expect(late).toHaveLength(100)
    expect(Math.max(...late)).toBeLessThan(5)
  })

  test('hands over the ranges of a stopping node without long delays or duplicate runs', async () => {
    bed = new MeshFixture(3)
    bed.handle('tick')
    await bed.found()
    await bed.call(node => node.schedule({ name: 'tick', id: 'every', every: 200, anchor: BEGAN_AT }))
    await bed.advance(3000)
    await bed.ownerOf('every').stop()
    await bed.advance(3000)
    const late = bed.entered.map(({ at, scheduledAt }) => at - scheduledAt)
    expect(Math.max(...late)).toBeLessThan(1000)
    const instants = bed.entered.map(({ scheduledAt }) => scheduledAt)
    expect(new Set(instants).size).toBe(instants.length)
  })
})

describe('a mesh that grows', () => {
  test('runs each task once while a second node joins', async () => {
    bed = new MeshFixture(1)
    bed.handle('work')
    await bed.found()
    const tasks = Array.from({ length: 400 }, (_, i) => ({ name: 'work', id: `t${i}`, after: 5 * i }))
    await bed.call(node => node.schedule(tasks))
    await bed.advance(500)
    const ranges = bed.ownerOf('t0').engine.mesh?.ranges
    for (let range = 0; range < RANGES; range++)
      expect([ranges?.replica(range)?.isUnshared, ranges?.replica(range)?.log.length]).toEqual([true, 0])
    await bed.restart(bed.add())
    await bed.advance(30_000)
    await bed.settled()
    await bed.expectConverged()
    expect(bed.entered.map(({ task }) => task).sort()).toEqual(tasks.map(({ id }) => id).sort())
    expect(new Set(bed.entered.map(({ node }) => node)).size).toBe(2)
  })

  test('copies ranges to a joining node, which then owns some of them', async () => {
    bed = new MeshFixture(3, { segmentChangesMax: 8 })
    bed.handle('work')
    await bed.found()
    for (let i = 0; i < 60; i++)
      await bed.call(node => node.schedule({ name: 'work', id: `t${i}`, after: 600_000 }))
    const fourth = bed.add()
    await bed.restart(fourth)
    await bed.advance(30_000)
    await bed.settled()
    await bed.expectConverged()
    expect(fourth.engine.mesh?.ranges.status().acting).toBeGreaterThan(0)
  })
})

/** Returns one ID per range, with the given prefix. */
function idsOf(name: string): string[] {
  const ids: string[] = []
  for (let range = 0; range < RANGES; range++) {
    let i = 0
    while (rangeOf(`${name}${range}.${i}`, RANGES) !== range) i++
    ids.push(`${name}${range}.${i}`)
  }
  return ids
}

describe('a mesh that grows and shrinks', () => {
  // A former replica retains a record with an open run. The run finishes, and the current replicas prune it. When the
  // former replica rejoins the list, it must drop the stale run instead of running it again.
  test('trace 47: does not repeat a run that finished while a returning replica was out of the list', async () => {
    bed = new MeshFixture(3)
    bed.handle('flaky', run => {
      if (run.attempt === 1) throw new Error('not yet')
    })
    await bed.found()
    const retry = { kind: 'fixed', base: 40_000 } as const
    const ids = idsOf('flaky')
    for (const id of ids)
      await bed.call(node => node.schedule({ name: 'flaky', id, after: 3_600_000, retry }))
    for (const id of ids) await bed.call(node => node.trigger(id))
    await bed.advance(1000)
    // The third node retains its former ranges, because it cannot confirm that the fourth has copied them.
    const third = bed.nodes[2] as FixtureNode
    const fourth = bed.add()
    withoutRelays()
    bed.switch.partition([third.host], [fourth.host])
    await bed.restart(fourth)
    await bed.advance(20_000)
    await bed.settled()
    let kept = 0
    for (let range = 0; range < RANGES; range++) {
      const inspected = third.engine.mesh?.ranges.inspect(range) as Promise<RangeInspection>
      const { isListed, records } = await bed.done(inspected)
      if (!isListed && records.size > 0) kept++
    }
    expect(kept, 'ranges in custody').toBeGreaterThan(0)
    const ended = (): number => bed.entered.filter(({ attempt }) => attempt === 2).length
    expect(ended()).toBe(0)
    await bed.advance(30_000)
    expect(ended()).toBe(ids.length)
    fourth.crash()
    await bed.advance(100_000)
    await bed.settled()
    await bed.expectConverged()
    expect(bed.entered).toHaveLength(2 * ids.length)
  })
})
