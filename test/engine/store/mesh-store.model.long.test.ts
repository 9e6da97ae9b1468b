/**
 * Model-based test of a replicated store (mesh-model.ts). It interleaves local and remote changes, copies, drops, range
 * deletions and crashes. Tiny segments keep index flushes in flight.
 */

import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { SimulatedNode } from '../../../sim/node.ts'
import { OPTIONS, StoreFixture } from './fixture.ts'
import { IDS, MeshWorld, noCounts, RANGES } from './mesh-model.ts'
import { VERBS } from './task-driver.ts'

const id = fc.constantFrom(...IDS)
const range = fc.nat(RANGES - 1)
const act = {
  verb: fc.constantFrom(...VERBS, 'finish' as const, 'finish' as const, 'cancel' as const),
  id,
  recurring: fc.boolean(),
  pick: fc.nat(5),
}
const command = fc.oneof(
  { weight: 20, arbitrary: fc.record({ type: fc.constant('act' as const), ...act }) },
  { weight: 20, arbitrary: fc.record({ type: fc.constant('peer' as const), ...act }) },
  {
    weight: 8,
    arbitrary: fc.record({ type: fc.constant('deliver' as const), range, max: fc.constantFrom(1, 3, 50) }),
  },
  {
    weight: 8,
    arbitrary: fc.record({ type: fc.constant('defer' as const), range, max: fc.constantFrom(1, 3, 50) }),
  },
  { weight: 2, arbitrary: fc.record({ type: fc.constant('make old' as const) }) },
  { weight: 3, arbitrary: fc.record({ type: fc.constant('follow-up' as const), id }) },
  { weight: 4, arbitrary: fc.record({ type: fc.constant('copy' as const), range, id }) },
  { weight: 1, arbitrary: fc.record({ type: fc.constant('requests' as const), range }) },
  { weight: 3, arbitrary: fc.record({ type: fc.constant('stable' as const), range }) },
  { weight: 2, arbitrary: fc.record({ type: fc.constant('drop' as const), range, id }) },
  { weight: 2, arbitrary: fc.record({ type: fc.constant('delete' as const), range }) },
  {
    weight: 12,
    arbitrary: fc.record({ type: fc.constantFrom('flush' as const, 'flush' as const, 'sync' as const) }),
  },
  {
    weight: 8,
    arbitrary: fc.record({
      type: fc.constant('wait' as const),
      ms: fc.constantFrom(0.1, 0.3, 1, 3, 30, 1100),
    }),
  },
  { weight: 1, arbitrary: fc.record({ type: fc.constant('check' as const) }) },
  {
    weight: 3,
    arbitrary: fc.record({ type: fc.constant('crash' as const), powerCut: fc.boolean(), tear: fc.boolean() }),
  },
)
type Command = typeof command extends fc.Arbitrary<infer T> ? T : never

async function carryOut(world: MeshWorld, one: Command): Promise<void> {
  const { bed } = world
  switch (one.type) {
    case 'act':
      return world.act(one.verb, one.id, one.recurring, one.pick)
    case 'peer':
      return world.peerAct(one.verb, one.id, one.recurring, one.pick)
    case 'deliver':
      return world.deliver(one.range, one.max)
    case 'defer':
      return world.defer(one.range, one.max)
    case 'make old':
      return bed.tasks.mesh.applyOverdue()
    case 'follow-up':
      return world.followUp(one.id)
    case 'copy':
      return world.copy(one.range, one.id)
    case 'requests':
      return world.copyRequests(one.range)
    case 'stable':
      return world.stable(one.range)
    case 'drop':
      return world.drop(one.range, one.id)
    case 'delete':
      return world.deleteRange(one.range)
    case 'flush':
      world.acknowledge()
      return bed.tasks.flush()
    case 'sync':
      return world.sync()
    case 'wait':
      return bed.clock.advanceBy(one.ms)
    case 'check':
      return world.check()
    case 'crash':
      bed.crash({ powerCut: one.powerCut, tear: one.tear && SimulatedNode.allowsTornWrite })
      await bed.open()
      return world.restarted()
  }
}

describe('a replicated store that crashes', () => {
  test.each([OPTIONS.replayBytesMax, 0])(
    'recovers a prefix of any operation sequence, including everything synced, with %i bytes for replay',
    async replayBytesMax => {
      const seen = noCounts()
      await fc.assert(
        fc.asyncProperty(
          fc.array(command, { minLength: 40, maxLength: 200 }),
          fc.nat(),
          async (commands, seed) => {
            const options = { ranges: RANGES, replicated: true, endedKeepMs: 1e9, requestWindowMs: 1e14 }
            const bed = new StoreFixture({ ...OPTIONS, ...options, replayBytesMax }, seed)
            await bed.open()
            const world = new MeshWorld(bed)
            await world.openPeer()
            world.begin()
            for (const one of commands) await carryOut(world, one)
            await bed.settle()
            await world.check()
            bed.crash()
            await bed.open()
            await world.restarted()
            await world.checkSettled()
            await world.check()
            expect(bed.failures).toEqual([])
            for (const key of Object.keys(seen) as Array<keyof typeof seen>) seen[key] += world.counts[key]
          },
        ),
        { seed: 20_251_128, numRuns: 500 },
      )
      // Check that every situation was exercised.
      expect(Math.min(...Object.values(seen))).toBeGreaterThan(50)
    },
  )
})
