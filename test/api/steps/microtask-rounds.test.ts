import { setImmediate as nextIteration } from 'node:timers/promises'
import { expect, test } from 'vitest'
import { countRounds, currentRound } from '../../../src/api/steps/microtask-rounds.ts'

/** Returns how many awaits fit into the rounds. The count begins after `delay` awaits. */
async function awaitsWithin(rounds: number, delay: number): Promise<number> {
  for (let i = 0; i < delay; i++) await undefined
  const until = countRounds(rounds)
  let count = 0
  for (; currentRound() < until; count++) await undefined
  return count
}

test('a caller gets the same number of rounds, whatever other callers request', async () => {
  const requests = [4, 48, 1, 4, 48, 4]
  for (const rounds of requests) expect(await awaitsWithin(rounds, 0)).toBe(rounds)
  expect(await Promise.all(requests.map((rounds, i) => awaitsWithin(rounds, 3 * i)))).toEqual(requests)
})

test('all requested rounds have passed when the event loop continues', async () => {
  const ends = [countRounds(48), countRounds(4)]
  await nextIteration()
  expect(currentRound()).toBe(Math.max(...ends))
})
