import { expect, test } from 'vitest'
import { HANDLERS_MAX, OTHER_HANDLERS_LABEL, RunTotals } from '../../../src/engine/events/events.ts'

test('handlers beyond HANDLERS_MAX are counted in the overflow bucket', () => {
  const totals = new RunTotals()
  const names = Array.from({ length: HANDLERS_MAX + 50 }, (_, i) => `handler-${i}`)
  for (let round = 0; round < 3; round++) for (const name of names) totals.of(name).ends.completed++
  const counts = new Map([...totals].map(each => [each.name, each.ends.completed]))
  expect(counts.size).toBe(HANDLERS_MAX + 1)
  expect(counts.get(OTHER_HANDLERS_LABEL)).toBe(3 * 50)
  expect(counts.get('handler-0')).toBe(3)
})

test('a handler named like the overflow bucket is counted in that bucket', () => {
  const totals = new RunTotals()
  totals.of(OTHER_HANDLERS_LABEL).ends.completed++
  for (let i = 0; i < HANDLERS_MAX; i++) totals.of(`handler-${i}`).ends.completed++
  expect(totals.of(OTHER_HANDLERS_LABEL).ends.completed).toBe(2)
})
