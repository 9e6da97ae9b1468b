/** Tests that replicas converge after two disconnected members execute the same request. */

import { expect, test } from 'vitest'
import type { Process } from '../../../sim/replication/process.ts'
import type { ReplicationMessage } from '../../../src/protocols/replication/messages.ts'
import { ReplicationFixture } from './fixture.ts'

// Trace 75 (rule 9). A creates and completes a task, then crashes before replicating it. The caller retries at B, where
// the task fails permanently. The new owner C copies A's finished record and drops it. C then copies B's record, which
// remains only on C although the version vectors match.
test('a duplicate creation triggers a record comparison as soon as the replicas are in sync', () => {
  for (const isNoticed of [true, false]) {
    const bed = new ReplicationFixture()
    const [owner, replica, third] = [...bed.list()] as [string, string, string]
    bed.answered(bed.world.clients.call('create', 'task', owner, { at: bed.inMs(600_000) }))
    bed.pass(2000)
    expect(bed.holders('task').length).toBe(3)
    // Simulate the other member's change having ended the task on these replicas.
    for (const store of [replica, third]) (bed.site(store).process as Process).made.drop(0, 'task')
    const process = bed.site(owner).process as Process
    if (isNoticed) process.made.recreatedRanges.add(0)
    process.replication.replica(0)?.afterMessage()
    bed.pass(10_000)
    expect(bed.holders('task').length).toBe(isNoticed ? 3 : 1)
  }
})

// Trace 78 (rule 5). A temporary owner creates a task and crashes before replicating it. The caller retries at the
// owner, which runs the task. Later, the owner copies the temporary owner's record and retires that replica set before
// the copy is synced. If a replica dropped its finished record now, the late copy would resurrect the task.
test('trace 78: a replica keeps a finished record until it has the changes of a retired replica set', () => {
  const bed = new ReplicationFixture({ replicas: 2 })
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
  // Slow down the owner's disk and the link from the temporary owner to the replica.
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
