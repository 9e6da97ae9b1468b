/** A store that had more standalone boots than it keeps version vectors for must cover all of its records in a mesh. */

import { expect, test } from 'vitest'
import { EARLY_BOOTS_COVERED_KEY } from '../../../src/engine/store/keys.ts'
import { STORED_BOOT_VECTORS_MAX } from '../../../src/engine/store/meta.ts'
import { StoreFixture } from './fixture.ts'
import { TaskDriver } from './task-driver.ts'

const IDS = Array.from({ length: STORED_BOOT_VECTORS_MAX + 6 }, (_, boot) => `t${boot}`)

async function oldStandaloneStore(bed = new StoreFixture()) {
  for (const id of IDS) {
    await bed.open()
    new TaskDriver(bed).carryOut('create', id, false, 0)
    await bed.settle()
    await bed.close()
  }
  return bed
}

/** Converts the store as version 0.4.0 did, which leaves the early boots uncovered. */
async function convertWithoutScan(bed, ready, amend = vector => vector) {
  await bed.overwrite(EARLY_BOOTS_COVERED_KEY, new Uint8Array(0))
  await bed.open({ replicated: true })
  expect(await uncoveredTasks(bed)).toContain('t0')
  for (const [range, state] of bed.started.states)
    bed.tasks.mesh.saveState(range, {
      ...state,
      vector: amend(state.vector),
      list: [bed.tasks.identity.meta.store],
      quorum: 1,
      ready,
    })
  await bed.close()
  await bed.overwrite(EARLY_BOOTS_COVERED_KEY, undefined)
}

async function uncoveredTasks(bed, ids = IDS) {
  const records = await bed.run(bed.tasks.load(ids))
  return records
    .filter(({ range, dots }) => !bed.started.states.get(range)?.vector.coversAll(dots))
    .map(({ id }) => id)
}

test.each([false, true])(
  'the conversion covers all boots and survives crashes (database: %s)',
  async inDatabase => {
    const bed = await oldStandaloneStore(new StoreFixture({ isInDatabase: inDatabase }))
    await bed.open({ replicated: true })
    bed.crash({ powerCut: true })
    for (let boot = 0; boot < 2; boot++) {
      await bed.open({ replicated: true })
      expect(await uncoveredTasks(bed)).toEqual([])
      await bed.settle()
      expect(await bed.run(bed.store.get(EARLY_BOOTS_COVERED_KEY))).toBeDefined()
      bed.crash({ powerCut: true })
    }
  },
)

test('a store that an earlier version has converted is repaired', async () => {
  const bed = await oldStandaloneStore()
  await convertWithoutScan(bed, true)
  await bed.open({ replicated: true })
  expect(await uncoveredTasks(bed)).toEqual([])
})

test('an early boot is repaired although one of its changes is already covered', async () => {
  const ids = ['before', 'awaited', 'after']
  const bed = new StoreFixture({ ranges: 1 })
  await bed.open()
  const driver = new TaskDriver(bed)
  for (const id of ids) driver.carryOut('create', id, false, 0)
  await bed.close()
  await oldStandaloneStore(bed)
  // An owner covers a single change when a caller schedules the existing task again.
  await convertWithoutScan(bed, true, vector => vector.withSingleChange(0, 2))
  await bed.open({ replicated: true })
  expect(await uncoveredTasks(bed, ids)).toEqual([])
})

test('an incomplete replica claims no further changes, and is scanned again later', async () => {
  const bed = await oldStandaloneStore()
  await convertWithoutScan(bed, false)
  await bed.open({ replicated: true })
  expect(await uncoveredTasks(bed)).toContain('t0')
  await bed.settle()
  expect(await bed.run(bed.store.get(EARLY_BOOTS_COVERED_KEY))).toBeUndefined()
})
