/** Runs on clients survive the loss of their engine. See docs/internals/failover.md. */

import { describe, expect, test } from 'vitest'
import type { FixtureNode } from '../mesh/fixture.ts'
import { findViolations } from './checker.ts'
import { hunt, KNOWN_BUGS, play } from './known-bugs.ts'
import { ClientWorld, SHAPES, type Shape, type WorldClient } from './world.ts'

const GUARANTEES = ['at-least-once', 'at-most-once', 'exactly-once'] as const

/** Starts one client that executes 30-second runs of each handler and guarantee. */
async function busy(shape: Shape): Promise<[ClientWorld, WorldClient]> {
  const world = new ClientWorld(1, shape)
  await world.start(1)
  for (const guarantee of GUARANTEES)
    for (const name of ['work', 'work', 'stepped', 'limited'] as const)
      world.schedule({ name, guarantee, ms: 30_000 })
  await world.bed.advance(4000)
  return [world, world.clients[0] as WorldClient]
}

describe.each(SHAPES)('%s', shape => {
  test.each(['close', 'kill'] as const)(
    'all runs finish in their first attempt during a rolling restart by %s',
    async fault => {
      const [world] = await busy(shape)
      for (const node of world.bed.nodes) {
        if (fault === 'close') await node.stop(1000)
        else node.crash()
        await world.bed.advance(1000)
        await world.bed.restart(node)
        await world.bed.advance(6000)
      }
      await world.rest()
      expect(await findViolations(world)).toEqual([])
      expect(new Set(world.entries.map(({ attempt }) => attempt))).toEqual(new Set([1]))
      expect(world.followed.size).toBe(9)
    },
  )

  test('a simulation with all fault types has no violations', async () => {
    expect(await play(1, shape)).toEqual([])
  })
})

test("a closing gateway redirects its client without waiting for the client's runs", async () => {
  const [world, client] = await busy('copies')
  const gateway = world.gatewayOf(client) as FixtureNode
  const from = world.bed.now
  await gateway.stop(10_000)
  expect(world.bed.now - from).toBeLessThan(1500)
  expect(world.gatewayOf(client)).not.toBe(gateway)
})

test('nodes that close together wait for the outcomes of client runs', async () => {
  const [world] = await busy('copies')
  const { bed } = world
  const short = Array.from({ length: 9 }, () =>
    world.schedule({ name: 'work', guarantee: 'at-most-once', ms: 3000 }),
  )
  await bed.advance(100)
  await bed.done(Promise.all(bed.nodes.map(({ engine }) => engine.stop(5000))), 20_000)
  for (const node of bed.nodes) node.crash()
  world.clients[0]?.process.die()
  for (const node of bed.nodes) await bed.restart(node)
  await bed.advance(20_000)
  for (const { id } of short)
    expect(await bed.done(world.user.api.runs(id))).toMatchObject([{ state: 'completed' }])
})

test('a run that changes owner has one attempt in its history', async () => {
  const [world] = await busy('copies')
  await world.bed.advance(8000)
  world.bed.ownerOf('t0').crash()
  await world.rest()
  const { attempts } = await world.bed.done(world.user.api.explain('t0'))
  expect(attempts).toMatchObject([{ attempt: 1, worker: 'c0', end: 'completed' }])
})

test('a run cancelled while its client is disconnected is aborted after reconnection', async () => {
  const [world, client] = await busy('copies')
  const { bed } = world
  const heal = bed.switch.partition(
    [client.host],
    bed.nodes.map(({ host }) => host),
  )
  await bed.advance(7500)
  await bed.done(world.user.api.cancel('t0'))
  heal()
  await bed.advance(6000)
  expect(world.entries.filter(({ reason }) => reason !== '')).toMatchObject([
    { task: 't0', reason: 'the run was cancelled' },
  ])
})

test('runs of a killed client restart after 5 s or end as unknown', async () => {
  const [world, client] = await busy('copies')
  const next = await world.addClient()
  client.process.die()
  const from = world.bed.now
  await world.rest()
  const again = world.entries.find(entry => entry.client === next)
  expect(Math.round(((again?.at ?? 0) - from) / 1000)).toBe(5)
  expect(await world.bed.done(world.user.api.runs('t4'))).toMatchObject([{ state: 'unknown' }])
  expect(await world.bed.done(world.user.api.runs('t8'))).toMatchObject([{ state: 'completed', attempt: 2 }])
})

test('runs of a closing client restart immediately', async () => {
  const [world, client] = await busy('copies')
  const next = await world.addClient()
  await world.bed.done(client.api.close({ graceMs: 0 }))
  await world.bed.advance(500)
  expect(world.entries.filter(entry => entry.client === next).map(({ task }) => task)).toContain('t0')
})

test('a single node that was down for minutes receives the outcomes it missed', async () => {
  const [world] = await busy('lone')
  const { bed } = world
  const { id } = world.schedule({ name: 'work', guarantee: 'at-most-once', ms: 3000 })
  await bed.advance(100)
  const [node] = bed.nodes as [FixtureNode]
  node.crash()
  await bed.advance(300_000)
  await bed.restart(node)
  await bed.advance(12_000)
  expect(await bed.done(world.user.api.runs(id))).toMatchObject([{ state: 'completed', result: 'c0' }])
})

test('the checker detects an injected bug', async () => {
  expect(await hunt(KNOWN_BUGS[0], 1)).toMatch(/^(twice|unknown|aborted)/)
})

test.each(SHAPES)('%s: a freeze waits for the runs of a client that has not reconnected yet', async shape => {
  const [world, client] = await busy(shape)
  const { bed } = world
  const hosts = bed.nodes.map(({ host }) => host)
  const heal = bed.switch.partition([client.host], hosts)
  for (const node of bed.nodes) node.crash()
  for (const node of bed.nodes) await bed.restart(node)
  await bed.advance(1000)
  const frozen = (bed.nodes[0] as FixtureNode).api.freeze({ for: '1h' }).then(() => bed.now)
  await bed.advance(2000)
  heal()
  const stillAt = await bed.done(frozen, 120_000)
  expect(world.entries.length).toBeGreaterThan(0)
  expect(world.entries.filter(({ endedAt }) => endedAt > stillAt)).toEqual([])
})

test('an attempt continues if its node loses the unacknowledged creation and the call is retried', async () => {
  const world = new ClientWorld(1, 'lone')
  await world.start(1)
  // Whether an unsynced write survives a power cut is random.
  for (let round = 0; round < 6; round++) {
    world.schedule({ name: 'work', guarantee: 'at-least-once', ms: 9000 })
    await world.bed.clock.runUntil(() => world.entries.length > round, 1000)
    await world.strike('power-cut')
  }
  await world.rest()
  expect(world.entries.map(({ task }) => task)).toEqual(world.tasks.map(({ id }) => id))
  expect(await findViolations(world)).toEqual([])
})
