/** The limits on finished records drop no end that an absent member must learn. */

import { expect, onTestFinished, test } from 'vitest'
import { keysWithPrefix } from '../../../../src/engine/store/keys.ts'
import { rangeOf } from '../../../../src/lib/hash.ts'
import { meshOf } from '../../../testing/meshes.ts'
import { type FixtureNode, RANGES } from '../fixture.ts'
import { idsOf, StrictFixture } from '../strict/strict-fixture.ts'

/** Only the absent node has the creation of `t`. The others have stored a retry of it, and then its cancellation. */
async function cancelDuringAbsence(size: number, delayMs = 70_000) {
  const bed = new StrictFixture(size, { routed: true, endedKeepMs: 5000, segmentChangesMax: 1 })
  onTestFinished(() => bed.stop())
  bed.handle('renew')
  await bed.found()
  const absent = bed.ownerOf('t')
  const task = { id: 't', name: 'renew', after: '30d' } as const
  bed.isolate(absent)
  await expect(bed.done(absent.api.schedule(task), 30_000)).rejects.toMatchObject({ code: 'NOT_DURABLE' })
  absent.crash()
  bed.switch.heal()
  await bed.advance(delayMs)
  await bed.done(bed.api.schedule(task))
  expect(await bed.done(bed.api.cancel('t'))).toBe(true)
  await bed.advance(20_000)
  return { bed, absent }
}

function inMemory({ engine }: FixtureNode, id: string): boolean {
  return engine.storage.store.stored(rangeOf(id, RANGES), id) !== undefined
}

async function isStored(bed: StrictFixture, id: string): Promise<boolean> {
  const pages = bed.up.map(({ engine }) =>
    engine.storage.store.mesh.pageOf(rangeOf(id, RANGES), undefined, 100),
  )
  return (await bed.done(Promise.all(pages))).some(({ heads }) => heads.some(head => head.id === id))
}

test.each([3, 5])('a cancellation outlasts the age limit and restarts in a mesh of %i', async size => {
  const { bed, absent } = await cancelDuringAbsence(size)
  expect(bed.up.filter(node => inMemory(node, 't'))).toEqual([])
  for (const node of bed.up) {
    node.crash()
    await bed.restart(node)
    await bed.advance(10_000)
  }
  await bed.restart(absent)
  await bed.advance(30_000)
  expect(await bed.storedIds()).toEqual([])
})

test('a cancellation is retained although its ID was used again long after the absence began', async () => {
  const { bed, absent } = await cancelDuringAbsence(3, 16 * 60_000)
  expect(await isStored(bed, 't')).toBe(true)
  await bed.restart(absent)
  await bed.advance(30_000)
  expect(await bed.storedIds()).toEqual([])
})

test('a cancellation expires once the absent member is forgotten', async () => {
  const { bed, absent } = await cancelDuringAbsence(3)
  expect(await isStored(bed, 't')).toBe(true)
  await bed.done(bed.api.forget(absent.engine.storage.store.identity.meta.store))
  await bed.advance(31 * 60_000)
  expect(await isStored(bed, 't')).toBe(false)
})

test('retained cancellations expire without a restart or a comparison of the replicas', async () => {
  const { bed, absent } = await cancelDuringAbsence(3)
  const ids = idsOf('c', 40 * RANGES)
  await bed.done(bed.api.schedule(ids.map(id => ({ id, name: 'renew', after: '30d' }))))
  await bed.done(Promise.all(ids.map(id => bed.api.cancel(id))))
  await bed.advance(60_000)
  const countStored = async (): Promise<number[]> => {
    const cursors = bed.up.map(({ engine }) => engine.storage.store.shared.cursor(keysWithPrefix('t')))
    const pages = cursors.map(cursor => cursor.next(10_000).finally(() => cursor.close()))
    return (await bed.done(Promise.all(pages))).map(page => page.length)
  }
  expect(await countStored()).toEqual([ids.length + 1, ids.length + 1])
  await bed.done(bed.api.forget(absent.engine.storage.store.identity.meta.store))
  await bed.advance(60_000)
  expect(await countStored()).toEqual([0, 0])
})

test('the cancellation of a generated ID from long after the absence expires, also after a restart', async () => {
  const { bed } = await cancelDuringAbsence(3)
  await bed.advance(16 * 60_000)
  for (const node of bed.up) {
    node.crash()
    await bed.restart(node)
    await bed.advance(10_000)
  }
  const { id } = await bed.done(bed.api.schedule({ name: 'renew', after: '30d' }))
  await bed.done(bed.api.cancel(id))
  await bed.advance(20_000)
  expect([await isStored(bed, 't'), await isStored(bed, id)]).toEqual([true, false])
})

test('the end of a parent outlasts the age limit, unlike the completion of another workflow', async () => {
  const bed = await StrictFixture.start(
    { parent: run => run.all([{ name: 'plain' }]), plain: run => run.step('work', () => 1) },
    { endedKeepMs: 5000 },
  )
  await bed.done(bed.api.schedule(['parent', 'plain'].map(name => ({ id: name, name, after: '20s' }))))
  bed.nodes[2]?.crash()
  await bed.advance(40_000)
  expect([await isStored(bed, 'parent'), await isStored(bed, 'plain')]).toEqual([true, false])
})

test('a cancellation outlasts the retirement of the replica sets of an absent member', async () => {
  const mesh = await meshOf({ nodes: 3, handlers: { renew: () => 'renewed' } })
  const tasks = idsOf('r', 20).map(id => ({ id, name: 'renew', after: '30d' }) as const)
  await mesh.advance('5s')
  mesh.partition([2])
  await mesh.until(Promise.allSettled(tasks.map(task => mesh.nodes[2]?.schedule(task))))
  mesh.crash(2)
  mesh.heal()
  await mesh.until(mesh.node.schedule(tasks))
  await mesh.advance('10m')
  await mesh.until(Promise.all(tasks.map(({ id }) => mesh.node.cancel(id))))
  await mesh.advance('2d')
  // The test kit skips idle time, so give the nodes some work.
  await mesh.node.schedule(Array.from({ length: 50 }, () => ({ name: 'renew' })))
  await mesh.advance('2m')
  await mesh.restart(2)
  await mesh.advance('1m')
  expect(await Array.fromAsync(mesh.node.tasks())).toEqual([])
})
