/** Tests a mesh in which two of three nodes can reach each other only through the third. */

import { expect, test } from 'vitest'
import { MeshFixture } from '../fixture.ts'
import { withoutRelays } from './without-relays.ts'

const GUARANTEES = ['at-least-once', 'at-most-once', 'exactly-once']

/** The link between nodes 0 and 1 is blocked from the start. */
async function triangle(act = undefined, at = undefined) {
  const mesh = new MeshFixture(3, { routed: true })
  const [a, b, relay] = mesh.nodes
  const unblock = mesh.switch.partition([a.host], [b.host])
  mesh.handle('work', act, at)
  await mesh.found()
  await mesh.clock.advanceBy(10_000)
  return { mesh, a, b, relay, unblock }
}

const linkGauges = node =>
  node.engine
    .metrics()
    .find(({ name }) => name === 'carillon_mesh_indirect_links')
    .samples.map(({ labels, value }) => `${labels.state} ${value}`)

test('the mesh bootstraps, and both nodes run tasks of every guarantee', async () => {
  const { mesh, a, b } = await triangle(() => 'done')
  const results = Array.from({ length: 36 }, (_, i) =>
    [a, b][i % 2].api
      .schedule({ id: `task-${i}`, name: 'work', guarantee: GUARANTEES[i % 3] })
      .then(task => task.result()),
  )
  expect(await mesh.done(Promise.all(results), 5000)).toEqual(Array(36).fill('done'))
  expect(mesh.entered).toHaveLength(36)
})

test('every node reports the relayed link with its dial error, until the direct link returns', async () => {
  const { mesh, a, relay, unblock } = await triangle()
  expect((await mesh.done(relay.api.status())).mesh.indirectLinks).toEqual([
    { from: 'n0', to: 'n1', via: 'n2', dialError: 'n1:7400: connection timed out' },
    { from: 'n1', to: 'n0', via: 'n2', dialError: 'n0:7400: connection timed out' },
  ])
  expect([linkGauges(a), linkGauges(relay)]).toEqual([
    ['relayed 1', 'missing 0'],
    ['relayed 0', 'missing 0'],
  ])
  unblock()
  await mesh.clock.advanceBy(11_000)
  expect((await mesh.done(relay.api.status())).mesh).not.toHaveProperty('indirectLinks')
})

test('a link is reported as missing if no node relays', async () => {
  withoutRelays()
  const mesh = new MeshFixture(3, { routed: true })
  const [a, b] = mesh.nodes
  await mesh.found()
  mesh.switch.partition([a.host], [b.host])
  await mesh.clock.advanceBy(30_000)
  expect(a.engine.mesh.status().indirectLinks).toEqual([
    { from: 'n0', to: 'n1', via: null, dialError: 'n1:7400: connection timed out' },
  ])
  expect(linkGauges(a)).toEqual(['relayed 0', 'missing 1'])
})

test('attempts that were forwarded through the relay continue when the direct link returns', async () => {
  const { mesh, a, unblock } = await triangle((_, node) => node.sleep(20_000).then(() => 'done'), [1])
  const ids = Array.from({ length: 24 }, (_, i) => `task-${i}`)
  expect(ids.some(id => mesh.ownerOf(id) === a)).toBe(true)
  const tasks = await mesh.done(a.api.schedule(ids.map(id => ({ id, name: 'work' }))))
  await mesh.clock.advanceBy(2000)
  unblock()
  await mesh.done(Promise.all(tasks.map(task => task.result())), 20_000)
  expect(a.engine.mesh.status().indirectLinks).toBeUndefined()
  expect(mesh.entered).toHaveLength(ids.length)
})

test('the node with the higher ID keeps dialling while its link is relayed', async () => {
  const mesh = new MeshFixture(3, { routed: true })
  const [a, b, relay] = mesh.nodes
  // Nothing answers at the address that the node with the lower ID dials.
  const hostAt = mesh.switch.hostAt.bind(mesh.switch)
  mesh.switch.hostAt = address => (address === b.host.address ? undefined : hostAt(address))
  const unblock = mesh.switch.partition([a.host], [b.host])
  await mesh.done(relay.start({}))
  for (const node of [a, b]) await mesh.done(node.start({ join: [relay.host.address] }))
  await mesh.clock.advanceBy(20_000)
  expect(b.engine.mesh.status().indirectLinks).toMatchObject([{ to: 'n0', via: 'n2' }])
  unblock()
  await mesh.clock.advanceBy(11_000)
  expect(b.engine.mesh.status().indirectLinks).toBeUndefined()
})
