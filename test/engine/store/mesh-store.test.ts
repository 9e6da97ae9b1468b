/** What a store of a mesh does that one alone does not, case by case. */

import { describe, expect, test } from 'vitest'
import { PAST_RUNS_DEFAULTS } from '../../../src/engine/store/history/options.ts'
import type { TaskStoreOptions } from '../../../src/engine/store/task-store.ts'
import { ByteWriter } from '../../../src/lib/bytes.ts'
import { type Run, TaskRecord } from '../../../src/model/task/record.ts'
import { VersionVector } from '../../../src/protocols/replication/version-vector.ts'
import { save, stateOf } from './mesh-states.ts'
import { Rooms } from './rooms.ts'
import { CALLER, definition, OPTIONS, StoreBed } from './test-bed.ts'

const MESH: Partial<TaskStoreOptions> = { ranges: 2, replicated: true, requestWindowMs: 1e14 }

async function meshBed(options: Partial<TaskStoreOptions> = {}): Promise<StoreBed> {
  const bed = new StoreBed({ ...MESH, ...options })
  await bed.open()
  for (const range of [0, 1]) save(bed, range)
  return bed
}

/** Ends the task of an id at once. */
function finish(bed: StoreBed, id: string): TaskRecord {
  const rooms = new Rooms(bed)
  rooms.carryOut('create', id, false, 0)
  const record = bed.tasks.peek(id) as TaskRecord
  rooms.carryOut('finish', id, false, 0)
  return record
}

/** The peer's actor by the table of actors of the other. */
function peerOf(bed: StoreBed, { tasks }: StoreBed): number {
  const name = tasks.actors.nameOf(tasks.identity.actor.index)
  return Array.from({ length: 20 }, (_, i) => i).find(i => bed.tasks.actors.nameOf(i) === name) as number
}

describe('a store that joins a mesh', () => {
  test('is taken over with what its index and its journal have, and is never alone again', async () => {
    const bed = new StoreBed({ ranges: 2 })
    await bed.open()
    const rooms = new Rooms(bed)
    for (const id of ['a', 'b', 'c', 'd']) rooms.carryOut('create', id, false, 0)
    await bed.settle()
    rooms.carryOut('pause', 'a', false, 0)
    rooms.carryOut('create', 'e', false, 0)
    await bed.drain()
    const { actor } = bed.tasks.identity
    const counts = [0, 1].map(range => bed.tasks.journal.nextN(range) - 1)
    bed.crash()
    await bed.open({ replicated: true })
    const { states, withRecords } = bed.started
    for (const range of [0, 1]) {
      const state = states.get(range)
      expect([...(state?.vector.dots() ?? [])]).toEqual([{ actor: actor.index, n: counts[range] }])
      expect(state).toMatchObject({ list: [], quorum: 0, ready: false })
    }
    expect([...withRecords].sort()).toEqual([0, 1])
    const records = await bed.run(bed.tasks.load(['a', 'b', 'c', 'd', 'e']))
    expect(records.map(record => record?.paused)).toEqual([true, false, false, false, false])
    expect(bed.tasks.requests.find(CALLER, 0, 1e6, 1e6)).toBeDefined()
    bed.crash()
    await expect(bed.open({ replicated: false })).rejects.toMatchObject({ code: 'MESH_STORE' })
  })

  test('is refused alone when only its journal says that it was one of a mesh', async () => {
    const bed = await meshBed()
    await bed.drain()
    bed.crash()
    await expect(bed.open({ replicated: false })).rejects.toMatchObject({ code: 'MESH_STORE' })
    bed.crash()
    await bed.open()
    expect(bed.started.states.get(0)).toMatchObject({ ready: true, quorum: 2 })
  })
})

describe('an ended record', () => {
  test('is gone for who asks by its id, and stays until all have its end', async () => {
    const bed = await meshBed()
    const { tasks, states } = bed
    const record = finish(bed, 'a')
    const { range } = record
    expect([tasks.peek('a'), record.gone, tasks.lastLifeOf('a')]).toEqual(['absent', true, record.life])
    expect((await bed.run(tasks.page(undefined, 10))).records).toEqual([])
    expect((await bed.run(tasks.mesh.pageOf(range, undefined, 10))).heads).toMatchObject([
      { id: 'a', ended: true },
    ])
    const vector = states.all.get(range)?.vector as VersionVector
    const [dot] = [...vector.dots()]
    tasks.mesh.stable(range, VersionVector.from([{ actor: dot?.actor as number, n: (dot?.n as number) - 1 }]))
    expect(tasks.mesh.endedIn(range)).toEqual([record])
    tasks.mesh.stable(range, vector)
    expect(tasks.mesh.endedIn(range)).toEqual([])
    expect(states.all.get(range)?.vector.life).toBe(record.life)
    await bed.settle()
    expect(await bed.dump('t')).toEqual([])
  })

  test('is dropped with its end where no other store keeps the range, also for the next start', async () => {
    const bed = await meshBed()
    bed.isUnshared = true
    const { range, life, gone } = finish(bed, 'a')
    const kept = (): unknown[] => [...bed.tasks.rangeRecords(range), ...bed.tasks.mesh.endedIn(range)]
    expect([gone, kept(), bed.states.all.get(range)?.vector.life]).toEqual([true, [], life])
    await bed.settle()
    bed.crash()
    await bed.open()
    expect([kept(), bed.states.all.get(range)?.vector.life]).toEqual([[], life])
    const [ended] = await bed.tasks.lastRuns(['a'])
    expect(ended?.task).toMatchObject({ fired: 1, lastAt: ended?.run.instant })
  })

  test('stays there if an earlier start has written it', async () => {
    const bed = await meshBed()
    bed.isUnshared = true
    new Rooms(bed).carryOut('create', 'a', false, 0)
    await bed.settle()
    bed.crash()
    await bed.open()
    const [record] = await bed.tasks.load(['a'])
    new Rooms(bed, 1).carryOut('finish', 'a', false, 0)
    expect(bed.tasks.mesh.endedIn(record?.range as number)).toEqual([record])
  })

  test('makes place for a new life of its id', async () => {
    const bed = await meshBed()
    const before = finish(bed, 'a')
    new Rooms(bed, 1).carryOut('create', 'a', false, 0)
    const now = bed.tasks.peek('a') as TaskRecord
    expect([now.life > before.life, now.firstLife]).toEqual([true, false])
    expect(bed.tasks.mesh.endedIn(before.range)).toEqual([])
  })

  test('comes to mind after a start by its due key, and goes when it was kept for long enough', async () => {
    const bed = await meshBed({ endedKeepMs: 1000, journal: { ...OPTIONS.journal, segmentChangesMax: 1 } })
    const { range } = finish(bed, 'a')
    await bed.settle()
    bed.crash()
    await bed.open()
    const { tasks } = bed
    expect(tasks.mesh.endedIn(range)).toEqual([])
    const keys = (await bed.dump('d')).map(([key]) => key)
    expect(keys.length).toBe(1)
    expect(await bed.run(tasks.loadDue(keys))).toEqual([{ id: 'a', record: undefined }])
    const [record] = tasks.mesh.endedIn(range)
    const endAt = record?.runs[0]?.endedAt as number
    tasks.mesh.sweepEnded(endAt + 999)
    expect(tasks.mesh.endedIn(range)).toEqual([record])
    tasks.mesh.sweepEnded(endAt + 1000)
    expect(tasks.mesh.endedIn(range)).toEqual([])
    expect(bed.states.all.get(range)?.vector.life).toBe(record?.life)
    await bed.settle()
    expect([await bed.dump('t'), await bed.dump('d')]).toEqual([[], []])
  })

  test('goes early, the oldest first, when they are too many', async () => {
    const bed = await meshBed({ endedBytesMax: 2000 })
    const ids = ['a', 'b', 'c', 'd', 'e', 'f']
    for (const id of ids) finish(bed, id)
    bed.tasks.mesh.sweepEnded(0)
    const kept = [0, 1].flatMap(range => bed.tasks.mesh.endedIn(range)).map(({ id }) => id)
    expect(kept.sort()).toEqual(ids.slice(ids.length - kept.length))
    expect(kept.length).toBeGreaterThan(0)
    expect(kept.length).toBeLessThan(ids.length)
  })

  test('that a greater version revives is live again', async () => {
    const bed = await meshBed()
    const peer = new StoreBed(MESH, 'peer')
    await peer.open()
    for (const range of [0, 1]) save(peer, range)
    const changes: Array<{ range: number; n: number; bytes: Uint8Array }> = []
    peer.wrote = (range, bytes, _, { n }) => void changes.push({ range, n, bytes })
    const rooms = new Rooms(peer)
    rooms.carryOut('create', 'a', false, 0)
    const [made] = changes
    const actor = bed.tasks.actors.learn(peer.tasks.identity.actor.startId)
    const apply = ({ range, n, bytes }: (typeof changes)[number]) => {
      bed.tasks.mesh.apply(range, actor, n, bytes)
      return bed.applied!
    }
    const { record } = apply(made as (typeof changes)[number])
    expect(bed.tasks.peek('a')).toBe(record)
    new Rooms(bed, 1).carryOut('cancel', 'a', false, 0)
    expect([record?.gone, bed.tasks.peek('a')]).toEqual([true, 'absent'])
    rooms.carryOut('create', 'a', true, 0)
    rooms.carryOut('create', 'a', true, 0)
    const applied = changes.slice(1).map(apply)
    expect(applied.at(-1)?.record).toBe(record)
    expect([record?.gone, bed.tasks.peek('a')]).toEqual([false, record])
  })
})

describe('ended runs of a record', () => {
  test('stay until all have them, but no more than a hundred', async () => {
    const bed = await meshBed()
    const { tasks, states } = bed
    const rooms = new Rooms(bed)
    rooms.carryOut('create', 'a', true, 0)
    const record = tasks.peek('a') as TaskRecord
    for (let i = 0; i < 5; i++) rooms.carryOut('finish', 'a', true, 0)
    expect(record.runs.length).toBe(5)
    tasks.release(record)
    tasks.mesh.stable(record.range, states.all.get(record.range)?.vector as VersionVector)
    expect(record.runs).toEqual([])
    for (let i = 0; i < 150; i++) rooms.carryOut('finish', 'a', true, 0)
    expect(record.runs.length).toBe(100)
    expect(record.runs.at(-1)?.instant).toBe(record.lastAt)
  })

  test('trace 47: that were pruned elsewhere come to a store that has them open as no longer open', async () => {
    const bed = await meshBed()
    const peer = new StoreBed(MESH, 'peer')
    await peer.open()
    for (const range of [0, 1]) save(peer, range)
    const rooms = new Rooms(peer)
    rooms.carryOut('create', 'a', true, 0)
    rooms.carryOut('trigger', 'a', true, 0)
    const { range } = peer.tasks.peek('a') as TaskRecord
    const copy = (): Uint8Array => peer.tasks.mesh.encodeRecord(range, 'a') as Uint8Array
    const old = copy()
    const adopt = (bytes: Uint8Array) => {
      bed.tasks.mesh.adopt(range, bytes)
      return bed.applied!
    }
    const { record } = adopt(old)
    const [open] = record?.runs ?? []
    rooms.carryOut('start', 'a', true, 0)
    rooms.carryOut('complete', 'a', true, 0)
    peer.tasks.mesh.stable(range, peer.states.all.get(range)?.vector as VersionVector)
    expect(peer.tasks.peek('a')).toMatchObject({ runs: [] })
    const merged = adopt(copy())
    expect([merged.record === record, record?.runs, merged.forgotten, merged.ended]).toEqual([
      ...[true, [], [open], []],
    ])
    // Nor does an older copy, or a replay, bring it back.
    expect(adopt(old)).toMatchObject({ forgotten: [], ended: [] })
    await bed.drain()
    bed.crash()
    await bed.open()
    for (const { tasks } of [bed, peer]) await bed.run(tasks.load(['a']))
    expect(bed.tasks.mesh.canonical(bed.tasks.peek('a') as TaskRecord)).toBe(
      peer.tasks.mesh.canonical(peer.tasks.peek('a') as TaskRecord),
    )
    expect(bed.tasks.peek('a')).toMatchObject({ runs: [] })
  })

  // One that may not leave fills the memory for as long as a single store is away, and nothing that is due is read any more.
  test('keep nothing in memory, and go when their record comes again', async () => {
    const bed = await meshBed({ journal: { ...OPTIONS.journal, segmentChangesMax: 1 } })
    const { tasks, states } = bed
    const rooms = new Rooms(bed)
    rooms.carryOut('create', 'a', true, 0)
    const { range } = tasks.peek('a') as TaskRecord
    rooms.carryOut('finish', 'a', true, 0)
    await bed.settle()
    expect(tasks.peek('a')).toBeUndefined()
    expect(bed.evicted).toEqual(['a'])
    const [again] = await bed.run(tasks.load(['a']))
    expect(again?.isPrunable).toBe(true)
    tasks.mesh.stable(range, states.all.get(range)?.vector as VersionVector)
    expect(again?.isPrunable).toBe(false)
  })
})

describe('a follow-up that waits in the range of its run', () => {
  test('is seen by nobody but replication, stays in memory, and is read first after a start', async () => {
    const bed = await meshBed({ journal: { ...OPTIONS.journal, segmentChangesMax: 1 } })
    const range = 1 - bed.tasks.rangeOf('a')
    new Rooms(bed).followUp(range, 'a')
    await bed.settle()
    const { tasks } = bed
    const [record] = tasks.outboxOf(range)
    expect(record).toMatchObject({ id: 'a', outbox: true, segment: 0, gone: false })
    expect(tasks.peek('a')).toBeUndefined()
    expect(await bed.run(tasks.load(['a']))).toEqual([undefined])
    expect((await bed.run(tasks.page(undefined, 10))).records).toEqual([])
    expect([[...tasks.records()], tasks.size]).toEqual([[], 1])
    bed.crash()
    await bed.open()
    const cursor = bed.tasks.dueCursor(range, Uint8Array.of(0x64, 0, range))
    const keys = (await bed.run(cursor.next(10))).map(([key]) => key)
    await bed.run(bed.tasks.loadDue(keys))
    expect([...bed.tasks.outboxOf(range)]).toMatchObject([{ id: 'a', outbox: true }])
  })
})

test('what is being read when a store stops goes no further', async () => {
  const bed = await meshBed({ journal: { ...OPTIONS.journal, segmentChangesMax: 1 } })
  for (const id of ['a', 'b', 'c']) {
    new Rooms(bed).carryOut('create', id, false, 0)
    await bed.settle()
  }
  const { mesh } = bed.tasks
  const range = bed.tasks.rangeOf('a')
  const called: string[] = []
  mesh.page(range, undefined, 10, () => called.push('before'))
  await bed.settle()
  expect(bed.tasks.peek('a')).toBeUndefined()
  mesh.load(range, ['a'], () => called.push('under way'))
  mesh.stop()
  mesh.load(range, [], () => called.push('load'))
  mesh.page(range, undefined, 10, () => called.push('page'))
  await bed.settle()
  expect([called, bed.failures]).toEqual([['before'], []])
})

describe('a range that was let go of', () => {
  test('has nothing at once, whatever the index has, and what comes later stays', async () => {
    const bed = await meshBed({ journal: { ...OPTIONS.journal, segmentChangesMax: 3 } })
    const rooms = new Rooms(bed)
    const ids = ['a', 'b', 'c', 'd', 'e', 'f']
    for (const id of ids) rooms.carryOut('create', id, false, 0)
    await bed.settle()
    const { tasks } = bed
    const mine = ids.filter(id => tasks.rangeOf(id) === 0)
    const others = ids.filter(id => tasks.rangeOf(id) === 1)
    expect(mine.length).toBeGreaterThan(1)
    tasks.mesh.deleteState(0)
    tasks.mesh.deleteRecords(0)
    bed.states.all.delete(0)
    bed.freshActor(0)
    expect(mine.map(id => tasks.peek(id))).toEqual(mine.map(() => 'absent'))
    expect(tasks.mesh.loadIn(0, mine)).toBeUndefined()
    expect(await bed.run(tasks.mesh.pageOf(0, undefined, 10))).toEqual({ heads: [], isLast: true })
    const listed = (await bed.run(tasks.page(undefined, 10))).records.map(({ id }) => id)
    expect(listed.sort()).toEqual(others)
    expect(await bed.run(tasks.dueCursor(0, Uint8Array.of(0x64, 0, 0)).next(10))).toEqual([])
    save(bed, 0, stateOf())
    const [again = ''] = mine
    rooms.carryOut('create', again, false, 0)
    await bed.settle()
    expect((await bed.run(tasks.mesh.pageOf(0, undefined, 10))).heads).toMatchObject([{ id: again }])
    bed.crash()
    await bed.open()
    expect((await bed.run(bed.tasks.mesh.pageOf(0, undefined, 10))).heads).toMatchObject([{ id: again }])
    expect((await bed.run(bed.tasks.page(undefined, 10))).records.length).toBe(others.length + 1)
  })

  test('has its past runs after a crash, for the stores that have yet to fetch them', async () => {
    const journal = { ...OPTIONS.journal, segmentChangesMax: 4 }
    const bed = await meshBed({ past: PAST_RUNS_DEFAULTS, journal })
    // Runs of long ago are not kept.
    const rooms = new Rooms(bed, bed.clock.now())
    rooms.requests = 0
    for (const id of ['a', 'b', 'c', 'd']) rooms.carryOut('create', id, false, 0)
    await bed.settle()
    const range = bed.tasks.rangeOf('a')
    await bed.run(bed.tasks.load(['a']))
    rooms.carryOut('finish', 'a', false, 0)
    bed.tasks.mesh.deleteState(range)
    bed.tasks.mesh.deleteRecords(range)
    await bed.settle()
    bed.crash()
    await bed.open()
    const runs = await bed.run(bed.tasks.readPast(reader => reader.ofTask(range, 'a', 10), []))
    expect(runs.map(({ ended }) => ended.run.state)).toEqual(['completed'])
  })
})

describe('requests of a mesh', () => {
  test('that were answered and forgotten are refused where a copy came from who knows, after a start too', async () => {
    const [bed, peer] = [await meshBed(), await meshBed()]
    const madeAt = bed.clock.now()
    peer.tasks.requests.add(CALLER, 7, 7, madeAt)
    peer.tasks.requests.raiseMark(CALLER, 8, madeAt)
    const found = () => bed.tasks.requests.find(CALLER, 7, madeAt, bed.clock.now())
    expect(found()).toBeUndefined()
    bed.tasks.mesh.adoptExtras(0, peer.tasks.mesh.encodeExtras(0))
    expect(found).toThrow(expect.objectContaining({ code: 'TOO_OLD' }))
    await bed.settle()
    bed.crash()
    await bed.open()
    expect(found).toThrow(expect.objectContaining({ code: 'TOO_OLD' }))
    expect(bed.tasks.requests.find(CALLER, 8, madeAt, bed.clock.now())).toBeUndefined()
  })

  test('show that a task which comes was made here before by another store, and has gone since', async () => {
    const [bed, peer] = [await meshBed(), new StoreBed(MESH, 'peer')]
    await peer.open()
    for (const range of [0, 1]) save(peer, range)
    // Both carry out the first request of one caller.
    for (const each of [bed, peer]) new Rooms(each).carryOut('create', 'a', false, 0)
    const { range, dots } = peer.tasks.peek('a') as TaskRecord
    const copy = peer.tasks.mesh.encodeRecord(range, 'a') as Uint8Array
    new Rooms(bed).carryOut('finish', 'a', false, 0)
    bed.tasks.mesh.adopt(range, copy)
    expect(bed.tasks.mesh.takeRecreated(range)).toBe(false)
    const { vector } = bed.states.all.get(range) as { vector: VersionVector }
    const both = dots.reduce((all, { n }) => all.withAlone(peerOf(bed, peer), n), vector)
    bed.tasks.mesh.stable(range, both)
    expect(bed.tasks.recordIn(range, 'a')).toBeUndefined()
    bed.tasks.mesh.adopt(range, copy)
    expect([bed.tasks.mesh.takeRecreated(range), bed.tasks.mesh.takeRecreated(range)]).toEqual([true, false])
  })

  test('know the change that they made, after a start too, until they are too old', async () => {
    const bed = await meshBed({
      requestWindowMs: 60_000,
      journal: { ...OPTIONS.journal, segmentChangesMax: 2 },
    })
    const madeAt = bed.clock.now()
    const record = new TaskRecord<Run>(
      'a',
      bed.tasks.rangeOf('a'),
      madeAt,
      true,
      definition('a', { n: 7, madeAt }),
    )
    record.actor = bed.tasks.actorOf(record)
    bed.tasks.created(record)
    record.setPaused(true, 1, record.actor)
    const request = { caller: CALLER, n: 9, answer: '{"paused":true}' }
    bed.tasks.updated(record, { times: true, register: 'paused', request })
    const found = () => [7, 8, 9].map(n => bed.tasks.requests.find(CALLER, n, madeAt, bed.clock.now()))
    const { range, actor } = record
    const expected = [
      { answer: undefined, dot: { range, actor, n: 1 } },
      undefined,
      { answer: '{"paused":true}', dot: { range, actor, n: 2 } },
    ]
    expect(found()).toMatchObject(expected)
    await bed.settle()
    bed.crash()
    await bed.open()
    expect(await bed.dump('j')).toEqual([])
    expect(found()).toMatchObject(expected)
    bed.tasks.requests.add(CALLER, 7, 7, madeAt)
    expect(found()[0]).toMatchObject(expected[0] as object)
    bed.tasks.requests.raiseMark(CALLER, 9, madeAt)
    expect(() => bed.tasks.requests.find(CALLER, 8, madeAt, bed.clock.now())).toThrow(/for only 60000 ms/)
    await bed.clock.advanceBy(700_000)
    for (const state of [stateOf(), stateOf(), stateOf()]) save(bed, 0, state)
    await bed.settle()
    expect(() => found()).toThrow(/for only 60000 ms/)
    // The value on the disk went with its time; what is left is how far the caller has its answers.
    const values = (await bed.dump('q')).map(([, value]) => Buffer.from(value).toString())
    expect(values).toEqual([expect.not.stringContaining('paused')])
  })
})

describe('a store whose commits are synced at intervals', () => {
  test('syncs what a waiting change needs at once, also if it was written before', async () => {
    const journal = { ...OPTIONS.journal, durability: 'interval', intervalMs: 50_000 } as const
    const bed = await meshBed({ journal })
    await bed.drain()
    const { syncCount } = bed.disk
    let isTold = false
    bed.tasks.journal.syncNext()
    bed.tasks.afterSync(() => {
      isTold = true
    })
    expect(isTold).toBe(false)
    bed.tasks.flush()
    await bed.clock.advanceBy(100)
    expect([isTold, bed.disk.syncCount]).toEqual([true, syncCount + 1])
    bed.tasks.mesh.saveState(0, stateOf())
    bed.tasks.flush()
    bed.tasks.journal.syncNext()
    bed.tasks.afterSync(() => {
      expect(bed.disk.syncCount).toBe(syncCount + 2)
      isTold = false
    })
    await bed.clock.advanceBy(100)
    expect(isTold).toBe(false)
    bed.crash()
    await bed.open()
    expect(bed.started.states.size).toBe(2)
  })
})

describe('a journal of a mesh that lost a blob', () => {
  test('stops the start, and leaves holes in its contexts after a repair', async () => {
    const bed = await meshBed({ journal: { ...OPTIONS.journal, segmentChangesMax: 1000 } })
    const rooms = new Rooms(bed)
    const range = bed.tasks.rangeOf('a')
    for (const verb of ['create', 'pause', 'pause', 'pause'] as const) {
      rooms.carryOut(verb, 'a', true, 0)
      await bed.drain()
    }
    const actor = bed.tasks.actorOf(bed.tasks.subjectIn(range, false))
    bed.crash()
    const blobs = (await bed.dump('j')).map(([key]) => key)
    await bed.overwrite(blobs[2] as Uint8Array, Uint8Array.of(1, 2, 3))
    await expect(bed.open()).rejects.toMatchObject({ code: 'STORE_CORRUPT' })
    bed.crash()
    await bed.open({ repair: true })
    const { vector } = bed.started.states.get(range) ?? stateOf()
    expect([vector.of(actor), vector.holes]).toEqual([4, [{ actor, n: 3 }]])
    expect([...bed.tasks.rangeRecords(range)]).toMatchObject([{ id: 'a', pausedVersion: { rev: 3 } }])
  })
})

describe('a journal of a mesh whose server has lost a blob', () => {
  test('starts as a new store, with holes in its contexts that the copies fill', async () => {
    const bed = await meshBed({
      isInDatabase: true,
      journal: { ...OPTIONS.journal, segmentChangesMax: 1000 },
    })
    const rooms = new Rooms(bed)
    const range = bed.tasks.rangeOf('a')
    for (const verb of ['create', 'pause', 'pause', 'pause'] as const) {
      rooms.carryOut(verb, 'a', true, 0)
      await bed.drain()
    }
    const actor = bed.tasks.actorOf(bed.tasks.subjectIn(range, false))
    const { store } = bed.tasks.identity.meta
    bed.crash()
    await bed.overwrite((await bed.dump('j'))[2]?.[0] as Uint8Array, undefined)
    const { states, lack } = await bed.open()
    expect(states.get(range)?.vector.holes).toEqual([{ actor, n: 3 }])
    expect(lack).toBeDefined()
    expect(bed.tasks.identity.meta.store).not.toBe(store)
  })
})

describe('a state that was written after what the journal lost', () => {
  // Trace 66. A bit of B's journal is flipped, where a task is made. Later a view moves the range, and B writes the
  // state of it down, with a context that covers that change. B is repaired without the broken part, and believes
  // the state: a task that it covers and has not would have ended. So A does not send it, and counts B's copy; only
  // a comparison of records would find it, after half an hour. (rule 18)
  test('covers no more than what is here (trace 66)', async () => {
    const bed = await meshBed({ journal: { ...OPTIONS.journal, segmentChangesMax: 1000 } })
    const rooms = new Rooms(bed)
    const range = bed.tasks.rangeOf('a')
    const create = async (id: string): Promise<void> => {
      rooms.carryOut('create', id, false, 0)
      await bed.drain()
    }
    await create('a')
    const ids = Array.from({ length: 100 }, (_, i) => `b${i}`).filter(id => bed.tasks.rangeOf(id) === range)
    await create(ids[0] as string)
    const copied = VersionVector.from([
      { actor: bed.tasks.actors.learn(Uint8Array.of(1, 2, 3, 4, 5, 6, 7, 8)), n: 5 },
    ])
    save(bed, range, stateOf((bed.states.all.get(range)?.vector ?? VersionVector.EMPTY).join(copied)))
    await bed.drain()
    await create(ids[1] as string)
    const actor = bed.tasks.actorOf(bed.tasks.subjectIn(range, false))
    bed.crash()
    const blobs = (await bed.dump('j')).map(([key]) => key)
    await bed.overwrite(blobs.at(-3) as Uint8Array, Uint8Array.of(1, 2, 3))
    await bed.open({ repair: true })
    const { vector } = bed.started.states.get(range) ?? stateOf()
    // Its own next change tells that there was one before it. What a copy may have brought is asked for again.
    expect([[...vector.dots()], vector.holes]).toEqual([[{ actor, n: 3 }], [{ actor, n: 2 }]])
    expect([...bed.tasks.rangeRecords(range)].map(({ id }) => id)).toEqual(['a', ids[1]])
  })
})

describe('what others wrote', () => {
  test('is refused when it can not be read, and then nothing was journaled', async () => {
    const bed = await meshBed()
    const peer = new StoreBed(MESH, 'peer')
    await peer.open()
    for (const range of [0, 1]) save(peer, range)
    const changes: Uint8Array[] = []
    peer.wrote = (_, bytes) => void changes.push(bytes)
    const rooms = new Rooms(peer)
    rooms.carryOut('create', 'a', true, 0)
    rooms.carryOut('finish', 'a', true, 0)
    rooms.carryOut('pause', 'a', true, 0)
    const range = peer.tasks.rangeOf('a')
    const copy = peer.tasks.mesh.encodeRecord(range, 'a') as Uint8Array
    const extras = peer.tasks.mesh.encodeExtras(range)
    await bed.settle()
    const { tasks } = bed
    const actor = tasks.actors.learn(peer.tasks.identity.actor.startId)
    const { bytesWritten } = tasks.journal
    for (const bytes of changes) {
      for (let length = 0; length < bytes.length; length++) {
        if (length > 40 && length < bytes.length - 10) continue
        // A payload may be cut and still be one.
        const read = () => tasks.mesh.apply(range, actor, 1, bytes.slice(0, length))
        expect(read, `${length} of ${bytes.length}`).toThrow(
          expect.objectContaining({ name: 'CorruptBytes' }),
        )
      }
    }
    for (let at = 0; at < copy.length; at++) {
      const flipped = Uint8Array.from(copy)
      flipped[at] = (flipped[at] as number) ^ 4
      expect(() => tasks.mesh.adopt(range, flipped)).toThrow(
        expect.objectContaining({ name: 'CorruptBytes' }),
      )
    }
    for (let length = 0; length < extras.length; length++) {
      expect(() => tasks.mesh.adoptExtras(range, extras.slice(0, length))).toThrow(
        expect.objectContaining({ name: 'CorruptBytes' }),
      )
    }
    const many = new ByteWriter()
    many.u8(2)
    many.varuint(1_000_000)
    expect(() => tasks.mesh.adoptExtras(range, many.take())).toThrow(/1000000 does not fit/)
    await bed.settle()
    expect(tasks.journal.bytesWritten).toBe(bytesWritten)
    expect([...tasks.rangeRecords(range)]).toEqual([])
    tasks.mesh.adopt(range, copy)
    tasks.mesh.adoptExtras(range, extras)
    expect(tasks.mesh.encodeRecord(range, 'a')).toEqual(copy)
    expect(tasks.mesh.headOf(range, copy)).toMatchObject({ id: 'a', ended: false })
    expect(tasks.mesh.hasRecord(range, 'a')).toBe(true)
  })
})
