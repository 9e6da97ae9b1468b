/** A store records whether its last shutdown was clean. */

import { expect, test } from 'vitest'
import { SHUTDOWN_MARKER_KEY } from '../../../src/engine/store/keys.ts'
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
