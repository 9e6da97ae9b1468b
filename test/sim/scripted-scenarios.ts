/** Scenarios for the mutants that random seeds rarely expose. Each scenario fails an assertion if its mutant is injected. */

import { expect } from 'vitest'
import type { InjectedBugs } from '../../sim/replication/flaws.ts'
import { NodeFixture } from '../node/fixture.ts'
import { ReplicationFixture, replicaOf, spareOf } from '../protocols/replication/fixture.ts'

export const SCRIPTED_SCENARIOS = [
  { kind: 'node', mutant: 'retries-replaced', run: replaceDuringBackoff },
  { kind: 'replication', mutant: 'life forgotten with a dropped record', run: reuseDroppedId },
  { kind: 'replication', mutant: 'a chunk accepted after custody deleted', run: deleteRangeDuringCopy },
  { kind: 'replication', mutant: 'custody by a stale answer', run: answerEarlierRounds },
  { kind: 'replication', mutant: 'a round that takes any answer', run: answerEarlierRounds },
]

/** A run gets its retry although its recurring task is replaced in the meantime. */
async function replaceDuringBackoff(): Promise<void> {
  const bed = new NodeFixture()
  bed.handle('job', ({ attempt }) => (attempt === 1 ? Promise.reject(new Error('It failed.')) : undefined))
  await bed.start()
  const task = { id: 'a', name: 'job', every: '1m', retry: { base: '10s', jitter: false } }
  await bed.done(bed.node.schedule(task))
  await bed.until(62_000)
  await bed.done(bed.node.schedule({ ...task, payload: 'new' }))
  await bed.until(90_000)
  expect(bed.entered.map(({ attempt }) => attempt)).toEqual([1, 2])
}

/** Trace 10: reusing a completed ID creates a higher generation, even after the record is dropped. */
function reuseDroppedId(flaws?: InjectedBugs): void {
  const bed = new ReplicationFixture({}, {}, flaws)
  const [a] = bed.list()
  bed.answered(bed.world.clients.call('create', 'task', a, { madeAt: bed.inMs(5000) }))
  bed.pass(2500)
  expect(bed.site(a).process?.records.get(0, 'task')).toBeUndefined()
  // The clock of its second caller is behind that of the first.
  const again = bed.answered(bed.world.clients.call('create', 'task', a, { madeAt: bed.inMs(-5000) }))
  bed.pass(2500)
  const lives = bed.world.history.starts.filter(({ id }) => id === 'task').map(({ life }) => life)
  expect(lives).toHaveLength(2)
  expect(lives[1]).toBeGreaterThan(lives[0] as number)
  expect(again.outcome).toBe('done')
}

/** Trace 40: a chunk is discarded if its copy ends during the read. */
function deleteRangeDuringCopy(): void {
  const bed = new ReplicationFixture({ stores: 4 })
  const [a, , c] = [...bed.list()] as [string, string, string]
  const spare = spareOf(bed)
  for (let i = 0; i < 6; i++) bed.world.clients.call('create', `t${i}`, a, { at: bed.inMs(60_000) })
  // Wait until the send logs are trimmed, so that only a copy can deliver the changes.
  bed.pass(2500)
  const { process } = bed.site(spare)
  if (process === undefined) throw new Error('it is up')
  const late: Array<() => void> = []
  const load = process.load.bind(process)
  process.load = (range, ids, done) => void late.push(() => load(range, ids, done))
  bed.crash(c)
  for (let i = 0; i < 300 && late.length === 0; i++) bed.pass(20)
  const replica = replicaOf(bed, spare)
  expect([replica.activeCopies.incoming?.chunk, replica.messageQueue.isBusy]).toEqual([0, true])
  replica.deleteRange()
  expect(replica.messageQueue.isBusy).toBe(false)
  // The read ends after the deletion, which would otherwise remove the chunk's records too.
  const reads = late.splice(0)
  bed.pass(100)
  for (const read of reads) read()
  bed.pass(600)
  expect(process.records.of(0).size).toBe(0)
  expect(replica.applied.isEmpty).toBe(true)
  // The member is in the replica set, so it copies the range again.
  process.load = load
  for (const read of late.splice(0)) read()
  bed.pass(3000)
  expect(bed.holders('t3')).toContain(spare)
}

/** A former replica deletes its range only after the current replicas have responded to its current round. */
function answerEarlierRounds(): void {
  const bed = new ReplicationFixture({ stores: 4 })
  const [a, b, c] = bed.list()
  const spare = spareOf(bed)
  const { clients, network } = bed.world
  bed.answered(clients.call('create', 'task', a, { at: bed.inMs(60_000) }))
  bed.crash(c)
  bed.pass(6000)
  const send = network.send.bind(network)
  network.send = (from, to, message) =>
    send(from, to, to === spare && message.kind === 'answer' ? { ...message, number: 0 } : message)
  bed.restart(c)
  bed.pass(6000)
  expect(bed.list()).not.toContain(spare)
  expect(bed.holders('task')).toContain(spare)
  network.send = send
  bed.pass(20_000)
  expect(bed.holders('task')).toEqual([a, b, c].sort())
}
