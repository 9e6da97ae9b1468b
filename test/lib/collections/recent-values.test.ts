import { expect, test } from 'vitest'
import { RecentValues } from '../../../src/lib/collections/recent-values.ts'

const PERIOD_MS = 100

function valuesAt(keysMax: number) {
  const time = { now: 0 }
  return { time, values: new RecentValues(() => time.now, PERIOD_MS, keysMax) }
}

test.each([0, 50, 99, 100, 199])('a value that is set at %i ms lasts between one and three periods', at => {
  const { time, values } = valuesAt(10)
  values.set('first', 0)
  time.now = at
  values.set('key', 1)
  time.now = at + PERIOD_MS
  expect(values.get('key')).toBe(1)
  time.now = at + 3 * PERIOD_MS
  expect([values.get('key'), values.isEmpty]).toEqual([undefined, true])
})

test('a full map updates its keys, and accepts new keys in the next period', () => {
  const { time, values } = valuesAt(2)
  for (const key of ['a', 'b', 'c']) values.set(key, 1)
  values.set('a', 2)
  expect(['a', 'b', 'c'].map(key => values.get(key))).toEqual([2, 1, undefined])
  time.now = PERIOD_MS
  for (const key of ['c', 'd', 'b']) values.set(key, 3)
  expect(['a', 'b', 'c', 'd'].map(key => values.get(key))).toEqual([2, 3, 3, 3])
})
