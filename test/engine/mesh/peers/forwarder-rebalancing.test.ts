/** Tests forwarded calls while ranges move between reachable members. */

import { beforeEach, expect, test } from 'vitest'
import { CarillonError } from '../../../../src/errors.ts'
import { DEADLINE_MS, definition, ForwarderFixture, StubClient } from '../../requests/forwarder-fixture.ts'

let bed: ForwarderFixture
let client: StubClient

beforeEach(() => {
  bed = new ForwarderFixture(2)
  client = new StubClient()
  bed.isRebalancing = true
  bed.open('a')
})

const codesOf = (call: number) =>
  client.answers
    .get(call)
    ?.flat()
    .map(error => error?.code ?? 'ok')

test('a call waits beyond its deadline for a range that is moving', async () => {
  bed.forwarder.schedule(client, 0, [definition('0-0-0')], 0)
  await bed.clock.advanceBy(10 * DEADLINE_MS)
  expect(codesOf(0)).toBeUndefined()
  bed.owners[0] = 'a'
  await bed.clock.advanceBy(200)
  expect(codesOf(0)).toEqual(['ok'])
})

test('a waiting call fails within a second after the rebalancing has ended', async () => {
  bed.forwarder.schedule(client, 0, [definition('0-0-0')], 0)
  await bed.clock.advanceBy(3 * DEADLINE_MS + 1)
  bed.isRebalancing = false
  await bed.clock.advanceBy(1000)
  expect(codesOf(0)).toEqual(['NOT_OWNER'])
})

test('a call waits at most 20 s beyond its deadline, and its error names the whole wait', async () => {
  bed.forwarder.schedule(client, 0, [definition('0-0-0')], 0)
  await bed.clock.advanceBy(DEADLINE_MS + 19_900)
  expect(codesOf(0)).toBeUndefined()
  await bed.clock.advanceBy(200)
  expect(client.answers.get(0)?.[0][0]?.message).toMatch('within 21000 ms')
  expect(bed.forwarder.pending).toBe(0)
})

test.each([
  [true, 'ok'],
  [false, 'NOT_DURABLE'],
])('with rebalancing %s, a change that missed its write quorum ends as %s', async (isRebalancing, code) => {
  bed.isRebalancing = isRebalancing
  bed.owners[0] = 'a'
  bed.forwarder.schedule(client, 0, [definition('0-0-0')], 0)
  const { pending } = bed.links.get('a')!
  const [sent] = pending.values()
  pending.clear()
  sent.done('NOT_DURABLE')
  await bed.clock.advanceBy(500)
  expect(codesOf(0)).toEqual([code])
})

test('the second request of an inOrder list waits for the first, but other queues do not', async () => {
  const inOrder = (id: string, name: string) => ({ ...definition(id), name, policy: { inOrder: true } })
  bed.owners[1] = 'a'
  bed.forwarder.schedule(client, 0, [inOrder('0-0-first', 'mail')], 0)
  bed.forwarder.schedule(client, 1, [inOrder('1-0-second', 'mail')], 0)
  bed.forwarder.schedule(client, 2, [inOrder('1-0-other', 'report')], 0)
  await bed.clock.advanceBy(200)
  bed.owners[0] = 'a'
  await bed.clock.advanceBy(200)
  expect(bed.done).toEqual(['1-0-other', '0-0-first', '1-0-second'])
})

test('a local change that missed its write quorum is not rejected with TOO_MANY when its retry finds no room', async () => {
  bed = new ForwarderFixture(2, { callsMax: 1 })
  bed.isRebalancing = true
  bed.owners[0] = 'here'
  bed.carryOut = () => new CarillonError('NOT_DURABLE', 'too few')
  for (const call of [1, 0]) bed.forwarder.schedule(client, call, [definition(`${call}-0-0`)], 0)
  await bed.clock.advanceBy(100)
  expect(codesOf(0)).toEqual(['NOT_DURABLE'])
})
