/** Every pair of options, and seeded triples. `CARILLON_SEED=n` draws other triples. */

import { beforeAll, expect, test, vi } from 'vitest'
import { isShortRun } from '../support/matrix.ts'
import { brokenPromises, drawCombinations, laterPartnersOf, NAMES } from './combinations/combinations.ts'

// The `capture` sample writes to the console.
beforeAll(() => {
  const spy = vi.spyOn(console, 'debug').mockReturnValue()
  return () => spy.mockRestore()
})

test.each(NAMES)(
  `%s keeps all promises alone${isShortRun ? '' : ' and in pairs'}`,
  { timeout: 600_000 },
  async name => {
    const partners = isShortRun ? [] : laterPartnersOf(name)
    expect(await brokenPromises([[name], ...partners.map(other => [name, other])])).toEqual([])
  },
)

test.each(drawCombinations(3, isShortRun ? 100 : 300))(
  'the triple %s, %s and %s keeps all promises',
  async (...names) => {
    expect(await brokenPromises([names])).toEqual([])
  },
)
