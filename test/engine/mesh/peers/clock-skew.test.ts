import { expect, test } from 'vitest'
import { VirtualClock } from '../../../../sim/virtual-clock.ts'
import type { PeerLink } from '../../../../src/engine/mesh/peers/links.ts'
import { PeerStatus } from '../../../../src/engine/mesh/peers/peer-status.ts'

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
  const peers = new PeerStatus(
    {
      clock,
      links: () => links,
      members: () => links.map(({ node }) => node),
      wasSet: () => {},
      statusChanged: () => {},
      answered: () => {},
      isMissing: () => false,
    },
    { skewMs: 60_000 },
  )
  for (const link of links) peers.opened(link)
  expect(peers.clockSkews.of('slow')).toBeUndefined()
  await clock.advanceBy(2000)
  expect([peers.clockSkews.of('slow'), peers.clockSkews.of('wrong'), peers.clockSkews.of('back')]).toEqual([
    0, 4900, -900,
  ])
  peers.stop()
})

test.each([
  { title: 'removed nodes do not outvote the members', members: ['a', 'b'], expected: undefined },
  { title: 'removed nodes still break a tie between two members', members: ['a'], expected: -60_000 },
])('$title', async ({ members, expected }) => {
  const clock = new VirtualClock({ wallMs: 1e12 })
  const links = members.map(node => linkOf(clock, node, 0, 0))
  const removed = ['c', 'd', 'e', 'f'].map(node => linkOf(clock, node, 0, 60_000))
  let nodes = [...links, ...removed].map(({ node }) => node)
  let wrongByMs: number | undefined
  const peers = new PeerStatus(
    {
      clock,
      links: () => links,
      members: () => nodes,
      wasSet: () => {},
      statusChanged: ms => {
        wrongByMs = ms
      },
      answered: () => {},
      isMissing: () => false,
    },
    { skewMs: 60_000 },
  )
  for (const link of [...links, ...removed]) peers.opened(link)
  await clock.advanceBy(61_000)
  expect(wrongByMs).toBe(-60_000)
  nodes = members
  await clock.advanceBy(60_000)
  expect(wrongByMs).toBe(expected)
  peers.stop()
})

test.each([
  { title: 'gains time', driftMs: 9, requestMs: 0 },
  { title: 'loses time', driftMs: -9, requestMs: 0 },
  { title: 'is measured with a slow request', driftMs: 0, requestMs: 200 },
])("a wrong clock that $title is corrected to the majority's time", async ({ driftMs, requestMs }) => {
  const clock = new VirtualClock({ wallMs: 1e12 })
  const trueTime = (): number => 1e12 + clock.monotonic()
  const call: PeerLink['call'] = (_, { answered }) => {
    clock.setTimer(requestMs, () => answered(JSON.stringify({ now: trueTime() })))
    return 1
  }
  const links = ['a', 'b'].map(node => ({ node, isFull: false, call }) as unknown as PeerLink)
  let correctionMs = 0
  clock.jump(-30_000)
  const peers = new PeerStatus(
    {
      clock,
      links: () => links,
      members: () => ['a', 'b'],
      wasSet: () => {},
      statusChanged: () => {},
      corrected: ms => {
        correctionMs = ms
      },
      answered: () => {},
      isMissing: () => false,
    },
    { skewMs: 60_000 },
  )
  for (const link of links) peers.opened(link)
  for (let second = 0; second < 3; second++) {
    await clock.advanceBy(1000)
    clock.jump(driftMs)
    peers.clockSkews.detectJump()
    expect(clock.now() + correctionMs - trueTime()).toBe(0)
  }
  peers.stop()
})
