import { expect, test, vi } from 'vitest'
import { encodeRelayMessage } from '../../../src/protocols/relay/messages.ts'
import { numbered, relayMesh } from './fixture.ts'

async function connectedMesh(size = 3, blocked = []) {
  const mesh = await relayMesh(size, { blocked })
  await mesh.clock.advanceBy(3000)
  const checkFor = async seconds => {
    for (let i = 0; i < seconds; i++) {
      mesh.nodes[0].network.checkPath('n1')
      await mesh.clock.advanceBy(1000)
    }
  }
  const disconnections = () => mesh.nodes[0].log.told.filter(line => line.includes('disconnected n1')).length
  return { ...mesh, a: mesh.nodes[0], checkFor, disconnections }
}

test('a lossy link stays relayed, and is used again when the only relay crashes', async () => {
  const { a, links, hosts, nodes, block, checkFor, disconnections } = await connectedMesh()
  const unblock = block(0, 1)
  await checkFor(4)
  links.disturb([hosts[0]], [hosts[1]], { loss: 0.3 })
  unblock()
  await checkFor(300)
  expect([a.network.isRelayed('n1'), disconnections()]).toEqual([true, 1])
  nodes[2].process.die()
  await checkFor(10)
  expect([a.network.isRelayed('n1'), a.log.isConnected('n1')]).toEqual([false, true])
})

test('a saturated link stays in use', async () => {
  const { a, links, hosts, checkFor, disconnections } = await connectedMesh()
  links.disturb([hosts[0]], [hosts[1]], { bytesPerMs: 250 })
  while (a.log.send('n1', 'bulk', numbered(0, 65_536)));
  await checkFor(10)
  expect(disconnections()).toBe(0)
})

test.each([0, 1])('a circuit changes its relay if the hop to node %d breaks silently', async end => {
  const { a, block, checkFor } = await connectedMesh(4, [[0, 1]])
  const relay = Number(a.network.indirectLinks[0].via.slice(1))
  block(relay, end)
  await checkFor(4)
  expect(a.network.indirectLinks).toContainEqual({ node: 'n1', via: `n${5 - relay}` })
})

test('a peer that ignores pings, like version 0.5.0, keeps its link', async () => {
  const { nodes, checkFor, disconnections } = await connectedMesh()
  using _ = vi.spyOn(nodes[1].direct, 'send').mockReturnValue(true)
  await checkFor(12)
  expect(disconnections()).toBe(0)
})

test('a node ignores `abandon` from a removed member', async () => {
  const { a, nodes, checkFor, disconnections } = await connectedMesh()
  a.setMembers([0, 1])
  nodes[2].direct.send('n0', 'calls', encodeRelayMessage({ type: 'abandon', from: 'n1', to: 'n0' }))
  await checkFor(1)
  expect(disconnections()).toBe(0)
})

test.each([0, 1])('an abandoned link carries the circuit of node %d if no other path exists', async end => {
  const { a, links, hosts, nodes, block, checkFor } = await connectedMesh(4, [
    [end, 3],
    [2, 3],
  ])
  const unblock = block(0, 1)
  await checkFor(4)
  links.disturb([hosts[0]], [hosts[1]], { loss: 0.2 })
  unblock()
  await checkFor(40)
  expect([a.network.isRelayed('n1'), nodes[end].log.isConnected('n3')]).toEqual([true, true])
})

test.each([
  { bytesPerMs: 50, disconnectionsMax: 0 },
  { bytesPerMs: 10, disconnectionsMax: 5 },
])('a busy link with $bytesPerMs KB/s does not flap', async ({ bytesPerMs, disconnectionsMax }) => {
  const { a, links, hosts, checkFor, disconnections } = await connectedMesh()
  links.disturb([hosts[0]], [hosts[1]], { bytesPerMs })
  for (let round = 0; round < 30; round++) {
    for (let i = 0; i < 5; i++) a.log.send('n1', 'bulk', numbered(0, 65_536))
    await checkFor(10)
  }
  expect(disconnections()).toBeLessThanOrEqual(disconnectionsMax)
})
