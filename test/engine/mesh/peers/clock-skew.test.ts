import { expect, test } from 'vitest'
import { VirtualClock } from '../../../../sim/virtual-clock.ts'
import { ClockSkews } from '../../../../src/engine/mesh/peers/clock-skew.ts'
import type { PeerLink } from '../../../../src/engine/mesh/peers/links.ts'

/** Creates a link whose peer responds after `tookMs` with a clock that is `aheadMs` ahead. */
function linkOf(clock: VirtualClock, node: string, tookMs: number, aheadMs: number): PeerLink {
  const call: PeerLink['call'] = (_, { answered }) => {
    // All of the delay is on the return path, so the latency is asymmetric.
    const now = clock.now() + aheadMs
    clock.setTimer(tookMs, () => answered(JSON.stringify({ now })))
    return 1
  }
  return { node, isFull: false, call } as unknown as PeerLink
}

test('a clock difference that latency could explain is not reported as skew', async () => {
  const clock = new VirtualClock({ wallMs: 1e12 })
  const links = [
    linkOf(clock, 'slow', 1400, 0),
    linkOf(clock, 'wrong', 100, 5000),
    linkOf(clock, 'back', 2, -900),
  ]
  const clockSkews = new ClockSkews(
    {
      clock,
      links: () => links,
      wasSet: () => {},
      statusChanged: () => {},
      answered: () => {},
      isMissing: () => false,
    },
    { skewMs: 60_000 },
  )
  for (const link of links) clockSkews.opened(link)
  expect(clockSkews.of('slow')).toBeUndefined()
  await clock.advanceBy(2000)
  expect([clockSkews.of('slow'), clockSkews.of('wrong'), clockSkews.of('back')]).toEqual([0, 4900, -900])
  clockSkews.stop()
})
