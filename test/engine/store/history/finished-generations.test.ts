import { expect, test } from 'vitest'
import {
  FinishedGenerations,
  parseGenerations,
} from '../../../../src/engine/store/history/finished-generations.ts'
import { RecentResults } from '../../../../src/engine/store/history/recent-results.ts'
import { CorruptBytes } from '../../../../src/lib/bytes.ts'

const OPTIONS = {
  completedMax: 10,
  completedMs: 1000,
  completedTotalMax: 10,
  deadResultsMax: 10,
  deadMs: 1000,
  perTaskMax: 1,
}
const ENTRY = { range: 1, id: 'a', life: 7, endedAt: 0 }

test('the latest generation is retained and passed on until it expires', () => {
  let now = 1000
  const generations = new FinishedGenerations(new RecentResults(OPTIONS), { now: () => now }, 1000)
  generations.merge([
    ENTRY,
    { ...ENTRY, life: 6 },
    { ...ENTRY, id: 'a@1/0' },
    { ...ENTRY, id: 'b', range: 2 },
  ])
  expect(generations.of('a')).toBe(7)
  expect(generations.exportRanges(new Set([1]))).toEqual([ENTRY])
  now++
  expect(generations.of('a')).toBeUndefined()
  expect(generations.exportRanges(new Set([1]))).toEqual([])
})

test('a malformed list, entry or field is rejected', () => {
  expect(parseGenerations([ENTRY])).toEqual([ENTRY])
  for (const bad of [null, undefined, true, {}, [[]], Number.NaN]) {
    const fields = Object.keys(ENTRY).map(field => [{ ...ENTRY, [field]: bad }])
    for (const value of [bad, [bad], ...fields]) expect(() => parseGenerations(value)).toThrow(CorruptBytes)
  }
})
