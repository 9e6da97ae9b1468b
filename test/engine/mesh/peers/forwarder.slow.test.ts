/**
 * Covers cases that forwarder-model.slow.test.ts does not reach: large call volumes, full links and disconnecting clients.
 */

import { expect, test } from 'vitest'
import { VirtualClock } from '../../../../sim/virtual-clock.ts'
import { ForwardedCall } from '../../../../src/engine/mesh/peers/forwarded-calls.ts'
import { WaitingCalls } from '../../../../src/engine/mesh/peers/owner-lookup.ts'
import type { TaskRequest } from '../../../../src/engine/requests/request-router.ts'
import { DEADLINE_MS, definition, ForwarderFixture, StubClient } from '../../requests/forwarder-fixture.ts'

function schedule(bed: ForwarderFixture, client: StubClient, number: number, range = 0): void {
  bed.forwarder.schedule(client, number, [definition(`${range}-0-${number}-0`)], 0)
}

/** Schedules the same task ID on every call. */
function reschedule(bed: ForwarderFixture, client: StubClient, number: number, range = 0): void {
  bed.forwarder.schedule(client, number, [definition(`${range}-0-0`, `${number}`)], 0)
}

test('150,000 waiting calls for one range resume together, in order', async () => {
  const clock = new VirtualClock()
  const numbers: number[] = []
  const waiting = new WaitingCalls(
    clock,
    { again: { firstMs: 10, maxMs: 10 } },
    {
      probe: (_, told) => told(undefined),
      route: ({ call }) => numbers.push(call.number),
    },
  )
  const client = new StubClient()
  for (let i = 0; i < 150_000; i++)
    for (const part of new ForwardedCall(client, i, { method: 'task', id: 't' }, () => 0).parts)
      waiting.add(part)
  await clock.advanceBy(30)
  expect(numbers.length).toBe(150_000)
  expect(numbers.every((number, i) => number === i)).toBe(true)
})

test('30,000 changes queued behind an earlier change of the same task resume in order', async () => {
  const bed = new ForwarderFixture(1)
  const client = new StubClient()
  bed.open('a')
  bed.open('b')
  bed.owners[0] = 'a'
  reschedule(bed, client, 0)
  bed.owners[0] = 'b'
  for (let i = 1; i < 30_000; i++) reschedule(bed, client, i)
  await bed.clock.advanceBy(100)
  expect(bed.done.length).toBe(30_000)
  expect(bed.done.every((key, i) => key === `0-0-0/${i}`)).toBe(true)
})

test('dropping 60,000 calls of a disconnected client takes little CPU time', () => {
  const bed = new ForwarderFixture(1)
  const client = new StubClient()
  for (let i = 0; i < 60_000; i++) schedule(bed, client, i)
  const began = process.cpuUsage()
  bed.forwarder.gone(client)
  expect(process.cpuUsage(began).user / 1000).toBeLessThan(1000)
  expect(bed.forwarder.pending).toBe(0)
})

test('calls that time out together each get one response', async () => {
  const bed = new ForwarderFixture(1)
  const client = new StubClient()
  for (let i = 0; i < 5000; i++) schedule(bed, client, i)
  await bed.clock.advanceBy(2 * DEADLINE_MS)
  expect(client.answers.size).toBe(5000)
  for (const answers of client.answers.values()) expect(answers.length).toBe(1)
  expect(bed.forwarder.pending).toBe(0)
})

test('a batch of 100,000 tasks gets one response, with 1 or 256 ranges', async () => {
  for (const ranges of [1, 256]) {
    const bed = new ForwarderFixture(ranges)
    const client = new StubClient()
    bed.open('a')
    bed.open('b')
    for (let range = 0; range < ranges; range++) bed.owners[range] = range % 2 === 0 ? 'a' : 'b'
    const batch = Array.from({ length: 100_000 }, (_, i) => definition(`${i % ranges}-0-0-${i}`))
    bed.forwarder.schedule(client, 0, batch, 0)
    await bed.clock.advanceBy(100)
    expect(client.answers.get(0)?.map(results => results.length)).toEqual([100_000])
    expect(bed.done.length).toBe(100_000)
  }
})

test('waiting parts of a batch resume when their ranges get owners', async () => {
  const bed = new ForwarderFixture(2)
  const client = new StubClient()
  bed.open('a')
  bed.open('b')
  bed.known = range => ['a', 'b'][range]
  bed.hint = () => undefined
  bed.forwarder.schedule(client, 0, [definition('0-0-0'), definition('1-0-0')], 0)
  await bed.clock.advanceBy(50)
  bed.owners.splice(0, 2, 'a', 'b')
  await bed.clock.advanceBy(DEADLINE_MS / 2)
  expect(client.answers.get(0)).toEqual([[undefined, undefined]])
})

test('queued calls of a disconnected client are not sent', async () => {
  const bed = new ForwarderFixture(1)
  const client = new StubClient()
  bed.open('a')
  const link = bed.open('b')
  bed.owners[0] = 'a'
  bed.mute.add('a')
  reschedule(bed, client, 0)
  bed.owners[0] = 'b'
  reschedule(bed, client, 1)
  bed.forwarder.gone(client)
  expect(link.pending.size).toBe(0)
  await bed.clock.advanceBy(2 * DEADLINE_MS)
  expect(bed.done).toEqual([])
  expect(bed.clock.pending).toBe(0)
})

test('a database outage fails pending and new calls early, but not waits for results', async () => {
  let outage: Error | undefined
  const bed = new ForwarderFixture(1, { callDeadlineMs: 10_000 }, () => outage)
  const client = new StubClient()
  bed.forwarder.call(client, 0, { method: 'task', id: '0-0-0-0' })
  bed.forwarder.call(client, 1, { method: 'result', id: '0-0-1-0' })
  await bed.clock.advanceBy(4000)
  expect(client.answers.size).toBe(0)
  outage = new Error('connect ECONNREFUSED')
  await bed.clock.advanceBy(500)
  bed.forwarder.call(client, 2, { method: 'task', id: '0-0-2-0' })
  const failed = [[{ code: 'STORE_UNREACHABLE' }]]
  expect([0, 1, 2].map(call => client.answers.get(call))).toMatchObject([failed, undefined, failed])
})

test('an accepted result wait survives a range move to a full link', async () => {
  const bed = new ForwarderFixture(1, { callsMax: 1 })
  const client = new StubClient()
  bed.open('a')
  const link = bed.open('b')
  bed.owners[0] = 'a'
  bed.ends = false
  bed.forwarder.call(client, 0, { method: 'result', id: '0-0-0-0' })
  await bed.clock.advanceBy(50)
  link.isFull = true
  bed.owners[0] = 'b'
  bed.lose('a')
  await bed.clock.advanceBy(3 * DEADLINE_MS)
  expect(client.answers.size).toBe(0)
  link.isFull = false
  bed.ends = true
  await bed.clock.advanceBy(DEADLINE_MS)
  expect(client.answers.get(0)).toEqual([[undefined]])
})

test('calls waiting for an owner are limited by count and bytes, and the error names the limit', () => {
  const bed = new ForwarderFixture(1, { callsMax: 2 })
  const client = new StubClient()
  for (let i = 0; i < 3; i++)
    bed.forwarder.call(client, i, { method: 'cancel', id: `0-0-${i}-0`, caller: '00', n: i, madeAt: 0 })
  expect(client.answers.get(2)?.[0]?.[0]).toMatchObject({
    code: 'TOO_MANY',
    message:
      '2 requests are waiting for a response from other nodes, and the limit is 2. Await earlier calls first.',
  })
  const small = new ForwarderFixture(1, { bytesMax: 5 })
  schedule(small, client, 7)
  schedule(small, client, 8)
  expect(client.answers.get(8)?.[0]?.[0]?.message).toContain('7 bytes of tasks are waiting')
})

test('two changes stay in order if the node acquires the range between them', async () => {
  const bed = new ForwarderFixture(1)
  const client = new StubClient()
  bed.open('a')
  bed.known = () => 'a'
  bed.owners[0] = undefined
  reschedule(bed, client, 0)
  await bed.clock.advanceBy(4)
  reschedule(bed, client, 1)
  await bed.clock.advanceBy(1)
  bed.owners[0] = 'a'
  await bed.clock.advanceBy(DEADLINE_MS / 2)
  expect(bed.done).toEqual(['0-0-0/0', '0-0-0/1'])
})

test('two changes stay in order if a rejection for another range arrives between them', async () => {
  const bed = new ForwarderFixture(2)
  const client = new StubClient()
  bed.open('a')
  bed.known = () => 'a'
  reschedule(bed, client, 0, 1)
  await bed.clock.advanceBy(8)
  reschedule(bed, client, 1)
  await bed.clock.advanceBy(3)
  reschedule(bed, client, 2)
  await bed.clock.advanceBy(3)
  bed.owners[0] = 'a'
  await bed.clock.advanceBy(DEADLINE_MS / 2)
  expect(bed.done).toEqual(['0-0-0/1', '0-0-0/2'])
})

test('calls to a closing node are executed in order by the next owner', async () => {
  const bed = new ForwarderFixture(1)
  const client = new StubClient()
  bed.open('a')
  bed.owners[0] = 'here'
  bed.closing.add('here')
  reschedule(bed, client, 0)
  bed.forwarder.call(client, 1, { method: 'cancel', id: '0-0-0', n: 1 } as unknown as TaskRequest)
  await bed.clock.advanceBy(100)
  expect(bed.done).toEqual([])
  bed.owners[0] = 'a'
  await bed.clock.advanceBy(200)
  expect(bed.done).toEqual(['0-0-0/0', '0-0-0/1'])
  expect(client.answers.size).toBe(2)
})

test('a full store rejects a new change with STORE_FULL, and a possibly executed one with NOT_DURABLE', async () => {
  const bed = new ForwarderFixture(1)
  const client = new StubClient()
  bed.open('a')
  bed.owners[0] = 'a'
  schedule(bed, client, 0)
  await bed.clock.advanceBy(7)
  expect(bed.done).toHaveLength(1)
  bed.full.add('b')
  bed.lose('a')
  bed.open('b')
  bed.owners[0] = 'b'
  await bed.clock.advanceBy(200)
  schedule(bed, client, 1)
  await bed.clock.advanceBy(200)
  expect(client.answers.get(0)).toBeUndefined()
  expect(client.answers.get(1)).toMatchObject([[{ code: 'STORE_FULL' }]])
  await bed.clock.advanceBy(DEADLINE_MS)
  expect(client.answers.get(0)).toMatchObject([[{ code: 'NOT_DURABLE' }]])
})

test("a change does not wait for another task's change on an unresponsive node", async () => {
  const bed = new ForwarderFixture(1)
  const client = new StubClient()
  bed.open('a')
  bed.open('b')
  bed.owners[0] = 'a'
  bed.mute.add('a')
  schedule(bed, client, 0)
  bed.owners[0] = 'b'
  schedule(bed, client, 1)
  await bed.clock.advanceBy(10)
  expect(client.answers.get(1)).toEqual([[undefined]])
})

test('a rejected call that is never retried does not block other clients', async () => {
  const bed = new ForwarderFixture(1)
  const [first, second] = [new StubClient(), new StubClient()]
  bed.open('a')
  bed.known = () => 'a'
  bed.owners[0] = undefined
  schedule(bed, first, 0)
  await bed.clock.advanceBy(5)
  bed.forwarder.gone(first)
  bed.owners[0] = 'a'
  schedule(bed, second, 1)
  await bed.clock.advanceBy(100)
  expect(second.answers.get(1)).toEqual([[undefined]])
})

test('a timeout error names the unresponsive node and quotes only nodes that were contacted', async () => {
  const said = async (
    before: (bed: ForwarderFixture) => void,
    after: (bed: ForwarderFixture) => void,
  ): Promise<string> => {
    const bed = new ForwarderFixture(1)
    const client = new StubClient()
    bed.hint = () => undefined
    before(bed)
    schedule(bed, client, 0)
    await bed.clock.advanceBy(65)
    after(bed)
    await bed.clock.advanceBy(2 * DEADLINE_MS)
    const error = client.answers.get(0)?.[0]?.[0]
    return `${error?.code} ${error?.message}`
  }
  const silent = (bed: ForwarderFixture): void => {
    bed.owners[0] = 'a'
    bed.mute.add('a')
    for (const node of ['a', 'b']) bed.open(node)
  }
  const refusedElsewhere = (bed: ForwarderFixture): void => {
    bed.known = () => 'b'
    bed.lose('a')
  }
  const away = (bed: ForwarderFixture): void => {
    bed.known = () => 'c'
  }
  expect(await said(silent, refusedElsewhere)).toMatch(/^NOT_DURABLE Node a, which is responsible for /)
  expect(await said(silent, bed => bed.lose('a'))).toMatch(/^NOT_DURABLE Node a, which is responsible for /)
  expect(await said(away, () => undefined)).toBe(
    'NOT_OWNER No node accepted the call for the task within 1000 ms. Node c is responsible for the task, but is not connected to this node.',
  )
  expect(await said(refusedElsewhere, bed => bed.open('b'))).toBe(
    'NOT_OWNER No node accepted the call for the task within 1000 ms. The last response came from node b: not b',
  )
  expect(
    await said(
      () => undefined,
      () => undefined,
    ),
  ).toMatch(/^NOT_OWNER No node responsible for the task was found within 1000 ms/)
  const stranger = (bed: ForwarderFixture): void => {
    bed.rejection = 'a.example did not let this node in'
  }
  expect(await said(stranger, () => undefined)).toBe(
    'NOT_OWNER This node has not joined a mesh, so it cannot find the node responsible for the task. Nothing was changed. a.example did not let this node in',
  )
})

test('60,000 waiting calls cause only a few probes, then resume in order', async () => {
  const bed = new ForwarderFixture(4, { again: { firstMs: 20, maxMs: 500 } })
  const client = new StubClient()
  bed.known = () => 'a'
  bed.hint = () => undefined
  for (let i = 0; i < 60_000; i++) schedule(bed, client, i, i % 4)
  const link = bed.open('a')
  let asked = 0
  link.heard = () => asked++
  await bed.clock.advanceBy(20)
  // The new link gets one probe per range.
  expect(asked).toBeLessThanOrEqual(8)
  await bed.clock.advanceBy(500)
  expect(asked).toBeLessThanOrEqual(4 * 8)
  bed.owners.fill('a')
  await bed.clock.advanceBy(DEADLINE_MS / 2)
  expect(bed.done.length).toBe(60_000)
  for (let range = 0; range < 4; range++) {
    const calls = bed.done.filter(key => key.startsWith(`${range}-`)).map(key => Number(key.split('-')[2]))
    expect(calls.every((call, i) => call === 4 * i + range)).toBe(true)
  }
})

test('all result waits are resent without waiting for the first result', async () => {
  const bed = new ForwarderFixture(1)
  const client = new StubClient()
  bed.ends = false
  bed.known = () => 'a'
  bed.hint = () => undefined
  for (let i = 0; i < 200; i++) bed.forwarder.call(client, i, { method: 'result', id: `0-0-${i}-0` })
  const link = bed.open('a')
  await bed.clock.advanceBy(DEADLINE_MS / 2)
  expect(link.pending.size).toBeLessThan(200)
  bed.owners[0] = 'a'
  await bed.clock.advanceBy(DEADLINE_MS / 2)
  expect(link.pending.size).toBe(200)
})

test.each([[[undefined]], ['NOT_DURABLE']])(
  'late responses to a timed-out batch do not affect its retry: %s',
  async second => {
    const bed = new ForwarderFixture(2)
    const client = new StubClient()
    const list = [definition('0-0-0'), definition('1-0-0')]
    bed.owners.splice(0, 2, 'a', 'b')
    const links = ['a', 'b'].map(node => bed.open(node))
    for (const { node } of links) bed.mute.add(node)
    bed.forwarder.schedule(client, 0, list, 0)
    await bed.clock.advanceBy(2 * DEADLINE_MS)
    bed.forwarder.schedule(client, 1, list, 0)
    links[0]!.pending.get(1)!.done([undefined])
    links[1]!.pending.get(1)!.done(second)
    for (const { pending } of links) pending.get(2)!.done([undefined])
    expect(
      client.answers
        .get(0)
        ?.flat()
        .map(error => error?.code),
    ).toEqual(['NOT_DURABLE', 'NOT_DURABLE'])
    expect(client.answers.get(1)).toEqual([[undefined, undefined]])
  },
)

test('a call that arrives after the forwarder has stopped sets no timers', () => {
  const bed = new ForwarderFixture(1)
  bed.forwarder.stop()
  schedule(bed, new StubClient(), 0)
  expect(bed.clock.pending).toBe(0)
})
