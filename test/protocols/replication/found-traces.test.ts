/** Traces that the explorer found, and those of reads that end late (docs/internals/replication.md). */

import { expect, test } from 'vitest'
import { batchOf, type ChangeBatch, changesOf } from '../../../src/protocols/replication/change-batch.ts'
import type { Append, ReplicationMessage } from '../../../src/protocols/replication/messages.ts'
import type { RangeReplica } from '../../../src/protocols/replication/range/range-replica.ts'
import { Bed } from './bed.ts'

function replicaOf(bed: Bed, store: string): RangeReplica {
  const replica = bed.site(store).process?.replication.replica(0)
  if (replica === undefined) throw new Error(`${store} does not hold the range`)
  return replica
}

function spareOf(bed: Bed): string {
  const list = bed.list()
  return bed.world.upSites().find(({ disk }) => !list.includes(disk.store))?.disk.store as string
}

// Trace 33. A minted creation is acknowledged, its answer lost, the task done and dropped. The caller repeats it to
// a store that is just activating, which takes minted creations at once, and runs it again. (rule 4)
test('trace 33: a minted creation that is repeated waits for activation, since it may be done and gone', () => {
  const bed = new Bed()
  const [a, b, c] = [...bed.list()] as [string, string, string]
  bed.world.clients.lostOf = 1
  const op = bed.world.clients.call('create', 'task', a, { isGenerated: true })
  bed.pass(2500)
  expect(bed.starts('task')).toEqual([a])
  expect(bed.site(b).process?.records.get(0, 'task')).toBeUndefined()
  for (const store of [a, b, c]) bed.crash(store)
  bed.world.clients.lostOf = 0
  bed.restart(a)
  bed.pass(900)
  // It is asked again and again, and takes what is new only.
  expect(bed.role(a)).toBe('activating')
  expect(replicaOf(bed, a).takesMinted).toBe(true)
  expect(op.answeredAt).toBeNaN()
  bed.restart(b)
  bed.restart(c)
  expect(bed.answered(op).outcome).toBe('done')
  bed.pass(1000)
  expect(bed.starts('task')).toEqual([a])
})

// Trace 34. A range is let go of; a sync that was under way ends after it, and its context is taken for synced
// again: the store says it has what it has deleted. (what waits for a sync is void once the range is let go)
test('trace 34: a sync that ends after the range was let go says nothing of it', () => {
  const bed = new Bed()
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

// Trace 35. The list passes its owner over, which has handed over and stayed; a relay from a store that holds
// nothing of the range goes to it for ever. (rule 11)
test('trace 35: who has handed the range over hands a relay on', () => {
  const bed = new Bed({ stores: 4 })
  const [a, b] = [...bed.list()] as [string, string]
  const spare = spareOf(bed)
  bed.site(a).process?.replication.handOver()
  bed.pass(500)
  expect(bed.armed()).toEqual([b])
  const relays: string[] = []
  const send = bed.world.network.send.bind(bed.world.network)
  bed.world.network.send = (from, to, message: ReplicationMessage) => {
    if (message.type === 'relay') relays.push(`${from} ${to} ${message.hops}`)
    else send(from, to, message)
  }
  const relay = { source: 1, id: 'task', definition: new Uint8Array(0), origin: spare, hops: 2 }
  bed.site(a).process?.receive(spare, { type: 'relay', range: 0, ...relay })
  expect(relays).toEqual([`${a} ${b} 1`])
  bed.site(a).process?.receive(spare, { type: 'relay', range: 0, ...relay, hops: 0 })
  expect(relays).toHaveLength(1)
})

// Trace 36. Three stand-ins each act since the owner of their view disowned the range; all are unsure for good, as
// a store was wiped, and only sure ones count as acting: none yields. (acting is told, sure or not)
test('trace 36: of several that act, also unsure ones, the later of the list yield', () => {
  const bed = new Bed()
  const [a, b, c] = [...bed.list()] as [string, string, string]
  bed.pass(2000)
  for (const store of [b, c]) {
    const replica = replicaOf(bed, store)
    replica.standIn = true
    replica.settle(bed.world.agenda.now)
  }
  bed.pass(30)
  for (const store of [a, b, c]) replicaOf(bed, store).unsure = true
  bed.pass(2000)
  expect(bed.armed()).toEqual([a])
})

// Trace 39. A store lets go of a range: the context is deleted, the records are about to be. A view comes that
// changes the list, and the state is saved, with the context. A crash, and it covers records that are gone. (rule
// 7, the explorer had not found it)
test('trace 39: a view that comes while a range is let go does not bring its context back to the disk', () => {
  const bed = new Bed({ stores: 4 })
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
  // And it knows that there was another list.
  expect(replicaOf(bed, b).lists.all.map(({ members }) => [...members].sort())).toContainEqual(
    [a, b, c].sort(),
  )
  bed.pass(4000)
  expect(bed.holders('task')).toContain(b)
})

// Trace 40. The records of a chunk are being read when the range is let go, and come after it is deleted. (reads)
test('trace 40: a chunk whose records were being read when its copy ended is not taken', () => {
  const bed = new Bed({ stores: 4 })
  const [a, , c] = [...bed.list()] as [string, string, string]
  const spare = spareOf(bed)
  for (let i = 0; i < 6; i++) bed.world.clients.call('create', `t${i}`, a, { at: bed.inMs(60_000) })
  // Until no log has the changes: only a copy brings them then.
  bed.pass(2500)
  const { process } = bed.site(spare)
  if (process === undefined) throw new Error('it is up')
  const late: Array<() => void> = []
  const load = process.load.bind(process)
  process.load = (range, ids, done) => void late.push(() => load(range, ids, done))
  bed.crash(c)
  for (let i = 0; i < 300 && late.length === 0; i++) bed.pass(20)
  const replica = replicaOf(bed, spare)
  expect([replica.activeCopies.incoming?.chunk, replica.inbox.isBusy]).toEqual([0, true])
  replica.deleteRange()
  expect(replica.inbox.isBusy).toBe(false)
  for (const read of late.splice(0)) read()
  bed.pass(600)
  expect(process.records.of(0).size).toBe(0)
  expect(replica.applied.isEmpty).toBe(true)
  // It is in the list: it copies anew.
  process.load = load
  for (const read of late.splice(0)) read()
  bed.pass(3000)
  expect(bed.holders('t3')).toContain(spare)
})

// Trace 41. A store outside of the list takes a chunk; between its records and the rest of it the copy ends. The
// records are there, and nobody minds them. (who holds anything of a range is in its custody)
test('trace 41: records of a copy that ended half way are in custody, and go', () => {
  const bed = new Bed({ stores: 4 })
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

/** A mesh of 16 ranges that has just let a store in; `send` is what its network did before a test changes that. */
function withNewcomer() {
  const bed = new Bed({ ranges: 16 })
  const [founder] = bed.world.upSites()
  if (founder === undefined) throw new Error('one is up')
  const newcomer = bed.world.admit(founder)
  const send = bed.world.network.send.bind(bed.world.network)
  const replicas = () => [...(newcomer.process?.replication.replicas() ?? [])]
  return { bed, store: newcomer.disk.store, send, replicas }
}

// Trace 51. A newcomer is first of a list. Who else is ready it has not been told: the machine is busy, answers
// take seconds. As none is, the first live one acts: after 1 s, unsure, while the owner of before acts as well,
// which has the newcomer for not ready. It copies from a store that was left out of the list a moment ago, with a
// task whose end that store never got, and runs what was completed 16 s before. (rule 4)
test('trace 51: a newcomer that nobody has told who is ready does not act for what it has nothing of', () => {
  const { bed, store, send, replicas } = withNewcomer()
  // It lives, as far as anybody can tell, and what it is told of ranges is late.
  bed.world.network.send = (from, to, message: ReplicationMessage) => {
    if (to !== store) send(from, to, message)
  }
  bed.pass(100)
  const first = replicas().filter(({ list }) => list[0] === store)
  expect(first.length).toBeGreaterThan(0)
  for (const replica of first) {
    for (const other of replica.list) if (other !== store) replica.peer(other).resetProgress()
    replica.settle(bed.world.agenda.now)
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

// Trace 52. A store that is new to a list asks who acts, and each answers: not I, as the one that will has not
// begun. It has all that they had, so none is asked again, and none that acts ever tells it so: it stays without
// the range's word, not ready, for good. (who waits for the word of one that acts asks anew)
test('trace 52: who waits for the word of one that acts asks again those who did not yet', () => {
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

// Trace 62. Two of the list A, B, C are down. C, with the stand-in D, has W, and acknowledges ends. Then both are
// down at once, and A and B come back. They have each other, which is a majority of the one list on their disks; A
// was sure, and ran again what had completed 5 s before. (rule 5)
test('trace 62: two that were away at once do not know of the list that acknowledged meanwhile, and are not sure', () => {
  const bed = new Bed({ stores: 4 })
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
  // A majority of the one list that they know of, and no store of the other that was a majority.
  expect(bed.armed()).toEqual([b])
  expect([replicaOf(bed, b).unsure, bed.world.history.unsure]).toEqual([true, 1])
  // With one of them at most could be something that nobody else has.
  bed.restart(spare)
  bed.pass(3000)
  expect(bed.armed().map(store => replicaOf(bed, store).unsure)).toEqual([false])
})

test('who restarts is told of the lists by who was there, and is sure without the rest of the roster', () => {
  const bed = new Bed({ stores: 6 })
  const [a, b, c, ...others] = [...bed.list(), ...bed.world.upSites().map(({ disk }) => disk.store)]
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

// Trace 63. A, with a slow disk, makes a task, and sends it in a chunk of a copy. A crashes before its sync, and
// comes back without it; the copy has ended half way. B has the task, with a dot that is in no context. The caller
// repeats its request, B knows it, and waits for ever for copies of that dot. (rule 8)
test('trace 63: a copy brings nothing that a crash of its source undoes', () => {
  const bed = new Bed({ seed: 3, stores: 4 })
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

// Trace 64. The same with a source whose disk is destroyed while the copy goes on. What A alone had may be lost;
// but B has half of it, and will never have the rest. (rule 8)
test.each([false, true])(
  'trace 64: a change known only from a copied record is replicated (replaced: %s)',
  isReplaced => {
    const bed = new Bed({ seed: 3, stores: 4 }, { treeMs: 2000 })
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
    // It does not come back.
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
    expect(replicaOf(bed, owner).applied.coversAll(dots)).toBe(true)
  },
)

test('changes follow on one that is known alone, with holes before it', () => {
  const bed = new Bed({ seed: 3 })
  const [a, b, c] = [...bed.list()] as [string, string, string]
  bed.answered(bed.world.clients.call('create', 't0', a, { at: bed.inMs(60_000) }))
  const replica = replicaOf(bed, a)
  const actor = bed.world.actors.learn(Uint8Array.of(9, 9, 9, 9, 9, 9, 9, 9))
  replica.joined(replica.applied.withAlone(actor, 4), bed.world.agenda.now)
  bed.pass(1000)
  for (const store of [a, b, c]) expect(replicaOf(bed, store).applied.covers(actor, 4)).toBe(true)
  const create = (id: string) => bed.world.clients.call('create', id, undefined, { at: bed.inMs(60_000) })
  expect(bed.answered(create('t1'), 1200).outcome).toBe('done')
  // One that starts with them, and one that has them by a copy.
  bed.crash(a)
  bed.restart(a)
  bed.pass(1500)
  expect(bed.answered(create('t2'), 1200).outcome).toBe('done')
  bed.crash(a)
  bed.pass(2000)
  expect(bed.answered(create('t3'), 1200).outcome).toBe('done')
})

test('what comes in while records are read waits, in order, and is bounded', () => {
  const bed = new Bed()
  const [a, b] = [...bed.list()] as [string, string]
  const { process } = bed.site(b)
  if (process === undefined) throw new Error('it is up')
  const late: Array<() => void> = []
  const load = process.load.bind(process)
  process.load = (range, ids, done) => void late.push(() => load(range, ids, done))
  // An attempt that it began goes on: it is told at once of what others write.
  replicaOf(bed, b).remoteChanges.ownershipReleased()
  process.isBusy = () => true
  bed.world.clients.call('create', 't0', a, { at: bed.inMs(60_000) })
  bed.pass(20)
  for (let i = 1; i < 200; i++) {
    bed.world.clients.call('create', `t${i}`, a, { at: bed.inMs(60_000) })
    bed.pass(4)
  }
  // One is read for, and B has none of them.
  expect(late).toHaveLength(1)
  expect(bed.holders('t0')).not.toContain(b)
  process.load = load
  for (const read of late) read()
  // As long as a read takes at most.
  bed.pass(400)
  expect(bed.holders('t0')).toContain(b)
  // What there was no room for is sent again, or copied.
  bed.pass(10_000)
  for (const id of ['t1', 't199']) expect(bed.holders(id)).toContain(b)
  expect(bed.world.history.broken).toEqual([])
})

test.each([0, 1])(
  'a live record that a store (number %i of the list) has lost without a hole comes back',
  n => {
    const bed = new Bed({}, { treeMs: 2000 })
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
  },
)

// Trace 65. A is cut off and acts; its callers repeat what is not acknowledged. What it sends is lost, and counts
// as sent. After the heal each new change, and each confirmation of what others wrote, put off the time at which it
// would have been sent again: in a busy range for longer than half a minute nothing was acknowledged. The time runs
// from what is not confirmed on, whatever is sent behind it. (rule 1)
test('trace 65: what was lost is sent again, also while more is sent all the time', () => {
  const bed = new Bed()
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

// Trace 77. A run goes on where it is while its range moves to C, and ends there: A and B have its end, C has not.
// Only who acts sends changes by itself, and C, which writes all the time, takes what it lacks for what is on its
// way. As long as users go on, the run is open for C, and nothing that has ended in the range goes. (rule 12)
test('trace 77: who acts gets what only others have, also while it writes all the time', () => {
  const bed = new Bed()
  const [a, b, c] = [...bed.list()] as [string, string, string]
  const sent: Append[] = []
  bed.world.saw = (_from, _to, message) => {
    if (message.type === 'append') sent.push(message)
  }
  bed.answered(bed.world.clients.call('create', 't0', a, { at: bed.inMs(60_000) }))
  bed.pass(1000)
  // A change of one who does not act, and that came to one store only.
  const [change] = [...changesOf(sent[0]?.batches[0] as ChangeBatch)]
  const bytes = change?.bytes as Uint8Array
  const actor = bed.world.actors.learn(Uint8Array.of(9, 9, 9, 9, 9, 9, 9, 9))
  const batches = [batchOf({ actor, n: 1 }, [], bytes)]
  bed.site(b).process?.receive(c, { type: 'append', range: 0, batches })
  for (let i = 0; i < 30; i++) {
    bed.world.clients.call('create', `more-${i}`, a, { at: bed.inMs(60_000) })
    bed.pass(50)
  }
  expect(replicaOf(bed, b).applied.covers(actor, 1)).toBe(true)
  expect(replicaOf(bed, a).applied.covers(actor, 1)).toBe(true)
})
