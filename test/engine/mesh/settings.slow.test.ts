/** Shared settings are visible on every node and are changed by compare-and-set on their owner. */

import { afterEach, expect, test } from 'vitest'
import type { LocalNode } from '../../../src/api/local-node.ts'
import type { SettingEntries, SharedSettings } from '../../../src/api/settings/settings.ts'
import { type FixtureNode, MeshFixture } from './fixture.ts'

let bed: MeshFixture

afterEach(async () => {
  bed.switch.heal()
  await bed.stop()
})

const settingsOf = (node: FixtureNode | undefined): SharedSettings =>
  ((node as FixtureNode).api as unknown as LocalNode).settings
const valuesOf = (entries: SettingEntries) =>
  Object.fromEntries([...entries].map(([name, { value }]) => [name, value]))
const add = (n: number | undefined): number => (n ?? 0) + 1

/** Watches the setting. Returns a live array with the latest values on each node. */
function watched(name: 'alerts'): object[] {
  const heard: object[] = bed.nodes.map(() => ({}))
  for (const [i, node] of bed.nodes.entries())
    settingsOf(node).watch(name, entries => {
      heard[i] = valuesOf(entries)
    })
  return heard
}

test('a setting change reaches every node within a second, and concurrent updates are not lost', async () => {
  bed = new MeshFixture(4, { routed: true })
  await bed.found()
  const heard = watched('alerts')
  await bed.advance(3000)
  await bed.done(settingsOf(bed.nodes[1]).change('alerts', 'late', 7, null))
  await bed.advance(1000)
  expect(heard).toEqual(bed.nodes.map(() => ({ late: 7 })))
  const changes = bed.nodes.flatMap(node =>
    Array.from({ length: 5 }, () => settingsOf(node).update('alerts', 'count', add)),
  )
  await bed.done(Promise.all(changes), 30_000)
  await bed.advance(1000)
  expect(heard).toEqual(bed.nodes.map(() => ({ late: 7, count: 20 })))
  await bed.expectConverged()
})

test('a setting survives a crash of its owner and a mesh-wide power cut', async () => {
  bed = new MeshFixture(3, { routed: true, segmentChangesMax: 2 })
  await bed.found()
  await bed.done(settingsOf(bed.nodes[0]).change('alerts', 'late', 7, null))
  const owner = bed.ownerOf('~/alerts')
  owner.crash()
  const [other] = bed.up
  expect(valuesOf(await bed.done(settingsOf(other).read('alerts'), 20_000))).toEqual({ late: 7 })
  await bed.done(settingsOf(other).update('alerts', 'late', add), 20_000)
  for (const node of bed.up) node.crash({ powerCut: true })
  for (const node of bed.nodes) await bed.restart(node)
  await bed.settled()
  expect(valuesOf(await bed.done(settingsOf(owner).read('alerts')))).toEqual({ late: 8 })
})

test('the minority side cannot change a setting and catches up after the partition', async () => {
  bed = new MeshFixture(5, { routed: true })
  await bed.found()
  const heard = watched('alerts')
  await bed.done(settingsOf(bed.nodes[0]).change('alerts', 'late', 7, null))
  const owner = bed.ownerOf('~/alerts')
  const small = [owner, bed.nodes.find(node => node !== owner) as FixtureNode]
  bed.isolate(...small)
  await bed.advance(30_000)
  const [large] = bed.nodes.filter(node => !small.includes(node))
  await expect(bed.done(settingsOf(owner).update('alerts', 'late', add), 20_000)).rejects.toMatchObject({
    code: 'NOT_OWNER',
  })
  expect(valuesOf(await bed.done(settingsOf(owner).read('alerts')))).toEqual({ late: 7 })
  await bed.done(settingsOf(large).update('alerts', 'late', add), 20_000)
  bed.switch.heal()
  await bed.settled()
  await bed.advance(5000)
  expect(heard).toEqual(bed.nodes.map(() => ({ late: 8 })))
})

test('entries added on both sides of an even split are merged afterwards', async () => {
  bed = new MeshFixture(4, { routed: true, partitions: 'available' })
  await bed.found()
  const heard = watched('alerts')
  await bed.done(settingsOf(bed.nodes[0]).change('alerts', 'late', 7, null))
  const owner = bed.ownerOf('~/alerts')
  const other = bed.nodes.find(node => node !== owner) as FixtureNode
  const [third, fourth] = bed.nodes.filter(node => node !== owner && node !== other) as [
    FixtureNode,
    FixtureNode,
  ]
  bed.isolate(owner, other)
  const changes = [
    settingsOf(owner).change('alerts', 'here', 1, null),
    settingsOf(third).change('alerts', 'there', 2, null),
  ]
  const ends = await bed.done(Promise.allSettled(changes), 30_000)
  await bed.advance(30_000)
  // Both halves keep accepting changes.
  await bed.done(settingsOf(other).change('alerts', 'later here', 3, null), 20_000)
  await bed.done(settingsOf(fourth).change('alerts', 'later there', 4, null), 20_000)
  bed.switch.heal()
  await bed.settled()
  await bed.advance(10_000)
  const wanted: Record<string, number> = { late: 7, 'later here': 3, 'later there': 4 }
  if (ends[0]?.status === 'fulfilled') wanted.here = 1
  if (ends[1]?.status === 'fulfilled') wanted.there = 2
  for (const each of heard) expect(each).toMatchObject(wanted)
  expect(new Set(heard.map(each => JSON.stringify(each))).size).toBe(1)
  await bed.expectConverged()
})
