import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { EPSILON } from '../../../../../src/engine/mesh/ranges/placement/bounded-loads.ts'
import {
  Placement,
  type PlacementOptions,
  type RingMember,
} from '../../../../../src/engine/mesh/ranges/placement/placement.ts'
import { InvariantError } from '../../../../../src/errors.ts'
import { hash64Hex } from '../../../../../src/lib/hash.ts'
import { arbitraryStores, storeOf, storesOf } from './stores.ts'

const options = (parts: Partial<PlacementOptions> = {}): PlacementOptions => ({
  ranges: 64,
  replicas: 3,
  ownership: 'spread',
  ...parts,
})

const arbitraryOptions = fc.record({
  ranges: fc.integer({ min: 0, max: 8 }).map(log => 2 ** log),
  replicas: fc.integer({ min: 1, max: 5 }),
  ownership: fc.constantFrom('spread', 'single'),
})

const roster = arbitraryStores({
  weightMax: 3,
  zones: ['', '', 'a', 'b', 'c'],
  states: ['live', 'live', 'live', 'away', 'gone'],
})

function ids(list: readonly RingMember[]): string[] {
  return list.map(({ store }) => store)
}

function tableOf(placement: Placement): string[][] {
  return Array.from({ length: placement.options.ranges }, (_, range) => ids(placement.list(range)))
}

function digestOf(placement: Placement): string {
  return hash64Hex(JSON.stringify(tableOf(placement)))
}

function withState(stores: readonly RingMember[], state: RingMember['state'], which: (i: number) => boolean) {
  return stores.map((store, i) => (which(i) ? { ...store, state } : store))
}

describe('Placement', () => {
  test('gives each range R distinct members that are not gone, plus live temporary replicas', () => {
    fc.assert(
      fc.property(roster, arbitraryOptions, (stores, options) => {
        const placement = new Placement(stores, options)
        const present = stores.filter(({ state }) => state !== 'gone')
        const live = stores.filter(({ state }) => state === 'live')
        expect(placement.replicaCount).toBe(Math.min(options.replicas, present.length))
        for (let range = 0; range < options.ranges; range++) {
          const list = placement.list(range)
          expect(new Set(ids(list)).size).toBe(list.length)
          expect(list.filter(({ state }) => state === 'gone')).toEqual([])
          const members = list.slice(0, placement.replicaCount)
          const standIns = list.slice(placement.replicaCount)
          expect(members.length).toBe(placement.replicaCount)
          expect(standIns.every(({ state }) => state === 'live')).toBe(true)
          const liveMembers = members.filter(({ state }) => state === 'live').length
          const missing = Math.max(0, placement.quorum - liveMembers)
          expect(standIns.length).toBe(Math.min(missing, live.length - liveMembers))
        }
      }),
    )
  })

  test('uses all members for each range when there are at most R', () => {
    const stores = storesOf(3)
    for (const list of tableOf(new Placement(stores, options({ replicas: 3 }))))
      expect(list.toSorted()).toEqual(ids(stores).toSorted())
    expect(tableOf(new Placement(stores.slice(0, 1), options({ ranges: 2 })))).toEqual([
      [stores[0]?.store],
      [stores[0]?.store],
    ])
  })

  test('does not depend on the order of the members', () => {
    fc.assert(
      fc.property(
        roster.chain(stores =>
          fc.tuple(fc.constant(stores), fc.shuffledSubarray(stores, { minLength: stores.length })),
        ),
        arbitraryOptions,
        ([stores, shuffled], options) => {
          expect(tableOf(new Placement(shuffled, options))).toEqual(tableOf(new Placement(stores, options)))
        },
      ),
    )
  })

  test('keeps each member at most a quarter above its share of replicas and owned ranges', () => {
    fc.assert(
      fc.property(arbitraryStores({ max: 40 }), arbitraryOptions, (stores, drawn) => {
        const placement = new Placement(stores, { ...drawn, ownership: 'spread' })
        const share = drawn.ranges / stores.length
        for (const { store } of stores) {
          const ranges = placement.rangesOf(store)
          const owned = ranges.filter(range => placement.owner(range)?.store === store)
          expect(ranges.length).toBeLessThanOrEqual(Math.ceil((1 + EPSILON) * share * placement.replicaCount))
          expect(owned.length).toBeLessThanOrEqual(Math.ceil((1 + EPSILON) * share))
        }
      }),
    )
  })

  test('assigns replicas by weight', () => {
    const stores = storesOf(12, i => ({ weight: i < 6 ? 1 : 3 }))
    const placement = new Placement(stores, options({ ranges: 4096, replicas: 2 }))
    const placesOf = (weight: number) =>
      stores
        .filter(store => store.weight === weight)
        .reduce((sum, { store }) => sum + placement.rangesOf(store).length, 0)
    expect(placesOf(3) / placesOf(1)).toBeGreaterThan(2.2)
    expect(placesOf(3) / placesOf(1)).toBeLessThan(3.8)
  })

  test('spreads each replica list over as many zones as possible', () => {
    fc.assert(
      fc.property(arbitraryStores({ zones: ['a', 'b', 'c', 'd'] }), arbitraryOptions, (stores, options) => {
        const placement = new Placement(stores, options)
        const zones = new Set(stores.map(({ zone }) => zone)).size
        for (let range = 0; range < options.ranges; range++) {
          const first = placement.list(range).slice(0, Math.min(zones, placement.replicaCount))
          expect(new Set(first.map(({ zone }) => zone)).size).toBe(first.length)
        }
      }),
    )
  })

  test('avoids two replicas on the same node when other nodes exist', () => {
    const stores = [...storesOf(4), storeOf(9, { node: 'node-0' })]
    for (const list of tableOf(new Placement(stores, options())))
      expect(new Set(list.map(id => stores.find(({ store }) => store === id)?.node)).size).toBe(3)
  })

  test('moves ownership but no data when a member is unreachable', () => {
    fc.assert(
      fc.property(
        arbitraryStores({ max: 30, weightMax: 3, zones: ['', 'a', 'b'] }),
        arbitraryOptions,
        fc.nat(),
        (stores, options, bits) => {
          const before = new Placement(stores, options)
          const after = new Placement(
            withState(stores, 'away', i => ((bits >> (i % 30)) & 1) === 1),
            options,
          )
          for (let range = 0; range < options.ranges; range++) {
            expect(ids(after.list(range)).slice(0, after.replicaCount)).toEqual(ids(before.list(range)))
            const live = after.list(range).find(({ state }) => state === 'live')
            expect(after.owner(range)).toBe(live)
          }
        },
      ),
    )
  })

  test('moves little more than the data of a gone member', () => {
    const stores = storesOf(20)
    const before = new Placement(stores, options({ ranges: 1024 }))
    for (const [i, { store }] of stores.entries()) {
      const after = new Placement(
        withState(stores, 'gone', j => j === i),
        options({ ranges: 1024 }),
      )
      expect(after.rangesOf(store)).toEqual([])
      const had = before.rangesOf(store).length
      const moved = after.moved(before).reduce((sum, { joined }) => sum + joined.length, 0)
      expect(moved).toBeGreaterThanOrEqual(had)
      expect(moved).toBeLessThanOrEqual(1.5 * had)
    }
  })

  test('places replicas as if a gone member had never joined', () => {
    fc.assert(
      fc.property(
        arbitraryStores({ zones: ['', 'a'] }),
        arbitraryOptions,
        fc.nat(),
        (stores, options, bits) => {
          const withGone = withState(stores, 'gone', i => ((bits >> i) & 1) === 1)
          const without = withGone.filter(({ state }) => state !== 'gone')
          expect(
            tableOf(new Placement(withGone, options)).map(list => list.slice(0, options.replicas)),
          ).toEqual(tableOf(new Placement(without, options)))
        },
      ),
    )
  })

  test.each([
    [1, 3, 1],
    [2, 3, 2],
    [3, 3, 2],
    [9, 3, 2],
    [9, 5, 3],
    [4, 5, 3],
    [9, 2, 2],
    [9, 1, 1],
  ])(
    '%d members with %d replicas have a write quorum of %d, regardless of liveness',
    (count, replicas, quorum) => {
      for (const state of ['live', 'away', 'gone'] as const) {
        const stores = withState(storesOf(count), state, i => i > 0)
        expect(new Placement(stores, options({ replicas })).quorum).toBe(quorum)
      }
    },
  )

  test('adds the next live members on the ring while a list lacks a live write quorum', () => {
    const stores = storesOf(6)
    const before = new Placement(stores, options())
    const away = before.list(5).slice(0, 2)
    const after = new Placement(
      withState(stores, 'away', i => away.includes(stores[i] as RingMember)),
      options(),
    )
    const list = after.list(5)
    expect(ids(list.slice(0, 3))).toEqual(ids(before.list(5)))
    expect(list.length).toBe(4)
    expect(list.filter(({ state }) => state === 'live').length).toBe(2)
    expect(after.owner(5)).toBe(list[2])
    // If the temporary replica also becomes unreachable, the next member replaces it.
    const three = [...away.map(({ store }) => store), list[3]?.store]
    const third = new Placement(
      withState(stores, 'away', i => three.includes(stores[i]?.store)),
      options(),
    )
    expect(third.list(5).length).toBe(4)
    expect(ids(third.list(5))).not.toContain(list[3]?.store)
  })

  test('skips members that are not ready when it chooses an owner', () => {
    const placement = new Placement(storesOf(5), options())
    const [first, second] = placement.list(3)
    expect(placement.owner(3)).toBe(first)
    expect(placement.owner(3, (store, range) => store !== first && range === 3)).toBe(second)
    expect(placement.owner(3, () => false)).toBeUndefined()
    const away = new Placement(
      withState(storesOf(5), 'away', () => true),
      options(),
    )
    expect(away.owner(3)).toBeUndefined()
    expect(away.list(3).length).toBe(3)
  })

  test('has empty replica lists without members', () => {
    for (const stores of [[], withState(storesOf(2), 'gone', () => true)]) {
      const placement = new Placement(stores, options())
      expect(placement.list(63)).toEqual([])
      expect(placement.owner(0)).toBeUndefined()
    }
  })

  test('lists the ranges of each member, including temporary replicas', () => {
    fc.assert(
      fc.property(roster, arbitraryOptions, (stores, options) => {
        const placement = new Placement(stores, options)
        const table = tableOf(placement)
        for (const { store } of stores) {
          const ranges = table.flatMap((list, range) => (list.includes(store) ? [range] : []))
          expect(placement.rangesOf(store)).toEqual(ranges)
        }
      }),
    )
  })

  test('rejects invalid options and members', () => {
    const refused: [readonly RingMember[], Partial<PlacementOptions>][] = [
      [[], { ranges: 100 }],
      [[], { ranges: 2 ** 17 }],
      [[], { ranges: 0 }],
      [[], { replicas: 0 }],
      [[storeOf(1), storeOf(1, { weight: 2 })], {}],
      [[storeOf(1, { weight: 0 })], {}],
      [[storeOf(1, { weight: 1.5 })], {}],
      [[storeOf(1, { weight: 101 })], {}],
    ]
    for (const [stores, parts] of refused)
      expect(() => new Placement(stores, options(parts))).toThrow(InvariantError)
    expect(() => new Placement(storesOf(1), options()).list(64)).toThrow(InvariantError)
  })
})

describe("Placement with ownership 'single'", () => {
  test('uses one replica list, whose first live member owns all ranges', () => {
    const stores = storesOf(7)
    const single = options({ ownership: 'single' })
    const before = new Placement(stores, single)
    expect(new Set(tableOf(before).map(list => list.join())).size).toBe(1)
    const [first, second, third] = before.list(0)
    for (let range = 0; range < 64; range++) expect(before.owner(range)).toBe(first)
    const after = new Placement(
      withState(stores, 'away', i => stores[i] === first),
      single,
    )
    expect(after.moved(before).length).toBe(64)
    for (let range = 0; range < 64; range++) expect(after.owner(range)?.store).toBe(second?.store)
    const two = new Placement(
      withState(stores, 'away', i => [first, second].includes(stores[i] as RingMember)),
      single,
    )
    expect(two.owner(9)?.store).toBe(third?.store)
    expect(two.list(9).length).toBe(4)
  })

  test('chooses the first member in proportion to weight', () => {
    let heavyFirst = 0
    for (let i = 0; i < 400; i++) {
      const stores = [storeOf(2 * i, { weight: 3 }), storeOf(2 * i + 1)]
      heavyFirst +=
        new Placement(stores, options({ ownership: 'single', ranges: 1 })).list(0)[0]?.weight === 3 ? 1 : 0
    }
    // The expected share is 75%, with a standard deviation of 2.2%.
    expect(Math.abs(heavyFirst / 400 - 0.75)).toBeLessThan(0.1)
  })
})

describe('moved', () => {
  test('reports the added replicas, removed replicas and owner of each range', () => {
    fc.assert(
      fc.property(roster, roster, arbitraryOptions, (stores, others, options) => {
        const [before, after] = [new Placement(stores, options), new Placement(others, options)]
        const moves = new Map(after.moved(before).map(move => [move.range, move]))
        for (let range = 0; range < options.ranges; range++) {
          const [then, now] = [ids(before.list(range)), ids(after.list(range))]
          const move = moves.get(range)
          expect(ids(move?.joined ?? [])).toEqual(now.filter(store => !then.includes(store)))
          expect(ids(move?.left ?? [])).toEqual(then.filter(store => !now.includes(store)))
          const [ownerThen, ownerNow] = [before.owner(range)?.store, after.owner(range)?.store]
          if (move === undefined) expect(ownerNow).toBe(ownerThen)
          else expect([move.ownerBefore?.store, move.owner?.store]).toEqual([ownerThen, ownerNow])
        }
      }),
    )
  })

  test('reports no moves between equal views', () => {
    const stores = storesOf(5)
    expect(new Placement(stores, options()).moved(new Placement(stores.toReversed(), options()))).toEqual([])
  })

  /**
   * Applies random joins and leaves. Returns the ratio of actual moves to the minimum, which is the share of the
   * joining or leaving member.
   */
  function chain(
    seed: number,
    count: number,
    ranges: number,
    steps: number,
  ): { places: number; owners: number } {
    const parts = options({ ranges })
    let next = seed * 100_000
    let stores = Array.from({ length: count }, () => storeOf(next++))
    let before = new Placement(stores, parts)
    const [moved, least] = [
      { places: 0, owners: 0 },
      { places: 0, owners: 0 },
    ]
    for (let step = 0; step < steps; step++) {
      const chance = Number.parseInt(hash64Hex(`${seed} ${step}`).slice(0, 8), 16)
      const joins = stores.length <= count / 2 || (stores.length < count * 2 && chance % 2 === 0)
      const other = joins ? storeOf(next++) : (stores[(chance >>> 1) % stores.length] as RingMember)
      stores = joins ? [...stores, other] : stores.filter(store => store !== other)
      const after = new Placement(stores, parts)
      const moves = after.moved(before)
      const where = joins ? after : before
      const ranges = where.rangesOf(other.store)
      moved.places += moves.reduce((sum, { joined }) => sum + joined.length, 0)
      moved.owners += moves.filter(({ owner, ownerBefore }) => owner?.store !== ownerBefore?.store).length
      // If every list contains all members, a leave requires no moves.
      least.places += after.replicaCount < before.replicaCount ? 0 : ranges.length
      least.owners += ranges.filter(range => where.owner(range)?.store === other.store).length
      before = after
    }
    return { places: moved.places / least.places, owners: moved.owners / least.owners }
  }

  test.each([
    [4, 256, 1.05, 1.1],
    [10, 256, 1.05, 1.15],
    [32, 1024, 1.05, 1.2],
    [100, 1024, 1.15, 1.75],
  ])(
    'stays near the minimum during joins and leaves with about %d members and %d ranges',
    (count, ranges, places, owners) => {
      for (let seed = 1; seed <= 3; seed++) {
        const ratio = chain(seed, count, ranges, 60)
        expect(ratio.places).toBeLessThan(places)
        expect(ratio.owners).toBeLessThan(owners)
      }
    },
  )
})

test('placement is identical in another process with the members in a different order', () => {
  const stores = storesOf(11, i => ({ weight: 1 + (i % 3), zone: i % 4 === 0 ? '' : `zone-${i % 4}` }))
  const seen = withState(stores, 'away', i => i % 5 === 2)
  const here = digestOf(new Placement(seen, options({ ranges: 512 })))
  const script = `
    import { hash64Hex } from './src/lib/hash.ts'
    import { Placement } from './src/engine/mesh/ranges/placement/placement.ts'
    const { stores, options } = JSON.parse(process.argv[1])
    const placement = new Placement(stores, options)
    const table = Array.from({ length: options.ranges }, (_, range) => placement.list(range).map(({ store }) => store))
    console.log(hash64Hex(JSON.stringify(table)))
  `
  const given = JSON.stringify({ stores: seen.toReversed(), options: options({ ranges: 512 }) })
  const there = execFileSync(process.execPath, ['--input-type=module', '-e', script, given], {
    cwd: join(import.meta.dirname, '../../../../..'),
    encoding: 'utf8',
  })
  expect(there.trim()).toBe(here)
  // Different versions in one mesh must also agree. A changed digest means that data would move.
  expect(here).toBe('190aa1c79aee4396')
})
