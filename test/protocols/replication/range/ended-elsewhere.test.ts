/** A store that was cut off goes on with an old copy of what has ended for all others, who have forgotten it since. */

import { expect, test } from 'vitest'
import type { Process } from '../../../../sim/replication/process.ts'
import type { Replica } from '../../../../src/protocols/replication/range/replica.ts'
import { Bed } from '../bed.ts'

const TASK = { everyMs: 1000, count: 1e6, runMs: 600 }

/** One of a range's three stores, by its place in the list, is cut off, and runs what the others cancel and forget. */
function forgottenBut(place: number): { bed: Bed; alone: string; others: string[] } {
  const bed = new Bed()
  const alone = bed.list()[place] as string
  const others = bed.list().filter(store => store !== alone)
  const call = bed.world.clients.call.bind(bed.world.clients)
  for (const id of ['task', 'stays'])
    bed.answered(call('create', id, bed.list()[0], { ...TASK, at: bed.inMs(500) }))
  bed.pass(1500)
  bed.cut([alone], others)
  bed.pass(5000)
  bed.answered(call('cancel', 'task', others[0]))
  bed.pass(10_000)
  expect(bed.starts('task').slice(-5)).toEqual(Array.from({ length: 5 }, () => alone))
  for (const store of others) {
    // All of their lists have confirmed the end, and no log is left that tells of it.
    const process = bed.site(store).process as Process
    process.stable(0, (process.replication.replica(0) as Replica).applied)
    expect(process.made.get(0, 'task')).toBe(undefined)
    bed.pass(20)
    bed.crash(store)
    bed.restart(store)
  }
  bed.pass(5000)
  return { bed, alone, others }
}

function isOver(bed: Bed): void {
  const { length } = bed.starts('task')
  bed.pass(5000)
  expect(bed.holders('task')).toEqual([])
  expect(bed.starts('task').length).toBe(length)
  expect(bed.holders('stays').length).toBe(3)
}

// Trace 76. A recurs, and C is cut off with its record. The others cancel it, all of their lists confirm that, and
// the record goes. C acts alone, and runs it on. After the heal C has changes of it that are in no other context:
// it is copied to all, and recurs for good. (rule 8)
test.each([0, 1, 2])('trace 76: a task that was cancelled does not come back from store %i', place => {
  const { bed } = forgottenBut(place)
  bed.heal()
  bed.pass(5000)
  isOver(bed)
})

test.each([0, 1, 2])('trace 76: nor if a run of it was asked for at store %i, and goes on', place => {
  const { bed, alone } = forgottenBut(place)
  bed.world.clients.call('trigger', 'task', alone)
  bed.pass(50)
  bed.heal()
  bed.pass(5000)
  isOver(bed)
})

test.each([0, 1, 2])('trace 76: who comes later finds the same, after a run at store %i', place => {
  const { bed, alone, others } = forgottenBut(place)
  const late = others[1] as string
  bed.crash(late)
  bed.world.clients.call('trigger', 'task', alone)
  bed.pass(50)
  bed.heal()
  bed.pass(8000)
  bed.restart(late)
  bed.pass(20_000)
  isOver(bed)
})
