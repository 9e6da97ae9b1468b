import { expect, test } from 'vitest'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { PathFinder } from '../../../src/protocols/relay/path-finder.ts'

test('a search tries three neighbours per round until it has tried all, and skips suspected members', async () => {
  const clock = new VirtualClock()
  const probes = []
  const finder = new PathFinder(clock, {
    relays: () => [...'abcdefg'],
    isSuspect: node => node === 'suspect',
    probe: via => probes.push(via),
  })
  finder.begin('healthy', 0)
  finder.begin('suspect', 0)
  for (const round of ['abc', 'def', 'gab']) {
    await clock.advanceBy(450)
    expect(probes.splice(0).join('')).toBe(round)
  }
})
