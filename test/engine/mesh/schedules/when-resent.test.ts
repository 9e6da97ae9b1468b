/** A resent completion waits for its strict task only as long as any other unmatched marker. */

import { expect, test, vi } from 'vitest'
import { encodeWithResentCopy } from '../../../../src/engine/runs/when/markers.ts'
import { MeshFixture } from '../fixture.ts'

test('a resent completion expires while a member is absent', async () => {
  const bed = new MeshFixture(2)
  await bed.found()
  const owner = bed.ownerOf('t')
  bed.nodes.find(node => node !== owner)!.crash({ powerCut: true })
  await bed.advance(30_000)
  const { context, when } = owner.engine.execution.lifecycle
  const at = context.now()
  const mark = { kind: 'completed', to: 't', from: 'load', stamp: [1, 1, 1], at } as const
  context.host.followUps.followUp(encodeWithResentCopy(mark, 'run', at)[1]!, context.store.rangeOf('t'))
  context.requestTurnEnd()
  await bed.advance(30_000)
  expect(when.marks).toBe(1)
  vi.spyOn(context, 'now').mockReturnValue(at + 25 * 3_600_000)
  await bed.advance(11_000)
  expect(when.marks).toBe(0)
  bed.stop()
})
