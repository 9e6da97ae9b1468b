/** `mesh.forgetAfter` removes dead members automatically, but only if no data can be lost. */

import { afterEach, expect, test, vi } from 'vitest'
import { meshSettings } from '../../../../src/api/options/mesh-options.ts'
import { DEFAULT_OPTIONS } from '../../../../src/engine/config.ts'
import { type HealthReport, isSafeToForget } from '../../../../src/engine/mesh/auto-forget.ts'
import type { MemberView } from '../../../../src/protocols/membership/view.ts'
import { matrix } from '../../../support/matrix.ts'
import { type FixtureNode, MeshFixture, type MeshFixtureOptions } from '../fixture.ts'

const AFTER_MS = 60_000
/** Long enough to declare a member gone, let `forgetAfter` expire and run the next check. */
const ALL_MS = 180_000
const IDS = Array.from({ length: 30 }, (_, i) => `t${i}`)

let bed: MeshFixture | undefined

afterEach(async () => {
  bed?.switch.heal()
  await bed?.stop()
  bed = undefined
})

async function found(
  size: number,
  options: MeshFixtureOptions = { forgetAfterMs: AFTER_MS },
): Promise<MeshFixture> {
  bed = new MeshFixture(size, options)
  bed.handle('work')
  await bed.found()
  for (const id of IDS) await bed.call(node => node.schedule({ name: 'work', id, after: 600_000 }))
  return bed
}

/** Replaces each node with one that has an empty disk and a new ID. */
async function replace(mesh: MeshFixture, nodes: readonly FixtureNode[]): Promise<void> {
  for (const node of nodes) node.crash()
  for (const _ of nodes) await mesh.restart(mesh.add())
}

function rosters(mesh: MeshFixture): Array<number | undefined> {
  return mesh.up.map(node => node.engine.mesh?.status().stores.length)
}

test('each replaced node is forgotten only after the delay, and each task runs once', async () => {
  const mesh = await found(3)
  for (const node of [...mesh.nodes]) {
    await replace(mesh, [node])
    await mesh.advance(115_000)
    expect(rosters(mesh)).toEqual([4, 4, 4])
    await mesh.advance(ALL_MS - 115_000)
    expect(rosters(mesh)).toEqual([3, 3, 3])
  }
  await mesh.expectConverged()
  await mesh.advance(70_000)
  expect(mesh.entered.map(({ task }) => task).toSorted()).toEqual(IDS.toSorted())
})

test('half of the members are forgotten if they have stopped one at a time', async () => {
  const mesh = await found(6, { forgetAfterMs: 300_000 })
  for (const node of mesh.nodes.slice(3)) {
    await node.stop()
    await mesh.advance(80_000)
  }
  expect(rosters(mesh)).toEqual([6, 6, 6])
  await mesh.advance(370_000)
  expect(rosters(mesh)).toEqual([3, 3, 3])
  expect(mesh.entered.map(({ task }) => task).toSorted()).toEqual(IDS.toSorted())
})

test.each(matrix(['restarted', 'been replaced']))(
  'half of the members are forgotten after the running nodes have %s',
  async what => {
    // The new owners stay unconfirmed until the stopped members count as lost.
    using _ = vi.spyOn(DEFAULT_OPTIONS.mesh.tasks.replication, 'goneRetireMs', 'get').mockReturnValue(500_000)
    const mesh = await found(6, { forgetAfterMs: 600_000 })
    const running = mesh.nodes.slice(0, 3)
    for (const node of mesh.nodes.slice(3)) {
      await node.stop()
      await mesh.advance(80_000)
    }
    if (what === 'restarted') {
      for (const node of running) node.crash()
      for (const node of running) await mesh.restart(node)
    } else
      for (const node of running) {
        await mesh.restart(mesh.add())
        await mesh.advance(20_000)
        await mesh.done(node.api.drain())
        await mesh.done(node.api.closed, 60_000)
        node.isUp = false
      }
    await mesh.advance(720_000)
    expect(rosters(mesh)).toEqual([3, 3, 3])
  },
)

test('no member is forgotten by default', async () => {
  const mesh = await found(3, {})
  await replace(mesh, mesh.nodes.slice(0, 1))
  await mesh.advance(ALL_MS)
  expect(rosters(mesh)).toEqual([4, 4, 4])
})

test('a dead member is not forgotten until it has a replacement', async () => {
  const mesh = await found(3)
  mesh.nodes[0]?.crash()
  await mesh.advance(ALL_MS)
  expect(rosters(mesh)).toEqual([3, 3])
})

test('the delay restarts when a member returns', async () => {
  const mesh = await found(4)
  const node = mesh.nodes[0] as FixtureNode
  for (let i = 0; i < 2; i++) {
    node.crash()
    await mesh.advance(110_000)
    expect(rosters(mesh)).toEqual([4, 4, 4])
    await mesh.restart(node)
    await mesh.advance(5000)
  }
})

test('two dead members of three are not forgotten, so a task that only they store can be recovered', async () => {
  const mesh = await found(3)
  const [left, ...two] = mesh.nodes as [FixtureNode, FixtureNode, FixtureNode]
  mesh.switch.partition(
    [left.host],
    two.map(({ host }) => host),
  )
  await mesh.advance(20_000)
  const made = two.map(({ api }) => api.schedule({ name: 'work', id: 'theirs', after: 200_000 }))
  await mesh.done(Promise.any(made), 10_000)
  for (const node of two) node.crash()
  mesh.switch.heal()
  for (const _ of two) await mesh.restart(mesh.add())
  await mesh.advance(ALL_MS)
  expect(rosters(mesh)).toEqual([5, 5, 5])
  await mesh.restart(two[0])
  await mesh.advance(ALL_MS)
  expect(mesh.entered.map(({ task }) => task)).toEqual(['theirs'])
  expect(rosters(mesh)).toEqual([4, 4, 4, 4])
})

test('the only replica of a task is not forgotten', async () => {
  const mesh = await found(3, { forgetAfterMs: AFTER_MS, replicas: 1 })
  mesh.ownerOf('t0').crash()
  await mesh.advance(ALL_MS)
  expect(rosters(mesh)).toEqual([3, 3])
})

test('equal sides of a partition do not forget each other', async () => {
  const mesh = await found(6)
  const hosts = mesh.nodes.map(({ host }) => host)
  mesh.switch.partition(hosts.slice(0, 3), hosts.slice(3))
  await mesh.advance(ALL_MS + 30_000)
  expect(rosters(mesh)).toEqual([6, 6, 6, 6, 6, 6])
})

test('a node forgotten during a partition stops with REMOVED and rejoins after a restart', async () => {
  const mesh = await found(4)
  const [cut, ...others] = mesh.nodes as [FixtureNode, ...FixtureNode[]]
  mesh.switch.partition(
    [cut.host],
    others.map(({ host }) => host),
  )
  await mesh.advance(ALL_MS)
  expect(rosters(mesh)).toEqual([4, 3, 3, 3])
  mesh.switch.heal()
  await mesh.clock.runUntil(() => mesh.failures.length > 0, ALL_MS)
  expect(mesh.failures.splice(0)).toMatchObject([{ code: 'REMOVED' }])
  cut.crash()
  await mesh.restart(cut)
  await mesh.advance(30_000)
  expect(rosters(mesh)).toEqual([4, 4, 4, 4])
  expect(cut.engine.mesh?.status().ready).toBe(true)
  await mesh.expectConverged()
})

test('each failed safety condition alone prevents forgetting', () => {
  const viewOf = (...states: string[]) =>
    ({
      id: 'v',
      replicas: 3,
      ranges: 3,
      stores: states.map((state, i) => ({ state, node: `n${i}` })),
    }) as unknown as MemberView
  const ranges = { owned: 1, unsure: 0, kept: 3, of: 3, belowReplicas: 0, belowQuorum: 0, copying: 0 }
  const well: HealthReport = { view: 'v', ranges, strict: null, draining: null }
  const view = viewOf('live', 'live', 'live', 'gone')
  const voters = [['n0', 'n1', 'n3']]
  expect(isSafeToForget(view, voters, [well, well, well])).toBe(true)
  expect(isSafeToForget(view, voters, [well, { ...well, ranges: { ...ranges, owned: 2 } }])).toBe(false)
  const half = viewOf('live', 'live', 'live', 'gone', 'gone', 'away')
  const mostlyAbsent = [['n0', 'n3', 'n4']]
  expect(isSafeToForget(half, mostlyAbsent, [well, well, well])).toBe(false)
  expect(isSafeToForget(half, voters, [well, well, well])).toBe(true)
  expect(
    isSafeToForget(viewOf('live', 'live', 'live', 'gone', 'gone'), mostlyAbsent, [well, well, well]),
  ).toBe(true)
  expect(isSafeToForget({ ...view, replicas: 4 }, voters, [well, well, well])).toBe(false)
  const doubts: Array<Partial<HealthReport>> = [
    { view: 'other' },
    { draining: { step: 'copies', acting: 0, running: 0, holding: 1 } },
    { strict: { voters: [], leader: null, missed: ['a', 'b'] } },
    ...[{ owned: 0 }, { unsure: 1 }, { belowReplicas: 1 }, { copying: 1 }].map(each => ({
      ranges: { ...ranges, ...each },
    })),
  ]
  for (const doubt of doubts)
    expect(isSafeToForget(view, voters, [well, well, { ...well, ...doubt }])).toBe(false)
})

test('forgetAfter must be at least one minute', () => {
  const settings = (forgetAfter: string | number) =>
    meshSettings({ listen: '127.0.0.1', mesh: { forgetAfter } })
  expect(settings('10m')?.forgetAfterMs).toBe(600_000)
  expect(() => settings(600)).toThrow(/mesh\.forgetAfter.*at least 1 minute/)
})

test('all live members know of a removal when forget() resolves, so any of them may stop next', async () => {
  const mesh = await found(4, {})
  const [caller, dead] = mesh.nodes as [FixtureNode, FixtureNode]
  await dead.stop()
  await mesh.advance(10_000)
  const forgotten = caller.api.forget(dead.host.name).then(() => rosters(mesh))
  expect(await mesh.done(forgotten, 500)).toEqual([3, 3, 3])
})

test('forget() resolves although a live member does not respond', async () => {
  const mesh = await found(4, {})
  const [caller, dead, suspended] = mesh.nodes as [FixtureNode, FixtureNode, FixtureNode]
  await dead.stop()
  await mesh.advance(10_000)
  suspended.pause(true)
  await mesh.done(caller.api.forget(dead.host.name), 1500)
  suspended.pause(false)
  await mesh.advance(2000)
  expect(rosters(mesh)).toEqual([3, 3, 3])
})
