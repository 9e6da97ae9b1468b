import { expect, test, vi } from 'vitest'
import { LeaseCheck } from '../../../src/adapters/network/lease-check.ts'

const startIdOf = (origin: string, token: string) =>
  new LeaseCheck({ origin, token, heldTokens: vi.fn() }).startId

test.each([
  ['another holder', 'shop', 'b', undefined],
  ['a node on a copy', 'shop', 'c', 'no lease'],
  ['a node on an unrelated database', 'blog', 'c', undefined],
])('the lease check of %s', async (_, origin, token, reason) => {
  const check = new LeaseCheck({ origin: 'shop', token: 'a', heldTokens: async () => ['a', 'b'] })
  expect(await check.check(startIdOf(origin, token))).toBe(reason)
})

test('during a database outage, only known holders can connect', async () => {
  const heldTokens = vi.fn().mockResolvedValueOnce(['a', 'b']).mockRejectedValue(new Error('down'))
  const check = new LeaseCheck({ origin: 'shop', token: 'a', heldTokens })
  const reasons = []
  for (const token of ['b', 'c', 'b']) reasons.push(await check.check(startIdOf('shop', token)))
  expect(reasons).toEqual([undefined, 'not ready', undefined])
})
