import { expect, test } from 'vitest'
import { growthOf, median } from './growth.ts'

test('growthOf reports a continued rise, but ignores an initial rise and a single peak', () => {
  expect(growthOf([1, 5, 9, 10, 10, 10, 10, 10, 10])).toBe(0)
  expect(growthOf([10, 10, 10, 10, 10, 10, 11, 12, 13])).toBeCloseTo(0.2)
  expect(growthOf([10, 10, 10, 10, 10, 10, 10, 99, 10])).toBe(0)
  expect(growthOf([20, 20, 10, 10, 9, 9])).toBeCloseTo(-0.1)
  expect(growthOf([1, 2])).toBeNaN()
})

test('median handles odd and even numbers of values', () => {
  expect([median([3, 1, 2]), median([4, 1, 2, 3])]).toEqual([2, 2.5])
})
