/** Every pair of options, and seeded triples. `CARILLON_SEED=n` draws other triples. */

import { beforeAll, expect, test, vi } from 'vitest'
import { brokenPromises, drawCombinations, laterPartnersOf, NAMES } from './combinations/combinations.ts'

// The `capture` sample writes to the console.
beforeAll(() => {
  const spy = vi.spyOn(console, 'debug').mockReturnValue()
  return () => spy.mockRestore()
})

test.each(NAMES)('%s keeps all promises alone and in pairs', { timeout: 600_000 }, async name => {
  expect(await brokenPromises([[name], ...laterPartnersOf(name).map(other => [name, other])])).toEqual([])
})

test.each(drawCombinations(3, 300))('the triple %s, %s and %s keeps all promises', async (...names) => {
  expect(await brokenPromises([names])).toEqual([])
})
