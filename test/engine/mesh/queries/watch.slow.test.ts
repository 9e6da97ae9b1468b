/** `node.watch()` on any node delivers the events of the whole mesh. */

import { afterEach, expect, test } from 'vitest'
import type { MeshEvent, WatchFilter } from '../../../../src/api/types.ts'
import { type FixtureNode, MeshFixture } from '../fixture.ts'

let bed: MeshFixture

afterEach(async () => {
  bed.switch.heal()
  await bed.stop()
})

function watched(node: FixtureNode, filter?: WatchFilter): MeshEvent[] {
  const events: MeshEvent[] = []
  const watch = async (): Promise<void> => {
    for await (const event of node.api.watch(filter)) events.push(event)
  }
  void watch()
  return events
}

async function meshOf(size: number): Promise<void> {
  bed = new MeshFixture(size, { routed: true })
  bed.handle('work')
  await bed.found()
}

const schedule = (from: number, count: number): Promise<unknown> =>
  bed.done(
    (bed.up[0] as FixtureNode).api.schedule(
      Array.from({ length: count }, (_, i) => ({ name: 'work', id: `t${from + i}`, after: 100 })),
    ),
  )

test('a watcher receives each run event of every node once', async () => {
  await meshOf(4)
  const events = watched(bed.nodes[3] as FixtureNode, { types: ['run'] })
  await bed.advance(1000)
  await schedule(0, 50)
  await bed.advance(1000)
  const tasks = events.map(event => 'task' in event && event.task)
  expect(new Set(tasks).size).toBe(50)
  expect(events).toHaveLength(50)
  expect(new Set(events.map(({ node }) => node)).size).toBe(4)
})

test('nodes produce events only while some node has a watcher', async () => {
  await meshOf(3)
  const watchers = () => bed.nodes.map(({ engine }) => engine.events.watcher !== undefined)
  expect(watchers()).toEqual([false, false, false])
  const aborts = new AbortController()
  watched(bed.nodes[0] as FixtureNode, { signal: aborts.signal })
  await bed.advance(500)
  expect(watchers()).toEqual([true, true, true])
  aborts.abort()
  await bed.advance(20_000)
  expect(watchers()).toEqual([false, false, false])
})

test('events lost in a partition are reported as a gap, and delivery resumes', async () => {
  await meshOf(3)
  const events = watched(bed.nodes[0] as FixtureNode, { types: ['run'] })
  await bed.advance(1000)
  await schedule(0, 30)
  await bed.advance(1000)
  expect(events).toHaveLength(30)
  const [first, ...others] = bed.nodes.map(({ host }) => host)
  bed.switch.partition([first as (typeof others)[0]], others)
  await bed.advance(3000)
  const far = bed.nodes[1] as FixtureNode
  const tasks = Array.from({ length: 30 }, (_, i) => ({ name: 'work', id: `c${i}` }))
  const calls = tasks.map(task => far.api.schedule(task).catch(() => undefined))
  await bed.advance(20_000)
  await Promise.all(calls)
  bed.switch.heal()
  await bed.settled()
  await bed.advance(5000)
  await schedule(100, 30)
  await bed.advance(2000)
  const gaps = events.filter(({ type }) => type === 'gap')
  expect(gaps.length).toBeGreaterThan(0)
  expect(events.filter(event => 'task' in event && /^t1\d\d$/.test(event.task))).toHaveLength(30)
})

/** Isolates the first node while 30 runs finish on the other two, and ends the partition. No traffic follows. */
async function finishRunsInPartition(duringPartition?: () => void): Promise<void> {
  const [first, ...others] = bed.nodes as [FixtureNode, ...FixtureNode[]]
  const tasks = Array.from({ length: 30 }, (_, i) => ({ name: 'work', id: `t${i}`, after: 15_000 }))
  await bed.done(first.api.schedule(tasks.map(task => ({ ...task, guarantee: 'exactly-once' as const }))))
  await bed.advance(1000)
  bed.switch.partition(
    [first.host],
    others.map(({ host }) => host),
  )
  duringPartition?.()
  await bed.advance(40_000)
  expect(bed.entered).toHaveLength(30)
  bed.switch.heal()
  await bed.settled()
  // Each link reconnects after its own backoff.
  await bed.clock.runUntil(
    () => others.every(({ store }) => first.engine.mesh?.ranges.transport.isConnected(store)),
    10_000,
  )
  await bed.advance(6000)
}

/** Returns the number of nodes whose events were reported as lost. */
const nodesWithGaps = (events: readonly MeshEvent[]): number =>
  new Set(events.filter(({ type }) => type === 'gap').map(({ node }) => node)).size

test('a watcher receives a gap after a partition, even if no event follows', async () => {
  await meshOf(3)
  const events = watched(bed.nodes[0] as FixtureNode, { types: ['run'] })
  await bed.advance(1000)
  await finishRunsInPartition()
  expect(nodesWithGaps(events)).toBe(2)
})

test('an isolated watcher receives a gap if another watcher kept the topic subscribed', async () => {
  await meshOf(3)
  const events = watched(bed.nodes[0] as FixtureNode, { types: ['run'] })
  watched(bed.nodes[1] as FixtureNode, { types: ['run'] })
  await bed.advance(1000)
  await finishRunsInPartition()
  expect(nodesWithGaps(events)).toBe(2)
})

test('a watcher that starts during a partition receives a gap after the partition', async () => {
  await meshOf(3)
  let events: MeshEvent[] = []
  await finishRunsInPartition(() => {
    events = watched(bed.nodes[0] as FixtureNode, { types: ['run'] })
  })
  expect(nodesWithGaps(events)).toBe(2)
})

test('a healthy mesh reports no gap when watchers start and a node joins', async () => {
  await meshOf(3)
  await bed.advance(30_000)
  const early = watched(bed.nodes[0] as FixtureNode)
  await schedule(0, 30)
  await bed.advance(30_000)
  const late = watched(bed.nodes[1] as FixtureNode)
  await bed.advance(30_000)
  await bed.restart(bed.add())
  await bed.advance(30_000)
  expect(nodesWithGaps([...early, ...late])).toBe(0)
})

test('runs that finish during a storage outage are reported after it ends', async () => {
  await meshOf(3)
  const events = watched(bed.nodes[0] as FixtureNode, { types: ['run'] })
  await bed.advance(1000)
  const tasks = Array.from({ length: 30 }, (_, i) => ({ name: 'work', id: `t${i}`, after: 5000 }))
  await bed.done((bed.nodes[0] as FixtureNode).api.schedule(tasks))
  for (const node of bed.nodes) node.fillDisk(true)
  await bed.advance(40_000)
  expect(bed.entered).toHaveLength(30)
  expect(events).toEqual([])
  for (const node of bed.nodes) node.fillDisk(false)
  await bed.advance(20_000)
  expect(events.map(event => 'task' in event && event.task).sort()).toEqual(tasks.map(({ id }) => id).sort())
})

test('a strict run whose range moves produces one event or is counted in a gap', async () => {
  bed = new MeshFixture(3, { routed: true })
  bed.handle('work', (_, node) => node.sleep(20_000))
  await bed.found()
  const first = bed.nodes[0] as FixtureNode
  const events = watched(first, { types: ['run'] })
  await bed.advance(1000)
  const ids = Array.from({ length: 30 }, (_, i) => `t${i}`)
  await bed.done(
    first.api.schedule(ids.map(id => ({ name: 'work', id, guarantee: 'exactly-once' as const }))),
  )
  await bed.advance(1000)
  await bed.restart(bed.add())
  await bed.advance(30_000)
  expect(bed.entered).toHaveLength(30)
  const moved = bed.entered.filter(({ task, node }) => bed.ownerOf(task).number !== node)
  expect(moved.length).toBeGreaterThan(0)
  const counts = events.map(event => (event.type === 'gap' ? event.count : 1))
  expect(counts.reduce((sum, count) => sum + count, 0)).toBe(30)
})

test('a setting change reaches every node within 50 ms', async () => {
  await meshOf(4)
  const settings = bed.nodes.map(
    ({ api }) => (api as unknown as import('../../../../src/api/local-node.ts').LocalNode).settings,
  )
  const heard = settings.map(() => 0)
  for (const [i, each] of settings.entries())
    each.watch('alerts', entries => {
      heard[i] = entries.size
    })
  await bed.advance(1000)
  await bed.done((settings[2] as (typeof settings)[0]).change('alerts', 'late', 1, null))
  await bed.advance(50)
  expect(heard).toEqual([1, 1, 1, 1])
})
