/** A partitioned replica keeps running a task that the other replicas have cancelled and dropped. */

import { expect, test } from 'vitest'
import type { Process } from '../../../../sim/replication/process.ts'
import type { Replica } from '../../../../src/protocols/replication/range/replica.ts'
import { ReplicationFixture } from '../fixture.ts'

const TASK = { everyMs: 1000, count: 1e6, runMs: 600 }

/** Partitions the replica at index `place`. It keeps running a task that the other two cancel and drop. */
function forgottenBut(place: number): { bed: ReplicationFixture; alone: string; others: string[] } {
  const bed = new ReplicationFixture()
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
    // Mark the cancellation as stable, and restart so that no send log contains it.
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

function isOver(bed: ReplicationFixture): void {
  const { length } = bed.starts('task')
  bed.pass(5000)
  expect(bed.holders('task')).toEqual([])
  expect(bed.starts('task').length).toBe(length)
  expect(bed.holders('stays').length).toBe(3)
}

// Trace 76 (rule 8). A partitioned replica keeps running a recurring task that the others cancel and drop. After the
// partition, it has changes that no other version vector covers. Copying them must not resurrect the task.
test.each([0, 1, 2])('trace 76: partitioned replica %i does not resurrect a cancelled task', place => {
  const { bed } = forgottenBut(place)
  bed.heal()
  bed.pass(5000)
  isOver(bed)
})

test.each([0, 1, 2])(
  'trace 76: a run triggered on partitioned replica %i does not resurrect a cancelled task',
  place => {
    const { bed, alone } = forgottenBut(place)
    bed.world.clients.call('trigger', 'task', alone)
    bed.pass(50)
    bed.heal()
    bed.pass(5000)
    isOver(bed)
  },
)

test.each([0, 1, 2])(
  'trace 76: the task stays cancelled when a member returns after a run on replica %i',
  place => {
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
  },
)
