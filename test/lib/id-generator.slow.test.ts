import { describe, expect, test } from 'vitest'
import { SeededRandom } from '../../sim/seeded-random.ts'
import { rangeOf } from '../../src/lib/hash.ts'
import {
  GENERATED_ID_LENGTH,
  GROUP_IDS_MAX,
  generatedAt,
  hashedSuffixStart,
  IdGenerator,
  idTimePrefix,
} from '../../src/lib/id-generator.ts'

const NOW = Date.UTC(2026, 10, 28)
const RANGES = 256

function idsOf(seed: number | string, now: () => number = () => NOW): IdGenerator {
  return new IdGenerator(new SeededRandom(seed).bytes(8), now)
}

function madeOf(ids: IdGenerator, count: number): string[] {
  return Array.from({ length: count }, () => ids.next())
}

/** The range of each group, in the order in which the groups were made. */
function rangesOfGroups(seed: number | string, count: number): number[] {
  const ids = idsOf(seed)
  return Array.from({ length: count }, () => {
    ids.endTurn()
    return rangeOf(ids.next(), RANGES)
  })
}

/**
 * With 255 degrees of freedom, the mean is 255 and the standard deviation 22.6. Uniform data exceeds 360 once in 70,000
 * trials.
 */
function chiSquare(places: readonly number[]): number {
  const seen = new Array<number>(RANGES).fill(0)
  for (const place of places) seen[place] = (seen[place] as number) + 1
  const expected = places.length / RANGES
  return seen.reduce((sum, n) => sum + (n - expected) ** 2 / expected, 0)
}

describe('a generated ID', () => {
  test('keeps the whole time when that has more than nine digits', () => {
    const late = Date.UTC(2100, 0, 1)
    expect(idsOf(1, () => late).next()).toMatch(new RegExp(`^${idTimePrefix(late)}000_000`))
  })

  test('consists of time, counter, separator, group and caller', () => {
    const ids = idsOf(1)
    const [first, second, third] = madeOf(ids, 3) as [string, string, string]
    ids.endTurn()
    const fourth = ids.next()
    const caller = first.slice(-6)
    expect(caller).toMatch(/^[0-9a-z]{6}$/)
    expect([first, second, third, fourth]).toEqual([
      `${idTimePrefix(NOW)}000_000${caller}`,
      `${idTimePrefix(NOW)}001_001${caller}`,
      `${idTimePrefix(NOW)}002_001${caller}`,
      `${idTimePrefix(NOW)}003_002${caller}`,
    ])
    expect(first).toHaveLength(GENERATED_ID_LENGTH)
  })

  test('is unique and sorts by time, across groups, in a full millisecond, and when the clock steps back', () => {
    let now = NOW
    const ids = idsOf(2, () => now)
    const made: string[] = []
    for (let i = 0; i < 200_000; i++) {
      if (i % 60_000 === 0) now += i === 120_000 ? -5 : 1
      if (i % 1000 === 0) ids.endTurn()
      made.push(ids.next())
    }
    expect(new Set(made).size).toBe(made.length)
    expect([...made].sort()).toEqual(made)
  })

  test("differs from another caller's ID at the same time", () => {
    expect(idsOf(1).next()).not.toBe(idsOf(2).next())
  })

  test('still increases after the group counter wraps', () => {
    const ids = idsOf(3)
    const first = ids.next()
    for (let i = 1; i < 36 ** 3; i++) {
      ids.endTurn()
      ids.next()
    }
    ids.endTurn()
    const again = ids.next()
    expect(again.slice(12)).toBe(first.slice(12))
    expect(again > first).toBe(true)
  })
})

describe('the range of generated IDs', () => {
  test('is shared within a group, and groups grow from 1 to 32 IDs', () => {
    const made = madeOf(idsOf(4), (31 * 32) / 2 + 3 * GROUP_IDS_MAX)
    const groups = [...Map.groupBy(made, id => id.slice(12)).values()]
    expect(groups.map(each => each.length)).toEqual([...Array.from({ length: 32 }, (_, i) => i + 1), 32, 32])
    for (const group of groups) expect(new Set(group.map(id => rangeOf(id, RANGES))).size).toBe(1)
    expect(new Set(made.map(id => rangeOf(id, RANGES))).size).toBeGreaterThan(25)
  })

  test('varies over at least 16 groups in a large batch, and groups restart small afterwards', () => {
    const ids = idsOf(4)
    const sizesOf = (length: number): number[] => {
      ids.beginList(length)
      return [...Map.groupBy(madeOf(ids, length), id => id.slice(12)).values()].map(each => each.length)
    }
    expect(sizesOf(1008)).toEqual(new Array(16).fill(63))
    expect(sizesOf(6)).toEqual([1, 2, 3])
    expect(sizesOf(128 * 40)).toEqual(new Array(40).fill(128))
    ids.endTurn()
    expect(new Set(madeOf(ids, 6).map(id => id.slice(12))).size).toBe(3)
  })

  test('is shared by larger groups under sustained batches, while the load stays balanced', () => {
    let now = 1_800_000_000_000
    const ids = new IdGenerator(new Uint8Array(6), () => now)
    const listsOf = (count: number, everyMs: number) =>
      Array.from({ length: count }, () => {
        now += everyMs
        ids.beginList(1000)
        const made = madeOf(ids, 1000)
        ids.endTurn()
        return made
      })
    const groupsOf = (list: string[]) => new Set(list.map(id => id.slice(12))).size
    expect(new Set(listsOf(100, 1000).map(groupsOf))).toEqual(new Set([16]))
    const flood = listsOf(300, 20)
    expect(flood.map(groupsOf).slice(-200)).toEqual(new Array(200).fill(1))
    for (const lists of [10, 50, 300]) {
      const all = flood.slice(0, lists).flat()
      const byTenth = Map.groupBy(all, id => rangeOf(id, 10))
      expect(Math.max(...[...byTenth.values()].map(each => each.length))).toBeLessThan(all.length / 5)
    }
    expect(listsOf(1, 10_000).map(groupsOf)).toEqual([16])
  })

  test('follows a new small group after each event-loop turn that generated IDs', () => {
    const ids = idsOf(5)
    const groups = [4, 0, 3].flatMap(count => {
      const made = madeOf(ids, count).map(id => id.slice(13, 16))
      ids.endTurn()
      return made
    })
    expect(groups).toEqual(['000', '001', '001', '002', '003', '004', '004'])
  })

  test('does not depend on time and count', () => {
    const behind = '_00kabcdef'
    const heads = ['0mwzfgccv000', '0mwzfgccv001', '0n00000000zz']
    expect(new Set(heads.map(head => rangeOf(head + behind, 65_536))).size).toBe(1)
  })

  test.each([
    ['of the former form', '0mwzfgccv0005ewlky'],
    ['without the mark', '0mwzfgccv000-0005ewlky'],
    ['with the mark elsewhere', '0mwzfgccv00_00005ewlky'],
    ['longer', '0mwzfgccv000_0005ewlkyz'],
    ['a name of a user', 'daily-report_customers'],
    ['a run', '0mwzfgccv000_0005ewlky@1795810921000'],
    ['a follow-up', '0mwzfgccv000_0005ewlky@1795810921000/1'],
  ])('depends on the whole ID for other formats: %s', (_what, id) => {
    expect(hashedSuffixStart(id)).toBe(0)
  })

  test('spreads the groups of one caller evenly', () => {
    for (let seed = 0; seed < 20; seed++) expect(chiSquare(rangesOfGroups(seed, 36 ** 3))).toBeLessThan(360)
  })

  test('spreads few groups of many callers evenly', () => {
    const places = Array.from({ length: 4000 }, (_, seed) => rangesOfGroups(seed, 10)).flat()
    expect(chiSquare(places)).toBeLessThan(360)
  })

  test('is uncorrelated with the ranges of later groups', () => {
    for (let seed = 0; seed < 20; seed++) {
      const places = rangesOfGroups(seed, 36 ** 3)
      for (const apart of [1, 2, 36]) {
        const steps = places.slice(apart).map((place, i) => (place - (places[i] as number) + RANGES) % RANGES)
        expect(chiSquare(steps)).toBeLessThan(360)
      }
    }
  })
})

test("generatedAt reads the time of a generated ID, but not of a user's ID", () => {
  expect(generatedAt(idsOf(1).next())).toBe(NOW)
  expect(generatedAt('invoice-1')).toBeUndefined()
  expect(generatedAt('000000000123_invoice_1')).toBeUndefined()
})

describe('an ID generated for a locally owned range', () => {
  const isNear = (id: string): boolean => rangeOf(id, RANGES) % 8 === 3

  test('falls in an owned range, which consecutive IDs share for a limited time', () => {
    let now = NOW
    const ids = idsOf(6, () => now)
    ids.setLocalPredicate(isNear)
    const made = Array.from({ length: 100 }, () => {
      ids.endTurn()
      return ids.nextLocal()
    })
    expect(made.every(isNear)).toBe(true)
    const groups = [...Map.groupBy(made, id => id.slice(12)).values()]
    expect(groups.map(each => each.length)).toEqual([32, 32, 32, 4])
    now += 1000
    expect(ids.nextLocal().slice(12)).not.toBe(made.at(-1)?.slice(12))
  })

  test.for([
    [100, 1],
    [300, 2],
    [5000, 39],
  ])('is used for a local list of %i tasks, which has %i groups', ([length, groups]) => {
    const ids = idsOf(9)
    ids.setLocalPredicate(isNear)
    ids.beginList(length, true)
    const made = madeOf(ids, length)
    expect(made.every(isNear)).toBe(true)
    expect(new Set(made.map(id => id.slice(hashedSuffixStart(id)))).size).toBe(groups)
    ids.beginList(length)
    expect(madeOf(ids, length).every(isNear)).toBe(false)
  })

  test('is unique and time-ordered among ordinary IDs', () => {
    const ids = idsOf(7)
    ids.setLocalPredicate(isNear)
    const made = Array.from({ length: 1000 }, (_, i) => (i % 3 === 0 ? ids.nextLocal() : ids.next()))
    expect(new Set(made).size).toBe(made.length)
    expect([...made].sort()).toEqual(made)
  })

  test('is like any other if the owned ranges are unknown, or there are none', () => {
    const ids = idsOf(8)
    expect(hashedSuffixStart(ids.nextLocal())).toBeGreaterThan(0)
    ids.setLocalPredicate(() => false)
    expect(hashedSuffixStart(ids.nextLocal())).toBeGreaterThan(0)
    ids.setLocalPredicate(undefined)
    expect(hashedSuffixStart(ids.nextLocal())).toBeGreaterThan(0)
  })
})
