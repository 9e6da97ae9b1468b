/**
 * Regression scenarios (traces) that the explorer found, and scenarios with slow reads. The rule numbers refer to
 * docs/internals/replication.md.
 */

import { expect, test } from 'vitest'
import {
  type ChangeBatch,
  changesOf,
  singleChangeBatch,
} from '../../../src/protocols/replication/change-batch.ts'
import type { AppendMessage, ReplicationMessage } from '../../../src/protocols/replication/messages.ts'
import { ReplicationFixture, replicaOf, spareOf } from './fixture.ts'

// Trace 33 (rule 4). A task with a generated ID is created, completed and dropped, but the response is lost. The caller
// retries at an activating member. If that member accepted the retry immediately, the task would run again.
test('trace 33: a retried creation with a generated ID waits for activation', () => {
  const bed = new ReplicationFixture()
  const [a, b, c] = [...bed.list()] as [string, string, string]
  bed.world.clients.responseLossRate = 1
  const op = bed.world.clients.call('create', 'task', a, { isGenerated: true })
  bed.pass(2500)
  expect(bed.starts('task')).toEqual([a])
  expect(bed.site(b).process?.records.get(0, 'task')).toBeUndefined()
  for (const store of [a, b, c]) bed.crash(store)
  bed.world.clients.responseLossRate = 0
  bed.restart(a)
  bed.pass(900)
  // The caller keeps retrying, but an activating member accepts only first attempts.
  expect(bed.role(a)).toBe('activating')
  expect(replicaOf(bed, a).acceptsGeneratedIds).toBe(true)
  expect(op.answeredAt).toBeNaN()
  bed.restart(b)
  bed.restart(c)
  expect(bed.answered(op).outcome).toBe('done')
  bed.pass(1000)
  expect(bed.starts('task')).toEqual([a])
})

// Trace 34. A disk sync is in flight while the range is deleted. If its completion restored the synced version vector,
// the member would claim data that it has deleted.
test('trace 34: a sync that completes after range deletion does not restore the version vector', () => {
  const bed = new ReplicationFixture()
  const [a, b] = [...bed.list()] as [string, string]
  bed.answered(bed.world.clients.call('create', 'task', a, { at: bed.inMs(60_000) }))
  bed.pass(500)
  const replica = replicaOf(bed, b)
  expect(replica.applied.isEmpty).toBe(false)
  const synced = replica.flush(bed.world.agenda.now)
  replica.deleteRange()
  while (replica.role === 'deleting') bed.pass(0.1)
  expect(replica.synced.isEmpty).toBe(true)
  synced()
  expect(replica.synced.isEmpty).toBe(true)
})

// Trace 35 (rule 11). The first replica has handed the range over but stays in the mesh. A member outside the replica
// set keeps sending follow-ups to it, so it must forward them.
test('trace 35: a previous owner forwards a follow-up to the new owner', () => {
  const bed = new ReplicationFixture({ stores: 4 })
  const [a, b] = [...bed.list()] as [string, string]
  const spare = spareOf(bed)
  bed.site(a).process?.replication.handOver()
  bed.pass(500)
  expect(bed.armed()).toEqual([b])
  const deliveries: string[] = []
  const send = bed.world.network.send.bind(bed.world.network)
  bed.world.network.send = (from, to, message: ReplicationMessage) => {
    if (message.type === 'deliver') deliveries.push(`${from} ${to} ${message.hops}`)
    else send(from, to, message)
  }
  const followUp = { source: 1, id: 'task', definition: new Uint8Array(0), origin: spare, hops: 2 }
  bed.site(a).process?.receive(spare, { type: 'deliver', range: 0, ...followUp })
  expect(deliveries).toEqual([`${a} ${b} 1`])
  bed.site(a).process?.receive(spare, { type: 'deliver', range: 0, ...followUp, hops: 0 })
  expect(deliveries).toHaveLength(1)
})

// Trace 36. Three replicas act as owners, and all stay unconfirmed because a member was wiped. Unconfirmed owners must
// announce their ownership too, or none would yield.
test('trace 36: competing owners yield to the first replica, even when unconfirmed', () => {
  const bed = new ReplicationFixture()
  const [a, b, c] = [...bed.list()] as [string, string, string]
  bed.pass(2000)
  for (const store of [b, c]) {
    const replica = replicaOf(bed, store)
    replica.isTemporaryOwner = true
    replica.updateRole(bed.world.agenda.now)
  }
  bed.pass(30)
  for (const store of [a, b, c]) replicaOf(bed, store).unsure = true
  bed.pass(2000)
  expect(bed.armed()).toEqual([a])
})

// Trace 39 (rule 7). A member has deleted a range's version vector and is about to delete the records. If a view change
// saved the vector again, it would cover deleted records after a crash.
test('trace 39: a view change during range deletion does not persist the version vector again', () => {
  const bed = new ReplicationFixture({ stores: 4 })
  const [a, b, c] = [...bed.list()] as [string, string, string]
  bed.answered(bed.world.clients.call('create', 'task', a, { at: bed.inMs(60_000) }))
  bed.pass(500)
  bed.site(b).slowUntil = Number.POSITIVE_INFINITY
  replicaOf(bed, b).deleteRange()
  bed.world.remove(c)
  expect(bed.role(b)).toBe('deleting')
  bed.site(b).slowUntil = 0
  bed.pass(1000)
  const kinds = bed.site(b).disk.entries.map(({ kind }) => kind)
  const [gone, deleted] = [kinds.indexOf('delete-state'), kinds.indexOf('delete-records')]
  expect(gone).toBeGreaterThan(-1)
  expect(kinds.slice(gone, deleted)).not.toContain('state')
  // The replica still remembers the former replica set.
  expect(replicaOf(bed, b).lists.all.map(({ members }) => [...members].sort())).toContainEqual(
    [a, b, c].sort(),
  )
  bed.pass(4000)
  expect(bed.holders('task')).toContain(b)
})

// Trace 40. The range is deleted while the records for a chunk are being read.
// Trace 41. A member outside the replica set has stored a chunk's records when the copy is aborted. It must still track
// the range, or the records would never be deleted.
test('trace 41: records from an aborted copy are eventually deleted', () => {
  const bed = new ReplicationFixture({ stores: 4 })
  const [a] = bed.list() as [string]
  const spare = spareOf(bed)
  for (let i = 0; i < 6; i++) bed.world.clients.call('create', `t${i}`, a, { at: bed.inMs(60_000) })
  bed.pass(500)
  const { process } = bed.site(spare)
  if (process === undefined) throw new Error('it is up')
  const late: Array<() => void> = []
  const page = process.page.bind(process)
  process.page = (...args) => void late.push(() => page(...args))
  process.receive(a, { type: 'copy-offer', range: 0 })
  for (let i = 0; i < 500 && late.length === 0; i++) bed.pass(2)
  expect(process.records.of(0).size).toBe(2)
  const want = replicaOf(bed, spare).activeCopies.incoming
  if (want === undefined) throw new Error('a copy comes in')
  process.receive(a, { type: 'copy-end', range: 0, copy: want.copy })
  process.page = page
  for (const read of late) read()
  bed.pass(20)
  expect(bed.role(spare)).toBe('outside')
  bed.pass(3000)
  expect(process.records.of(0).size).toBe(0)
})

/** Creates a mesh of 16 ranges that has just admitted a member. `send` is the original network function. */
function withNewcomer() {
  const bed = new ReplicationFixture({ ranges: 16 })
  const [founder] = bed.world.runningMembers()
  if (founder === undefined) throw new Error('one is up')
  const newcomer = bed.world.admit(founder)
  const send = bed.world.network.send.bind(bed.world.network)
  const replicas = () => [...(newcomer.process?.replication.replicas() ?? [])]
  return { bed, store: newcomer.disk.store, send, replicas }
}

// Trace 51 (rule 4). A new member is first in a replica set, but slow responses hide which replicas are ready. If it
// became an unconfirmed owner after 1 s, there would be two owners. It could also copy a stale record from a former
// replica and rerun a completed task.
test('trace 51: a new member without data waits to learn which replicas are ready', () => {
  const { bed, store, send, replicas } = withNewcomer()
  // The new member appears live, but receives no replication messages.
  bed.world.network.send = (from, to, message: ReplicationMessage) => {
    if (to !== store) send(from, to, message)
  }
  bed.pass(100)
  const first = replicas().filter(({ list }) => list[0] === store)
  expect(first.length).toBeGreaterThan(0)
  for (const replica of first) {
    for (const other of replica.list) if (other !== store) replica.peer(other).resetProgress()
    replica.updateRole(bed.world.agenda.now)
  }
  bed.pass(4000)
  expect(first.map(({ role }) => role)).toEqual(first.map(() => 'activating'))
  bed.world.network.send = send
  bed.pass(2000)
  expect(first.map(({ role, unsure, ready }) => [role, unsure, ready])).toEqual(
    first.map(() => ['owner', false, true]),
  )
  for (const { range } of first) expect(bed.armed(range)).toEqual([store])
})

// Trace 52. A new replica queries its peers before any of them owns the range. It has all of their data, but becomes
// ready only through an owner's response. It must therefore query them again.
test('trace 52: a new replica repeats its query until an owner responds', () => {
  const { bed, store, send, replicas } = withNewcomer()
  let isEarly = true
  bed.world.network.send = (from, to, message: ReplicationMessage) => {
    const isWord = isEarly && to === store && message.type === 'tail'
    send(from, to, isWord ? { ...message, active: false } : message)
  }
  const listed = () => replicas().filter(({ list, role }) => list.includes(store) && role === 'replica')
  bed.pass(1500)
  expect(listed().filter(({ ready }) => !ready).length).toBeGreaterThan(0)
  isEarly = false
  bed.pass(3000)
  expect(listed().filter(({ ready }) => !ready)).toEqual([])
})

// Trace 62 (rule 5). Two of three replicas are down, and the third acknowledges completions with a temporary replica.
// Then those two crash and the first two return. They are a majority of the only replica set that they know, but must
// not assume that they have every acknowledged change.
test('trace 62: an owner stays unconfirmed if it may have missed a replica set while offline', () => {
  const bed = new ReplicationFixture({ stores: 4 })
  const [a, b, c] = [...bed.list()] as [string, string, string]
  const spare = spareOf(bed)
  for (const store of [b, c]) bed.crash(store)
  bed.pass(2000)
  expect(bed.list()).toEqual([a, b, c, spare])
  expect(bed.answered(bed.world.clients.call('create', 'task', a)).outcome).toBe('done')
  bed.pass(500)
  expect(bed.starts('task')).toEqual([a])
  for (const store of [a, spare]) bed.crash(store)
  for (const store of [b, c]) bed.restart(store)
  bed.pass(2000)
  // b and c are a majority of the set that they know, but neither was in the later write quorum.
  expect(bed.armed()).toEqual([b])
  expect([replicaOf(bed, b).unsure, bed.world.history.unsure]).toEqual([true, 1])
  // With only one member missing, every write quorum includes a live member.
  bed.restart(spare)
  bed.pass(3000)
  expect(bed.armed().map(store => replicaOf(bed, store).unsure)).toEqual([false])
})

test('a restarted member learns the replica sets from a peer and is confirmed without the full roster', () => {
  const bed = new ReplicationFixture({ stores: 6 })
  const [a, b, c, ...others] = [...bed.list(), ...bed.world.runningMembers().map(({ disk }) => disk.store)]
  const spares = others.filter(store => ![a, b, c].includes(store))
  for (const store of [b, c] as string[]) {
    bed.crash(store)
    bed.restart(store)
    bed.pass(1500)
    expect(replicaOf(bed, store).knowsAllLists).toBe(true)
  }
  expect(bed.armed()).toEqual([a])
  for (const store of [a, ...spares] as string[]) bed.crash(store)
  bed.pass(3000)
  expect(bed.armed()).toEqual([b])
  expect(bed.world.history.unsure).toBe(0)
})

// Trace 63 (rule 8). If A sent an unsynced task in a chunk and then crashed, B would hold a change that no version
// vector covers. A retried request would wait forever for that change to replicate.
test('trace 63: a copy contains only changes that its source has synced', () => {
  const bed = new ReplicationFixture({ seed: 3, stores: 4 })
  const [a] = bed.list() as [string]
  const spare = spareOf(bed)
  bed.answered(bed.world.clients.call('create', 't0', a, { at: bed.inMs(60_000) }))
  bed.pass(500)
  bed.site(a).slowUntil = Number.POSITIVE_INFINITY
  bed.world.clients.call('create', 't1', a, { at: bed.inMs(60_000) })
  bed.pass(5)
  const source = bed.site(a).process
  const copied = bed.site(spare).process
  if (source === undefined || copied === undefined) throw new Error('both are up')
  expect([...source.records.of(0).keys()]).toEqual(['t0', 't1'])
  expect(bed.site(a).disk.synced).toBeLessThan(bed.site(a).disk.entries.length)
  copied.receive(a, { type: 'copy-offer', range: 0 })
  bed.pass(30)
  expect([...copied.records.of(0).keys()]).toEqual([])
  bed.pass(800)
  expect([...copied.records.of(0).keys()]).toEqual(['t0', 't1'])
})

// Trace 64 (rule 8). Like trace 63, but the source's disk is destroyed during the copy. The receiver has the record,
// but never gets a version vector that covers it.
test.each([
  [false, 0],
  [true, 0],
  [false, 300],
])(
  'trace 64: a change known only from a copied record is replicated (replaced: %s, earlier missing changes: %i)',
  (isReplaced, missingCount) => {
    const bed = new ReplicationFixture({ seed: 3, stores: 4 }, { treeMs: 2000 })
    const [a, , c] = [...bed.list()] as [string, string, string]
    const spare = spareOf(bed)
    for (let i = 0; i < 6; i++) bed.world.clients.call('create', `t${i}`, a, { at: bed.inMs(60_000) })
    bed.pass(500)
    const send = bed.world.network.send.bind(bed.world.network)
    const held: Array<() => void> = []
    bed.world.network.send = (from, to, message: ReplicationMessage) => {
      if (message.type === 'append' || message.type === 'copy-offer') return
      if (message.type !== 'copy-chunk') send(from, to, message)
      else if (message.chunk === 0) held.push(() => send(from, to, message))
    }
    bed.crash(c)
    for (let i = 0; i < 300 && !bed.list().includes(spare); i++) bed.pass(20)
    // The callers of the missing changes do not retry.
    bed.world.clients.retryMs = 600_000
    for (let i = 0; i < missingCount; i++)
      bed.world.clients.call('create', `u${i}`, a, { at: bed.inMs(60_000) })
    if (missingCount > 0) bed.pass(30)
    bed.world.clients.retryMs = 9000
    const op = bed.world.clients.call('create', 'a0', a, { at: bed.inMs(600) })
    bed.pass(30)
    bed.site(spare).process?.receive(a, { type: 'copy-offer', range: 0 })
    bed.pass(20)
    for (const give of held) give()
    bed.pass(20)
    const { process } = bed.site(spare)
    if (process === undefined) throw new Error('it is up')
    expect([...process.records.of(0).keys()]).toEqual(['a0', 't0'])
    // A never restarts.
    bed.crash(a)
    bed.world.network.send = send
    bed.restart(c)
    bed.pass(4000)
    const [owner] = bed.armed() as [string]
    const dots = bed.site(owner).process?.records.get(0, 'a0')?.dots ?? []
    expect(replicaOf(bed, owner).applied.coversAll(dots)).toBe(false)
    if (isReplaced) bed.answered(bed.world.clients.call('create', 'a0', owner, { at: bed.inMs(600_000) }))
    expect(op.answeredAt).toBeNaN()
    expect(bed.answered(op, 12_000).outcome).toBe('done')
    expect(bed.starts('a0')).toEqual([owner])
    expect(replicaOf(bed, owner).applied.coversAll(dots)).toBe(missingCount === 0)
    const holders = bed.list().filter(store => bed.site(store).process?.records.get(0, 'a0') !== undefined)
    if (missingCount > 0) expect(holders.length).toBeGreaterThanOrEqual(2)
  },
)

test('writes continue after a version vector gains a change with holes before it', () => {
  const bed = new ReplicationFixture({ seed: 3 })
  const [a, b, c] = [...bed.list()] as [string, string, string]
  bed.answered(bed.world.clients.call('create', 't0', a, { at: bed.inMs(60_000) }))
  const replica = replicaOf(bed, a)
  const actor = bed.world.actors.learn(Uint8Array.of(9, 9, 9, 9, 9, 9, 9, 9))
  replica.mergeCopiedVector(replica.applied.withSingleChange(actor, 4), bed.world.agenda.now)
  bed.pass(1000)
  for (const store of [a, b, c]) expect(replicaOf(bed, store).applied.covers(actor, 4)).toBe(true)
  const create = (id: string) => bed.world.clients.call('create', id, undefined, { at: bed.inMs(60_000) })
  expect(bed.answered(create('t1'), 1200).outcome).toBe('done')
  // Check both an owner that restarts with the holes and an owner that got them from a copy.
  bed.crash(a)
  bed.restart(a)
  bed.pass(1500)
  expect(bed.answered(create('t2'), 1200).outcome).toBe('done')
  bed.crash(a)
  bed.pass(2000)
  expect(bed.answered(create('t3'), 1200).outcome).toBe('done')
})

test('messages that arrive during a read are queued or resent, and none is lost', () => {
  const bed = new ReplicationFixture()
  const [a, b] = [...bed.list()] as [string, string]
  const { process } = bed.site(b)
  if (process === undefined) throw new Error('it is up')
  const late: Array<() => void> = []
  const load = process.load.bind(process)
  process.load = (range, ids, done) => void late.push(() => load(range, ids, done))
  // B is still running an attempt, so it applies remote changes immediately.
  replicaOf(bed, b).remoteChanges.ownershipReleased()
  process.isBusy = () => true
  bed.world.clients.call('create', 't0', a, { at: bed.inMs(60_000) })
  bed.pass(20)
  for (let i = 1; i < 200; i++) {
    bed.world.clients.call('create', `t${i}`, a, { at: bed.inMs(60_000) })
    bed.pass(4)
  }
  // One read is pending, and B has applied no change.
  expect(late).toHaveLength(1)
  expect(bed.holders('t0')).not.toContain(b)
  process.load = load
  for (const read of late) read()
  // Wait for the maximum duration of a read.
  bed.pass(400)
  expect(bed.holders('t0')).toContain(b)
  // Changes that overflowed the message queue are resent or copied.
  bed.pass(10_000)
  for (const id of ['t1', 't199']) expect(bed.holders(id)).toContain(b)
  expect(bed.world.history.violations).toEqual([])
})

test.each([0, 1])('anti-entropy restores a record that replica %i lost silently', n => {
  const bed = new ReplicationFixture({}, { treeMs: 2000 })
  const list = bed.list()
  bed.answered(bed.world.clients.call('create', 'task', list[0], { at: bed.inMs(60_000) }))
  bed.pass(1000)
  bed
    .site(list[n] as string)
    .process?.records.of(0)
    .delete('task')
  expect(bed.holders('task')).toHaveLength(2)
  bed.pass(5000)
  expect(bed.holders('task')).toEqual([...list].sort())
})

// Trace 65 (rule 1). An owner's changes are lost during a partition. If every later send reset the retransmission
// timer, a busy range would not resend them and would acknowledge nothing.
test('trace 65: lost changes are retransmitted during continuous writes', () => {
  const bed = new ReplicationFixture()
  const [a, ...others] = [...bed.list()] as [string, string, string]
  const restore = others.map(store => {
    const { process } = bed.site(store)
    if (process === undefined) throw new Error(`${store} is up`)
    const { receive } = process
    process.receive = (from, message) => {
      if (message.type !== 'append') receive.call(process, from, message)
    }
    return () => Object.assign(process, { receive })
  })
  const lost = bed.world.clients.call('create', 'lost', a, { at: bed.inMs(60_000) })
  bed.pass(50)
  for (const each of restore) each()
  for (let i = 0; i < 20; i++) {
    bed.world.clients.call('create', `more-${i}`, a, { at: bed.inMs(60_000) })
    bed.pass(50)
  }
  expect(lost.outcome).toBe('done')
})

// Trace 77 (rule 12). A run finishes on the previous owner, and the new owner misses the outcome. Only owners push
// changes, so the new owner must request the outcome even while its own writes are in flight. Otherwise the run would
// stay open and no finished record could be dropped.
// A former owner also echoes the new owner's changes, which must not postpone that request (seed 6840300).
test.each([false, true])(
  'trace 77: a busy owner requests a change that only a replica has (echoes: %s)',
  echoes => {
    const bed = new ReplicationFixture()
    const [a, b, c] = [...bed.list()] as [string, string, string]
    const sent: AppendMessage[] = []
    bed.world.onSend = (_from, _to, message) => {
      if (message.type === 'append') sent.push(message)
    }
    bed.answered(bed.world.clients.call('create', 't0', a, { at: bed.inMs(60_000) }))
    bed.pass(1000)
    // Deliver a non-owner's change to only one replica.
    const [change] = [...changesOf(sent[0]?.batches[0] as ChangeBatch)]
    const bytes = change?.bytes as Uint8Array
    const actor = bed.world.actors.learn(Uint8Array.of(9, 9, 9, 9, 9, 9, 9, 9))
    const batches = [singleChangeBatch({ actor, n: 1 }, [], bytes)]
    bed.site(b).process?.receive(c, { type: 'append', range: 0, batches })
    for (let i = 0; i < 30; i++) {
      bed.world.clients.call('create', `more-${i}`, a, { at: bed.inMs(60_000) })
      if (echoes) for (const to of [a, c]) bed.site(to).process?.receive(b, sent[0] as AppendMessage)
      bed.pass(50)
    }
    expect(replicaOf(bed, b).applied.covers(actor, 1)).toBe(true)
    expect(replicaOf(bed, a).applied.covers(actor, 1)).toBe(true)
  },
)

test('a copy loses no record if a delayed request restarts its sender', () => {
  const bed = new ReplicationFixture()
  const [a, , c] = [...bed.list()] as [string, string, string]
  const { network, clients } = bed.world
  const send = network.send.bind(network)
  const requests: ReplicationMessage[] = []
  let isHeld = true
  network.send = (from, to, message: ReplicationMessage) => {
    if (message.type === 'copy-want') requests[message.chunk] = message
    const isPassed =
      message.type === 'copy-chunk' || (message.type === 'copy-want' && (message.chunk === 0 || !isHeld))
    if (isPassed || (from !== c && to !== c)) send(from, to, message)
  }
  for (let i = 0; i < 6; i++) clients.call('create', `t${i}`, a, { at: bed.inMs(60_000) })
  bed.pass(300)
  bed.site(c).process?.receive(a, { type: 'copy-offer', range: 0 })
  bed.pass(100)
  expect(requests).toHaveLength(2)
  // The sender forgets the copy, as after a timeout. The new task belongs in the chunk that has already arrived.
  replicaOf(bed, a).activeCopies.end()
  bed.answered(clients.call('create', 'a0', a, { at: bed.inMs(60_000) }))
  isHeld = false
  for (const request of [...requests]) {
    bed.site(a).process?.receive(c, request)
    bed.pass(100)
  }
  bed.pass(300)
  network.send = send
  bed.pass(4000)
  expect(bed.holders('a0')).toHaveLength(3)
})

// Seed 114238 of `flow-storm`. The writer of the dependency has lost its disk during a copy, so only a copy can deliver
// the dependent change. An owner that waits for that change holds the steps of its workflows.
test.each(['owner', 'replica'])('a change of the %s spreads although its dependency is in no log', role => {
  const bed = new ReplicationFixture()
  bed.answered(bed.world.clients.call('create', 'task', bed.list()[0] as string, { at: bed.inMs(60_000) }))
  const writer = replicaOf(bed, bed.list()[role === 'owner' ? 0 : 1] as string)
  const lost = bed.world.actors.learn(Uint8Array.of(9, 9, 9, 9, 9, 9, 9, 9))
  const { actor, nextN } = writer
  writer.wrote(new Uint8Array(1), 0, 1, [{ actor: lost, n: 2 }])
  writer.parts.endTurn()
  bed.pass(1000)
  expect(bed.list().filter(store => !replicaOf(bed, store).applied.covers(actor, nextN))).toEqual([])
})

test('a dependency that is in no log causes only one copy', () => {
  const bed = new ReplicationFixture()
  const [a, b] = [...bed.list()] as [string, string]
  bed.answered(bed.world.clients.call('create', 'task', a, { at: bed.inMs(60_000) }))
  const { network, actors } = bed.world
  const send = network.send.bind(network)
  const copies = new Set<number>()
  network.send = (from, to, message: ReplicationMessage) => {
    if (from === b && message.type === 'copy-want') copies.add(message.copy)
    send(from, to, message)
  }
  const writer = replicaOf(bed, a)
  const lost = actors.learn(Uint8Array.of(9, 9, 9, 9, 9, 9, 9, 9))
  const wrote = writer.wrote.bind(writer)
  const copiesAfterWrite = (n: number): number => {
    writer.wrote = (source, start, end) => wrote(source, start, end, [{ actor: lost, n }])
    bed.world.clients.call('create', `t${writer.nextN}`, a, { at: bed.inMs(60_000) })
    bed.pass(2000)
    expect(replicaOf(bed, b).applied.covers(writer.actor, writer.nextN - 1)).toBe(true)
    return copies.size
  }
  expect([3, 3, 2, 2, 3].map(copiesAfterWrite)).toEqual([1, 1, 2, 2, 2])
})
