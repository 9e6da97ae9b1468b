/** A member receives changes and copies only as fast as its memory allows. */

import { expect, test, vi } from 'vitest'
import type { Process } from '../../../sim/replication/process.ts'
import type { CopyChunk } from '../../../src/protocols/replication/messages.ts'
import { CopySlots } from '../../../src/protocols/replication/range/copy-slots.ts'
import { CopyReceiver, CopySender } from '../../../src/protocols/replication/range/range-copy.ts'
import { ReplicationFixture } from './fixture.ts'

const COPY = { chunkRecordsMax: 1, chunkBytesMax: 4096, retryMs: 200, patienceMs: 2000, concurrency: 2 }
const IDS = Array.from({ length: 80 }, (_, i) => `t${i}`)

/** Restarts a member that has missed more changes of every range than the logs retain. */
function withStaleMember(concurrency = COPY.concurrency): { bed: ReplicationFixture; stale: string } {
  const bed = new ReplicationFixture(
    { ranges: 8 },
    { copy: { ...COPY, concurrency }, log: { changesMax: 2, bytesMax: 65_536 } },
  )
  const [first, , stale] = bed.list() as [string, string, string]
  bed.crash(stale)
  bed.pass(1500)
  for (const id of IDS) bed.answered(bed.world.clients.call('create', id, first, { at: bed.inMs(600_000) }))
  bed.restart(stale)
  return { bed, stale }
}

function overload(bed: ReplicationFixture, store: string): Disposable {
  return vi.spyOn(bed.site(store).process as Process, 'isOverloaded').mockReturnValue(true)
}

test('a member copies a limited number of ranges from each sender, and the others follow', () => {
  const { bed, stale } = withStaleMember()
  let [mostActive, mostWaiting] = [0, 0]
  for (let ms = 0; ms < 5000; ms++) {
    bed.pass(1)
    const replicas = [...(bed.site(stale).process?.replication.replicas() ?? [])]
    // The member takes over the ranges for which it is the first choice, and those copies do not wait.
    const copies = replicas
      .filter(({ list }) => list[0] !== stale)
      .flatMap(({ activeCopies }) => activeCopies.incoming ?? [])
    const active = copies.filter(({ isWaiting }) => !isWaiting)
    for (const { length } of Map.groupBy(active, ({ from }) => from).values())
      mostActive = Math.max(mostActive, length)
    mostWaiting = Math.max(mostWaiting, copies.length - active.length)
  }
  expect(mostActive).toBe(COPY.concurrency)
  expect(mostWaiting).toBeGreaterThan(0)
  for (const id of IDS) expect(bed.holders(id)).toContain(stale)
})

test('an offer that was in flight when the copy ended starts no second copy', () => {
  const { bed, stale } = withStaleMember()
  const process = bed.site(stale).process as Process
  const incoming = (): CopyReceiver | undefined => process.replication.replica(0)?.activeCopies.incoming
  for (let ms = 0; ms < 5000 && incoming() === undefined; ms++) bed.pass(1)
  const { from } = incoming() as CopyReceiver
  for (let ms = 0; ms < 5000 && incoming() !== undefined; ms++) bed.pass(1)
  process.receive(from, { type: 'copy-offer', range: 0 })
  expect(incoming()).toBeUndefined()
  bed.pass(COPY.patienceMs)
  process.receive(from, { type: 'copy-offer', range: 0 })
  expect(incoming()).toBeDefined()
})

test('a sender does not retain the final chunk, but can repeat it', () => {
  const { bed, stale } = withStaleMember()
  const replica = bed.site(bed.list().find(store => store !== stale)).process.replication.replica(0)
  const sender = new CopySender(new CopyReceiver(1, 0, 'sender', [], 0).want, replica.applied, 0)
  const chunks: CopyChunk[] = []
  const request = (number: number): void => {
    sender.chunk(number, replica.parts.host.records, COPY, 0, chunk => chunks.push(chunk))
    bed.pass(100)
  }
  do request(chunks.length)
  while (chunks.at(-1).upTo !== undefined)
  request(chunks.length - 1)
  expect(chunks.at(-1).records).toEqual(chunks.at(-2).records)
  expect(chunks.at(-1)).not.toBe(chunks.at(-2))
})

test('a takeover copies its range although no slot is free', () => {
  const { bed, stale } = withStaleMember(0)
  bed.pass(1500)
  const owned = IDS.filter(id => bed.list(bed.world.rangeOf(id))[0] === stale)
  expect(owned).not.toEqual([])
  expect(IDS.filter(id => bed.holders(id).includes(stale))).toEqual(owned)
})

test('an owner that lacks changes copies them although no slot is free', () => {
  const bed = new ReplicationFixture({}, { copy: { ...COPY, concurrency: 0 } })
  const [owner, other] = bed.list()
  const { process } = bed.site(owner)
  process.receive(other, { type: 'copy-offer', range: 0 })
  expect(process.replication.replica(0).activeCopies.incoming.isWaiting).toBe(false)
})

test("the sender's other chunks postpone a repeated request, but not until the copy times out", () => {
  const slots = new CopySlots(2)
  const copy = new CopyReceiver(1, 0, 'sender', [], 0)
  slots.acquire(copy, () => {
    copy.requestedAt = 0
  })
  slots.chunkArrived(new CopyReceiver(2, 1, 'other', [], 0), 100)
  expect(slots.retryTimeOf(copy, COPY)).toBe(200)
  slots.chunkArrived(new CopyReceiver(3, 1, 'sender', [], 0), 150)
  expect(slots.retryTimeOf(copy, COPY)).toBe(350)
  slots.chunkArrived(new CopyReceiver(4, 1, 'sender', [], 0), 1900)
  expect(slots.retryTimeOf(copy, COPY)).toBe(1200)
})

test('an overloaded member postpones its copies', () => {
  const { bed, stale } = withStaleMember()
  {
    using _ = overload(bed, stale)
    bed.pass(3000)
    for (const id of IDS) expect(bed.holders(id)).not.toContain(stale)
  }
  bed.pass(5000)
  for (const id of IDS) expect(bed.holders(id)).toContain(stale)
})

test('an overloaded replica takes no changes, and catches up afterwards', () => {
  const bed = new ReplicationFixture()
  const [owner, other, slow] = bed.list() as [string, string, string]
  {
    using _ = overload(bed, slow)
    bed.world.clients.call('create', 't', owner, { at: bed.inMs(60_000) })
    bed.pass(1000)
    expect(bed.holders('t')).toEqual([owner, other].sort())
  }
  bed.pass(2000)
  expect(bed.holders('t')).toContain(slow)
})
