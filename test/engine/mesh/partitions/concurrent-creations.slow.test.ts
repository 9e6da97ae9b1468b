/** Several sides of a partition create the same at-least-once task. The surviving generation keeps the acknowledged changes of all sides. */

import { afterEach, describe, expect, test } from 'vitest'
import type { Node } from '../../../../src/api/types.ts'
import { BEGAN_AT, type FixtureNode, MeshFixture } from '../fixture.ts'

let bed: MeshFixture

afterEach(() => bed.stop())

const IDS = Array.from({ length: 32 }, (_, i) => `t${i}`)

/** Calls `act` for each task id at this node. */
async function forAll<T>({ api }: FixtureNode, act: (node: Node, id: string) => Promise<T>): Promise<T[]> {
  const results = await bed.done(Promise.all(IDS.map(id => act(api, id))), 30_000)
  await bed.advance(1000)
  return results
}

/** Starts a mesh, and splits it into sides that can each accept calls. Returns one node of each side. */
async function split(sideCount: number, sideSize: number): Promise<FixtureNode[]> {
  bed = new MeshFixture(sideCount * sideSize, { routed: true, replicas: 2, partitions: 'available' })
  bed.handle('work', (_, node) => node.sleep(bed.entered.length <= IDS.length ? 600_000 : 10))
  await bed.found()
  const hosts = bed.nodes.map(({ host }) => host)
  for (let end = sideSize; end < hosts.length; end += sideSize)
    bed.switch.partition(hosts.slice(0, end), hosts.slice(end))
  await bed.advance(50_000)
  return bed.nodes.filter(({ number }) => number % sideSize === 0)
}

async function heal(): Promise<void> {
  bed.switch.heal()
  await bed.settled()
  await bed.advance(40_000)
}

describe('unfinished triggered runs of a superseded task', () => {
  /** The triggered runs outlast the partition. All later runs are short. */
  async function triggerAndCreateAgain(): Promise<{ other: FixtureNode; runIds: string[] }> {
    const [one, other] = (await split(2, 1)) as [FixtureNode, FixtureNode]
    const create = (node: Node, id: string) =>
      node.schedule({ id, name: 'work', after: '10s' }, { requestId: id })
    const trigger = () => forAll(one, (node, id) => node.trigger(id))
    await forAll(one, create)
    const runIds = await trigger()
    expect(await trigger()).toEqual(runIds)
    await forAll(other, create)
    return { other, runIds }
  }

  test.each([false, true])(
    'complete although the other side has finished the task, restart: %s',
    async restarts => {
      const { other, runIds } = await triggerAndCreateAgain()
      await bed.advance(15_000)
      // After a restart, the other side sends records instead of changes.
      if (restarts) {
        await other.stop()
        await bed.restart(other)
      }
      const before = bed.entered.length
      await heal()
      expect(
        bed.entered
          .slice(before)
          .map(({ key }) => key)
          .sort(),
      ).toEqual(runIds.sort())
      const runs = (await forAll(other, (node, id) => node.runs(id))).flat()
      for (const id of runIds)
        expect(runs).toContainEqual(expect.objectContaining({ id, state: 'completed' }))
      await bed.expectConverged()
    },
  )

  test.each([
    ['recurring task', { every: '10s', end: BEGAN_AT + 80_000 }, 'small'],
    ['task with the largest payload', { after: '10s' }, '"'.repeat(131_000)],
  ])('complete after the end of a %s', async (_, schedule, payload) => {
    bed = new MeshFixture(2, { routed: true, replicas: 2 })
    bed.handle('work', async (run, node) => {
      if (bed.entered.length === 1) await node.sleep(600_000)
      return run.payload === payload
    })
    await bed.found()
    const [one, other] = bed.nodes as [FixtureNode, FixtureNode]
    bed.isolate(one)
    await bed.advance(50_000)
    const task = { id: 't', name: 'work', payload, ...schedule }
    await bed.done(one.api.schedule(task))
    const id = await bed.done(one.api.trigger('t'))
    await bed.advance(1000)
    await bed.done(other.api.schedule(task))
    await bed.advance(40_000)
    await heal()
    expect(await bed.done(other.api.runs('t'))).toContainEqual(
      expect.objectContaining({ id, state: 'completed', result: true }),
    )
    expect(await bed.done(other.api.task('t'))).toBeNull()
  })

  test('do not restart if the other side has cancelled the task', async () => {
    const { other } = await triggerAndCreateAgain()
    await forAll(other, (node, id) => node.cancel(id))
    await bed.advance(15_000)
    const before = bed.entered.length
    await heal()
    expect(bed.entered).toHaveLength(before)
  })
})

test.each([
  ['pause', 'paused'],
  ['cancel', 'cancelled'],
] as const)('a %s outlasts retried creations on two other sides', async (method, state) => {
  const [first, ...others] = (await split(3, 2)) as [FixtureNode, ...FixtureNode[]]
  const create = (node: Node, id: string) =>
    node.schedule({ id, name: 'work', every: '1d' }, { requestId: id })
  await forAll(first, create)
  await forAll<unknown>(first, (node, id) => node[method](id))
  for (const other of others) await forAll(other, create)
  await heal()
  const tasks = await forAll(first, (node, id) => node.task(id))
  expect(tasks.map(task => task?.state ?? 'cancelled')).toEqual(IDS.map(() => state))
})
