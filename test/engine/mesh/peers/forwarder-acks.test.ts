/** A client may resend a rejected call until it has sent the acknowledgement, so later calls must not overtake that call. */

import { beforeEach, expect, test, vi } from 'vitest'
import { fromWireError } from '../../../../src/model/wire/frame.ts'
import { DEADLINE_MS, definition, ForwarderFixture, StubClient } from '../../requests/forwarder-fixture.ts'

let bed: ForwarderFixture
let client: StubClient

const schedule = (number: number, id = '0-a') =>
  bed.forwarder.schedule(client, number, [definition(id, `${number}`)], 0)
const codeOf = (number: number) => client.answers.get(number)?.[0][0]?.code
const advance = (ms: number) => bed.clock.runUntil(() => false, ms)

beforeEach(() => {
  bed = new ForwarderFixture(1)
  client = Object.assign(new StubClient(), { resendsUpTo: 0 })
  bed.owners[0] = 'a'
})

const REJECTIONS = {
  'a full link': async () => {
    bed.open('a').isFull = true
    schedule(1)
    bed.links.get('a').isFull = false
  },
  'a missed deadline': async () => {
    schedule(1)
    await advance(DEADLINE_MS + 1)
    bed.open('a')
  },
  'a former owner': async () => {
    await rejectAtOwner()
    bed.owners[0] = 'b'
    bed.open('b')
  },
  'an owner on an earlier link': async () => {
    await rejectAtOwner()
    bed.lose('a')
    bed.open('a')
  },
}

async function rejectAtOwner() {
  bed.open('a')
  bed.full.add('a')
  schedule(1)
  await advance(50)
  bed.full.clear()
}

test.each(Object.keys(REJECTIONS))(
  'a change waits for the acknowledgement of a rejection by %s',
  async cause => {
    await REJECTIONS[cause]()
    expect(codeOf(1)).toBeDefined()
    schedule(2)
    schedule(3, '0-b')
    await advance(200)
    expect(bed.done).toEqual(['0-b/3'])
    bed.forwarder.confirmRejection(client, 1, 0)
    await advance(200)
    expect(bed.done).toEqual(['0-b/3', '0-a/2'])
  },
)

test.each(Object.keys(REJECTIONS))(
  'a client without acknowledgements does not wait after a rejection by %s',
  async cause => {
    client = new StubClient()
    await REJECTIONS[cause]()
    schedule(2)
    await advance(200)
    expect(bed.done).toEqual(['0-a/2'])
  },
)

test('a change needs no acknowledgement to reach the owner that remembers the rejection', async () => {
  await rejectAtOwner()
  schedule(2)
  await advance(50)
  expect(bed.done).toEqual(['0-a/2'])
})

test("the changes that were made before a deferred call's row was stored are rejected", async () => {
  await REJECTIONS['a full link']()
  for (const number of [2, 3, 4]) schedule(number)
  bed.forwarder.confirmRejection(client, 1, 3)
  expect([2, 3].map(codeOf)).toEqual(['NOT_OWNER', 'NOT_OWNER'])
  for (const number of [2, 3]) bed.forwarder.confirmRejection(client, number, 0)
  await advance(200)
  expect(bed.done).toEqual(['0-a/4'])
})

test('only a call that an earlier gateway or a lost link may have delivered is marked as resent', async () => {
  const link = bed.open('a')
  client.resendsUpTo = 1
  for (const number of [1, 2]) schedule(number, `0-${number}`)
  expect(link.resends).toBe(1)
  bed.lose('a')
  const next = bed.open('a')
  await advance(200)
  expect([next.resends, bed.done.length]).toEqual([2, 2])
})

test('a retry and the calls of another relay arrive in rounds of their own', async () => {
  const carryOut = vi.spyOn(bed, 'carryOut')
  bed.open('a')
  schedule(1)
  bed.lose('a')
  bed.full.add('a')
  bed.open('a')
  await advance(300)
  bed.full.clear()
  await advance(300)
  schedule(2)
  client = Object.assign(new StubClient(), { resendsUpTo: 0 })
  schedule(3)
  await advance(50)
  const namesOf = (...keys) =>
    carryOut.mock.calls.filter(([, key]) => keys.includes(key)).map(([, , { name }]) => name)
  for (const names of [namesOf('0-a/1'), namesOf('0-a/2', '0-a/3')]) {
    expect(names.length).toBeGreaterThan(1)
    expect(new Set(names).size).toBe(names.length)
  }
})

test('a change does not expire while the rejected call before it waits for a slow owner', async () => {
  bed = new ForwarderFixture(2)
  bed.owners.splice(0, 2, 'a', 'b')
  for (const set of [bed.mute, bed.working]) set.add('b')
  bed.open('a').isFull = true
  bed.open('b')
  bed.forwarder.schedule(client, 1, [definition('0-a', '1'), definition('1-a', '1')], 0)
  bed.links.get('a').isFull = false
  schedule(2)
  await advance(5.3 * DEADLINE_MS)
  expect(client.answers.size).toBe(0)
  bed.mute.clear()
  bed.lose('b')
  bed.open('b')
  await advance(200)
  bed.forwarder.confirmRejection(client, 1, 0)
  await advance(200)
  expect(bed.done).toEqual(['1-a/1', '0-a/2'])
})

test("a change that was in flight at a deferred call's acknowledgement is not sent to the next owner", async () => {
  await rejectAtOwner()
  bed.mute.add('a')
  schedule(2)
  bed.forwarder.confirmRejection(client, 1, 2)
  bed.lose('a')
  bed.owners[0] = 'b'
  bed.open('b')
  await advance(200)
  expect([codeOf(2), bed.done]).toEqual(['NOT_DURABLE', []])
})

test('a stored rejection is not retried', async () => {
  bed.open('a')
  schedule(1)
  bed.lose('a')
  const stored = fromWireError({ code: 'STORE_FULL', message: 'The disk is full.', isStored: true })
  vi.spyOn(bed, 'carryOut').mockImplementation((_, key) => (key.endsWith('?') ? undefined : stored))
  bed.open('a')
  await advance(100)
  expect(codeOf(1)).toBe('STORE_FULL')
})

test('a long chain of changes to an unavailable range fails within two deadlines', async () => {
  for (let number = 1; number <= 50; number++) schedule(number)
  bed.open('a').isFull = true
  for (let number = 51; number <= 100; number++) await advance(7).then(() => schedule(number))
  await advance(2 * DEADLINE_MS)
  expect(client.answers.size).toBe(100)
})

test.each([
  ['backfill', 'cancel'],
  ['cancel', 'backfill'],
])('%s and %s are never in flight together', (...methods) => {
  const link = bed.open('a')
  for (const [n, method] of methods.entries()) bed.forwarder.call(client, n + 1, { method, id: '0-a', n })
  expect(link.pending.size).toBe(1)
})
