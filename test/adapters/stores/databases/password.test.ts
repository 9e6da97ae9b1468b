import { afterEach, beforeEach, expect, test, vi } from 'vitest'
import { cachedPassword, type PasswordSource } from '../../../../src/adapters/stores/databases/password.ts'

beforeEach(() => void vi.useFakeTimers())
afterEach(() => void vi.useRealTimers())

test('connections share one call per second', async () => {
  let calls = 0
  const password = cachedPassword(async () => `token ${++calls}`)
  expect([...(await Promise.all([password(), password()])), await password()]).toEqual(
    Array(3).fill('token 1'),
  )
  vi.advanceTimersByTime(1000)
  expect(await password()).toBe('token 2')
})

test('the previous password serves while the function fails or hangs', async () => {
  const request = vi
    .fn<PasswordSource>()
    .mockResolvedValueOnce('old')
    .mockRejectedValueOnce(new Error('throttled'))
    .mockReturnValueOnce(new Promise(() => undefined))
    .mockResolvedValueOnce('new')
  const password = cachedPassword(request)
  for (const expected of ['old', 'old', 'old', 'new']) {
    const [result] = await Promise.all([password(), vi.advanceTimersByTimeAsync(500)])
    expect(result).toBe(expected)
    await vi.advanceTimersByTimeAsync(60_000)
  }
})
