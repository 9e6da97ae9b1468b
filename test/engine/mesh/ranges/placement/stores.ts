/** Member fixtures and fast-check generators for the placement tests. */

import fc from 'fast-check'
import type { RingMember } from '../../../../../src/engine/mesh/ranges/placement/placement.ts'
import { hash64Hex } from '../../../../../src/lib/hash.ts'

/** The same number gives the same store. */
export function storeOf(number: number, parts: Partial<RingMember> = {}): RingMember {
  const store = hash64Hex(`store ${number}`) + hash64Hex(`store ${number}`, 1)
  return { store, node: `node-${number}`, zone: '', weight: 1, state: 'live', ...parts }
}

export function storesOf(count: number, parts: (number: number) => Partial<RingMember> = () => ({})) {
  return Array.from({ length: count }, (_, number) => storeOf(number, parts(number)))
}

interface Drawn {
  readonly max?: number
  readonly weightMax?: number
  readonly zones?: readonly string[]
  readonly states?: readonly RingMember['state'][]
}

/** Generates 1 to `max` distinct members. By default they are live, with weight 1 and no zone. */
export function arbitraryStores({ max = 24, weightMax = 1, zones = [''], states = ['live'] }: Drawn = {}) {
  return fc.uniqueArray(
    fc
      .record({
        number: fc.nat(1_000_000),
        weight: fc.integer({ min: 1, max: weightMax }),
        zone: fc.constantFrom(...zones),
        state: fc.constantFrom(...states),
      })
      .map(({ number, ...parts }) => storeOf(number, parts)),
    { minLength: 1, maxLength: max, selector: ({ store }) => store },
  )
}

export const arbitraryRanges = fc.integer({ min: 0, max: 9 }).map(log => 2 ** log)
