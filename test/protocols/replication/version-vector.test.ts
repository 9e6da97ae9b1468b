/** Compares version vectors with a model based on sets of dots. */

import fc from 'fast-check'
import { expect, test } from 'vitest'
import type { Dot } from '../../../src/model/task/versions.ts'
import { VersionVector } from '../../../src/protocols/replication/version-vector.ts'
import { runs } from '../../support/tasks.ts'

const ACTORS = 3
const N_MAX = 5

const log = fc.record({ n: fc.nat(N_MAX), hole: fc.nat(N_MAX) })
const vector = fc.array(log, { minLength: ACTORS, maxLength: ACTORS }).map(logs => {
  const dots = logs.map(({ n }, actor) => ({ actor, n })).filter(({ n }) => n > 0)
  const holes = logs.flatMap(({ n, hole }, actor) => (hole > 0 && hole <= n ? [{ actor, n: hole }] : []))
  return VersionVector.from(dots, holes)
})

const ALL: readonly Dot[] = Array.from({ length: ACTORS * N_MAX }, (_, i) => ({
  actor: i % ACTORS,
  n: 1 + Math.floor(i / ACTORS),
}))
/** Returns the dots that a vector covers. */
const setOf = (each: VersionVector): string[] =>
  ALL.filter(({ actor, n }) => each.covers(actor, n)).map(({ actor, n }) => `${actor} ${n}`)

test('join() covers the union of two vectors', () => {
  fc.assert(
    fc.property(vector, vector, (a, b) => {
      const both = new Set([...setOf(a), ...setOf(b)])
      expect(new Set(setOf(a.join(b)))).toEqual(both)
      expect(new Set(setOf(b.join(a)))).toEqual(both)
      expect(a.join(a).equals(a)).toBe(true)
    }),
    runs(1000),
  )
})

test('within() covers the intersection of two vectors', () => {
  fc.assert(
    fc.property(vector, vector, (a, b) => {
      const theirs = new Set(setOf(b))
      expect(setOf(a.intersect(b))).toEqual(setOf(a).filter(each => theirs.has(each)))
    }),
    runs(1000),
  )
})

test('contains() is true if a vector covers every dot of the other', () => {
  fc.assert(
    fc.property(vector, vector, (a, b) => {
      const mine = new Set(setOf(a))
      // A higher sequence number matters even if the extra entries are all holes, because it changes the next expected
      // dot.
      const reaches = [...b.dots()].every(({ actor, n }) => a.of(actor) >= n)
      expect(a.contains(b)).toBe(reaches && setOf(b).every(each => mine.has(each)))
    }),
    runs(1000),
  )
})

test('meet() covers the common prefix without holes', () => {
  fc.assert(
    fc.property(fc.array(vector, { minLength: 1, maxLength: 4 }), all => {
      const meet = VersionVector.meet(all)
      for (const { actor, n } of ALL)
        expect(meet.covers(actor, n)).toBe(all.every(each => each.contiguousOf(actor) >= n))
    }),
    runs(500),
  )
})

test('hashes match exactly for equal vectors, regardless of actor numbering', () => {
  const names = ['aa', 'bb', 'cc']
  const renamed = (each: VersionVector): VersionVector =>
    VersionVector.from(
      [...each.dots()].map(({ actor, n }) => ({ actor: ACTORS - 1 - actor, n })),
      each.holes.map(({ actor, n }) => ({ actor: ACTORS - 1 - actor, n })),
    )
  fc.assert(
    fc.property(vector, vector, (a, b) => {
      const hash = a.hash(actor => names[actor] as string)
      expect(renamed(a).hash(actor => names[ACTORS - 1 - actor] as string)).toBe(hash)
      expect(b.hash(actor => names[actor] as string) === hash).toBe(a.equals(b))
    }),
    runs(1000),
  )
})

test("advance() rejects a gap in an actor's sequence", () => {
  const one = VersionVector.EMPTY.advance(4, 1)
  expect(() => one.advance(4, 3)).toThrow('invariant')
  expect(() => one.advance(5, 2)).toThrow('invariant')
  expect(one.advance(4, 2).of(4)).toBe(2)
  expect(one.withHole(4, 2).contiguousOf(4)).toBe(1)
})

test('adding a single change does not cover the missing changes before it', () => {
  fc.assert(
    fc.property(vector, fc.nat(ACTORS - 1), fc.integer({ min: 1, max: N_MAX }), (each, actor, n) => {
      if (each.of(actor) >= n) return
      const before = setOf(each)
      expect(new Set(setOf(each.withSingleChange(actor, n)))).toEqual(new Set([...before, `${actor} ${n}`]))
    }),
    runs(500),
  )
})

test('a vector is rebuilt from its changes since any other vector', () => {
  fc.assert(
    fc.property(vector, vector, (a, b) => {
      expect([...a.withEntries(b.changedSince(a)).dots()]).toEqual([...b.dots()])
    }),
    runs(500),
  )
})

test('a hash that is derived from another vector equals the hash that is computed directly', () => {
  fc.assert(
    fc.property(vector, vector, (a, b) => {
      a.hash(String)
      expect(b.hash(String, a)).toBe(VersionVector.from(b.dots(), b.holes).hash(String))
    }),
    runs(500),
  )
})
