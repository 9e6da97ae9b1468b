/**
 * Numbered regression scenarios (traces) for the production replication code. The rule numbers refer to
 * docs/internals/replication.md.
 */

import { describe, expect, test } from 'vitest'
import { checkInvariants } from '../../../sim/replication/checkers.ts'
import { Disk, replayRangeStates } from '../../../sim/replication/disk.ts'
import { FormerReplicaSets } from '../../../src/protocols/replication/former-replica-sets.ts'
import type { ReplicationMessage } from '../../../src/protocols/replication/messages.ts'
import { responsesNeeded } from '../../../src/protocols/replication/range/quorum-round.ts'
import { VersionVector } from '../../../src/protocols/replication/version-vector.ts'
import { ReplicationFixture } from './fixture.ts'

/** Returns the three replicas in ownership order. */
function stores(bed: ReplicationFixture): [string, string, string] {
  return [...bed.list()] as [string, string, string]
}

describe('trace 1: the owner dies', () => {
  test('the successor recovers creations and cancellations from the third replica', () => {
    const bed = new ReplicationFixture()
    const [a, b, c] = stores(bed)
    // Only A and C receive the changes.
    bed.cut([b], [a, c])
    const made = bed.answered(bed.world.clients.call('create', 'late', a, { at: bed.inMs(900) }))
    const gone = bed.answered(bed.world.clients.call('create', 'gone', a, { at: bed.inMs(900) }))
    const cancel = bed.answered(bed.world.clients.call('cancel', 'gone', a))
    for (const op of [made, gone, cancel]) expect(op.outcome).toBe('done')
    bed.crash(a)
    bed.heal()
    bed.pass(5000)
    expect(bed.armed()).toEqual([b])
    expect(bed.starts('late')).toEqual([b])
    expect(bed.starts('gone')).toEqual([])
    expect(bed.world.history.unsure).toBe(0)
  })
})

test('trace 2: a restarted member uses a new actor, so the dot of an unsynced change is not reused', () => {
  const bed = new ReplicationFixture()
  const [a, b] = stores(bed)
  bed.site(a).slowUntil = Number.POSITIVE_INFINITY
  bed.world.clients.call('create', 'one', a, { at: bed.inMs(60_000) })
  bed.pass(30)
  expect(bed.holders('one')).toContain(b)
  const { disk } = bed.site(a)
  bed.site(a).process?.crash(0)
  bed.site(a).process = undefined
  bed.site(a).slowUntil = 0
  disk.boot--
  bed.restart(a)
  bed.pass(2500)
  bed.answered(bed.world.clients.call('create', 'two', a, { at: bed.inMs(60_000) }))
  bed.pass(1000)
  expect(bed.world.history.violations).toEqual([])
  expect(bed.holders('one')).toEqual([...bed.list()].sort())
  expect(bed.holders('two')).toEqual([...bed.list()].sort())
})

test('trace 3: an isolated owner acknowledges nothing', () => {
  const bed = new ReplicationFixture()
  const [a, b, c] = stores(bed)
  bed.cut([a], [b, c])
  bed.pass(3000)
  const op = bed.world.clients.call('create', 'task', a, { at: bed.inMs(60_000) })
  bed.pass(20)
  const { replication } = bed.site(a).process ?? {}
  expect(replication?.view.isLive(b)).toBe(false)
  expect(bed.holders('task')).toEqual([a])
  expect(op.answeredAt).toBeNaN()
})

test('trace 4: the writes of two owners are merged after a partition', () => {
  const bed = new ReplicationFixture({ stores: 4 })
  const [a, b, c] = stores(bed)
  const others = bed.world.runningMembers().map(({ disk }) => disk.store)
  bed.cut(
    [a],
    others.filter(store => store !== a),
  )
  bed.pass(2000)
  bed.world.clients.call('create', 'left', a, { at: bed.inMs(60_000) })
  const right = bed.answered(bed.world.clients.call('create', 'right', b, { at: bed.inMs(60_000) }))
  expect(right.outcome).toBe('done')
  bed.pass(300)
  bed.heal()
  bed.pass(4000)
  for (const id of ['left', 'right']) expect(bed.holders(id)).toEqual([a, b, c].sort())
  expect(checkInvariants(bed.world, 'healed')).toEqual([])
})

test('trace 5: a returning replica does not resurrect a finished task', () => {
  const bed = new ReplicationFixture()
  const [a, b, c] = stores(bed)
  bed.answered(bed.world.clients.call('create', 'task', a, { at: bed.inMs(700) }))
  bed.pass(100)
  bed.crash(c)
  bed.pass(3000)
  expect(bed.starts('task')).toEqual([a])
  bed.restart(c)
  bed.pass(6000)
  expect(bed.starts('task')).toEqual([a])
  expect(bed.holders('task')).toEqual([])
  // Every replica drops the record once all have its end.
  for (const store of [a, b, c]) expect(bed.site(store).process?.records.of(0).size).toBe(0)
})

describe('trace 6: deleting a range', () => {
  test('a restart after the state is deleted finds no version vector', () => {
    const disk = new Disk('s')
    const vector = VersionVector.from([{ actor: 0, n: 1 }])
    const list = ['s']
    const state = { vector, lists: FormerReplicaSets.NONE, list, quorum: 1, ready: true }
    disk.entries.push({ kind: 'state', range: 0, state }, { kind: 'delete-state', range: 0 })
    expect(replayRangeStates(disk.entries).size).toBe(0)
  })

  test('a former replica deletes the version vector before the records', () => {
    const bed = new ReplicationFixture({ stores: 4 })
    const [a, b, c] = stores(bed)
    const spare = bed.world
      .runningMembers()
      .map(({ disk }) => disk.store)
      .find(store => ![a, b, c].includes(store))
    bed.answered(bed.world.clients.call('create', 'task', a, { at: bed.inMs(60_000) }))
    bed.crash(c)
    bed.pass(5000)
    // The spare member has replaced C. When C returns, the spare must delete the range.
    expect(bed.holders('task')).toContain(spare)
    bed.restart(c)
    bed.pass(5000)
    expect(bed.holders('task')).toEqual([a, b, c].sort())
    const { entries } = bed.site(spare as string).disk
    const kinds = entries.map(({ kind }) => kind)
    expect(kinds.lastIndexOf('delete-state')).toBeGreaterThan(-1)
    expect(kinds.indexOf('delete-records')).toBeGreaterThan(kinds.indexOf('delete-state'))
  })

  test('a version vector with a hole does not cover records that may include the missing change', () => {
    const holed = VersionVector.from([{ actor: 1, n: 5 }], [{ actor: 1, n: 3 }])
    expect(holed.coversAll([{ actor: 1, n: 2 }])).toBe(true)
    expect(holed.coversAll([{ actor: 1, n: 4 }])).toBe(false)
    expect(holed.join(VersionVector.from([{ actor: 1, n: 4 }])).coversAll([{ actor: 1, n: 5 }])).toBe(true)
  })
})

test('trace 7: a range keeps running tasks while a new member copies it', () => {
  const bed = new ReplicationFixture()
  const [a] = stores(bed)
  for (let i = 0; i < 30; i++) bed.world.clients.call('create', `t${i}`, a, { at: bed.inMs(60_000) })
  bed.pass(500)
  bed.answered(bed.world.clients.call('create', 'busy', a, { at: bed.inMs(100), everyMs: 100, count: 40 }))
  bed.world.admit(bed.site(a))
  bed.pass(3000)
  const starts = bed.world.history.starts.filter(({ id }) => id === 'busy').map(({ at }) => at)
  const gaps = starts.slice(1).map((at, i) => at - (starts[i] as number))
  expect(starts.length).toBeGreaterThan(20)
  expect(Math.max(...gaps)).toBeLessThan(400)
  const [owner] = bed.armed() as [string]
  bed.site(owner).process?.replication.handOver()
  bed.pass(200)
  expect(bed.armed()).toHaveLength(1)
  expect(bed.armed()).not.toEqual([owner])
  expect(bed.world.history.unsure).toBe(0)
})

test('trace 8: after a power failure, a member waits for its peers before starting runs', () => {
  const bed = new ReplicationFixture()
  const [a, b, c] = stores(bed)
  bed.answered(bed.world.clients.call('create', 'task', a, { at: bed.inMs(400) }))
  bed.pass(1000)
  expect(bed.starts('task')).toEqual([a])
  for (const store of [a, b, c]) bed.crash(store)
  bed.restart(b)
  bed.pass(1000)
  // On its own, B might not know that the task has finished.
  expect(bed.armed()).toEqual([])
  for (const store of [a, c]) bed.restart(store)
  bed.pass(3000)
  expect(bed.armed()).toEqual([a])
  expect(bed.starts('task')).toEqual([a])
})

test('trace 9: an occurrence still runs when replicas each consider another the owner', () => {
  const bed = new ReplicationFixture()
  const [a, b, c] = stores(bed)
  bed.answered(bed.world.clients.call('create', 'task', a, { at: bed.inMs(800) }))
  bed.pass(50)
  // A considers B the owner, and B considers A the owner, because they disagree about A's readiness.
  const replicaOf = (store: string) => bed.site(store).process?.replication.replica(0)
  for (const store of [a, b, c]) {
    const replica = replicaOf(store)
    if (replica === undefined) throw new Error('it is in the list')
    if (store === a) replica.handedOver = true
    else replica.peer(a).ready = true
  }
  bed.world.onSend = () => undefined
  const send = bed.world.network.send.bind(bed.world.network)
  // Drop the messages that would correct this.
  bed.world.network.send = (from, to, message: ReplicationMessage) => {
    const { type } = message
    if (from === a && (type === 'digest' || type === 'tail')) return
    send(from, to, message)
  }
  replicaOf(a)?.updateRole(bed.world.agenda.now)
  expect(bed.armed()).toEqual([])
  bed.pass(5000)
  expect(bed.starts('task').length).toBeGreaterThan(0)
})

test('trace 11: a retried request is deduplicated after its task has finished and been dropped', () => {
  const bed = new ReplicationFixture()
  const [a, b] = stores(bed)
  bed.world.clients.responseLossRate = 1
  const op = bed.world.clients.call('create', 'task', a)
  bed.pass(3000)
  expect(bed.site(a).process?.records.get(0, 'task')).toBeUndefined()
  bed.crash(a)
  bed.pass(3000)
  bed.world.clients.responseLossRate = 0
  expect(bed.answered(op).outcome).toBe('done')
  bed.pass(500)
  expect(bed.armed()).toEqual([b])
  expect(bed.starts('task')).toEqual([a])
})

test('trace 12: the same id at two owners is one task', () => {
  const bed = new ReplicationFixture({ stores: 4 })
  const [a, b, c] = stores(bed)
  const others = bed.world.runningMembers().map(({ disk }) => disk.store)
  bed.cut(
    [a],
    others.filter(store => store !== a),
  )
  bed.pass(2000)
  for (const store of [a, b]) bed.world.clients.call('create', 'key', store, { at: bed.inMs(9000) })
  bed.pass(300)
  bed.heal()
  bed.pass(4000)
  const texts = [a, b, c].map(store => {
    const records = bed.site(store).process?.records
    const record = records?.get(0, 'key')
    return record && records?.canonical(record)
  })
  expect(texts[0]).toBeDefined()
  expect(new Set(texts).size).toBe(1)
  bed.pass(6000)
  expect(bed.starts('key')).toHaveLength(1)
})

test('trace 25: a chunk that arrives after range deletion is ignored', () => {
  const bed = new ReplicationFixture({ stores: 4 })
  const [a, b, c] = stores(bed)
  const spare = bed.world
    .runningMembers()
    .map(({ disk }) => disk.store)
    .find(each => ![a, b, c].includes(each))
  for (let i = 0; i < 60; i++) bed.world.clients.call('create', `t${i}`, a, { at: bed.inMs(60_000) })
  // The spare deletes its partial copy only when all three replicas have the tasks.
  bed.pass(6000)
  const late: Array<() => void> = []
  const send = bed.world.network.send.bind(bed.world.network)
  bed.world.network.send = (from, to, message: ReplicationMessage) => {
    const isLast = message.type === 'copy-chunk' && message.upTo === undefined && to === spare
    if (isLast) late.push(() => send(from, to, message))
    else send(from, to, message)
  }
  bed.crash(c)
  for (let ms = 0; ms < 10_000 && late.length === 0; ms += 500) bed.pass(500)
  expect(late.length).toBeGreaterThan(0)
  bed.restart(c)
  bed.pass(3000)
  expect(bed.role(spare as string) ?? 'none').toBe('none')
  for (const deliver of late) deliver()
  bed.pass(2000)
  const replica = bed.site(spare as string).process?.replication.replica(0)
  expect(replica?.applied.isEmpty ?? true).toBe(true)
  expect(bed.holders('t7')).toEqual([a, b, c].sort())
})

test('trace 26: finishing the loser of two concurrent replacements does not end the winner', () => {
  const bed = new ReplicationFixture({ stores: 4 })
  const [a, b] = stores(bed)
  bed.answered(bed.world.clients.call('create', 'task', a, { at: bed.inMs(60_000) }))
  bed.pass(500)
  const others = bed.world.runningMembers().map(({ disk }) => disk.store)
  bed.cut(
    [a],
    others.filter(store => store !== a),
  )
  bed.pass(2000)
  // A replaces the task first and runs its version. B's later replacement wins and is due after the partition ends.
  bed.world.clients.call('create', 'task', a, { at: bed.inMs(100) })
  bed.pass(300)
  const winner = bed.answered(bed.world.clients.call('create', 'task', b, { at: bed.inMs(5000) }))
  expect(winner.outcome).toBe('done')
  bed.heal()
  bed.pass(8000)
  const ran = bed.world.history.completions.filter(({ id }) => id === 'task').map(({ instant }) => instant)
  expect(ran).toContain(winner.instants[0])
})

test('trace 27: a restored disk image joins as a new member without losing or repeating runs', () => {
  const bed = new ReplicationFixture({ stores: 4 })
  const [a, b] = stores(bed)
  bed.answered(bed.world.clients.call('create', 'one', a, { at: bed.inMs(9000) }))
  const image = bed.site(a).disk.image()
  bed.answered(bed.world.clients.call('create', 'two', a, { at: bed.inMs(9000) }))
  bed.crash(a)
  bed.pass(500)
  bed.world.admit(bed.site(b), image)
  bed.pass(6000)
  bed.answered(bed.world.clients.call('create', 'three', b, { at: bed.inMs(5000) }))
  bed.pass(9000)
  for (const id of ['one', 'two', 'three']) expect(bed.starts(id)).toHaveLength(1)
  expect(bed.world.history.violations).toEqual([])
})

test('trace 28: a duplicate request is acknowledged only once its change is replicated', () => {
  const bed = new ReplicationFixture()
  const [a, b, c] = stores(bed)
  bed.cut([a], [b, c])
  const op = bed.world.clients.call('create', 'task', a, { at: bed.inMs(60_000) })
  bed.pass(400)
  expect(bed.holders('task')).toEqual([a])
  // Simulate a retry at the same member.
  const replica = bed.site(a).process?.replication.replica(0)
  let copies = 0
  replica?.acknowledge({ actor: replica.actor, n: 1 }, 'majority', count => {
    copies = count
  })
  bed.pass(200)
  expect([op.answeredAt, copies]).toEqual([Number.NaN, 0])
  bed.heal()
  bed.pass(1500)
  expect(copies).toBeGreaterThanOrEqual(2)
  expect(bed.answered(op).outcome).toBe('done')
})

test('trace 29: a cancellation is final only when every replica has it', () => {
  const bed = new ReplicationFixture()
  const [a, b, c] = stores(bed)
  bed.answered(bed.world.clients.call('create', 'task', a, { at: bed.inMs(60_000) }))
  bed.pass(300)
  bed.cut([c], [a, b])
  const cancel = bed.answered(bed.world.clients.call('cancel', 'task', a))
  bed.pass(3500)
  expect([cancel.outcome, cancel.fullyReplicatedAt]).toEqual(['done', Number.NaN])
  bed.heal()
  bed.pass(3000)
  expect(cancel.fullyReplicatedAt).toBeGreaterThan(cancel.answeredAt)
})

// The explorer found the following traces.

// Trace 30 (rule 9). A and B create the same task during a partition, and A cancels it. All replicas confirm the
// cancellation before A receives B's creation. If A dropped the record now, that creation would resurrect the task.
test("trace 30: a finished record is kept until the other replicas' changes have arrived", () => {
  const bed = new ReplicationFixture()
  const [a, b, c] = stores(bed)
  bed.world.clients.retryMs = Number.POSITIVE_INFINITY
  bed.cut([a], [b, c])
  bed.pass(1500)
  // B also creates the task. It receives A's cancellation before A receives B's creation.
  bed.world.clients.call('create', 'task', b, { at: bed.inMs(3000), madeAt: 5 })
  bed.world.clients.call('create', 'task', a, { at: bed.inMs(3000), madeAt: 5 })
  bed.pass(200)
  bed.world.clients.call('cancel', 'task', a)
  bed.pass(100)
  const send = bed.world.network.send.bind(bed.world.network)
  bed.world.network.send = (from, to, message: ReplicationMessage) => {
    if (to !== a || message.type !== 'append') send(from, to, message)
  }
  bed.heal()
  bed.pass(1200)
  bed.world.network.send = send
  bed.pass(4000)
  expect(bed.starts('task')).toEqual([])
  expect(bed.holders('task')).toEqual([])
})

// Trace 31 (rule 2). C misses A's creation, and the next owner B cancels the task. If C applied the cancellation first,
// it would have no effect and the late creation would survive.
test('trace 31: a cancellation that arrives before the creation is not lost', () => {
  const bed = new ReplicationFixture()
  const [a, b, c] = stores(bed)
  const send = bed.world.network.send.bind(bed.world.network)
  // C receives none of A's writes.
  bed.world.network.send = (from, to, message: ReplicationMessage) => {
    const isOfA = message.type === 'append' && to === c && from === a
    if (!isOfA) send(from, to, message)
  }
  bed.answered(bed.world.clients.call('create', 'task', a, { at: bed.inMs(2500) }))
  bed.crash(a)
  bed.pass(1800)
  expect(bed.answered(bed.world.clients.call('cancel', 'task', b)).outcome).toBe('done')
  bed.pass(3000)
  expect(bed.starts('task')).toEqual([])
  expect(bed.holders('task')).toEqual([])
})

// Trace 32 (rule 4). The roster grows from 3 to 5, so the write quorum grows from 2 to 3. With the new quorum, one
// response from the former set would suffice, which could miss both members that acknowledged a change.
test('trace 32: a former replica set keeps its original write quorum', () => {
  const three = ['a', 'b', 'c']
  // The replication factor is 5, but the roster had only three members, so two formed a quorum.
  const lists = FormerReplicaSets.NONE.add(three, 2, 1000)
  expect(lists.open.map(responsesNeeded)).toEqual([2])
  expect(responsesNeeded({ members: three, quorum: 3 })).toBe(1)
  // A merge keeps the smaller write quorum, which requires more responses.
  expect(FormerReplicaSets.NONE.add(three, 3, 2000).join(lists).open.map(responsesNeeded)).toEqual([2])
})

// Trace 37. A member without data enters a replica set while all previous replicas are unreachable. It has no former
// set on disk, so it must take that set from the previous view.
test('trace 37: a member without data still queries the former replica set', () => {
  const bed = new ReplicationFixture({ stores: 5 })
  const [a, b, c] = stores(bed)
  const others = bed.world
    .runningMembers()
    .map(({ disk }) => disk.store)
    .filter(store => ![a, b, c].includes(store))
  bed.answered(bed.world.clients.call('create', 'task', a, { at: bed.inMs(60_000) }))
  bed.cut([a, b, c], others)
  bed.pass(6000)
  // The other members now form the replica set, and their owner is unconfirmed.
  const replica = bed.site(others[0] as string).process?.replication.replica(0)
  expect(replica?.list.every(store => others.includes(store))).toBe(true)
  expect(replica?.lists.open.map(({ members }) => [...members].sort())).toContainEqual([a, b, c].sort())
  const acting = others.map(store => bed.site(store).process?.acting.get(0)).find(each => each !== undefined)
  expect(acting?.unsure).toBe(true)
  bed.heal()
  bed.pass(5000)
  expect(bed.holders('task')).toEqual([a, b, c].sort())
})

// Trace 38 (rule 2). An unconfirmed owner changes a copied record before it has the copy's version vector. The change
// must list the record's dots as dependencies, or replicas could apply it before they have the record.
test("trace 38: a change to a copied record depends on that record's earlier changes", () => {
  const bed = new ReplicationFixture()
  const [a] = stores(bed)
  const replica = bed.site(a).process?.replication.replica(0)
  if (replica === undefined) throw new Error('it is in the list')
  // The record includes another actor's change, which the version vector does not cover yet.
  const foreign = bed.world.actors.learn(Uint8Array.of(9, 9, 9, 9, 9, 9, 9, 9))
  const has = replica.applied
  replica.wrote(new Uint8Array(1), 0, 1, [{ actor: foreign, n: 4 }])
  const hasRecord = has.withEntries([{ actor: foreign, n: 4 }])
  const [entry] = replica.log.missingBatches(replica.applied, hasRecord, 1000) ?? []
  expect(entry?.after).toContainEqual({ actor: foreign, n: 4 })
  expect(replica.log.missingBatches(replica.applied, has, 1000)).toBeUndefined()
})

// Trace 42. A new view reorders a replica set without changing its members. If a replica kept the old order, each could
// consider another the owner.
test('trace 42: reordering a replica set changes the owner on every member', () => {
  const bed = new ReplicationFixture()
  const before = bed.list()
  for (const { process } of bed.world.runningMembers()) {
    const view = process?.replication.view
    if (process === undefined || view === undefined) continue
    process.replication.viewChanged({
      id: 'f'.repeat(16),
      quorum: view.quorum,
      list: range => [...view.list(range)].reverse(),
      isLive: store => view.isLive(store),
      live: () => view.live(),
      roster: () => view.roster(),
      goneSince: store => view.goneSince(store),
    })
    expect(process.replication.owner(0)).toBe(before.at(-1))
  }
})

// Trace 43. Several members stop gracefully at once. Each handover to another stopping member would restart the
// attempts, until a task had none left.
test('trace 43: two stopping members hand the range to the remaining replica', () => {
  const bed = new ReplicationFixture()
  const [first, second, third] = bed.list() as [string, string, string]
  for (const store of [first, second]) bed.site(store).process?.replication.handOver()
  for (let i = 0; i < 40; i++) {
    bed.pass(50)
    for (const store of [first, second]) bed.site(store).process?.replication.handOver()
  }
  expect(bed.armed()).toEqual([third])
})

// Trace 44. A range passes through many replica sets during bootstrap. If former replicas were sent changes, they would
// store, hand over and delete the range in an endless loop.
test('trace 44: a member outside the replica set gets a response but no changes', () => {
  const bed = new ReplicationFixture({ stores: 4, replicas: 2 })
  const [a, b] = stores(bed)
  bed.answered(bed.world.clients.call('create', 'a', a, { at: bed.inMs(60_000) }))
  const other = bed.world
    .runningMembers()
    .map(({ disk }) => disk.store)
    .find(store => store !== a && store !== b) as string
  const { network } = bed.world
  const sent: string[] = []
  const send = network.send.bind(network)
  network.send = (from, to, message) => {
    if (from === a && to === other) sent.push(message.type)
    send(from, to, message)
  }
  const { process } = bed.site(a)
  const viewId = process?.replication.view.id ?? ''
  process?.receive(other, {
    ...{ type: 'tail', range: 0, kind: 'ask', number: 1, viewId, vector: VersionVector.EMPTY },
    ...{ lists: FormerReplicaSets.NONE, knowsAllLists: false, ready: false, active: false, durable: true },
  })
  bed.pass(1000)
  // Sending changes would make that member hold the range and delete it again.
  expect(sent).toEqual(['tail'])
  expect(bed.holders('a').sort()).toEqual([a, b].sort())
})

// Trace 45. A second replica set acknowledges a cancellation and is then partitioned. A third set takes over without
// having seen the second. Its owner must learn of the second set from its peers' tails.
test('trace 45: a new owner learns of intermediate replica sets from its peers', () => {
  const bed = new ReplicationFixture({ stores: 6, replicas: 2 })
  const [a, b] = stores(bed)
  const [c, d, e, f] = bed.world
    .runningMembers()
    .map(({ disk }) => disk.store)
    .filter(store => store !== a && store !== b) as [string, string, string, string]
  const processOf = (store: string) =>
    bed.site(store).process as NonNullable<ReturnType<ReplicationFixture['site']>['process']>
  for (const store of [a, b, c, d, e, f]) processOf(store).viewChanged = () => undefined
  const see = (
    seeing: readonly string[],
    list: readonly string[],
    id: string,
    away: readonly string[] = [],
  ): void => {
    for (const store of seeing) {
      processOf(store).replication.viewChanged({
        ...{ id: id.padStart(16, '0'), quorum: 2, list: () => list },
        ...{ isLive: store => !away.includes(store), goneSince: () => undefined },
        live: () => [a, b, c, d, e, f].filter(store => !away.includes(store)),
        roster: () => [a, b, c, d, e, f],
      })
    }
  }
  const cancelled = bed.answered(bed.world.clients.call('create', 't', a, { at: bed.inMs(60_000) }))
  expect(cancelled.outcome).toBe('done')
  // a and b still have running attempts, so they keep their data.
  for (const store of [a, b]) processOf(store).isBusy = () => true
  see([a, b, c, d], [c, d], '1')
  bed.pass(1000)
  bed.cut([a, b, e, f], [c, d])
  expect(bed.answered(bed.world.clients.call('cancel', 't', c)).outcome).toBe('done')
  see([a, b, e, f], [e, f], '2', [c, d])
  bed.pass(2000)
  // e is unconfirmed, because it has learned that c and d may have acknowledged changes.
  expect(bed.armed()).toContain(e)
  expect(processOf(e).replication.replica(0)?.unsure).toBe(true)
})

// Trace 46. During a copy, a member receives the old creation of a task that has since been dropped. The copy has
// already passed that ID, and its version vector covers the task's end. Applying the creation would leave the task on
// this member forever.
test('trace 46: an old creation received during a copy does not resurrect a finished task', () => {
  const bed = new ReplicationFixture({ stores: 4, replicas: 2 })
  const [a, b] = stores(bed)
  const other = bed.world
    .runningMembers()
    .map(({ disk }) => disk.store)
    .find(store => store !== a && store !== b) as string
  const { network } = bed.world
  const appends: ReplicationMessage[] = []
  const wants: ReplicationMessage[] = []
  const send = network.send.bind(network)
  network.send = (from, to, message) => {
    if (message.type === 'append') appends.push(message)
    if (from !== other) return send(from, to, message)
    if (message.type === 'copy-want') wants.push(message)
  }
  bed.answered(bed.world.clients.call('create', 'a', a, { at: bed.inMs(60_000) }))
  const [append] = appends
  const { process } = bed.site(other)
  if (append?.type !== 'append' || process === undefined) throw new Error('the creation is sent')
  const { actor, n } = append.batches.at(-1) ?? { actor: 0, n: 0 }
  process.receive(a, { type: 'copy-offer', range: 0 })
  const [want] = wants
  if (want?.type !== 'copy-want') throw new Error('the copy is asked for')
  const chunk = {
    type: 'copy-chunk',
    ...{ range: 0, copy: want.copy, records: [], extras: Buffer.from('[]') },
    vector: VersionVector.from([{ actor, n: n + 5 }]),
  } as const
  process.receive(a, { ...chunk, chunk: 0, after: '', upTo: 'b' })
  bed.pass(200)
  process.receive(b, append)
  bed.pass(200)
  process.receive(a, { ...chunk, chunk: 1, after: 'b', upTo: undefined })
  bed.pass(200)
  expect(process.replication.replica(0)?.applied.of(actor)).toBe(n + 5)
  expect([...process.records.of(0).keys()]).toEqual([])
})

test('awaiting an acknowledgement for a range that the member lacks neither resolves nor throws', () => {
  const bed = new ReplicationFixture({ stores: 4 })
  bed.pass(1000)
  const outside = bed.world
    .runningMembers()
    .find(({ process }) => process?.replication.replica(0) === undefined)
  const told: number[] = []
  const stop = outside?.process?.replication.acknowledge(0, { actor: 1, n: 1 }, 'any', count =>
    told.push(count),
  )
  bed.pass(1000)
  expect([typeof stop, told]).toEqual(['function', []])
})
