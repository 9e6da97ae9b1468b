/** Tests two-node meshes. Acknowledged writes reach both nodes while both are up, and one node can continue alone. */

import { afterEach, expect, test } from 'vitest'
import { type FixtureNode, MeshFixture, type MeshFixtureOptions } from '../fixture.ts'

let bed: MeshFixture | undefined

afterEach(async () => {
  await bed?.stop()
  bed = undefined
})

async function pair(
  options: MeshFixtureOptions = {},
): Promise<{ mesh: MeshFixture; first: FixtureNode; second: FixtureNode }> {
  bed = new MeshFixture(2, { routed: true, ...options })
  bed.handle('work')
  await bed.found()
  const [first, second] = bed.nodes as [FixtureNode, FixtureNode]
  return { mesh: bed, first, second }
}

const IDS = Array.from({ length: 40 }, (_, i) => `t${i}`)

test.each([
  ['with disks', {}],
  ['of which one has its tasks in memory', { inMemory: [1] }],
])('with two nodes %s, acknowledged tasks survive a crash', async (_, options) => {
  const { mesh, first, second } = await pair(options)
  const made = IDS.map(id => first.api.schedule({ name: 'work', id, after: '1m' }))
  for (const task of made) {
    const { copies } = await mesh.done(task)
    expect(copies).toBe(2)
  }
  // The crash loses everything that is not replicated yet.
  first.crash()
  await mesh.advance(70_000)
  expect(mesh.entered.map(({ node }) => node)).toEqual(IDS.map(() => second.number))
  expect(mesh.entered.map(({ task }) => task).toSorted()).toEqual(IDS.toSorted())
})

test('a node whose peer is down accepts tasks and reports one copy', async () => {
  const { mesh, first, second } = await pair()
  second.crash()
  const during = first.api.schedule({ name: 'work', id: 'during', after: '1m' })
  expect((await mesh.done(during, 20_000)).copies).toBe(1)
  await mesh.advance(20_000)
  const before = mesh.now
  expect((await mesh.done(first.api.schedule({ name: 'work', id: 'after', after: '1m' }))).copies).toBe(1)
  expect(mesh.now - before).toBeLessThan(100)
  await mesh.restart(second)
  await mesh.advance(10_000)
  expect((await mesh.done(second.api.schedule({ name: 'work', id: 'again', after: '1m' }))).copies).toBe(2)
})

test('a node with a disk can drain to an in-memory node', async () => {
  const { mesh, first, second } = await pair({ inMemory: [1] })
  for (const id of IDS) await mesh.done(second.api.schedule({ name: 'work', id, after: '1m' }))
  await mesh.done(first.api.drain())
  await mesh.done(first.api.closed, 20_000)
  first.isUp = false
  await mesh.settled()
  expect(second.engine.mesh?.status().stores).toHaveLength(1)
  await mesh.advance(60_000)
  expect(mesh.entered.map(({ task }) => task).toSorted()).toEqual(IDS.toSorted())
})

test.each([0, 20_000, 100_000])(
  'a node that has joined without copying omits no task while its peer restarts %i ms later',
  async laterMs => {
    const mesh = new MeshFixture(1, { routed: true })
    bed = mesh
    await mesh.found()
    const [first] = mesh.nodes as [FixtureNode]
    await mesh.done(first.api.schedule(IDS.map(id => ({ name: 'work', id, after: '1h' }))))
    const second = mesh.add()
    void second.start({ join: [first.host.address] })
    await mesh.clock.runUntil(() => second.engine.mesh?.membership.isAdmitted === true, 5000)
    for (const node of mesh.nodes) node.crash()
    const answers = new Set<unknown>()
    const read = async (ms: number): Promise<void> => {
      for (const until = mesh.now + ms; mesh.now < until; await mesh.advance(Math.max(100, ms / 40))) {
        const failed = ({ code }: { code: string }): string => code
        void Array.fromAsync(second.api.tasks())
          .then(tasks => tasks.length, failed)
          .then(each => answers.add(each))
        void second.api
          .task('t0')
          .then(task => task?.id, failed)
          .then(each => answers.add(each))
      }
    }
    await mesh.restart(second)
    await read(laterMs)
    if (laterMs > 50_000) {
      second.crash()
      await mesh.restart(second)
      await read(40_000)
    }
    await mesh.restart(first)
    await read(10_000)
    await mesh.advance(5000)
    answers.delete('NOT_OWNER')
    expect(answers).toEqual(new Set([IDS.length, 't0']))
  },
)
