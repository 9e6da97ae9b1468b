/** A member that is started again with another secret, over real connections. */

import { afterEach, beforeEach, expect, test } from 'vitest'
import { eventually, LoopbackNodes, ownedOf } from '../../support/loopback-nodes.ts'

let all: LoopbackNodes

beforeEach(async () => {
  all = await LoopbackNodes.make()
})

afterEach(() => all.close())

test('a member restarted with a wrong secret runs nothing and rejects calls until the secret is fixed', async () => {
  const [one, two, three] = await all.three()
  await one.node.schedule({ id: 'each-second', name: 'work', cron: '* * * * * *' })
  await all.stop(three)
  const again = { name: 'c', address: three.address, to: [one.address, two.address], expect: 3 }
  const other = await all.start({ ...again, secret: 'what nobody else knows' })
  const call = other.node.schedule({ id: 'late', name: 'work', after: 0 }).catch(error => error)
  await eventually(async () => (await ownedOf(one)) + (await ownedOf(two)) === 256, 'the two act for all')
  expect(await call).toMatchObject({ code: 'NOT_OWNER', message: expect.stringContaining('secrets') })
  // Wait longer than a partitioned node does before it continues in isolation.
  await new Promise(resolve => setTimeout(resolve, 10_000))
  expect(await ownedOf(other)).toBe(0)
  expect(other.ran).toEqual([])
  expect((await other.node.status()).mesh).toMatchObject({
    ready: false,
    missing: expect.stringContaining('secrets'),
    refusals: expect.arrayContaining([expect.objectContaining({ code: 'SECRET_DIFFERS' })]),
  })
  expect((await one.node.status()).mesh?.ready).toBe(true)
  await all.stop(other)
  const right = await all.start(again)
  await eventually(async () => (await ownedOf(right)) > 0, 'it acts again')
})

test('a member releases its ranges when all peers restart with a new secret', async () => {
  const [one, two, three] = await all.three()
  const secret = 'the new one, known to the two'
  await all.stop(one)
  const first = await all.start({ name: 'a', address: one.address, to: [two.address], expect: 3, secret })
  await all.stop(two)
  const second = await all.start({ name: 'b', address: two.address, to: [one.address], expect: 3, secret })
  await eventually(
    async () => (await ownedOf(first)) + (await ownedOf(second)) === 256,
    'the two act for all',
  )
  await eventually(async () => (await ownedOf(three)) === 0, 'the third acts for nothing')
  await expect(three.node.schedule({ id: 'late', name: 'work' })).rejects.toThrow(/secrets/)
})
