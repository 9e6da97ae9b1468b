/** A store records whether its last shutdown was clean. A repair deletes its optional metadata. */

import { expect, test } from 'vitest'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import { MemoryStore } from '../../../src/adapters/stores/memory-store.ts'
import { ABSENCES_KEY, SHUTDOWN_MARKER_KEY } from '../../../src/engine/store/keys.ts'
import { registerBoot } from '../../../src/engine/store/meta.ts'
import { StoreFixture } from './fixture.ts'

test('startup distinguishes a clean close from a crash', async () => {
  const bed = new StoreFixture()
  const wasCut = async (): Promise<boolean> => {
    await bed.open()
    return bed.tasks.identity.wasUncleanShutdown
  }
  expect(await wasCut()).toBe(false)
  await bed.close()
  expect(await wasCut()).toBe(false)
  bed.crash()
  expect(await wasCut()).toBe(true)
  bed.crash()
  expect(await wasCut()).toBe(true)
  await bed.close()
  expect(await wasCut()).toBe(false)
  // Older versions wrote no shutdown marker, so a missing one does not imply a crash.
  await bed.run(bed.store.write([{ type: 'del', key: SHUTDOWN_MARKER_KEY }], { sync: true }))
  bed.crash()
  expect(await wasCut()).toBe(false)
})

test('a repair deletes a corrupt list of absent members', async () => {
  const ports = { store: new MemoryStore(), random: new SeededRandom(1) }
  await ports.store.open()
  await ports.store.write([{ type: 'put', key: ABSENCES_KEY, value: Buffer.from('corrupt') }], { sync: true })
  await registerBoot(ports, { ranges: 1, renew: true })
  expect((await registerBoot(ports, { ranges: 1, renew: false })).absences).toBeUndefined()
})
