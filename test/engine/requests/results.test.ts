import { expect, test } from 'vitest'
import { ResultWaiters } from '../../../src/engine/requests/results.ts'

const [anna, bert] = [{}, {}]

test('the waiters of a task are returned once, in FIFO order', () => {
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

test('waiters can be removed by call or by owner', () => {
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

test('adding a waiter beyond the limit throws', () => {
  const resultWaiters = new ResultWaiters(1)
  resultWaiters.add('a', { owner: anna, call: 1 })
  expect(() => resultWaiters.add('b', { owner: anna, call: 2 })).toThrow(/1 calls are already waiting/)
  resultWaiters.take('a')
  resultWaiters.add('b', { owner: anna, call: 2 })
})

// A linear search per removal would block the engine for minutes.
test('100,000 waiters of one task are removed within seconds', () => {
  const resultWaiters = new ResultWaiters(100_000)
  for (let call = 0; call < 100_000; call++) resultWaiters.add('a', { owner: anna, call })
  for (let call = 0; call < 100_000; call++) resultWaiters.remove(anna, call)
  expect(resultWaiters.size).toBe(0)
  expect(resultWaiters.take('a')).toEqual([])
})

test('adding the same call again replaces its waiter', () => {
  const resultWaiters = new ResultWaiters(10)
  resultWaiters.add('a', { owner: anna, call: 1 })
  resultWaiters.add('b', { owner: anna, call: 1 })
  expect(resultWaiters.size).toBe(1)
  expect(resultWaiters.take('a')).toEqual([])
  expect(resultWaiters.remove(anna, 1)).toBe(true)
  expect(resultWaiters.remove(anna, 1)).toBe(false)
})
