import { expect, test } from 'vitest'
import { requestIdMethod } from '../../../src/model/task/compatibility-codec.ts'
import { validateRequest } from '../../../src/model/wire/calls.ts'

const RETRY = { method: 'retry', id: 'report', caller: '0123456789abcdef', n: 1, madeAt: 0 }

test.each([
  [{}, 'retry'],
  [{ payload: '1' }, 'redrive'],
  [{ payload: '1', from: 'charge' }, 'retry-steps'],
  [{ from: 'charge' }, 'retry-steps'],
  [{ asItIs: true }, 'retry-steps'],
])('a retry with the options %j keeps the name %s of version 0.6.1', (options, method) => {
  const request = { ...RETRY, ...options }
  expect(requestIdMethod('retry', options)).toBe(method)
  expect(validateRequest({ ...request, method })).toEqual(request)
  expect(validateRequest(request)).toEqual(request)
})

test('a redrive from version 0.6.1 is validated and decoded as a retry', () => {
  expect(validateRequest({ ...RETRY, method: 'redrive', payload: '1' })).toEqual({ ...RETRY, payload: '1' })
  expect(() => validateRequest({ ...RETRY, method: 'redrive', payload: 1 })).toThrow('payload')
})
