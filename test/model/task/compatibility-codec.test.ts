import { expect, test } from 'vitest'
import { encodeCall } from '../../../src/model/task/compatibility-codec.ts'
import { validateRequest } from '../../../src/model/wire/calls.ts'

const RETRY = { method: 'retry', id: 'report', caller: '0123456789abcdef', n: 1, madeAt: 0 }

test.each([
  [{}, 'retry'],
  [{ payload: '1' }, 'redrive'],
  [{ payload: '1', from: 'charge' }, 'retry-steps'],
  [{ from: 'charge' }, 'retry-steps'],
  [{ asItIs: true }, 'retry-steps'],
])('a retry with the options %j is sent as %s, as version 0.3.0 expects', (options, method) => {
  const request = { ...RETRY, ...options }
  const sent = JSON.parse(encodeCall(request))
  expect(sent).toEqual({ ...request, method })
  expect(validateRequest(sent)).toEqual(request)
})

test('a redrive from version 0.3.0 is validated and decoded as a retry', () => {
  expect(validateRequest({ ...RETRY, method: 'redrive', payload: '1' })).toEqual({ ...RETRY, payload: '1' })
  expect(() => validateRequest({ ...RETRY, method: 'redrive', payload: 1 })).toThrow('payload')
})
