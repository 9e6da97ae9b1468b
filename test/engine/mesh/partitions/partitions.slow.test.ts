/** Tests the responses to callers during a network partition, and the state after it heals. */

import { afterEach, expect, test } from 'vitest'
import type { Run } from '../../../../src/api/handlers/run.ts'
import { rangeOf } from '../../../../src/lib/hash.ts'
import { type FixtureNode, MeshFixture, RANGES } from '../fixture.ts'

let bed: MeshFixture

afterEach(async () => {
  bed.switch.heal()
  await bed.stop()
})

test('a non-owner rejects a call and names the owner', async () => {
  bed = new MeshFixture(3)
  await bed.found()
  const owner = bed.ownerOf('t')
  const other = bed.nodes.find(node => node !== owner) as FixtureNode
  const refused = bed.done(other.api.schedule({ name: 'work', id: 't', after: 60_000 }))
  await expect(refused).rejects.toMatchObject({
    code: 'NOT_OWNER',
    message: expect.stringContaining(owner.host.name),
  })
  await expect(bed.done(other.api.cancel('t'))).rejects.toMatchObject({ code: 'NOT_OWNER' })
  await bed.done(owner.api.schedule({ name: 'work', id: 't', after: 60_000 }))
})

test('an isolated owner rejects with NOT_DURABLE, and its write survives the partition', async () => {
  bed = new MeshFixture(3)
  bed.handle('work')
  await bed.found()
  const alone = bed.ownerOf('t')
  bed.isolate(alone)
  const call = bed.done(alone.api.schedule({ name: 'work', id: 't', after: 90_000 }), 10_000)
  await expect(call).rejects.toMatchObject({ code: 'NOT_DURABLE' })
  bed.switch.heal()
  await bed.settled()
  await bed.advance(5000)
  await bed.expectConverged()
  // Repeating the call shows that the task exists.
  expect((await bed.call(node => node.schedule({ name: 'work', id: 't', after: 90_000 }))).status).not.toBe(
    'created',
  )
  await bed.advance(100_000)
  expect(bed.entered).toHaveLength(1)
})

test('a message that is sent again after NOT_DURABLE arrives once', async () => {
  bed = new MeshFixture(3)
  const came: unknown[] = []
  bed.handle('listen', async run => {
    // The handler is replayed after each wait.
    came.length = 0
    for (;;) came.push(await (run as unknown as Run).waitFor('go'))
  })
  await bed.found()
  const owner = bed.ownerOf('t')
  await bed.done(owner.api.schedule({ name: 'listen', id: 't' }))
  await bed.advance(2000)
  bed.isolate(owner)
  const send = (value: number): Promise<string> => bed.done(owner.api.send('t', 'go', value), 10_000)
  await expect(send(1)).rejects.toMatchObject({ code: 'NOT_DURABLE' })
  bed.switch.heal()
  await bed.settled()
  // The owner first catches up, and this fixture does not retry rejected calls.
  await bed.advance(2000)
  for (const value of [1, 2, 2]) await send(value)
  await bed.advance(5000)
  expect(came).toEqual([1, 2, 2])
})

test('both sides of a partition may run a task, and replicas converge afterwards', async () => {
  bed = new MeshFixture(5)
  bed.handle('work')
  await bed.found()
  for (let i = 0; i < 20; i++)
    await bed.call(node => node.schedule({ name: 'work', id: `t${i}`, after: 40_000 }))
  bed.isolate(bed.nodes[0] as FixtureNode, bed.nodes[1] as FixtureNode)
  await bed.advance(50_000)
  bed.switch.heal()
  await bed.settled()
  await bed.advance(15_000)
  await bed.expectConverged()
  const tasks = new Set(bed.entered.map(({ task }) => task))
  expect(tasks.size).toBe(20)
  expect(bed.entered.length).toBeLessThanOrEqual(40)
  for (let range = 0; range < RANGES; range++) expect(bed.actingFor(range)).toHaveLength(1)
})

test('trace 21: a new owner lets an attempt on a live node finish', async () => {
  bed = new MeshFixture(3)
  bed.handle('slow', (_, node: FixtureNode) => node.sleep(8000))
  await bed.found()
  const owner = bed.ownerOf('long')
  // The preferred owner restarts and takes the range back while another node runs the attempt.
  owner.crash()
  await bed.advance(5000)
  await bed.call(node => node.schedule({ name: 'slow', id: 'long', after: 100 }))
  await bed.advance(1000)
  expect(bed.entered).toHaveLength(1)
  await bed.restart(owner)
  await bed.clock.runUntil(() => bed.actingFor(rangeOf('long', RANGES)).includes(owner), 10_000)
  await bed.settled()
  expect(bed.ownerOf('long')).toBe(owner)
  await bed.advance(20_000)
  expect(bed.entered).toHaveLength(1)
  expect((await bed.done(owner.api.runs('long')))[0]).toMatchObject({ state: 'completed', attempt: 1 })
})

test('a leaving node hands over all tasks, and each runs once', async () => {
  bed = new MeshFixture(4, { segmentChangesMax: 8 })
  bed.handle('work')
  await bed.found()
  for (let i = 0; i < 40; i++)
    await bed.call(node => node.schedule({ name: 'work', id: `t${i}`, after: 30_000 }))
  const [first] = bed.nodes as [FixtureNode]
  await bed.done(first.engine.mesh?.departure.leave(10_000) ?? Promise.resolve(), 30_000)
  await first.stop()
  await bed.settled()
  await bed.advance(10_000)
  await bed.expectConverged()
  await bed.advance(30_000)
  expect(bed.entered.map(({ task }) => task).sort()).toEqual(
    Array.from({ length: 40 }, (_, i) => `t${i}`).sort(),
  )
})

test('stopping all nodes in sequence uses up no attempt', async () => {
  bed = new MeshFixture(3)
  bed.handle('work')
  await bed.found()
  await bed.call(node => node.schedule({ name: 'work', id: 't', after: 20_000 }))
  for (const node of bed.nodes) await node.stop()
  await bed.advance(5000)
  for (const node of bed.nodes) await bed.restart(node)
  await bed.settled()
  await bed.advance(30_000)
  expect(bed.entered.map(({ attempt }) => attempt)).toEqual([1])
})

test('a follow-up is not duplicated on an isolated node during a long partition', async () => {
  bed = new MeshFixture(3, { segmentChangesMax: 8, partitions: 'available' })
  bed.handle('first', async run => {
    for (let i = 0; i < 20; i++) await run.schedule({ name: 'second' })
  })
  // Isolate the node before the follow-up is replicated, so that it cannot be acknowledged.
  bed.handle('second', (_, node: FixtureNode) => node === alone && bed.isolate(alone))
  bed.handle('tick')
  await bed.found()
  const alone = bed.ownerOf('parent')
  // Keep the journal rotating, because request IDs older than a minute expire when a segment ends.
  const id = Array.from({ length: 50 }, (_, i) => `tick${i}`).find(each => bed.ownerOf(each) === alone)
  await bed.done(alone.api.schedule({ id, name: 'tick', every: 1000 }))
  await bed.done(alone.api.schedule({ name: 'first', id: 'parent', after: 10 }))
  await bed.advance(80_000)
  const here = bed.entered.filter(({ node, task }) => node === alone.number && task.includes('/'))
  expect(here.length).toBeGreaterThan(0)
  expect(new Set(here.map(({ task }) => task)).size).toBe(here.length)
})

test("a follow-up in another range is not created until its parent's completion is durable", async () => {
  bed = new MeshFixture(3)
  bed.handle('first', async (run, node: FixtureNode) => {
    bed.isolate(node)
    for (let i = 0; i < 20; i++) await run.schedule({ name: 'second' })
  })
  bed.handle('second')
  await bed.found()
  await bed.call(node => node.schedule({ name: 'first', id: 'parent', after: 10 }))
  await bed.advance(5000)
  const followUps = (): string[] => bed.entered.map(({ task }) => task).filter(task => task.includes('/'))
  const isElsewhere = (task: string): boolean => rangeOf(task, RANGES) !== rangeOf('parent', RANGES)
  expect(followUps().filter(isElsewhere)).toEqual([])
  bed.switch.heal()
  await bed.advance(5000)
  expect(new Set(followUps()).size).toBe(20)
})

test.each([1, 2, 4])(
  '1.2 MB of follow-ups commit atomically with their run if the node crashes after %i ms',
  async ms => {
    bed = new MeshFixture(3)
    let dying: FixtureNode | undefined
    bed.handle('work')
    bed.handle('parent', (run, node: FixtureNode) => {
      if (dying !== undefined) return
      dying = node
      for (let i = 0; i < 12; i++) run.schedule({ name: 'work', payload: 'x'.repeat(100_000), after: 5000 })
      bed.clock.setTimer(ms, () => node.crash())
    })
    await bed.found()
    await bed.call(node => node.schedule({ name: 'parent', id: 'parent', after: 0 }))
    await bed.advance(30_000)
    const runs = (name: string): number =>
      bed.entered.filter(({ task }) => task.includes('/') === (name === 'work')).length
    // Either the first attempt completed with all follow-ups, or a second attempt completed with none.
    expect([
      [1, 12],
      [2, 0],
    ]).toContainEqual([runs('parent'), runs('work')])
  },
)

test('result() rejects with NOT_DURABLE on an isolated owner, and the completion survives', async () => {
  bed = new MeshFixture(3)
  bed.handle('slow', (_, node: FixtureNode) => node.sleep(3000))
  await bed.found()
  const owner = bed.ownerOf('t')
  const task = await bed.done(owner.api.schedule({ name: 'slow', id: 't', after: 10 }))
  await bed.advance(500)
  const result = task.result()
  result.catch(() => undefined)
  bed.isolate(owner)
  await expect(bed.done(result, 20_000)).rejects.toMatchObject({ code: 'NOT_DURABLE' })
  bed.switch.heal()
  await bed.settled()
  await bed.advance(5000)
  expect(await bed.done(bed.ownerOf('t').api.runs('t'))).toMatchObject([{ state: 'completed' }])
})

test('replicas converge if an attempt outlasts a failed attempt on the other side of a partition', async () => {
  bed = new MeshFixture(3)
  let entered = 0
  bed.handle('flaky', (_, node: FixtureNode) => {
    entered++
    if (entered > 1) throw new Error('not here')
    return node.sleep(40_000)
  })
  await bed.found()
  const owner = bed.ownerOf('t')
  await bed.call(node =>
    node.schedule({ name: 'flaky', id: 't', after: 10, timeout: 30_000, retry: { max: 5, base: 60_000 } }),
  )
  await bed.advance(1000)
  bed.isolate(owner)
  await bed.advance(12_000)
  expect(entered).toBe(2)
  bed.switch.heal()
  await bed.settled()
  // The attempt times out while the record holds the other node's failure.
  await bed.advance(25_000)
  expect(bed.up).toHaveLength(3)
  await bed.expectConverged()
})
