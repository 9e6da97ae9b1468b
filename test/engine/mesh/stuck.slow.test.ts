/** Replicas converge soon after stalled connections recover. */

import { afterEach, expect, test } from 'vitest'
import { IDLE_TIMEOUT_MS, type LinkFault } from '../../../sim/network/link.ts'
import { type FixtureNode, MeshFixture } from './fixture.ts'

let bed: MeshFixture

afterEach(async () => {
  bed.switch.heal()
  await bed.stop()
})

/** Disturbs all links for `ms` while scheduling tasks. */
async function disturbed(disturbance: LinkFault, ms: number, gapMs?: number): Promise<void> {
  const hosts = bed.nodes.map(({ host }) => host)
  const end = bed.switch.disturb(hosts, hosts, disturbance)
  await busy(ms, gapMs)
  end()
}

let made = 0

/** Schedules tasks for `ms` without awaiting the responses. */
async function busy(ms: number, gapMs = 100): Promise<void> {
  for (const until = bed.now + ms; bed.now < until; ) {
    for (const { api } of bed.up)
      api.schedule({ name: 'work', id: `t${made++}`, after: 600_000 }).catch(() => undefined)
    await bed.advance(gapMs)
  }
}

async function found(size: number): Promise<void> {
  bed = new MeshFixture(size)
  bed.handle('work')
  await bed.found()
}

test('replicas converge after all connections stall briefly', async () => {
  await found(3)
  await busy(1000)
  // Frames sent now take at least a minute and block all later frames.
  await disturbed({ slower: 600_000 }, 1500)
  await bed.advance(IDLE_TIMEOUT_MS + 10_000)
  await bed.expectConverged()
  expect(bed.nodes.flatMap(node => node.engine.mesh?.membership.suspects ?? [])).toEqual([])
})

test('replicas converge with the same membership after one direction of a link stalls', async () => {
  await found(3)
  const views = (): string[] => bed.nodes.map(node => node.engine.mesh?.status().view ?? '')
  const before = views()
  const [first, second] = bed.nodes as [FixtureNode, FixtureNode]
  const end = bed.switch.disturb([first.host], [second.host], { slower: 600_000 })
  await busy(1000)
  end()
  await busy(6000)
  await bed.advance(IDLE_TIMEOUT_MS)
  await bed.expectConverged()
  expect(views()).toEqual(before)
})

test('replicas converge within ten seconds after heavy packet loss', async () => {
  await found(3)
  await disturbed({ loss: 0.3 }, 40_000, 500)
  await bed.advance(10_000)
  await bed.expectConverged()
})

test('replicas converge within ten seconds after a partition that caused connection backoff', async () => {
  await found(5)
  for (const ms of [14_000, 30_000]) {
    const [first, second, ...others] = bed.nodes.map(({ host }) => host)
    const end = bed.switch.partition([first, second] as never, others)
    await busy(ms, 500)
    end()
    await bed.settled()
    await bed.advance(10_000)
    await bed.expectConverged()
  }
})
