/** A deferred change counts as applied, but turns out to be unreadable when its record is built. */

import { expect, test } from 'vitest'
import { RangeWriter } from '../../../../src/protocols/replication/range/range-changes.ts'
import { ReplicationFixture } from '../fixture.ts'

test('the hole for an unreadable change survives a sync that started earlier', () => {
  const bed = new ReplicationFixture()
  const [owner, replica] = bed.list() as [string, string, string]
  bed.answered(bed.world.clients.call('create', 'task', owner, { at: bed.inMs(60_000) }))
  bed.pass(1000)
  const range = bed.site(replica).process?.replication.replica(0)
  const dot = [...(range?.applied.contiguousDots() ?? [])].find(({ n }) => n > 0)
  expect(bed.armed()).toEqual([owner])
  if (range === undefined || dot === undefined) throw new Error('nothing was written')
  const synced = range.flush(bed.world.agenda.now)
  range.remoteChanges.markUnreadable(dot.actor, dot.n)
  synced()
  expect(range.synced.holes).toEqual([dot])
  expect(range.synced.covers(dot.actor, dot.n)).toBe(false)
})

test('the next local change does not depend on an unreadable change', () => {
  const own = new RangeWriter()
  own.addDependency(1, 5)
  own.addDependency(2, 1)
  own.limitDependency(1, 2)
  own.limitDependency(2, 0)
  expect(own.takeDependencies()).toEqual([{ actor: 1, n: 2 }])
})
