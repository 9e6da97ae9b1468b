/** Tests a mesh in which the link between nodes 0 and 1 fails while its connection is open. */

import { expect, test, vi } from 'vitest'
import { SimulatedNetwork } from '../../../../sim/network.ts'
import { isRelayFrame } from '../../../../src/protocols/relay/messages.ts'
import { MeshFixture } from '../fixture.ts'

async function connectedMesh() {
  const mesh = new MeshFixture(3, { routed: true })
  const [a, b] = mesh.nodes
  mesh.handle('work')
  await mesh.found()
  await mesh.advance(5000)
  let count = 0
  /** Schedules five tasks per second from each end of the link, and returns the errors. */
  const callFor = async seconds => {
    const errors = []
    const calls = []
    for (let i = 0; i < seconds * 10; i++) {
      const call = [a, b][i % 2].api.schedule({ id: `task-${count++}`, name: 'work' })
      const deadline = mesh.now + 10_000
      calls.push(
        call.then(
          () => mesh.now > deadline && errors.push('late'),
          ({ code }) => errors.push(code),
        ),
      )
      await mesh.advance(100)
    }
    await mesh.done(Promise.all(calls), 60_000)
    return errors
  }
  return { mesh, a, b, callFor }
}

test.each([
  ['drops all packets', { cut: true }, { cut: true }],
  ['drops all packets in one direction', {}, { cut: true }],
  ['loses 30% of its packets', { loss: 0.3 }, { loss: 0.3 }],
  ['loses 60% of its packets in one direction', { loss: 0.6 }, {}],
])('calls succeed while a link %s, and the link is used again after its repair', async (_, there, back) => {
  const { mesh, a, b, callFor } = await connectedMesh()
  using disconnected = vi.spyOn(a.engine.mesh.links, 'disconnected')
  mesh.switch.disturb([a.host], [b.host], there)
  mesh.switch.disturb([b.host], [a.host], back)
  expect(await callFor(25)).toEqual([])
  expect(a.engine.mesh.status().indirectLinks).toMatchObject([{ to: 'n1', via: 'n2' }])
  mesh.switch.heal()
  await mesh.advance(25_000)
  expect(a.engine.mesh.status().indirectLinks).toBeUndefined()
  expect(disconnected).toHaveBeenCalledOnce()
})

test('a healthy mesh sends no relay messages, even while calls wait for results', async () => {
  const { mesh, a, b, callFor } = await connectedMesh()
  using send = vi.spyOn(SimulatedNetwork.prototype, 'send')
  for (const { api } of [a, b])
    void api.schedule({ id: 'late', name: 'work', after: '20s' }).then(task => task.result())
  await callFor(3)
  await mesh.advance(60_000)
  expect(send.mock.calls.filter(([, channel, frame]) => isRelayFrame(channel, frame))).toHaveLength(0)
})

test('a node that stalls repeatedly keeps its connections', async () => {
  const { mesh, b, callFor } = await connectedMesh()
  using disconnect = vi.spyOn(SimulatedNetwork.prototype, 'disconnect')
  for (const stallMs of [1500, 3000, 4500]) {
    b.pause(true)
    mesh.clock.setTimer(stallMs, () => b.pause(false))
    await callFor(stallMs / 1000)
  }
  expect(disconnect).not.toHaveBeenCalled()
})

test.each([4, 12])('running forwarded attempts survive a stall of %d seconds', async seconds => {
  const { mesh, a, b, callFor } = await connectedMesh()
  using disconnected = vi.spyOn(a.engine.mesh.links, 'disconnected')
  const handler = vi.fn(() => b.sleep(10_000))
  b.api.handle('once', handler)
  const id = [...'abcdefghijklmnop'].find(each => mesh.ownerOf(each) === a)
  await mesh.done(a.api.schedule({ id, name: 'once', guarantee: 'at-most-once' }))
  await mesh.clock.runUntil(() => handler.mock.calls.length > 0, 30_000)
  await mesh.advance(1000)
  mesh.switch.partition([a.host], [b.host])
  await callFor(seconds)
  mesh.switch.heal()
  await mesh.advance(15_000)
  expect(disconnected).toHaveBeenCalled()
  expect(await mesh.call(api => api.runs(id))).toMatchObject([{ state: 'completed' }])
  expect(handler).toHaveBeenCalledOnce()
})
