/** Runs more client simulation seeds than outliving.long.test.ts, and all injected bugs. */

import { expect, test } from 'vitest'
import { hunt, KNOWN_BUGS, play } from './known-bugs.ts'
import { SHAPES } from './world.ts'

const SEEDS = [2, 3, 4, 5, 6, 7]

test.each(SHAPES)('client simulations with topology %s have no violations', async shape => {
  for (const seed of SEEDS) expect(await play(seed, shape), `seed ${seed}`).toEqual([])
})

test.each(KNOWN_BUGS)('the checker detects $name: $breaks', async bug => {
  expect(await hunt(bug, 20)).toMatch(
    /^(twice|unknown|aborted|stuck|other lines|over the limit|not told|not given up)/,
  )
})
