/**
 * A short run of the replication explorer. It checks every fault mix and deterministic replay.
 * The soak test runs more seeds.
 */

import { expect, test } from 'vitest'
import { MIXES, OPT_IN_MIXES } from '../../../sim/replication/environment.ts'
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
