/** A membership change over slow links sends its data about once, and calls keep working meanwhile. */

import { afterEach, expect, test, vi } from 'vitest'
import { Transport } from '../../../../src/engine/mesh/ranges/transport.ts'
import { rangeOf } from '../../../../src/lib/hash.ts'
import { type FixtureNode, MeshFixture, RANGES } from '../fixture.ts'

const TASKS = 160
const PAYLOAD_BYTES = 10_000
const DATA_BYTES = TASKS * PAYLOAD_BYTES

let bed: MeshFixture

afterEach(async () => {
  vi.restoreAllMocks()
  bed.switch.heal()
  await bed.stop()
})

/** Starts a mesh that stores DATA_BYTES, and adds nodes that have not started. All links then become slow. */
async function slowMesh(size: number, added: number, bytesPerMs: number): Promise<FixtureNode[]> {
  bed = new MeshFixture(size, { routed: true })
  bed.handle('work')
  await bed.found()
  const payload = 'x'.repeat(PAYLOAD_BYTES)
  const tasks = Array.from({ length: TASKS }, (_, i) => ({ id: `t${i}`, name: 'work', after: '1h', payload }))
  await bed.done(bed.nodes[0].api.schedule(tasks))
  await bed.advance(2000)
  const nodes = Array.from({ length: added }, () => bed.add())
  const hosts = bed.nodes.map(({ host }) => host)
  bed.switch.disturb(hosts, hosts, { bytesPerMs })
  return nodes
}

const replicasAt = (node: FixtureNode) => [...(node.engine.mesh?.ranges.replication?.replicas() ?? [])]

async function caughtUp(node: FixtureNode): Promise<void> {
  const isReady = (): boolean =>
    replicasAt(node).length > 0 && replicasAt(node).every(({ role, ready }) => ready || role === 'none')
  await bed.clock.runUntil(isReady, 60_000)
  expect(isReady(), 'the node has copied its ranges').toBe(true)
}

test.each([1, 3])('a node that joins a mesh of %i receives each record once', async size => {
  const [joiner] = await slowMesh(size, 1, 100)
  await bed.restart(joiner)
  await caughtUp(joiner)
  await bed.advance(5000)
  const kept = new Set(replicasAt(joiner).flatMap(({ range, ready }) => (ready ? range : [])))
  const tasks = Array.from({ length: TASKS }, (_, i) => rangeOf(`t${i}`, RANGES)).filter(each =>
    kept.has(each),
  )
  const { bulk, replication } = joiner.host.traffic.channels
  expect(bulk.receivedBytes).toBeGreaterThan(tasks.length * PAYLOAD_BYTES)
  expect(bulk.receivedBytes + replication.receivedBytes).toBeLessThan(1.3 * tasks.length * PAYLOAD_BYTES)
})

test('a copy continues after its connection closes', async () => {
  const [joiner] = await slowMesh(1, 1, 100)
  const from = bed.now
  await bed.restart(joiner)
  await bed.advance(5000)
  joiner.engine.ports.network.disconnect(bed.nodes[0].host.name)
  await caughtUp(joiner)
  // The lost chunk was sent again before its copy timed out.
  expect(bed.now - from).toBeLessThan(DATA_BYTES / 100 + 5000)
  await bed.expectConverged()
  expect(joiner.host.traffic.channels.bulk.receivedBytes).toBeLessThan(1.3 * DATA_BYTES)
})

test('a range that waits for its copy exchanges few messages', async () => {
  const [joiner] = await slowMesh(1, 1, 50)
  await bed.restart(joiner)
  await bed.advance(5000)
  const send = vi.spyOn(Transport.prototype, 'send')
  await bed.advance(10_000)
  const waiting = replicasAt(joiner).filter(({ activeCopies }) => activeCopies.incoming?.isWaiting)
  expect(waiting).not.toEqual([])
  for (const { range } of waiting) {
    const messages = send.mock.calls.filter(([, message]) => message.range === range && range > 0)
    expect(messages.length).toBeLessThan(15)
  }
})

test('a write that needs the new replica for its quorum does not wait for the other ranges', async () => {
  const [joiner] = await slowMesh(1, 1, 100)
  await bed.restart(joiner)
  await bed.advance(1000)
  const last = replicasAt(joiner).findLast(({ activeCopies }) => activeCopies.incoming?.isWaiting)
  const id = Array.from({ length: 500 }, (_, i) => `new${i}`).find(
    each => rangeOf(each, RANGES) === last.range,
  )
  const scheduled = await bed.done(bed.nodes[0].api.schedule({ id, name: 'work', after: '1h' }), 10_000)
  expect(scheduled.copies).toBe(2)
})
