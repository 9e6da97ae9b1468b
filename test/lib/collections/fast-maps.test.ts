import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import {
  ChurnMap,
  HandleMap,
  LastLookupCachingMap,
  LazyIndex,
} from '../../../src/lib/collections/fast-maps.ts'

describe.each([LastLookupCachingMap, ChurnMap].map(Kind => [Kind.name, Kind] as const))('%s', (_, Kind) => {
  test('behaves like a Map for any sequence of calls', () => {
    const names = fc.constantFrom('get', 'get', 'has', 'set', 'set', 'set', 'delete', 'delete', 'clear')
    fc.assert(
      fc.property(fc.array(fc.tuple(names, fc.nat(4)), { maxLength: 60, size: 'max' }), calls => {
        const map = new Kind()
        const model = new Map()
        for (const [value, [call, key]] of calls.entries()) {
          const [got, wanted] = [map, model].map(each => each[call](key, value))
          if (call !== 'set') expect(got).toBe(wanted)
          expect([map.size, ...map.keys(), ...map.values()]).toEqual([
            model.size,
            ...model.keys(),
            ...model.values(),
          ])
        }
      }),
    )
  })

  test('iteration visits each value once despite deletes and inserts', () => {
    const map = new Kind<number, number>()
    for (let i = 0; i < 50_000; i++) map.set(i, i)
    let seen = 0
    for (const value of map.values()) {
      if (value !== seen++) expect(value).toBe(seen - 1)
      if (value % 10_000 > 0) map.delete(value)
      if (value === 49_999) map.set(50_000, 50_000)
    }
    expect(seen).toBe(50_001)
    expect([...map.keys()].map(key => map.get(key))).toEqual([0, 10_000, 20_000, 30_000, 40_000, 50_000])
  })
})

describe('HandleMap', () => {
  test('behaves like a Map when handles collide', () => {
    const names = fc.constantFrom('get', 'has', 'set', 'set', 'set', 'set', 'delete', 'delete')
    const handles = fc.tuple(fc.nat(20), fc.constantFrom(0, 16, 64, 2 ** 32)).map(([low, high]) => low + high)
    fc.assert(
      fc.property(fc.array(fc.tuple(names, handles), { maxLength: 200, size: 'max' }), calls => {
        const map = new HandleMap()
        const model = new Map()
        for (const [value, [call, handle]] of calls.entries()) {
          const [got, wanted] = [map, model].map(each => each[call](handle, value))
          if (call !== 'set') expect(got).toBe(wanted)
        }
        const keys = [...model.keys()].sort((a, b) => a - b)
        expect([map.size, map.keys(), [...map.values()]]).toEqual([
          model.size,
          keys,
          keys.map(key => model.get(key)),
        ])
        map.clear()
        expect([map.size, map.keys()]).toEqual([0, []])
      }),
    )
  })

  test('holds more entries than slots, and iteration skips entries deleted meanwhile', () => {
    const map = new HandleMap<number>()
    for (let handle = 0; handle < 50_000; handle++) map.set(handle, handle)
    const seen = []
    for (const value of map.values()) {
      seen.push(value)
      map.delete(value + 1)
    }
    expect([map.size, seen.length, seen.every((value, i) => value === 2 * i)]).toEqual([25_000, 25_000, true])
  })
})

test('a LazyIndex matches its list regardless of when it is first queried', () => {
  const names = fc.constantFrom('get', 'add', 'add', 'add', 'delete', 'delete')
  fc.assert(
    fc.property(
      fc.array(fc.tuple(names, fc.constantFrom(...'abcde')), { maxLength: 40, size: 'max' }),
      calls => {
        const list = new Map()
        const index = new LazyIndex(() => list.values())
        for (const [call, id] of calls) {
          if (call === 'get') expect(index.get(id)).toBe(list.get(id))
          else if (call === 'add' && !list.has(id)) index.added(list.set(id, { id }).get(id))
          else if (call === 'delete' && list.delete(id)) {
            if (list.size > 0) index.deleted({ id })
            else index.emptied()
          }
        }
      },
    ),
  )
})
