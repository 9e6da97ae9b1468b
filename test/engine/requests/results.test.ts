import { expect, test } from 'vitest'
import { ResultWaiters } from '../../../src/engine/requests/results.ts'

const [anna, bert] = [{}, {}]

test('who waits for an id is told once, in the order in which they came', () => {
  const resultWaiters = new ResultWaiters(10)
  resultWaiters.add('a', { owner: anna, call: 1 })
  resultWaiters.add('b', { owner: anna, call: 2 })
  resultWaiters.add('a', { owner: bert, call: 1 })
  expect(resultWaiters.take('a')).toEqual([
    { owner: anna, call: 1 },
    { owner: bert, call: 1 },
  ])
  expect(resultWaiters.take('a')).toEqual([])
  expect(resultWaiters.size).toBe(1)
})

test('a call is given up alone, an owner with all its calls', () => {
  const resultWaiters = new ResultWaiters(10)
  for (const call of [1, 2, 3]) resultWaiters.add('a', { owner: anna, call })
  resultWaiters.add('a', { owner: bert, call: 2 })
  resultWaiters.remove(anna, 2)
  resultWaiters.remove(anna, 99)
  expect(resultWaiters.size).toBe(3)
  resultWaiters.remove(anna)
  resultWaiters.remove(anna)
  expect(resultWaiters.size).toBe(1)
  expect(resultWaiters.take('a')).toEqual([{ owner: bert, call: 2 }])
  expect(resultWaiters.size).toBe(0)
})

test('no more than are allowed', () => {
  const resultWaiters = new ResultWaiters(1)
  resultWaiters.add('a', { owner: anna, call: 1 })
  expect(() => resultWaiters.add('b', { owner: anna, call: 2 })).toThrow(/1 calls are already waiting/)
  resultWaiters.take('a')
  resultWaiters.add('b', { owner: anna, call: 2 })
})

// One after the other through a list of all it took minutes, and the engine did nothing else.
test('a hundred thousand who wait for the same task are given up within seconds', () => {
  const resultWaiters = new ResultWaiters(100_000)
  for (let call = 0; call < 100_000; call++) resultWaiters.add('a', { owner: anna, call })
  for (let call = 0; call < 100_000; call++) resultWaiters.remove(anna, call)
  expect(resultWaiters.size).toBe(0)
  expect(resultWaiters.take('a')).toEqual([])
})

test('a call that waits again waits once', () => {
  const resultWaiters = new ResultWaiters(10)
  resultWaiters.add('a', { owner: anna, call: 1 })
  resultWaiters.add('b', { owner: anna, call: 1 })
  expect(resultWaiters.size).toBe(1)
  expect(resultWaiters.take('a')).toEqual([])
  expect(resultWaiters.remove(anna, 1)).toBe(true)
  expect(resultWaiters.remove(anna, 1)).toBe(false)
})
