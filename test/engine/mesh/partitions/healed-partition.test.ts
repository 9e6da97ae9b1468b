/** A node that returns from a partition still considers the others unreachable. That must not end their attempts. */

import { expect, test } from 'vitest'
import type { FixtureNode } from '../fixture.ts'
import { idsOf, StrictFixture } from '../strict/strict-fixture.ts'

const IDS = idsOf('export', 24)

test.each(['at-least-once', 'at-most-once', 'exactly-once'] as const)(
  'an %s attempt on the majority side continues if one link heals before the other',
  async guarantee => {
    const bed = await StrictFixture.start({ export: (_, node) => node.sleep(30_000) })
    const [first, second, cutOff] = bed.nodes as [FixtureNode, FixtureNode, FixtureNode]
    const healFirst = bed.switch.partition([cutOff.host], [first.host])
    bed.switch.partition([cutOff.host], [second.host])
    await bed.advance(18_000)
    await bed.done(first.api.schedule(IDS.map(id => ({ id, name: 'export', guarantee }))))
    await bed.advance(1000)
    healFirst()
    await bed.advance(8000)
    await bed.heal()
    await bed.advance(10_000)
    expect(IDS.map(id => bed.attemptsOf(id))).toEqual(IDS.map(() => [1]))
    for (const id of IDS) await bed.resultOf(id)
  },
)
