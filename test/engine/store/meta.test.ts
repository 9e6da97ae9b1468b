/** A store tells its next start whether it was closed, or its process died. */

import { expect, test } from 'vitest'
import { END_KEY } from '../../../src/engine/store/keys.ts'
import { StoreBed } from './test-bed.ts'

test('a store that was closed says so to its next start, one whose process died does not', async () => {
  const bed = new StoreBed()
  const wasCut = async (): Promise<boolean> => {
    await bed.open()
    return bed.tasks.identity.wasCut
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
  // As a version left it that has no such word: nothing is known.
  await bed.run(bed.store.write([{ type: 'del', key: END_KEY }], { sync: true }))
  bed.crash()
  expect(await wasCut()).toBe(false)
})
