/** All replicas must agree on when a running attempt started, so that a failover does not change that time. */

import { expect, onTestFinished, test } from 'vitest'
import { BEGAN_AT, type FixtureNode, MeshFixture } from '../fixture.ts'

test.each([
  ['at-least-once', 100],
  ['at-least-once', 1500],
  ['exactly-once', 100],
  ['exactly-once', 1500],
] as const)('the replicas of an %s run agree if its handler starts %i ms late', async (guarantee, lateMs) => {
  const bed = new MeshFixture(3, { routed: true })
  onTestFinished(() => bed.stop())
  bed.handle('work', (_, node) => node.sleep(8000), [0])
  await bed.found()
  const [worker] = bed.nodes as [FixtureNode]
  const id = [...'abcdefgh'].find(each => bed.ownerOf(each) !== worker) as string
  const at = Math.floor(bed.clock.now()) + 10_000
  await bed.done(worker.api.schedule({ name: 'work', id, guarantee, timeout: '1m', at }))
  await bed.advance(at - bed.clock.now() - 50)
  worker.pause(true)
  await bed.advance(50 + lateMs)
  worker.pause(false)
  await bed.advance(3000)
  await bed.expectConverged()
  const [run] = await bed.done(worker.api.runs(id))
  const calledAt = BEGAN_AT + (bed.entered[0]?.at ?? 0)
  expect(calledAt - (run?.startedAt ?? 0)).toBeLessThan(1000)
  await bed.advance(10_000)
  expect(await bed.done(worker.api.runs(id))).toMatchObject([{ state: 'completed', attempt: 1 }])
})
