/** A restarted node can receive a grant that its previous process has requested. */

import { expect, test } from 'vitest'
import { LimitAllowance } from '../../../src/engine/limits/allowance.ts'
import { LEASE_MS } from '../../../src/engine/limits/permit-coordinator.ts'

const GRANT = { handler: 'mail', n: 1, quota: 1, starts: 0, at: 0, taken: 1 }

test('a node does not use a quota that it has returned before it knew the limit', () => {
  const allowance = new LimitAllowance({ handler: 'mail' }, {}, 1)
  allowance.applyGrant(GRANT, 0, true)
  expect(allowance.nextRequest('coordinator', 0).held).toBe(0)
  allowance.bound = { concurrency: 1 }
  expect(allowance.isExhausted('permit', 1)).toBe(true)
})

test('the clock of the previous process cannot extend a lease', () => {
  const allowance = new LimitAllowance({ handler: 'mail' }, { concurrency: 1 }, 1)
  allowance.applyGrant({ ...GRANT, at: 3_600_000 }, 0, true)
  expect([LEASE_MS - 1, LEASE_MS].map(now => allowance.hasLease(now))).toEqual([true, false])
})
