import { afterEach, beforeEach, expect, test, vi } from 'vitest'
import { CALL_OVERDUE_MS, OverdueCalls } from '../../../src/adapters/failover/overdue-calls.ts'

beforeEach(() => {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
})

afterEach(() => {
  vi.useRealTimers()
})

const pending = (): { inFlight: unknown } => ({ inFlight: true })

test('answered calls cause no report and leave no timer', () => {
  const onOverdue = vi.fn()
  const call = pending()
  new OverdueCalls(onOverdue).sent('a', call)
  call.inFlight = undefined
  vi.advanceTimersByTime(CALL_OVERDUE_MS)
  expect([onOverdue.mock.calls.length, vi.getTimerCount()]).toEqual([0, 0])
})

test('many unanswered calls to one node cause one report', () => {
  const onOverdue = vi.fn()
  const calls = new OverdueCalls(onOverdue)
  for (let i = 0; i < 100; i++) calls.sent('a', pending())
  vi.advanceTimersByTime(10 * CALL_OVERDUE_MS)
  expect(onOverdue).toHaveBeenCalledTimes(1)
})

test('an unanswered call is reported although an earlier call was being timed', () => {
  const onOverdue = vi.fn()
  const calls = new OverdueCalls(onOverdue)
  calls.sent('a', { inFlight: undefined })
  calls.sent('a', pending())
  vi.advanceTimersByTime(2 * CALL_OVERDUE_MS)
  expect(onOverdue).toHaveBeenCalledTimes(1)
})
