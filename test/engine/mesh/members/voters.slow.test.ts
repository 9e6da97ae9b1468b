/** The Raft voters follow the mesh's members. voters.long.test.ts has the longer sequences. */

import { afterEach, expect, test, vi } from 'vitest'
import { Proposals } from '../../../../src/engine/mesh/ranges/proposals.ts'
import { rangeOf } from '../../../../src/lib/hash.ts'
import { type FixtureNode, RANGES } from '../fixture.ts'
import { VoterFixture } from './voter-fixture.ts'

let bed: VoterFixture

afterEach(() => bed.stop())

async function found(size: number): Promise<void> {
  bed = new VoterFixture(size)
  await bed.found()
  await bed.expectStrictTasksRun()
}

test.each(['drainTogether', 'stopTogether'] as const)(
  'the only voter hands over its vote (%s)',
  async end => {
    await found(2)
    await bed[end](bed.leader)
    expect(bed.voters).toEqual(bed.up)
    await bed.expectStrictTasksRun()
  },
)

test('any two of three members suffice, even after one member was gone', async () => {
  await found(3)
  const absent = bed.leader
  await absent.stop()
  await bed.advance(70_000)
  bed.leader.crash()
  await bed.restart(absent)
  await bed.expectStrictTasksRun()
})

test('five members survive the loss of any two', async () => {
  await found(5)
  for (const node of bed.voters.slice(0, 2)) node.crash()
  await bed.advance(5000)
  await bed.expectStrictTasksRun()
})

test('limits and settings work after most nodes have stopped', async () => {
  await found(5)
  while (bed.up.length > 2) {
    await bed.leader.stop()
    await bed.advance(3000)
  }
  expect(await bed.nodesThatRunLimitedTasks()).not.toEqual([])
  await bed.advance(60_000)
  expect((bed.up[0] as FixtureNode).engine.mesh?.inSmallerPart()).toBeUndefined()
})

test('commit marks do not accumulate over restarts', async () => {
  await found(3)
  await bed.call(node => node.schedule({ id: 'tick', name: 'work', every: '1s', guarantee: 'exactly-once' }))
  using begin = vi.spyOn(Proposals.prototype, 'begin')
  for (let i = 0; i < 6; i++) {
    const owner = bed.ownerOf('tick')
    await owner.stop()
    await bed.restart(owner)
    await bed.advance(4000)
  }
  // A tenure has two actors. Its first commit cannot delete the two marks of the previous tenure yet.
  expect(Math.max(...begin.mock.calls.map(([, , marks]) => marks.size))).toBeLessThanOrEqual(4)
  const ticks = bed.entered.filter(({ task }) => task === 'tick').map(({ scheduledAt }) => scheduledAt)
  expect(ticks.length).toBeGreaterThan(20)
  expect(new Set(ticks).size).toBe(ticks.length)
})

test('replicas that drain together withdraw in turn, so that a live replica always has the data', async () => {
  bed = new VoterFixture(5, { replicas: 2 })
  await bed.found()
  await bed.call(node =>
    node.schedule(Array.from({ length: 100 }, (_, i) => ({ id: `t${i}`, name: 'work', after: '1d' }))),
  )
  const copiesStartAt = bed.now + 3000
  for (const { transport } of bed.nodes.map(node => node.engine.mesh.ranges)) {
    const send = transport.send.bind(transport)
    transport.send = (to, message) =>
      (message.type !== 'copy-chunk' || bed.now > copiesStartAt) && send(to, message)
  }
  const [staying, , ...leaving] = bed.nodes
  const { membership, ranges } = staying.engine.mesh
  const { replication } = ranges
  const nodeByStore = new Map(bed.nodes.map(node => [node.store, node]))
  const hasData = (store, range) => nodeByStore.get(store).engine.mesh.ranges.replica(range)?.hasData
  const rangesWithoutData = new Set()
  for (const node of leaving) void node.api.drain()
  await bed.clock.runUntil(() => {
    for (let range = 0; range < membership.view.ranges; range++)
      if (!replication.view.list(range).some(store => hasData(store, range))) rangesWithoutData.add(range)
    return membership.view.stores.length === 2
  }, 30_000)
  expect([membership.view.stores.length, ...rangesWithoutData]).toEqual([2])
})

test('all replicas of a range can drain together', async () => {
  bed = new VoterFixture(3, { replicas: 2 })
  await bed.found()
  const guarantees = ['at-least-once', 'exactly-once', 'at-most-once'] as const
  const tasks = Array.from({ length: 60 }, (_, i) => ({
    name: 'work',
    after: 1000,
    guarantee: guarantees[i % 3],
  }))
  await bed.call(node => node.schedule(tasks as never))
  await bed.drainTogether(...bed.nodes.slice(1))
  await bed.advance(1000)
  expect(bed.entered).toHaveLength(60)
  expect(Math.max(...bed.entered.map(({ at, scheduledAt }) => at - scheduledAt))).toBeLessThan(3000)
})

test('a drain that waits for an earlier draining node continues if that node is killed', async () => {
  bed = new VoterFixture(4, { replicas: 2 })
  await bed.found()
  const tasks = Array.from({ length: 60 }, (_, i) => ({ id: `t${i}`, name: 'work', after: '100s' }))
  await bed.call(node => node.schedule(tasks))
  const { list } = bed.ownerOf('t0').engine.mesh.ranges.replica(rangeOf('t0', RANGES))
  const [earlier, later] = list.toSorted().map(store => bed.nodes.find(node => node.store === store))
  // A run that never ends keeps the earlier node from withdrawing.
  earlier.api.handle('endless', () => new Promise(() => undefined))
  await bed.call(node => node.schedule({ name: 'endless' }))
  await bed.advance(2000)
  for (const node of [earlier, later]) {
    await bed.done(node.api.drain())
    await bed.advance(5000)
  }
  expect([earlier, later].map(node => node.engine.status.mesh.draining.step)).toEqual(['runs', 'ranges'])
  earlier.crash()
  await bed.done(later.api.closed, 85_000)
  await later.stop()
  await bed.clock.runUntil(() => bed.entered.length >= tasks.length, 100_000)
  expect(bed.entered.map(({ task }) => task).sort()).toEqual(tasks.map(({ id }) => id).sort())
  await bed.expectStrictTasksRun()
})
