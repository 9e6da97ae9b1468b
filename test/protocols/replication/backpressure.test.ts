/** A member receives changes and copies only as fast as its memory allows. */

import { expect, test, vi } from 'vitest'
import type { Process } from '../../../sim/replication/process.ts'
import { ReplicationFixture } from './fixture.ts'

const COPY = { chunkRecordsMax: 1, chunkBytesMax: 4096, retryMs: 200, patienceMs: 2000, concurrency: 2 }
const IDS = Array.from({ length: 80 }, (_, i) => `t${i}`)

/** Restarts a member that has missed more changes of every range than the logs retain. */
function withStaleMember(): { bed: ReplicationFixture; stale: string } {
  const bed = new ReplicationFixture({ ranges: 8 }, { copy: COPY, log: { changesMax: 2, bytesMax: 65_536 } })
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
    const copies = replicas.flatMap(({ activeCopies }) => activeCopies.incoming ?? [])
    const active = copies.filter(({ requestedAt }) => Number.isFinite(requestedAt))
    for (const { length } of Map.groupBy(active, ({ from }) => from).values())
      mostActive = Math.max(mostActive, length)
    mostWaiting = Math.max(mostWaiting, copies.length - active.length)
  }
  expect(mostActive).toBe(COPY.concurrency)
  expect(mostWaiting).toBeGreaterThan(0)
  for (const id of IDS) expect(bed.holders(id)).toContain(stale)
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
