import fc from 'fast-check'
import { expect, test } from 'vitest'
import { Roster } from '../../../src/protocols/membership/roster.ts'
import {
  MEMBER_STATES,
  type MemberRecord,
  newerRecordOf,
  type StoreId,
  ViewHasher,
} from '../../../src/protocols/membership/view.ts'
import { recordOf, startIdOf, storeId } from '../../support/membership.ts'
import { permutations } from '../../support/permutations.ts'

function viewIdOf(
  stores: Iterable<Parameters<ViewHasher['add']>[0]>,
  ranges: number,
  replicas: number,
): string {
  const hasher = new ViewHasher()
  for (const store of stores) hasher.add(store)
  return hasher.id(ranges, replicas)
}

const LIMITS = { membersMax: 100, marksMax: 100 }

const anyRecord = (stores: number) =>
  fc
    .record({
      number: fc.nat(stores - 1),
      boot: fc.integer({ min: 1, max: 3 }),
      incarnation: fc.nat(2),
      state: fc.constantFrom(...MEMBER_STATES),
      weight: fc.integer({ min: 1, max: 2 }),
      start: fc.nat(1),
    })
    .map(({ number, start, ...more }) => recordOf(number, { ...more, startId: startIdOf(start) }))

type Word = { readonly record: MemberRecord } | { readonly removed: StoreId }
const anyWord = fc.oneof(
  { weight: 6, arbitrary: anyRecord(3).map((record): Word => ({ record })) },
  { weight: 1, arbitrary: fc.nat(2).map((number): Word => ({ removed: storeId(number) })) },
)

function rosterOf(words: readonly Word[]): Roster {
  const roster = new Roster(LIMITS)
  for (const word of words) {
    if ('record' in word) roster.merge(word.record)
    else roster.remove(word.removed)
  }
  return roster
}

function contentOf(roster: Roster) {
  const records = [...roster.records].sort((a, b) => (a.store < b.store ? -1 : 1))
  return { records, marks: [...roster.marks].sort(), live: roster.liveCount, id: roster.hash(16, 3) }
}

test('merging member records is commutative, associative and idempotent', () => {
  const one = anyRecord(1)
  fc.assert(
    fc.property(one, one, one, (a, b, c) => {
      expect(newerRecordOf(a, b)).toEqual(newerRecordOf(b, a))
      expect(newerRecordOf(newerRecordOf(a, b), c)).toEqual(newerRecordOf(a, newerRecordOf(b, c)))
      expect(newerRecordOf(a, a)).toEqual(a)
    }),
    { numRuns: 2000 },
  )
})

test('the higher boot wins, then the incarnation, then the worse state', () => {
  const live = recordOf(1, { boot: 2, incarnation: 5 })
  expect(newerRecordOf(live, { ...live, state: 'away' }).state).toBe('away')
  expect(newerRecordOf({ ...live, state: 'away' }, { ...live, state: 'gone' }).state).toBe('gone')
  expect(newerRecordOf({ ...live, state: 'gone' }, { ...live, incarnation: 6 }).state).toBe('live')
  expect(
    newerRecordOf({ ...live, incarnation: 9, state: 'gone' }, { ...live, boot: 3, incarnation: 0 }).boot,
  ).toBe(3)
})

test('rosters converge despite reordered and duplicated updates', () => {
  fc.assert(
    fc.property(fc.array(anyWord, { minLength: 2, maxLength: 5 }), words => {
      const expected = contentOf(rosterOf(words))
      for (const order of permutations(words)) {
        expect(contentOf(rosterOf(order))).toEqual(expected)
        expect(contentOf(rosterOf([...order, ...order]))).toEqual(expected)
      }
    }),
    { numRuns: 150 },
  )
})

test('two rosters converge by exchanging entries through a third', () => {
  const words = fc.array(anyWord, { maxLength: 12 })
  fc.assert(
    fc.property(words, words, (mine, yours) => {
      const [a, b, third] = [rosterOf(mine), rosterOf(yours), rosterOf([])]
      const queueNews = (from: Roster, to: Roster) => {
        for (const store of [...from.marks]) to.remove(store)
        for (const record of [...from.records]) to.merge(record)
      }
      queueNews(a, third)
      queueNews(b, third)
      queueNews(third, a)
      queueNews(third, b)
      expect(contentOf(a)).toEqual(contentOf(b))
      expect(contentOf(a)).toEqual(contentOf(rosterOf([...mine, ...yours])))
    }),
  )
})

test('a later record does not restore a removed member', () => {
  const roster = rosterOf([{ record: recordOf(1) }, { record: recordOf(2) }])
  expect(roster.remove(storeId(1))).toBe(true)
  expect(roster.merge(recordOf(1, { boot: 99 }))).toBe(false)
  expect(roster.has(storeId(1))).toBe(false)
  expect(roster.size).toBe(1)
  expect(roster.liveCount).toBe(1)
})

test('a full roster rejects new members and keeps the markers that it no longer lists', () => {
  const roster = new Roster({ membersMax: 2, marksMax: 2 })
  for (let i = 1; i <= 3; i++) roster.merge(recordOf(i))
  expect(roster.size).toBe(2)
  for (let i = 10; i < 13; i++) roster.remove(storeId(i))
  expect([...roster.marks]).toEqual([storeId(11), storeId(12)])
  expect(roster.isRemoved(storeId(10))).toBe(true)
})

test("the view ID depends on the view's content but not on member order", () => {
  const stores = [1, 2, 3, 4].map(number => recordOf(number))
  const id = viewIdOf(stores, 16, 3)
  for (const order of permutations(stores)) expect(viewIdOf(order, 16, 3)).toBe(id)
  expect(id).toMatch(/^[0-9a-f]{16}$/)
  const changes: Partial<MemberRecord>[] = [
    { node: 'x' },
    { store: storeId(9) },
    { boot: 2 },
    { state: 'away' },
    { weight: 2 },
    { zone: 'b' },
  ]
  const ids = changes.map(change => viewIdOf([{ ...stores[0]!, ...change }, ...stores.slice(1)], 16, 3))
  const all = [id, ...ids, viewIdOf(stores, 32, 3), viewIdOf(stores, 16, 2), viewIdOf(stores.slice(1), 16, 3)]
  expect(new Set(all).size).toBe(all.length)
  // Addresses and incarnations don't count: they differ between equal views.
  expect(viewIdOf([{ ...stores[0]!, incarnation: 7, addresses: [] }, ...stores.slice(1)], 16, 3)).toBe(id)
})

test('an incrementally updated view ID equals one computed from scratch', () => {
  fc.assert(
    fc.property(fc.array(anyRecord(8), { maxLength: 30 }), records => {
      const hasher = new ViewHasher()
      const here = new Map<string, MemberRecord>()
      for (const record of records) {
        const before = here.get(record.store)
        if (before !== undefined) hasher.remove(before)
        hasher.add(record)
        here.set(record.store, record)
        expect(hasher.id(16, 3)).toBe(viewIdOf(here.values(), 16, 3))
      }
      for (const record of here.values()) hasher.remove(record)
      expect(hasher.id(16, 3)).toBe(viewIdOf([], 16, 3))
    }),
  )
})
