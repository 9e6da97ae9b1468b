/**
 * Tests that the checkers detect injected bugs. To test all mutants with more seeds, run `npm run sim -- --mutants`.
 */

import { describe, expect, test } from 'vitest'
import { hunt, MUTANTS } from '../../sim/mutants/index.ts'
import { MIXES, runSeed } from '../../sim/world.ts'

describe('a mutant is detected within a few seeds', () => {
  test.each([
    ['early-clock', /^timeliness: .* before its scheduled time/],
    ['no-sync', /^(completion|recurrence|strict|cancel|keys|limits): |the engine died/],
    ['lost-means-started', /^strict: .* is at-most-once, and was started at/],
    ['timers-left', /^limits: \d+ timers were still pending/],
  ])('%s', async (name, by) => {
    const mutants = MUTANTS.filter(mutant => mutant.name === name)
    for await (const { found } of hunt({ seed: 1, seeds: 5, minutes: 2 }, mutants)) {
      expect(found?.by).toMatch(by)
      return
    }
    expect.unreachable()
  })
})

test('mutants do not affect later simulations', async () => {
  const run = { seed: 1, minutes: 1, mix: 'calm' }
  const before = await runSeed(run)
  for (const mutant of MUTANTS.filter(({ name }) => name === 'early-clock' || name === 'keys-ignored'))
    await runSeed({ ...run, mutant })
  expect(await runSeed(run)).toEqual(before)
  expect(before.faults).toEqual([])
})

test('each mutant has a unique name, a description and a valid mix', () => {
  expect(new Set(MUTANTS.map(mutant => mutant.name)).size).toBe(MUTANTS.length)
  for (const { breaks, mix } of MUTANTS) {
    expect(breaks).not.toBe('')
    expect(Object.keys(MIXES)).toContain(mix)
  }
})
