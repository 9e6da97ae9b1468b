import { expect, test } from 'vitest'
import { copyProperties } from '../../../src/api/handlers/error-properties.ts'

test('an array beyond the limit of values is omitted instead of shortened, and other properties remain', () => {
  const fits = Array(9999).fill(1)
  const copy = copyProperties({ tooLong: [...fits, 1], fits, response: { body: [fits], status: 502 } })
  expect(copy).toEqual({ fits, response: { status: 502 } })
})
