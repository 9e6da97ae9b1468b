import { expect, test } from 'vitest'
import { FailureThrottle, REPORT_INTERVAL_MS } from '../../../src/engine/requests/results.ts'

test("a handler's first failure is reported, and later ones are aggregated for a minute", () => {
  let now = 0
  const failures = new FailureThrottle(() => now)
  expect(failures.add('mail')).toBe(1)
  expect(failures.add('report')).toBe(1)
  for (let i = 0; i < 1000; i++) expect(failures.add('mail')).toBe(0)
  now += REPORT_INTERVAL_MS
  expect(failures.add('mail')).toBe(1001)
  expect(failures.add('mail')).toBe(0)
  expect(failures.add('report')).toBe(1)
})

test('setting the clock back does not suppress failure reports', () => {
  let now = 10 * REPORT_INTERVAL_MS
  const failures = new FailureThrottle(() => now)
  expect(failures.add('mail')).toBe(1)
  now = 0
  expect(failures.add('mail')).toBe(1)
})

test('at most 1,000 handler names are tracked', () => {
  const failures = new FailureThrottle(() => 0)
  for (let i = 0; i < 1001; i++) expect(failures.add(`name-${i}`)).toBe(1)
  expect(failures.add('name-0')).toBe(1)
  expect(failures.add('name-1000')).toBe(0)
})
