import fc from 'fast-check'
import { describe, expect, test } from 'vitest'
import { ChurnMap, RecentMap } from '../../src/lib/fast-maps.ts'

describe.each([RecentMap, ChurnMap].map(Kind => [Kind.name, Kind] as const))('%s', (_, Kind) => {
  test('does what a Map does, in any order of calls', () => {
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

  test('a loop that deletes most of a burst, and adds, sees each value once', () => {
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
