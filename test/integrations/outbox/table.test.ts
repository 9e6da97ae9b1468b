import { expect, test, vi } from 'vitest'
import { ensureTable } from '../../../src/integrations/outbox/table.ts'

const MISSING = { code: '42P01' }
const DENIED = { code: '42501' }

test.each([
  ['the table exists', [undefined], undefined],
  ['the check fails for another reason than a missing table', [DENIED], DENIED],
  ['the table is missing', [MISSING, undefined], undefined],
  ['another relay creates the table first', [MISSING, { code: '42P07' }, undefined], undefined],
  ['the table cannot be created', [MISSING, DENIED, MISSING], DENIED],
])('preparing the outbox reports the right outcome if %s', async (_case, errors, outcome) => {
  const query = vi.fn()
  for (const error of errors) query.mockImplementationOnce(async () => (error ? Promise.reject(error) : []))
  expect(await ensureTable(query, 'text').catch(error => error)).toBe(outcome)
  expect(query).toHaveBeenCalledTimes(errors.length)
})
