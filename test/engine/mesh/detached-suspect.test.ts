/** A restarted exactly-once attempt ends its suspicion even if its node has lost the task. */

import { expect, test } from 'vitest'
import { EXACTLY_ONCE, StrictFixture } from './strict-fixture.ts'

test.each([
  ['its node', 90_000, [1, 2, 3]],
  ['all nodes', 90_000, [1, 2, 3]],
  ['its node', 20_000, [1, 2]],
])('a second crash of %s after %i ms leads to the attempts %j', async (who, afterMs, attempts) => {
  const bed = await StrictFixture.start({ work: (_, node) => node.sleep(3_600_000) })
  await bed.done(bed.api.schedule({ id: 't', name: 'work', ...EXACTLY_ONCE }), 10_000)
  await bed.advance(1000)
  const first = bed.ownerOf('t')
  first.crash()
  await bed.until(() => bed.entered.length === 2)
  const second = bed.ownerOf('t')
  await bed.restart(first)
  await bed.advance(afterMs)
  expect(bed.ownerOf('t')).toBe(first)
  const crashed = who === 'all nodes' ? bed.nodes : [second]
  for (const node of crashed) node.crash()
  for (const node of crashed) await bed.restart(node)
  await bed.advance(30_000)
  expect(bed.attemptsOf('t')).toEqual(attempts)
  expect((await bed.done(bed.api.runs('t')))[0]).not.toHaveProperty('steps')
  await bed.expectConverged()
})
