import fc from 'fast-check'
import { expect, test } from 'vitest'
import { LimitAllowance } from '../../../src/engine/limits/allowance.ts'
import { Permit } from '../../../src/engine/limits/permit.ts'
import { PermitPool } from '../../../src/engine/limits/permit-pool.ts'

const KEY = { handler: 'work' }
const createAllowance = () => new LimitAllowance(KEY, { concurrency: 2, rate: { max: 9, periodMs: 1000 } }, 0)

test("a second release of a permit does not free another run's slot", () => {
  const allowance = createAllowance()
  const host = { now: () => 0, changed: () => undefined }
  const [permit] = [1, 2].map(() => new Permit(host, [{ allowance, cost: 1, hasSlot: true }], false))
  permit.release()
  expect(() => permit.release()).toThrow('released twice (limits: work)')
  expect(allowance.used).toBe(1)
})

test('the counts of permits and rate tokens cannot become negative', () => {
  const allowance = createAllowance()
  allowance.take({ cost: 2, hasSlot: false })
  expect(() => allowance.release(0)).toThrow('none was in use')
  expect(() => allowance.begin(0, 3)).toThrow('only 2 had been taken')
  expect(() => allowance.returnStart(0, 3)).toThrow('only 2 had been taken')
})

test('a permit is not recalled from a node that is still waiting to receive it', () => {
  const pool = new PermitPool(KEY, () => 1)
  const request = { ...KEY, bound: { concurrency: 2 }, held: 0, wants: 2, starts: 0, back: 0, seen: 0, at: 0 }
  pool.receiveRequest('a', request, 1000)
  pool.balance(1000)
  pool.takeGrants()
  for (const node of ['b', 'c']) pool.receiveRequest(node, request, 2000)
  pool.balance(2000)
  expect(pool.takeGrants().map(({ grant }) => grant.quota)).toEqual([1, 0, 0])
})

test('no sequence of well-formed requests violates an invariant of the coordinator', () => {
  const count = fc.nat(6)
  const positive = fc.integer({ min: 1, max: 8 })
  const rate = fc.record({ max: positive, periodMs: fc.constant(1000) })
  const request = fc.record({
    ...{ held: count, wants: count, starts: count, back: count, unit: positive, life: fc.nat(1) },
    bound: fc.record({ concurrency: positive, rate }, { requiredKeys: [] }),
    pending: fc.option(count, { nil: undefined }),
  })
  const event = fc.tuple(fc.constantFrom('a', 'b', 'c', 'd'), request, count, fc.nat(400), fc.boolean())
  let grants = 0
  fc.assert(
    fc.property(fc.array(event, { maxLength: 30, size: 'max' }), events => {
      const pool = new PermitPool(KEY, () => ++grants)
      let now = 0
      for (const [node, request, unseenGrants, delayMs, endsTurn] of events) {
        now += delayMs
        pool.receiveRequest(
          node,
          { ...KEY, ...request, seen: Math.max(0, grants - unseenGrants), at: now },
          now,
        )
        if (!endsTurn) continue
        pool.expire(now, 2000, () => false)
        pool.balance(now)
        pool.takeGrants()
      }
    }),
    { numRuns: 300 },
  )
  expect(grants).toBeGreaterThan(1000)
})
