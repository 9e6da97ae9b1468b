/** In-memory members replicate data, but do not count toward durable acknowledgements or range deletion. */

import { describe, expect, test } from 'vitest'
import type { Dot } from '../../../src/model/task/versions.ts'
import { ackViewOf, countReplicas } from '../../../src/protocols/replication/acknowledgements.ts'
import { ReplicationFixture } from './fixture.ts'

describe('in-memory replicas', () => {
  test("count toward the 'any' acknowledgement level, but not 'majority'", () => {
    const [owner, ...others] = new ReplicationFixture().list() as [string, ...string[]]
    const bed = new ReplicationFixture({ memoryOnly: others })
    bed.world.clients.call('create', 'task', owner, { at: bed.inMs(60_000) })
    bed.pass(1000)
    expect(bed.holders('task')).toEqual([...bed.list()].sort())
    const replica = bed.site(owner).process?.replication.replica(0)
    const dot = replica?.applied.dots().next().value
    if (replica === undefined || dot === undefined) throw new Error('it has written')
    const counts = (['any', 'majority'] as const).map(copies =>
      countReplicas({ ...dot, copies }, ackViewOf(replica)),
    )
    expect(counts).toEqual([3, 1])
    const told: string[] = []
    replica.acknowledge(dot, 'any', copies => told.push(`any ${copies}`))
    replica.acknowledge(dot, 'majority', copies => told.push(`majority ${copies}`))
    bed.pass(500)
    expect(told).toEqual(['any 3'])
  })

  test("count toward 'majority' if no replica has a disk", () => {
    const memoryOnly = new ReplicationFixture().list()
    const bed = new ReplicationFixture({ memoryOnly })
    const op = bed.world.clients.call('create', 'task', memoryOnly[0] as string, { at: bed.inMs(60_000) })
    bed.pass(1000)
    const replica = bed.site(memoryOnly[0] as string).process?.replication.replica(0)
    const told: string[] = []
    replica?.acknowledge(replica.applied.dots().next().value as Dot, 'majority', copies =>
      told.push(`${copies}`),
    )
    bed.pass(500)
    expect(op.answeredAt).toBeGreaterThan(0)
    expect(told).toEqual(['3'])
  })

  test('do not allow a former replica to delete its durable copy', () => {
    const list = new ReplicationFixture({ stores: 4 }).list() as [string, string, string]
    const [, ...others] = list
    const bed = new ReplicationFixture({ stores: 4, memoryOnly: others })
    expect(bed.list()).toEqual(list)
    const [away] = list
    const spare = bed.world
      .runningMembers()
      .map(({ disk }) => disk.store)
      .find(store => !list.includes(store)) as string
    bed.world.clients.call('create', 'task', away, { at: bed.inMs(60_000) })
    bed.pass(1000)
    bed.crash(away)
    bed.pass(5000)
    expect(bed.holders('task')).toContain(spare)
    bed.restart(away)
    bed.pass(5000)
    // Only one replica has a disk, and the write quorum is two.
    expect(bed.role(spare)).toBe('outside')
    expect(bed.holders('task')).toEqual([...list, spare].sort())
  })
})
