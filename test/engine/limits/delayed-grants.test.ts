import { expect, test } from 'vitest'
import { LimitAllowance } from '../../../src/engine/limits/allowance.ts'
import { LEASE_MS } from '../../../src/engine/limits/permit-coordinator.ts'

const KEY = { handler: 'work' }
const grantFor = ({ at }) => ({ ...KEY, n: 1, quota: 0, starts: 2, taken: 0, at })

function waitingAllowance() {
  const allowance = new LimitAllowance(KEY, { rate: { max: 6, periodMs: 60_000 } }, 0)
  allowance.waiters.set('work', { who: 'work', count: 2, cost: 1, hasSlot: true, isFresh: true })
  allowance.recordDemand('start', 0)
  return allowance
}

test('rate tokens that arrive after the lease has expired are returned and requested again', () => {
  const allowance = waitingAllowance()
  allowance.applyGrant(grantFor(allowance.nextRequest('other', 0)), LEASE_MS, true)
  expect(allowance.isExhausted('start', LEASE_MS)).toBe(true)
  expect(allowance.needsReport).toBe(true)
  expect(allowance.nextRequest('other', LEASE_MS)).toMatchObject({ starts: 2, pending: 0, back: 2 })
})

test.each([3000, 4500, 59_000])('a node that has waited %i ms for rate tokens can use them', waitMs => {
  const allowance = waitingAllowance()
  let request = allowance.nextRequest('other', 0)
  for (let now = 300; now < waitMs; now += 300) {
    allowance.tick(now, true)
    if (allowance.needsReport) request = allowance.nextRequest('other', now)
  }
  allowance.applyGrant(grantFor(request), waitMs, true)
  expect(allowance.isExhausted('start', waitMs)).toBe(false)
})
