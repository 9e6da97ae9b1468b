/**
 * Tests a mesh with one replica per range. Its stores share a database, so a dead node's store can be reopened
 * elsewhere.
 */

import { afterEach, expect, test } from 'vitest'
import { scheduleDrain } from '../../../../src/adapters/failover/failover-engine.ts'
import { listed } from '../../../node/fixture.ts'
import { type FixtureNode, MeshFixture, RANGES } from '../fixture.ts'

let bed: MeshFixture

afterEach(() => bed.stop())

/** The first node bootstraps the mesh, and the others join. */
async function founded(size: number, isAdoptable = true): Promise<MeshFixture> {
  bed = new MeshFixture(size, { replicas: 1, isAdoptable, routed: true })
  bed.handle('work', run => run.payload)
  const [first, ...others] = bed.nodes as [FixtureNode, ...FixtureNode[]]
  await bed.done(first.start({}))
  for (const each of others) await bed.done(each.start({ join: [first.host.address] }))
  await bed.clock.runUntil(() => first.engine.mesh?.membership.view.stores.length === size, 30_000)
  await bed.settled()
  return bed
}

/** Returns enough tasks to cover all ranges, due after `afterMs`. */
function tasks(afterMs: number, label: string): object[] {
  return Array.from({ length: 8 * RANGES }, (_, i) => ({
    id: `${label}-${i}`,
    name: 'work',
    after: afterMs,
    payload: i,
  }))
}

async function schedule(node: FixtureNode, definitions: readonly object[]): Promise<void> {
  await bed.done(node.api.schedule(definitions as never), 20_000)
}

test('each task is stored once and runs once', async () => {
  await founded(3)
  await schedule(bed.nodes[0] as FixtureNode, tasks(1000, 'once'))
  await bed.expectConverged(1)
  await bed.advance(3000)
  expect(bed.entered.map(({ task }) => task).sort()).toEqual(
    tasks(0, 'once')
      .map(each => (each as { id: string }).id)
      .sort(),
  )
  expect(new Set(bed.entered.map(({ node }) => node)).size).toBe(3)
})

test('ranges of a dead node have no owner until its store returns, and no task is lost', async () => {
  await founded(3)
  const [first, , dead] = bed.nodes as [FixtureNode, FixtureNode, FixtureNode]
  await schedule(first, tasks(5000, 'kept'))
  const owned = Array.from({ length: RANGES }, (_, range) => range).filter(
    range => bed.actingFor(range)[0] === dead,
  )
  expect(owned.length).toBeGreaterThan(0)
  dead.crash()
  // Wait longer than a replicated mesh would before it fails over or declares the member gone.
  await bed.advance(200_000)
  for (const range of owned) expect(bed.actingFor(range)).toEqual([])
  const before = bed.entered.length
  expect(before).toBeLessThan(8 * RANGES)
  await bed.restart(dead)
  const at = bed.now
  await bed.settled(2000)
  expect(bed.now - at).toBeLessThan(1000)
  await bed.advance(2000)
  expect(bed.entered.length).toBe(8 * RANGES)
  expect(new Set(bed.entered.map(({ task }) => task)).size).toBe(8 * RANGES)
})

test('a closing node leaves its successor no changes to replay', async () => {
  await founded(3)
  const [first, , closing] = bed.nodes as [FixtureNode, FixtureNode, FixtureNode]
  await schedule(first, tasks(5000, 'flushed'))
  await closing.stop(10_000)
  const started = bed.restart(closing)
  const replayed: number[] = []
  closing.engine.events.subscribe({
    read: event => void (event.type === 'started' && replayed.push(event.replayed)),
  })
  await started
  expect(replayed).toEqual([0])
  await bed.advance(10_000)
  expect(bed.entered.map(({ task }) => task).sort()).toEqual(
    tasks(0, 'flushed')
      .map(each => (each as { id: string }).id)
      .sort(),
  )
})

async function ranTasks(node: FixtureNode, label: string): Promise<string[]> {
  await schedule(node, tasks(0, label))
  await bed.advance(3000)
  return tasks(0, label).map(each => (each as { id: string }).id)
}

async function pastTasks(node: FixtureNode): Promise<string[]> {
  return (await bed.done(listed(node.api.runs({ state: 'completed' })), 20_000))
    .map(({ task }) => task)
    .toSorted()
}

test('a member runs its own tasks while all others are down', async () => {
  await founded(3)
  const [first, second, third] = bed.nodes as [FixtureNode, FixtureNode, FixtureNode]
  await schedule(first, tasks(10_000, 'own'))
  const owned = Array.from({ length: RANGES }, (_, range) => range).filter(
    range => bed.actingFor(range)[0] === third,
  )
  for (const node of [first, second, third]) node.crash()
  await bed.advance(1000)
  await bed.restart(third)
  await bed.advance(5000)
  for (const range of owned) expect(bed.actingFor(range)).toEqual([third])
  await bed.advance(10_000)
  expect(bed.entered.length).toBeGreaterThan(0)
  await bed.restart(first)
  await bed.restart(second)
  await bed.settled()
  await bed.advance(2000)
  expect(new Set(bed.entered.map(({ task }) => task)).size).toBe(8 * RANGES)
})

test('run history moves with its range to a new node', async () => {
  await founded(2)
  const [first] = bed.nodes as [FixtureNode]
  const ids = await ranTasks(first, 'past')
  const joined = bed.add()
  await bed.done(joined.start({ join: [first.host.address] }))
  await bed.clock.runUntil(() => first.engine.mesh?.membership.view.stores.length === 3, 30_000)
  await bed.settled()
  await bed.advance(10_000)
  expect(joined.engine.mesh?.ranges.status().acting).toBeGreaterThan(2)
  expect(await pastTasks(joined)).toEqual(ids.toSorted())
})

test('a draining node hands over its tasks and run history', async () => {
  await founded(3)
  const [first, , leaver] = bed.nodes as [FixtureNode, FixtureNode, FixtureNode]
  const ids = await ranTasks(first, 'past')
  await schedule(first, tasks(60_000, 'waiting'))
  await bed.done(leaver.api.drain())
  await bed.done(leaver.api.closed, 120_000)
  await bed.done(leaver.engine.stopped)
  leaver.isUp = false
  await bed.settled()
  expect(first.engine.mesh?.membership.view.stores).toHaveLength(2)
  expect(await pastTasks(first)).toEqual(ids.toSorted())
  await bed.advance(70_000)
  expect(bed.entered.length).toBe(16 * RANGES)
})

test('a store that no replacement node claims leaves the mesh', async () => {
  await founded(3)
  const [first, , left] = bed.nodes as [FixtureNode, FixtureNode, FixtureNode]
  await schedule(first, tasks(120_000, 'waiting'))
  scheduleDrain(left.engine, bed.clock, 60_000)
  await bed.advance(50_000)
  expect(first.engine.mesh?.membership.view.stores).toHaveLength(3)
  await bed.done(left.engine.stopped, 60_000)
  left.isUp = false
  await bed.settled()
  expect(first.engine.mesh?.membership.view.stores).toHaveLength(2)
  await bed.advance(120_000)
  expect(bed.entered.length).toBe(8 * RANGES)
})

test('a node whose store cannot be taken over is not admitted', async () => {
  await founded(2)
  const stranger = bed.add()
  await bed.done(stranger.start({ isAdoptable: false, join: [(bed.nodes[0] as FixtureNode).host.address] }))
  await bed.advance(10_000)
  expect(stranger.engine.mesh?.status()).toMatchObject({
    admitted: false,
    refusals: [
      { code: 'NOT_ADMITTED', line: expect.stringContaining('Start this node with the same `store`') },
    ],
  })
  expect(bed.nodes[0]?.engine.mesh?.membership.view.stores).toHaveLength(2)
})

/** Starts the mesh and waits until every node owns some ranges. */
async function spread(): Promise<[FixtureNode, FixtureNode, FixtureNode]> {
  const [first, ...others] = bed.nodes as [FixtureNode, FixtureNode, FixtureNode]
  await bed.done(first.start({}))
  for (const each of others) await bed.done(each.start({ join: [first.host.address] }))
  await bed.clock.runUntil(() => bed.nodes.every(node => rangesOf(node).length > 0), 30_000)
  await bed.settled()
  return [first, ...others]
}

/** Returns the ranges that the node owns. */
function rangesOf(node: FixtureNode): number[] {
  return Array.from({ length: RANGES }, (_, range) => range).filter(range => bed.actingFor(range)[0] === node)
}

test('a closing node keeps dispatching during its grace period, and its forwarded runs survive it', async () => {
  bed = new MeshFixture(3, { replicas: 1, isAdoptable: true, routed: true })
  const ended: string[] = []
  bed.handle('work', async (run, node) => {
    await node.sleep(3000)
    expect(run.signal.aborted).toBe(false)
    ended.push(run.taskId)
    return run.taskId
  })
  const [first, , closing] = await spread()
  await schedule(first, tasks(1000, 'before'))
  // These tasks become due every 100 ms during the shutdown.
  const during = Array.from({ length: 60 }, (_, i) => ({
    id: `during-${i}`,
    name: 'work',
    after: 1500 + 100 * i,
    ...(i % 2 === 0 ? { guarantee: 'at-most-once' } : {}),
  }))
  await schedule(first, during)
  await bed.advance(1300)
  const from = bed.now
  const stopped = closing.engine.stop(10_000)
  await bed.advance(200)
  // The node reports that it is not ready, so that load balancers avoid it.
  expect(closing.engine.notReadyReason).toMatch('shutting down')
  expect(closing.engine.status.ready).toBe(false)
  await bed.done(stopped, 20_000)
  await closing.stop()
  // The node waited 3 s for its own handlers, but not for its forwarded runs.
  expect(bed.now - from).toBeLessThan(3500)
  await bed.restart(closing)
  await bed.advance(15_000)
  const ids = [...tasks(0, 'before'), ...during].map(each => (each as { id: string }).id).toSorted()
  expect(bed.entered.map(({ task }) => task).toSorted()).toEqual(ids)
  expect(ended.toSorted()).toEqual(ids)
  const late = bed.entered.map(({ at, scheduledAt }) => at - scheduledAt)
  expect(Math.max(...late)).toBeLessThan(1000)
  for (const id of ids) expect(await bed.done(first.api.result(id))).toMatchObject({ state: 'completed' })
})

test('a forwarded workflow continues in the same attempt across a restart of its owner', async () => {
  bed = new MeshFixture(3, { replicas: 1, isAdoptable: true, routed: true })
  const steps: string[] = []
  bed.handle(
    'work',
    async (run, node) => {
      for (let i = 0; i < 12; i++) {
        await run.step(`step ${i}`, async () => {
          steps.push(`${run.taskId}/${i}`)
          await node.sleep(300)
        })
        run.log(`line ${i}`)
      }
      return await run.waitFor('go')
    },
    [0],
  )
  const [first, , closing] = await spread()
  const ids = tasks(0, 'steps').map(each => (each as { id: string }).id)
  await schedule(first, tasks(0, 'steps'))
  await bed.advance(1000)
  await closing.stop(10_000)
  await bed.advance(1000)
  await bed.restart(closing)
  await bed.settled()
  for (const id of ids) await bed.done(first.api.send(id, 'go', id))
  for (const id of ids) expect(await bed.done(first.api.result(id), 10_000)).toMatchObject({ result: id })
  expect(steps.toSorted()).toEqual(
    ids.flatMap(id => Array.from({ length: 12 }, (_, i) => `${id}/${i}`)).toSorted(),
  )
  expect(new Set(bed.entered.map(({ attempt }) => attempt))).toEqual(new Set([1]))
})

test('nodes that stop together finish every active run exactly once', async () => {
  bed = new MeshFixture(3, { replicas: 1, isAdoptable: true, routed: true })
  const ended: string[] = []
  bed.handle('work', async (run, node) => {
    await node.sleep(2000)
    if (!run.signal.aborted) ended.push(run.taskId)
  })
  const nodes = await spread()
  const once = tasks(0, 'once').map(each => ({ ...each, guarantee: 'at-most-once' }))
  await schedule(nodes[0], once)
  await bed.advance(500)
  for (const { engine } of nodes) {
    engine.stop(10_000)
    await bed.advance(100)
  }
  for (const node of nodes) await node.stop()
  const ids = once.map(each => (each as { id?: string }).id)
  expect(ended.toSorted()).toEqual(ids.toSorted())
  for (const node of nodes) await bed.restart(node)
  await bed.settled()
  await bed.advance(10_000)
  expect(bed.entered.length).toBe(ids.length)
  for (const id of ids)
    expect(await bed.done(nodes[0].api.result(id as string))).toMatchObject({ state: 'completed' })
})

test.each([1, 3])('calls made before close() succeed (%i replicas)', async replicas => {
  bed = new MeshFixture(3, { replicas, isAdoptable: true, routed: true })
  bed.handle('work')
  const nodes = await spread()
  const closing = nodes[2]
  await bed.done(closing.api.ready())
  // Delay the responses beyond the time that this node would otherwise need to close.
  bed.switch.disturb([closing.host], [nodes[0].host, nodes[1].host], { slower: 300 })
  const asked = tasks(60_000, 'asked').map(task => closing.api.schedule(task as never))
  const answers = Promise.allSettled(asked)
  const closed = closing.api.close()
  const settled = await bed.done(answers, 20_000)
  expect(settled.filter(({ status }) => status === 'rejected')).toEqual([])
  await bed.done(closed, 20_000)
  closing.isUp = false
})
