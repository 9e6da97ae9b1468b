/** Strict tasks and limits keep working while a mesh is resized, replaced and restarted. */

import { afterEach, expect, test, vi } from 'vitest'
import { DEFAULT_OPTIONS } from '../../../../src/engine/config.ts'
import { EpochService } from '../../../../src/protocols/consensus/epoch-service.ts'
import { RaftStorage } from '../../../../src/protocols/consensus/group-disk.ts'
import type { FixtureNode, MeshFixtureOptions } from '../fixture.ts'
import { VoterFixture } from './voter-fixture.ts'

const SHARED_DATABASE = { replicas: 1, isAdoptable: true }
const ENDS = ['drainTogether', 'stopTogether'] as const

let bed: VoterFixture

afterEach(() => bed.stop())

async function found(size: number, options: MeshFixtureOptions = {}): Promise<void> {
  bed = new VoterFixture(0, options)
  for (let i = 0; i < size; i++) await bed.join()
  await bed.settled()
  await bed.expectStrictTasksRun()
}

const numbersOf = (nodes: readonly FixtureNode[]): number[] => nodes.map(({ number }) => number)

test.each([
  [4, {}],
  [6, {}],
  [7, {}],
  [8, { replicas: 5 }],
  [2, SHARED_DATABASE],
  [6, SHARED_DATABASE],
])('all voters of %i nodes drain together, with options %j', async (size, options) => {
  await found(size, options)
  await bed.drainTogether(...bed.voters)
  expect(bed.voters.filter(({ isUp }) => isUp)).toHaveLength(bed.up.length >= 3 ? 3 : 1)
  await bed.expectStrictTasksRun()
})

test.each([{}, SHARED_DATABASE])(
  'the leader drains until one node is left, with options %j',
  async options => {
    await found(4, options)
    while (bed.up.length > 1) {
      await bed.drainTogether(bed.leader)
      await bed.expectStrictTasksRun()
    }
  },
)

test('all voters of eight nodes stop together', async () => {
  await found(8)
  await bed.stopTogether(...bed.voters)
  expect(numbersOf(bed.voters)).toEqual(numbersOf(bed.up))
  expect(await bed.nodesThatRunLimitedTasks()).not.toEqual([])
})

test.each(['stop', 'crash'] as const)('seven nodes shrink to two as the leaders %s', async end => {
  await found(7)
  while (bed.up.length > 2) {
    await bed.leader[end]()
    await bed.advance(5000)
    await bed.expectStrictTasksRun()
  }
  expect(await bed.nodesThatRunLimitedTasks()).not.toEqual([])
})

test.each(['forgets the others', 'is joined by new nodes'])(
  'the last node of a gradual scale-in %s',
  async next => {
    await found(3)
    while (bed.up.length > 1) {
      await bed.leader.stop()
      await bed.advance(70_000)
    }
    for (const { host } of bed.nodes.filter(({ isUp }) => !isUp))
      if (next === 'forgets the others') await bed.done(bed.leader.api.forget(host.name))
      else await bed.join()
    await bed.expectStrictTasksRun()
    expect(await bed.nodesThatRunLimitedTasks()).not.toEqual([])
  },
)

test.each(['01', '10', '02', '20', '12', '21'])(
  'three nodes stop in turn, and nodes %s restart',
  async order => {
    await found(3)
    await bed.stop()
    for (const number of order) {
      await bed.restart(bed.nodes[Number(number)] as FixtureNode)
      await bed.advance(70_000)
    }
    await bed.expectStrictTasksRun()
  },
)

test.each(
  ['01', '10', '01234', '43210', '20413'].flatMap(order => [0, 70_000].map(ms => [ms, order] as const)),
)('a mesh stops with pauses of %i ms, and restarts in the order %s', async (pauseMs, order) => {
  await found(order.length)
  for (const node of bed.nodes) {
    await node.stop()
    await bed.advance(pauseMs)
  }
  for (const number of order) {
    await bed.restart(bed.nodes[Number(number)] as FixtureNode)
    await bed.advance(pauseMs)
  }
  await bed.expectStrictTasksRun()
  expect(bed.voters).toHaveLength(order.length === 2 ? 1 : 5)
})

test.each(ENDS)('every machine is replaced twice (%s)', async end => {
  await found(3)
  for (let i = 0; i < 6; i++) {
    await bed.join()
    await bed[end](bed.up[0] as FixtureNode)
    await bed.advance(5000)
    await bed.expectStrictTasksRun()
  }
  await bed.stopTogether(...bed.up)
  for (const node of bed.nodes.slice(-3)) await bed.restart(node)
  await bed.expectStrictTasksRun()
  expect(await bed.nodesThatRunLimitedTasks()).not.toEqual([])
})

test.each(['a', 'b', 'c'])('strict tasks survive the loss of zone %s', async lost => {
  bed = new VoterFixture(0)
  const zones = [...'aaabbc']
  for (const zone of zones) await bed.join(zone)
  await bed.expectStrictTasksRun()
  for (const node of bed.nodes) if (zones[node.number] === lost) node.crash()
  await bed.advance(10_000)
  await bed.expectStrictTasksRun()
})

test('a drain waits while its vote is needed, and ends when the other voters return', async () => {
  await found(4)
  const [draining, ...others] = bed.voters as [FixtureNode, FixtureNode, FixtureNode]
  for (const node of others) node.crash()
  await bed.done(draining.api.drain())
  await bed.advance(120_000)
  expect(draining.engine.mesh?.status().draining?.step).toBe('leaving')
  await bed.restart(others[0])
  await bed.drainTogether(draining)
  await bed.expectStrictTasksRun()
})

test('only the side of a partition with most voters runs limited tasks', async () => {
  await found(7, { partitions: 'available' })
  const side = bed.voters.slice(0, 3)
  bed.isolate(...side)
  await bed.advance(70_000)
  expect(await bed.nodesThatRunLimitedTasks(side)).not.toEqual([])
  expect(await bed.nodesThatRunLimitedTasks(bed.up.filter(node => !side.includes(node)))).toEqual([])
})

test('limits and drains need no recovery after the lost voters are forgotten', async () => {
  await found(6)
  const [survivor, ...lost] = bed.voters.slice(0, 4) as [FixtureNode, ...FixtureNode[]]
  for (const node of lost) node.crash()
  await bed.advance(20_000)
  for (const { host } of lost) await bed.done(survivor.api.forget(host.name))
  await bed.drainTogether(survivor)
  expect(await bed.nodesThatRunLimitedTasks()).not.toEqual([])
})

test('a former voter does not keep the group awake', async () => {
  await found(4)
  const former = bed.leader
  await former.stop()
  await bed.restart(former)
  await bed.advance(30_000)
  expect(numbersOf(bed.voters)).not.toContain(former.number)
  using receive = vi.spyOn(EpochService.prototype, 'receive')
  await bed.advance(120_000)
  expect(receive.mock.calls.length).toBeLessThanOrEqual(8)
})

test('new voters catch up after the Raft log has been compacted', async () => {
  bed = new VoterFixture(1)
  const { tasks } = DEFAULT_OPTIONS.mesh
  const first = bed.nodes[0] as FixtureNode
  using compact = vi.spyOn(RaftStorage.prototype, 'compact')
  await bed.done(first.start({}))
  await bed.settled()
  const task = {
    id: 'edited',
    name: 'work',
    after: '1d',
    guarantee: 'exactly-once',
  } as const
  for (let i = 0; i < tasks.epochs.logMax + 10; i++)
    await bed.done(first.api.schedule({ ...task, payload: i }))
  expect(compact).toHaveBeenCalled()
  await bed.join()
  await bed.drainTogether(first)
  await bed.expectStrictTasksRun()
})

test.each([0, 500])(
  'schedules miss no occurrence while most nodes drain, %i ms apart, and wait for long runs',
  async apartMs => {
    bed = new VoterFixture(7)
    bed.handle('long', (_, node) => node.sleep(15_000))
    await bed.found()
    const ids = Array.from({ length: 48 }, (_, i) => `t${i}`)
    await bed.call(node =>
      node.schedule(ids.map(id => ({ id, name: 'work', every: '4s', guarantee: 'exactly-once' }) as const)),
    )
    await bed.call(node => node.schedule(ids.map(() => ({ name: 'long' }))))
    await bed.advance(4000)
    const from = bed.now
    // The member that has to leave first starts its drain last.
    const leaving = bed.nodes.slice(2).sort((a, b) => (a.store < b.store ? 1 : -1))
    for (const { api } of leaving) {
      await bed.done(api.drain())
      await bed.advance(apartMs)
    }
    await bed.done(Promise.all(leaving.map(({ api }) => api.closed)), 90_000)
    for (const node of leaving) await node.stop()
    await bed.advance(from + 44_000 - bed.now)
    const runs = bed.entered.filter(({ scheduledAt }) => scheduledAt >= from && scheduledAt < from + 40_000)
    expect(ids.map(id => runs.filter(({ task }) => task === id).length)).toEqual(ids.map(() => 10))
  },
)
