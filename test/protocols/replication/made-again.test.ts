/** Two stores carry out one request, and do not hear each other: records that differ at equal contexts do not stay so. */

import { expect, test } from 'vitest'
import type { Process } from '../../../sim/replication/process.ts'
import type { ReplicationMessage } from '../../../src/protocols/replication/messages.ts'
import { Bed } from './bed.ts'

// Trace 75. A makes a task, runs it to its end, and dies before anybody hears of it. The caller asks B, which makes
// the same one; there it fails for good. A is back. The range has moved to C, which copies A's record first: it has
// ended, all have it, and it goes. Then C copies B's, which it does not have: it stays there, and nowhere else.
// (rule 9)
test('what may have ended at some of the stores is compared once all are in step, and not only after half an hour', () => {
  for (const isNoticed of [true, false]) {
    const bed = new Bed()
    const [owner, replica, third] = [...bed.list()] as [string, string, string]
    bed.answered(bed.world.clients.call('create', 'task', owner, { at: bed.inMs(600_000) }))
    bed.pass(2000)
    expect(bed.holders('task').length).toBe(3)
    // As if it had ended there under the other store's change.
    for (const store of [replica, third]) (bed.site(store).process as Process).made.drop(0, 'task')
    const process = bed.site(owner).process as Process
    if (isNoticed) process.made.madeAgain.add(0)
    process.replication.replica(0)?.received()
    bed.pass(10_000)
    expect(bed.holders('task').length).toBe(isNoticed ? 3 : 1)
  }
})

// Trace 78. A stand-in makes a task, and dies before anybody hears of it. The caller asks the owner, which makes the same
// one, and runs it. The stand-in is back. The owner copies its record, and retires its list before that copy is synced:
// by the owner's tail the replica has everything, and drops the ended record. Then the stand-in's comes, and lives. (rule 5)
test('trace 78: the end of a task stays at a replica until that has what the stores of a retired list had', () => {
  const bed = new Bed({ replicas: 2 })
  const [owner, replica] = [...bed.list()] as [string, string]
  const standIn = [...bed.world.sites.keys()].find(store => store !== owner && store !== replica) as string
  bed.crash(owner)
  bed.pass(10_000)
  expect(bed.list()).toContain(standIn)
  bed.crash(replica)
  bed.pass(10_000)
  bed.world.clients.call('create', 'task', standIn, { isGenerated: true, at: bed.inMs(3000) })
  bed.pass(100)
  expect(bed.holders('task')).toEqual([standIn])
  bed.crash(standIn)
  bed.restart(owner)
  bed.restart(replica)
  bed.pass(15_000)
  expect(bed.starts('task')).toHaveLength(1)
  // The owner's disk is slow, and so is the way from the stand-in to the replica.
  bed.site(owner).slowUntil = bed.world.agenda.now + 3000
  const { network } = bed.world
  const send = network.send.bind(network)
  network.send = (from, to, message: ReplicationMessage) => {
    if (from !== standIn || to !== replica || message.type !== 'copy-chunk') send(from, to, message)
    else bed.world.agenda.after(1000, () => send(from, to, message))
  }
  bed.restart(standIn)
  for (let i = 0; i < 200; i++) {
    bed.pass(50)
    expect(bed.holders('task').filter(store => store !== standIn)).toEqual([])
  }
  expect(bed.site(replica).process?.records.get(0, 'task')).toBeUndefined()
})
