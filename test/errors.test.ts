import { expect, test } from 'vitest'
import { CarillonError, isCarillonError, NonRetryableError } from '../src/index.ts'

const cause = new Error('why')

test('isCarillonError() accepts only a CarillonError, and only with the given code', () => {
  const error = new CarillonError('TOO_MANY', 'text')
  expect([isCarillonError(error), isCarillonError(error, 'TOO_MANY')]).toEqual([true, true])
  expect(isCarillonError(error, 'CLOSED')).toBe(false)
  expect([isCarillonError(cause), isCarillonError(undefined)]).toEqual([false, false])
})

test('a NonRetryableError keeps its cause', () => {
  const error = new NonRetryableError('no', { cause })
  expect(error).toMatchObject({ name: 'NonRetryableError', message: 'no', retryable: false })
  expect(error.cause).toBe(cause)
})
