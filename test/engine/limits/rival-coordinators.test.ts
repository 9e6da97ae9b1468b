import { expect, test } from 'vitest'
import { Limits } from '../../../src/engine/limits/limits.ts'
import { createLimitsMesh } from '../../../src/engine/mesh/peers/limits.ts'
import type { LinkResponder } from '../../../src/engine/mesh/peers/links.ts'
import { missingMajority } from '../../../src/engine/mesh/ranges/majority.ts'
import { ManualClock } from '../dispatch/fixture.ts'

/** Nodes a and b both own the limit's range. They reach the bridge node, but not each other. */
function bridgedMesh(limit) {
  const clock = new ManualClock()
  const names = ['a', 'b', 'bridge']
  const nodes = {}
  const linkTo = (node: string) => ({
    call: (request, responder: LinkResponder) =>
      clock.setTimer(5, () => responder.answered(JSON.stringify(nodes[node].receive(request)))),
  })
  for (const self of names) {
    const stores = names.map(node => ({
      node,
      state: node === self || [node, self].includes('bridge') ? 'live' : 'away',
    }))
    const mesh = createLimitsMesh({
      clock,
      self,
      missingMajority: reachable => missingMajority({ nodes: names, voterSets: [names] }, reachable),
      rangeOf: () => 0,
      nodeFor: () => self,
      view: () => ({ id: 'bridged', stores }) as never,
      link: to => linkTo(to) as never,
    })
    nodes[self] = new Limits({
      clock,
      mesh: () => mesh,
      ready: () => undefined,
      requestTurnEnd: () => clock.defer(() => nodes[self].flush()),
    })
    nodes[self].setLimit('work', { all: limit })
    if (self !== 'bridge') nodes[self].ownershipChanged([0], new Set())
  }
  clock.advance(60_000)
  /** Starts as many endless runs as the limit admits on the given nodes, and returns their number. */
  const startRuns = (busy, durationMs) => {
    let started = 0
    for (let ms = 0; ms < durationMs; ms += 10) {
      for (const name of busy) {
        for (; nodes[name].admit('work', '', 5) === 'yes'; started++) nodes[name].take().begin()
        nodes[name].flush()
      }
      clock.advance(10)
    }
    return started
  }
  return { nodes, startRuns }
}

const LIMITS = [{ concurrency: 3 }, { rate: { max: 3, periodMs: 2000 } }]

test.each(LIMITS)('two coordinators that become active together do not double the limit %j', limit => {
  expect(bridgedMesh(limit).startRuns(['a', 'b'], 1900)).toBe(3)
})

test.each(LIMITS)('a second coordinator grants permits under %j only after the first has stopped', limit => {
  const { nodes, startRuns } = bridgedMesh(limit)
  expect(startRuns(['a'], 500)).toBe(3)
  expect(startRuns(['a', 'b'], 1400)).toBe(0)
  nodes.a.stop()
  expect(startRuns(['b'], 2500)).toBe(0)
  expect(startRuns(['b'], 1000)).toBe(3)
})
