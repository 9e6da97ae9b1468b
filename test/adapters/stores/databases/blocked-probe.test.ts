import { expect, onTestFinished, test, vi } from 'vitest'
import { StallDetector } from '../../../../src/adapters/stores/databases/database-server.ts'

test('a probe that fails while the thread is blocked abandons nothing, but the next failed probe does', async () => {
  vi.useFakeTimers()
  let blockedMs = 0
  const now = vi.spyOn(performance, 'now').mockImplementation(() => Date.now() + blockedMs)
  onTestFinished(() => {
    now.mockRestore()
    vi.useRealTimers()
  })
  const probe = vi.fn(async () => {
    blockedMs = 5000
    throw new Error('no answer')
  })
  const detector = new StallDetector({ name: 'the database', probe, onAbandoned: () => undefined })
  const statement = detector.track(new Promise(() => undefined), { connection: () => 1, bytes: 0 })
  const probesAtFailure = statement.catch(() => probe.mock.calls.length)
  await vi.advanceTimersByTimeAsync(5000)
  expect(await probesAtFailure).toBe(2)
})
