/** More worlds with clients than outliving.long.test.ts has, and all known bugs. */

import { expect, test } from 'vitest'
import { hunt, KNOWN_BUGS, play } from './known-bugs.ts'
import { SHAPES } from './world.ts'

const SEEDS = [2, 3, 4, 5, 6, 7]

test.each(SHAPES)('the judge finds nothing in worlds of the shape %s', async shape => {
  for (const seed of SEEDS) expect(await play(seed, shape), `seed ${seed}`).toEqual([])
})

test.each(KNOWN_BUGS)('it finds $name: $breaks', async bug => {
  expect(await hunt(bug, 20)).toMatch(
    /^(twice|unknown|aborted|stuck|other lines|over the limit|not told|not given up)/,
  )
})
