/** A change counts as applied, and turns out not to be readable when its record is made at last. */

import { expect, test } from 'vitest'
import { RangeWriter } from '../../../../src/protocols/replication/range/range-changes.ts'
import { Bed } from '../bed.ts'

test('its hole is there after each sync, also one that began before', () => {
  const bed = new Bed()
  const [owner, replica] = bed.list() as [string, string, string]
  bed.answered(bed.world.clients.call('create', 'task', owner, { at: bed.inMs(60_000) }))
  bed.pass(1000)
  const range = bed.site(replica).process?.replication.replica(0)
  const dot = [...(range?.applied.cleanDots() ?? [])].find(({ n }) => n > 0)
  expect(bed.armed()).toEqual([owner])
  if (range === undefined || dot === undefined) throw new Error('nothing was written')
  const synced = range.flush(bed.world.agenda.now)
  range.remoteChanges.unreadable(dot.actor, dot.n)
  synced()
  expect(range.synced.holes).toEqual([dot])
  expect(range.synced.covers(dot.actor, dot.n)).toBe(false)
})

test('the next own change does not wait for it elsewhere', () => {
  const own = new RangeWriter()
  own.addCause(1, 5)
  own.addCause(2, 1)
  own.limitCause(1, 2)
  own.limitCause(2, 0)
  expect(own.takeCauses()).toEqual([{ actor: 1, n: 2 }])
})
