/**
 * A short run of the replication explorer. It checks every fault mix, deterministic replay, and that the checkers
 * detect mutants. The soak test runs more seeds.
 */

import { describe, expect, test } from 'vitest'
import { MIXES, OPT_IN_MIXES } from '../../../sim/replication/environment.ts'
import { hunt, REPLICATION_MUTANTS } from '../../../sim/replication/mutants.ts'
import { runSeed, worldOf } from '../../../sim/replication/world.ts'

test.each([...MIXES, ...OPT_IN_MIXES])('all invariants hold with the %s mix', mix => {
  for (let seed = 1; seed <= 12; seed++) expect(runSeed(seed, mix), `seed ${seed}, mix ${mix}`).toEqual([])
})

test('a seed gives the same history twice', () => {
  const [one, other] = [worldOf(7, 'storm'), worldOf(7, 'storm')]
  one.run()
  other.run()
  expect(one.network.sent).toBe(other.network.sent)
  expect(one.history.starts.length).toBeGreaterThan(10)
  expect(one.history.starts).toEqual(other.history.starts)
  expect(one.history.ops).toEqual(other.history.ops)
})

/** Only the mutants that are detected quickly. The others need too many seeds for a test. */
describe('the checkers detect the mutant', () => {
  test.each([
    'W from the live',
    'boot without start id',
    'answer before the sync',
    'context joined early',
    'fire before activation',
    'follow-up not relayed',
    'requestId forgotten',
  ])('%s', name => {
    const mutant = REPLICATION_MUTANTS.find(each => each.name === name)
    expect(mutant).toBeDefined()
    if (mutant !== undefined) expect(hunt(mutant, 1, 120).by).toBeDefined()
  })
})
