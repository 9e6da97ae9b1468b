/** A record that every boot changes keeps a bounded number of dots, and still merges like an untrimmed record. */

import { expect, test } from 'vitest'
import { headOf } from '../../../src/engine/store/record-codec.ts'
import { RECENT_DOTS } from '../../../src/engine/store/record-dots.ts'
import { recordDigest } from '../../../src/protocols/replication/range/range-copy.ts'
import { VersionVector } from '../../../src/protocols/replication/version-vector.ts'
import { StoreFixture } from './fixture.ts'
import { save, stateOf } from './mesh-states.ts'
import { TaskDriver } from './task-driver.ts'

async function opened(replicated, seed = 1) {
  const bed = new StoreFixture({ ranges: 1, replicated }, seed)
  bed.holds = () => true
  await bed.open()
  if (replicated) save(bed, 0)
  return bed
}

const load = async bed => (await bed.run(bed.tasks.load(['a'])))[0]
const vectorOf = bed => bed.states.all.get(0).vector

/** Crashes the store, and applies the operations to task `a` in the next boot. */
async function boot(bed, driver, ...verbs) {
  await bed.settle()
  bed.crash()
  await bed.open()
  await bed.settle()
  await load(bed)
  for (const verb of verbs) driver.carryOut(verb, 'a', true, 0)
}

/** Copies the record as replication does. */
async function copy(from, to) {
  await load(from)
  await load(to)
  const dots = [...vectorOf(from).dots()]
  const sender = VersionVector.from(
    dots.map(({ actor, n }) => ({ actor: to.tasks.actors.learn(from.tasks.actors.startIdOf(actor)), n })),
  )
  to.tasks.mesh.adopt(0, from.tasks.mesh.encodeRecord(0, 'a'), { sender, receiver: vectorOf(to) })
  save(to, 0, stateOf(vectorOf(to).join(sender)))
}

test.each([false, true])('a recurring task does not grow with restarts (mesh: %s)', async replicated => {
  const bed = await opened(replicated)
  const driver = new TaskDriver(bed)
  await boot(bed, driver, 'create')
  for (let i = 0; i < 60; i++) await boot(bed, driver, 'miss')
  const { next } = await load(bed)
  await boot(bed, driver)
  expect((await load(bed)).next).toBe(next)
  // The additional dot belongs to the definition.
  expect((await load(bed)).dots).toHaveLength(RECENT_DOTS + 1)
})

test('finished runs do not accumulate in a mesh that flushes only at startup', async () => {
  const bed = await opened(true)
  bed.options.journal = { ...bed.options.journal, segmentChangesMax: 1000 }
  const driver = new TaskDriver(bed)
  await boot(bed, driver, 'create')
  for (let i = 0; i < 30; i++) {
    await boot(bed, driver, 'trigger', 'start', 'complete')
    bed.tasks.mesh.stable(0, vectorOf(bed))
  }
  await boot(bed, driver)
  expect((await load(bed)).runs.length).toBeLessThan(4)
})

test.each(['sends', 'receives'])(
  'a stale replica that %s a copy does not reopen a finished run',
  async direction => {
    const [current, stale] = [await opened(true), await opened(true, 2)]
    const driver = new TaskDriver(current)
    await boot(current, driver, 'create')
    await boot(current, driver, 'trigger')
    await copy(current, stale)
    await boot(current, driver, 'start', 'complete')
    for (let i = 0; i < 2 * RECENT_DOTS; i++) {
      await boot(current, driver)
      ;(await load(current)).prune()
      for (let change = 0; change < 6; change++) driver.carryOut('miss', 'a', true, 0)
    }
    await boot(current, driver)
    expect((await load(current)).dots).toHaveLength(RECENT_DOTS + 1)
    expect((await load(stale)).hasOpenRun).toBe(true)

    const [from, to] = direction === 'sends' ? [stale, current] : [current, stale]
    await copy(from, to)
    expect((await load(to)).hasOpenRun).toBe(false)
    const digestOf = async bed => recordDigest(headOf(await load(bed)), bed.tasks.mesh)
    expect(await digestOf(to)).toBe(await digestOf(current))
    await boot(to, driver)
    expect((await load(to)).hasOpenRun).toBe(false)
  },
)
