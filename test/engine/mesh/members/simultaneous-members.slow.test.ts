/** Members join and drain one at a time, so that no range loses most of its replicas. */

import { afterEach, expect, test } from 'vitest'
import { type FixtureNode, MeshFixture, RANGES } from '../fixture.ts'

let bed: MeshFixture

afterEach(async () => {
  bed.switch.heal()
  await bed.stop()
})

/** Starts a mesh with stored tasks, and adds nodes that have not started. A join then takes a few seconds. */
async function meshWithTasks(size: number, added: number): Promise<FixtureNode[]> {
  bed = new MeshFixture(size, { routed: true })
  bed.handle('work')
  await bed.found()
  const payload = 'x'.repeat(5000)
  const tasks = Array.from({ length: 100 }, (_, i) => ({ id: `t${i}`, name: 'work', after: '1h', payload }))
  await bed.done(bed.nodes[0].api.schedule(tasks))
  await bed.advance(2000)
  const nodes = Array.from({ length: added }, () => bed.add())
  const hosts = bed.nodes.map(({ host }) => host)
  bed.switch.disturb(hosts, hosts, { bytesPerMs: 40 })
  return nodes
}

const meshOf = (node: FixtureNode) => node.engine.mesh

/** Runs until `isDone`. Returns the largest number of replicas that any range had to wait for at the same time. */
async function mostNewReplicasUntil(isDone: () => boolean): Promise<number> {
  let most = 0
  for (let i = 0; i < 1200 && !isDone(); i++) {
    await bed.advance(50)
    for (let range = 0; range < RANGES; range++) {
      const replicas = bed.up.map(node => meshOf(node).ranges.replica(range))
      most = Math.max(most, replicas.filter(each => each?.ready === false && each.role === 'replica').length)
    }
  }
  expect(isDone()).toBe(true)
  return most
}

test('three nodes that start together join one at a time', async () => {
  const joiners = await meshWithTasks(3, 3)
  const join = bed.nodes.map(({ host }) => host.address)
  await bed.done(Promise.all(joiners.map(node => node.start({ join, expect: 3 }))))
  await bed.advance(2000)
  const waiting = joiners.filter(node => !meshOf(node).membership.isAdmitted)
  expect(waiting).toHaveLength(2)
  expect(meshOf(waiting[0]).missing).toMatch(/admit new nodes one at a time/)
  const hasJoined = (node: FixtureNode) =>
    meshOf(node).membership.isAdmitted && meshOf(node).ranges.replicaSets === 'settled'
  expect(await mostNewReplicasUntil(() => joiners.every(hasJoined))).toBe(1)
  expect(new Set(bed.nodes.map(node => meshOf(node).membership.meshId)).size).toBe(1)
})

test('nodes join a mesh without tasks together', async () => {
  bed = new MeshFixture(3)
  await bed.found()
  const joiners = [bed.add(), bed.add(), bed.add()]
  for (const node of joiners) await bed.restart(node)
  await bed.advance(1500)
  expect(joiners.map(node => meshOf(node).membership.isAdmitted)).toEqual([true, true, true])
})

test('three nodes that drain together withdraw one at a time', async () => {
  await meshWithTasks(6, 0)
  const leavers = bed.nodes.slice(3).map(meshOf)
  for (const mesh of leavers) mesh.departure.beginDrain()
  const hasLeft = () => leavers.every(mesh => mesh.departure.drain.view.step === 'left')
  expect(await mostNewReplicasUntil(hasLeft)).toBe(1)
})

test('nodes that wait for admission form no mesh of their own while the members restart', async () => {
  const joiners = await meshWithTasks(3, 4)
  const members = bed.nodes.slice(0, 3)
  const { meshId } = meshOf(members[0]).membership
  const join = bed.nodes.map(({ host }) => host.address)
  await bed.done(Promise.all(joiners.map(node => node.start({ join, expect: 3 }))))
  await bed.advance(2000)
  const admitted = bed.up.filter(node => meshOf(node).membership.isAdmitted)
  for (const node of admitted) node.crash()
  await bed.advance(30_000)
  expect(bed.up.map(node => meshOf(node).membership.meshId)).toEqual([undefined, undefined, undefined])
  for (const node of admitted) await bed.restart(node)
  await bed.clock.runUntil(() => joiners.every(node => meshOf(node).membership.isAdmitted), 60_000)
  expect(joiners.map(node => meshOf(node).membership.meshId)).toEqual(joiners.map(() => meshId))
})

test('if two of three nodes drain together, the second withdraws only after the first has left', async () => {
  await meshWithTasks(3, 0)
  const [stayer, ...leavers] = bed.nodes.map(meshOf)
  for (const mesh of leavers) mesh.departure.beginDrain()
  const withdrawnCounts = new Set<number>()
  await mostNewReplicasUntil(() => {
    const { stores } = stayer.membership.view
    withdrawnCounts.add(stores.filter(({ state }) => state === 'gone').length)
    return stores.length === 1
  })
  expect(withdrawnCounts).toEqual(new Set([0, 1]))
})

test('a member with a wrong clock does not block the drain of another member', async () => {
  await meshWithTasks(4, 0)
  const [skewed, leaver] = bed.nodes.map(meshOf)
  skewed.ranges.stepDown(true)
  await bed.advance(1000)
  leaver.departure.beginDrain()
  await bed.clock.runUntil(() => leaver.departure.drain.view.step === 'left', 60_000)
  expect(leaver.departure.drain.view.step).toBe('left')
})
