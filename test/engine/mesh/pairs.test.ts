/** Two nodes: what is answered is on both while both are up, one goes on alone, and one can leave. */

import { afterEach, expect, test } from 'vitest'
import { type BedNode, MeshBed, type MeshBedOptions } from './bed.ts'

let bed: MeshBed | undefined

afterEach(async () => {
  await bed?.stop()
  bed = undefined
})

async function pair(
  options: MeshBedOptions = {},
): Promise<{ mesh: MeshBed; first: BedNode; second: BedNode }> {
  bed = new MeshBed(2, { routed: true, ...options })
  bed.handle('work')
  await bed.found()
  const [first, second] = bed.nodes as [BedNode, BedNode]
  return { mesh: bed, first, second }
}

const IDS = Array.from({ length: 40 }, (_, i) => `t${i}`)

test.each([
  ['with disks', {}],
  ['of which one has its tasks in memory', { inMemory: [1] }],
])('of two nodes %s any may die after an answer: the other has the task', async (_, options) => {
  const { mesh, first, second } = await pair(options)
  const made = IDS.map(id => first.api.schedule({ name: 'work', id, after: '1m' }))
  for (const task of made) {
    const { copies } = await mesh.done(task)
    expect(copies).toBe(2)
  }
  // Whatever it had not sent yet is lost with it.
  first.crash()
  await mesh.advance(70_000)
  expect(mesh.entered.map(({ node }) => node)).toEqual(IDS.map(() => second.number))
  expect(mesh.entered.map(({ task }) => task).toSorted()).toEqual(IDS.toSorted())
})

test('one whose other is down goes on, and says that there is one copy', async () => {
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

test('a node with a disk leaves, though the one that stays keeps its tasks in memory', async () => {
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
