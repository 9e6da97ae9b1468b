/** A client does not start a run that a stalled connection delivers after its cancellation or completion. */

import { expect, test, vi } from 'vitest'
import { GatewayCheck } from '../../../src/engine/client/gateway-check.ts'
import { GatewaySession } from '../../../src/engine/client/gateway-session.ts'
import type { Guarantee } from '../../../src/model/task/policy/policy.ts'
import type { FixtureNode } from '../mesh/fixture.ts'
import { ClientWorld, type WorldClient } from './world.ts'

async function stallRun(guarantee: Guarantee) {
  const world = new ClientWorld(1, 'lone')
  const { bed } = world
  await world.start(1)
  await bed.advance(1000)
  const node = bed.nodes[0] as FixtureNode
  const heal = bed.switch.partition([(world.clients[0] as WorldClient).host], [node.host])
  const { id } = world.schedule({ name: 'work', guarantee, ms: 100 })
  await bed.advance(600)
  const runs = () => bed.done(node.api.runs(id))
  expect(await runs()).toMatchObject([{ state: 'running' }])
  return { bed, entries: world.entries, node, id, heal, runs }
}

test.each(['at-most-once', 'exactly-once'] as const)('a cancelled %s run does not start', async guarantee => {
  const { bed, entries, node, id, heal } = await stallRun(guarantee)
  expect(await bed.done(node.api.cancel(id))).toBe(true)
  heal()
  await bed.advance(5000)
  expect(entries.length).toBe(0)
  expect(node.engine.status.runs.running).toBe(0)
})

test.each(['responds', 'crashes', 'stops'])(
  'a delayed at-most-once run starts once if its node %s',
  async next => {
    const { bed, entries, node, heal, runs } = await stallRun('at-most-once')
    using staleMs = vi.spyOn(GatewaySession.prototype, 'staleMs')
    heal()
    await bed.clock.runUntil(() => staleMs.mock.calls.length > 0, 5000)
    expect(entries.length).toBe(0)
    if (next === 'crashes') node.crash()
    if (next === 'stops') await node.stop()
    if (next !== 'responds') await bed.restart(node)
    await bed.advance(20_000)
    expect(entries.length).toBe(1)
    expect(await runs()).toMatchObject([{ state: 'completed', attempt: 1 }])
  },
)

test('at-most-once runs start once if their gateway closes while the client checks its connection', async () => {
  const world = new ClientWorld(1, 'copies')
  await world.start(1)
  const { bed, entries } = world
  await bed.advance(1000)
  const gateway = world.gatewayOf(world.clients[0] as WorldClient) as FixtureNode
  using check = vi.spyOn(GatewayCheck.prototype, 'frameReceived').mockReturnValue()
  const tasks = Array.from({ length: 12 }, () =>
    world.schedule({ name: 'work', guarantee: 'at-most-once', ms: 0 }),
  )
  await bed.advance(500)
  expect(entries.length).toBe(0)
  const stopped = gateway.engine.stop(10_000)
  await bed.clock.runUntil(() => world.gatewayOf(world.clients[0] as WorldClient) !== gateway, 1000)
  check.mockRestore()
  await bed.done(stopped, 20_000)
  await bed.advance(20_000)
  const runs = await bed.done(Promise.all(tasks.map(({ id }) => world.user.api.runs(id))))
  expect(runs).toMatchObject(tasks.map(() => [{ state: 'completed', attempt: 1 }]))
  expect(entries.length).toBe(tasks.length)
})

test('a stream of strict runs does not need a round trip for each run', async () => {
  const world = new ClientWorld(1, 'lone')
  await world.start(1)
  using ping = vi.spyOn(GatewaySession.prototype, 'ping')
  for (let i = 0; i < 50; i++) {
    world.schedule({ name: 'work', guarantee: 'exactly-once', ms: 0 })
    await world.bed.advance(20)
  }
  await world.bed.advance(100)
  expect(world.entries.length).toBe(50)
  expect(ping.mock.calls.length).toBeLessThan(10)
})

test('strict runs start although every round trip is slow', async () => {
  using _ = vi.spyOn(GatewaySession.prototype, 'staleMs').mockReturnValue(1000)
  const { bed, entries, heal } = await stallRun('exactly-once')
  heal()
  await bed.advance(3000)
  expect(entries.length).toBe(1)
})

test.each([1000, 5000, 40_000])(
  'a client that was suspended for %i ms starts no run that has finished elsewhere',
  async stallMs => {
    const world = new ClientWorld(1, 'lone')
    await world.start(1)
    const { bed, entries } = world
    const { host, process } = world.clients[0] as WorldClient
    await bed.advance(1000)
    process.stop(true)
    const { id } = world.schedule({ name: 'work', guarantee: 'at-least-once', ms: 0 })
    await bed.advance(100)
    await world.addClient()
    // The simulated network never gives up on a peer that is only suspended.
    const heal = bed.switch.partition([host], [(bed.nodes[0] as FixtureNode).host])
    await bed.advance(stallMs)
    heal()
    process.stop(false)
    await bed.advance(30_000)
    expect(entries.length).toBe(1)
    expect(await bed.done(world.user.api.runs(id))).toMatchObject([{ state: 'completed' }])
  },
)
