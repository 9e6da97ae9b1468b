import { expect, test } from 'vitest'
import {
  isWrong,
  majoritySkew,
  RECOVERED_SKEW_MS,
  WRONG_SKEW_MS,
} from '../../../../src/engine/mesh/peers/clock-skew.ts'

const HOUR = 3_600_000

test.each([
  [[], 0],
  [[HOUR], 0],
  [[HOUR, HOUR + 3], HOUR],
  [[-HOUR, -HOUR + 3], -HOUR + 3],
  [[HOUR, 0], 0],
  [[HOUR, -HOUR], 0],
  // An even split has no majority.
  [[0, HOUR, HOUR], 0],
  [[HOUR, HOUR, HOUR], HOUR],
  [[0, HOUR, HOUR, HOUR], HOUR],
])('the peer skews %j give a majority skew of %i', (skews, majority) => {
  expect(majoritySkew(skews)).toBe(majority)
})

test('some clock is always trusted, and trusted clocks are close if a majority agrees', () => {
  const clocks = [0, 4000, HOUR, -HOUR, 8000]
  for (let code = 0; code < clocks.length ** 4; code++) {
    const nodes = [0, 1, 2, 3].map(
      i => clocks[Math.floor(code / clocks.length ** i) % clocks.length] as number,
    )
    const right = nodes.filter((own, i) => {
      const others = nodes.filter((_, other) => other !== i)
      return !isWrong(
        others.map(other => other - own),
        false,
      )
    })
    expect(right.length).toBeGreaterThan(0)
    const agree = Math.max(...nodes.map(own => nodes.filter(other => other === own).length))
    if (agree > nodes.length / 2)
      expect(Math.max(...right) - Math.min(...right)).toBeLessThan(2 * WRONG_SKEW_MS)
  }
})

test('the wrong-clock state does not flap near the threshold', () => {
  const nearly = WRONG_SKEW_MS - 100
  expect(isWrong([nearly, nearly], false)).toBe(false)
  expect(isWrong([nearly, nearly], true)).toBe(true)
  expect(isWrong([RECOVERED_SKEW_MS - 1, RECOVERED_SKEW_MS - 1], true)).toBe(false)
})
