/** Tests the behaviour that distinguishes a replicated store from a standalone one. */

import { describe, expect, test, vi } from 'vitest'
import { UNFETCHED_RANGES_KEY } from '../../../src/engine/store/history/history-format.ts'
import { RUN_HISTORY_DEFAULTS } from '../../../src/engine/store/history/options.ts'
import { rangeDeletionKey } from '../../../src/engine/store/keys.ts'
import type { TaskStoreOptions } from '../../../src/engine/store/task-store-contract.ts'
import { ByteWriter } from '../../../src/lib/bytes.ts'
import { type Run, TaskRecord } from '../../../src/model/task/record.ts'
import { VersionVector } from '../../../src/protocols/replication/version-vector.ts'
import { CALLER, definition, OPTIONS, StoreFixture } from './fixture.ts'
import { save, stateOf } from './mesh-states.ts'
import { TaskDriver } from './task-driver.ts'

const MESH: Partial<TaskStoreOptions> = { ranges: 2, replicated: true, requestWindowMs: 1e14 }

async function meshBed(options: Partial<TaskStoreOptions> = {}): Promise<StoreFixture> {
  const bed = new StoreFixture({ ...MESH, ...options })
  await bed.open()
  for (const range of [0, 1]) save(bed, range)
  return bed
}

/** Creates a task and completes it. */
function finish(bed: StoreFixture, id: string): TaskRecord {
  const rooms = new TaskDriver(bed)
  rooms.carryOut('create', id, false, 0)
  const record = bed.tasks.peek(id) as TaskRecord
  rooms.carryOut('finish', id, false, 0)
  return record
}

/** Returns the index of the peer's actor in the actor table of `bed`. */
function peerOf(bed: StoreFixture, { tasks }: StoreFixture): number {
  const name = tasks.actors.nameOf(tasks.identity.actor.index)
  return Array.from({ length: 20 }, (_, i) => i).find(i => bed.tasks.actors.nameOf(i) === name) as number
}

describe('a store that joins a mesh', () => {
  test('keeps its index and journal, and can no longer open standalone', async () => {
    const bed = new StoreFixture({ ranges: 2 })
    await bed.open()
    const rooms = new TaskDriver(bed)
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

  test('cannot open standalone even if only its journal contains mesh state', async () => {
    const bed = await meshBed()
    await bed.drain()
    bed.crash()
    await expect(bed.open({ replicated: false })).rejects.toMatchObject({ code: 'MESH_STORE' })
    bed.crash()
    await bed.open()
    expect(bed.started.states.get(0)).toMatchObject({ ready: true, quorum: 2 })
  })
})

describe('a finished record', () => {
  test('is hidden from lookups but retained until all replicas have its completion', async () => {
    const bed = await meshBed()
    const { tasks, states } = bed
    const record = finish(bed, 'a')
    const { range } = record
    expect([tasks.peek('a'), record.gone, tasks.lastGenerationOf('a')]).toEqual(['absent', true, record.life])
    expect((await bed.run(tasks.page(undefined, 10))).records).toEqual([])
    expect((await bed.run(tasks.mesh.pageOf(range, undefined, 10))).heads).toMatchObject([
      { id: 'a', ended: true },
    ])
    const vector = states.all.get(range)?.vector as VersionVector
    const [dot] = [...vector.dots()]
    tasks.mesh.stable(range, VersionVector.from([{ actor: dot?.actor as number, n: (dot?.n as number) - 1 }]))
    expect(tasks.mesh.endedRecordsIn(range)).toEqual([record])
    tasks.mesh.stable(range, vector)
    expect(tasks.mesh.endedRecordsIn(range)).toEqual([])
    expect(states.all.get(range)?.vector.life).toBe(record.life)
    await bed.settle()
    expect(await bed.dump('t')).toEqual([])
  })

  test('is dropped immediately and durably if its range has no other replica', async () => {
    const bed = await meshBed()
    bed.isUnshared = true
    const { range, life, gone } = finish(bed, 'a')
    const kept = (): unknown[] => [...bed.tasks.rangeRecords(range), ...bed.tasks.mesh.endedRecordsIn(range)]
    expect([gone, kept(), bed.states.all.get(range)?.vector.life]).toEqual([true, [], life])
    await bed.settle()
    bed.crash()
    await bed.open()
    expect([kept(), bed.states.all.get(range)?.vector.life]).toEqual([[], life])
    const [ended] = await bed.tasks.lastRuns(['a'])
    expect(ended?.task).toMatchObject({ fired: 1, lastAt: ended?.run.instant })
  })

  test('is retained without other replicas if an earlier incarnation wrote it', async () => {
    const bed = await meshBed()
    bed.isUnshared = true
    new TaskDriver(bed).carryOut('create', 'a', false, 0)
    await bed.settle()
    bed.crash()
    await bed.open()
    const [record] = await bed.tasks.load(['a'])
    new TaskDriver(bed, 1).carryOut('finish', 'a', false, 0)
    expect(bed.tasks.mesh.endedRecordsIn(record?.range as number)).toEqual([record])
  })

  test('is replaced by a new generation with the same ID', async () => {
    const bed = await meshBed()
    const before = finish(bed, 'a')
    new TaskDriver(bed, 1).carryOut('create', 'a', false, 0)
    const now = bed.tasks.peek('a') as TaskRecord
    expect([now.life > before.life, now.firstLife]).toEqual([true, false])
    expect(bed.tasks.mesh.endedRecordsIn(before.range)).toEqual([])
  })

  test('is reloaded through its due key after a restart, and expires after endedKeepMs', async () => {
    const bed = await meshBed({ endedKeepMs: 1000, journal: { ...OPTIONS.journal, segmentChangesMax: 1 } })
    const { range } = finish(bed, 'a')
    await bed.settle()
    bed.crash()
    await bed.open()
    const { tasks } = bed
    expect(tasks.mesh.endedRecordsIn(range)).toEqual([])
    const keys = (await bed.dump('d')).map(([key]) => key)
    expect(keys.length).toBe(1)
    expect(await bed.run(tasks.loadDue(keys))).toEqual([{ id: 'a', record: undefined }])
    const [record] = tasks.mesh.endedRecordsIn(range)
    const endAt = record?.runs[0]?.endedAt as number
    tasks.mesh.sweepEnded(endAt + 999)
    expect(tasks.mesh.endedRecordsIn(range)).toEqual([record])
    tasks.mesh.sweepEnded(endAt + 1000)
    expect(tasks.mesh.endedRecordsIn(range)).toEqual([])
    expect(bed.states.all.get(range)?.vector.life).toBe(record?.life)
    await bed.settle()
    expect([await bed.dump('t'), await bed.dump('d')]).toEqual([[], []])
  })

  test('is dropped early, oldest first, beyond endedBytesMax', async () => {
    const bed = await meshBed({ endedBytesMax: 2000 })
    const ids = ['a', 'b', 'c', 'd', 'e', 'f']
    for (const id of ids) finish(bed, id)
    bed.tasks.mesh.sweepEnded(0)
    const kept = [0, 1].flatMap(range => bed.tasks.mesh.endedRecordsIn(range)).map(({ id }) => id)
    expect(kept.sort()).toEqual(ids.slice(ids.length - kept.length))
    expect(kept.length).toBeGreaterThan(0)
    expect(kept.length).toBeLessThan(ids.length)
  })

  test('is revived by a newer version', async () => {
    const bed = await meshBed()
    const peer = new StoreFixture(MESH, 'peer')
    await peer.open()
    for (const range of [0, 1]) save(peer, range)
    const changes: Array<{ range: number; n: number; bytes: Uint8Array }> = []
    peer.wrote = (range, bytes, _, { n }) => void changes.push({ range, n, bytes })
    const rooms = new TaskDriver(peer)
    rooms.carryOut('create', 'a', false, 0)
    const [made] = changes
    const actor = bed.tasks.actors.learn(peer.tasks.identity.actor.startId)
    const apply = ({ range, n, bytes }: (typeof changes)[number]) => {
      bed.tasks.mesh.apply(range, actor, n, bytes)
      return bed.applied!
    }
    const { record } = apply(made as (typeof changes)[number])
    expect(bed.tasks.peek('a')).toBe(record)
    new TaskDriver(bed, 1).carryOut('cancel', 'a', false, 0)
    expect([record?.gone, bed.tasks.peek('a')]).toEqual([true, 'absent'])
    rooms.carryOut('create', 'a', true, 0)
    rooms.carryOut('create', 'a', true, 0)
    const applied = changes.slice(1).map(apply)
    expect(applied.at(-1)?.record).toBe(record)
    expect([record?.gone, bed.tasks.peek('a')]).toEqual([false, record])
  })
})

describe('finished runs of a record', () => {
  test('are retained until all replicas have them, up to 100', async () => {
    const bed = await meshBed()
    const { tasks, states } = bed
    const rooms = new TaskDriver(bed)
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

  test('trace 47: are removed from a stale replica by a copy that has pruned them', async () => {
    const bed = await meshBed()
    const peer = new StoreFixture(MESH, 'peer')
    await peer.open()
    for (const range of [0, 1]) save(peer, range)
    const rooms = new TaskDriver(peer)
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
    // Neither an older copy nor a replay restores the run.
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

  // Pinned records would fill the memory while one replica is down, and due tasks could no longer be loaded.
  test('do not pin the record in memory, and are pruned after it is reloaded', async () => {
    const bed = await meshBed({ journal: { ...OPTIONS.journal, segmentChangesMax: 1 } })
    const { tasks, states } = bed
    const rooms = new TaskDriver(bed)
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

describe("a follow-up in the outbox of its parent's range", () => {
  test('is hidden from queries, stays in memory and is reloaded after a restart', async () => {
    const bed = await meshBed({ journal: { ...OPTIONS.journal, segmentChangesMax: 1 } })
    const range = 1 - bed.tasks.rangeOf('a')
    new TaskDriver(bed).followUp(range, 'a')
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

test('read callbacks are not invoked after the store stops', async () => {
  const bed = await meshBed({ journal: { ...OPTIONS.journal, segmentChangesMax: 1 } })
  for (const id of ['a', 'b', 'c']) {
    new TaskDriver(bed).carryOut('create', id, false, 0)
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

describe('a deleted range', () => {
  test('is empty immediately despite its index entries, and keeps later writes', async () => {
    const bed = await meshBed({ journal: { ...OPTIONS.journal, segmentChangesMax: 3 } })
    const rooms = new TaskDriver(bed)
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

  test('keeps its run history after a crash, so that other nodes can fetch it', async () => {
    const journal = { ...OPTIONS.journal, segmentChangesMax: 4 }
    const bed = await meshBed({ past: RUN_HISTORY_DEFAULTS, journal })
    // Use the current time, because the history discards old runs.
    const rooms = new TaskDriver(bed, bed.clock.now())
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
    const runs = await bed.run(bed.tasks.readHistory(reader => reader.runsOfTask(range, 'a', 10), []))
    expect(runs.map(({ ended }) => ended.run.state)).toEqual(['completed'])
  })
})

describe('the replicated request log', () => {
  test('rejects requests below a mark copied from a peer, even after a restart', async () => {
    const [bed, peer] = [await meshBed(), await meshBed()]
    const madeAt = bed.clock.now()
    peer.tasks.requests.add(CALLER, 7, 7, madeAt)
    peer.tasks.requests.raiseMark(CALLER, 8, madeAt)
    const found = () => bed.tasks.requests.find(CALLER, 7, madeAt, bed.clock.now())
    expect(found()).toBeUndefined()
    bed.tasks.mesh.adoptExtras(0, peer.tasks.mesh.encodeExtras(0)[0]!)
    expect(found).toThrow(expect.objectContaining({ code: 'TOO_OLD' }))
    await bed.settle()
    bed.crash()
    await bed.open()
    expect(found).toThrow(expect.objectContaining({ code: 'TOO_OLD' }))
    expect(bed.tasks.requests.find(CALLER, 8, madeAt, bed.clock.now())).toBeUndefined()
  })

  test('detects a copied task whose request already created a since-deleted task here', async () => {
    const [bed, peer] = [await meshBed(), new StoreFixture(MESH, 'peer')]
    await peer.open()
    for (const range of [0, 1]) save(peer, range)
    // Both stores execute the same request.
    for (const each of [bed, peer]) new TaskDriver(each).carryOut('create', 'a', false, 0)
    const { range, dots } = peer.tasks.peek('a') as TaskRecord
    const copy = peer.tasks.mesh.encodeRecord(range, 'a') as Uint8Array
    new TaskDriver(bed).carryOut('finish', 'a', false, 0)
    bed.tasks.mesh.adopt(range, copy)
    expect(bed.tasks.mesh.takeRecreated(range)).toBe(false)
    const { vector } = bed.states.all.get(range) as { vector: VersionVector }
    const both = dots.reduce((all, { n }) => all.withSingleChange(peerOf(bed, peer), n), vector)
    bed.tasks.mesh.stable(range, both)
    expect(bed.tasks.recordIn(range, 'a')).toBeUndefined()
    bed.tasks.mesh.adopt(range, copy)
    expect([bed.tasks.mesh.takeRecreated(range), bed.tasks.mesh.takeRecreated(range)]).toEqual([true, false])
  })

  test('maps requests to their changes across restarts until they expire', async () => {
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
    // The stored response has expired. Only the caller's acknowledgement mark remains.
    const values = (await bed.dump('q')).map(([, value]) => Buffer.from(value).toString())
    expect(values).toEqual([expect.not.stringContaining('paused')])
  })
})

describe('a store whose commits are synced at intervals', () => {
  test('syncs immediately on syncNext, including earlier unsynced writes', async () => {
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

describe('a replicated journal with a corrupt blob', () => {
  test('fails to open, and has a hole in its version vector after repair', async () => {
    const bed = await meshBed({ journal: { ...OPTIONS.journal, segmentChangesMax: 1000 } })
    const rooms = new TaskDriver(bed)
    const range = bed.tasks.rangeOf('a')
    for (const verb of ['create', 'pause', 'pause', 'pause'] as const) {
      rooms.carryOut(verb, 'a', true, 0)
      await bed.drain()
    }
    const actor = bed.tasks.actorOf(bed.tasks.changeTargetIn(range, false))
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

  test('has no version vector for a deleted range, even if the blob held the deletion of that vector', async () => {
    const bed = await meshBed({ journal: { ...OPTIONS.journal, segmentChangesMax: 1000 } })
    const range = bed.tasks.rangeOf('a')
    new TaskDriver(bed).carryOut('create', 'a', false, 0)
    await bed.drain()
    bed.tasks.mesh.deleteState(range)
    await bed.drain()
    const [key] = (await bed.dump('j')).at(-1)
    bed.tasks.mesh.deleteRecords(range)
    await bed.drain()
    bed.crash()
    await bed.overwrite(key, Uint8Array.of(1, 2, 3))
    await bed.open({ repair: true })
    expect([...bed.tasks.rangeRecords(range)]).toEqual([])
    expect(bed.started.states.has(range)).toBe(false)
  })

  test.each([
    ['corrupt', Uint8Array.of(1, 2, 3), {}],
    ['missing', undefined, { past: RUN_HISTORY_DEFAULTS }],
    ['missing after a replay', undefined, {}],
  ])('has no version vector for a cleared range if both deletions are %s', async (how, damage, options) => {
    const bed = await meshBed({ ...options, journal: { ...OPTIONS.journal, segmentChangesMax: 1 } })
    const range = bed.tasks.rangeOf('a')
    new TaskDriver(bed).carryOut('create', 'a', false, 0)
    await bed.settle()
    await bed.close()
    await bed.open({ journal: { ...OPTIONS.journal, segmentChangesMax: 1000 } })
    expect(await bed.dump('t')).toHaveLength(1)
    bed.tasks.mesh.deleteState(range)
    await bed.drain()
    bed.tasks.mesh.deleteRecords(range)
    await bed.settle()
    const blobs = (await bed.dump('j')).slice(-2)
    bed.tasks.mesh.saveState(1 - range, stateOf())
    await bed.settle()
    expect(await bed.dump('t')).toEqual([])
    bed.crash()
    if (how.endsWith('replay')) {
      await bed.overwrite(rangeDeletionKey(range), undefined)
      await bed.open()
      bed.crash({ powerCut: false })
    }
    for (const [key] of blobs) await bed.overwrite(key, damage)
    await bed.open({ repair: true })
    expect(bed.started.states.has(range)).toBe(false)
  })
})

describe('a range copy in a database', () => {
  test('reads the index only if the range has records there', async () => {
    const bed = await meshBed({ isInDatabase: true })
    const cursor = vi.spyOn(bed.store, 'cursor')
    const range = bed.tasks.rangeOf('a')
    const ids = async (): Promise<string[]> =>
      (await bed.run(bed.tasks.mesh.pageOf(range, undefined, 10))).heads.map(({ id }) => id)
    new TaskDriver(bed).carryOut('create', 'a', false, 0)
    expect([await ids(), cursor.mock.calls.length]).toEqual([['a'], 0])
    const isFlushed = bed.tasks.journal.closeSegment()
    await bed.settle()
    expect([isFlushed(), bed.tasks.inMemory('a')]).toEqual([true, undefined])
    expect(await ids()).toEqual(['a'])
  })

  test('saves the ranges with missing history once, before their commit', async () => {
    const journal = { ...OPTIONS.journal, segmentChangesMax: 1000 }
    const bed = await meshBed({ isInDatabase: true, past: RUN_HISTORY_DEFAULTS, journal })
    const writes: string[] = []
    bed.onWrite = (_, __, [op]) =>
      void writes.push(
        op !== undefined && Buffer.compare(op.key, UNFETCHED_RANGES_KEY) === 0 ? 'list' : 'commit',
      )
    new TaskDriver(bed).carryOut('create', 'a', false, 0)
    for (const range of [0, 1]) bed.tasks.history.runHistory?.onIncomplete(range, true)
    await bed.drain()
    expect(writes).toEqual(['list', 'commit'])
    bed.crash()
    await bed.open()
    expect([...(bed.tasks.historyTransfer?.missingSince.keys() ?? [])].sort()).toEqual([0, 1])
  })
})

describe('a replicated journal whose database lost a blob', () => {
  test('opens with a new store ID and a hole in its version vector', async () => {
    const bed = await meshBed({
      isInDatabase: true,
      journal: { ...OPTIONS.journal, segmentChangesMax: 1000 },
    })
    const rooms = new TaskDriver(bed)
    const range = bed.tasks.rangeOf('a')
    for (const verb of ['create', 'pause', 'pause', 'pause'] as const) {
      rooms.carryOut(verb, 'a', true, 0)
      await bed.drain()
    }
    const actor = bed.tasks.actorOf(bed.tasks.changeTargetIn(range, false))
    const { store } = bed.tasks.identity.meta
    bed.crash()
    await bed.overwrite((await bed.dump('j'))[2]?.[0] as Uint8Array, undefined)
    const { states, lack } = await bed.open()
    expect(states.get(range)?.vector.holes).toEqual([{ actor, n: 3 }])
    expect(lack).toBeDefined()
    expect(bed.tasks.identity.meta.store).not.toBe(store)
  })
})

describe('a range state journaled after a corrupt blob', () => {
  // A task's creation is corrupt, but a later range state covers that change. If repair trusted the state, the missing
  // task would appear finished, and no replica would resend it.
  test('trace 66: covers only the surviving changes after repair', async () => {
    const bed = await meshBed({ journal: { ...OPTIONS.journal, segmentChangesMax: 1000 } })
    const rooms = new TaskDriver(bed)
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
    const actor = bed.tasks.actorOf(bed.tasks.changeTargetIn(range, false))
    bed.crash()
    const blobs = (await bed.dump('j')).map(([key]) => key)
    await bed.overwrite(blobs.at(-3) as Uint8Array, Uint8Array.of(1, 2, 3))
    await bed.open({ repair: true })
    const { vector } = bed.started.states.get(range) ?? stateOf()
    // The next local change reveals the hole. Versions that came from a range copy must be fetched again.
    expect([[...vector.dots()], vector.holes]).toEqual([[{ actor, n: 3 }], [{ actor, n: 2 }]])
    expect([...bed.tasks.rangeRecords(range)].map(({ id }) => id)).toEqual(['a', ids[1]])
  })
})

describe('data from other replicas', () => {
  test('is rejected without being journaled if it is corrupt', async () => {
    const bed = await meshBed()
    const peer = new StoreFixture(MESH, 'peer')
    await peer.open()
    for (const range of [0, 1]) save(peer, range)
    const changes: Uint8Array[] = []
    peer.wrote = (_, bytes) => void changes.push(bytes)
    const rooms = new TaskDriver(peer)
    rooms.carryOut('create', 'a', true, 0)
    rooms.carryOut('finish', 'a', true, 0)
    rooms.carryOut('pause', 'a', true, 0)
    const range = peer.tasks.rangeOf('a')
    const copy = peer.tasks.mesh.encodeRecord(range, 'a') as Uint8Array
    const extras = peer.tasks.mesh.encodeExtras(range)[0]!
    await bed.settle()
    const { tasks } = bed
    const actor = tasks.actors.learn(peer.tasks.identity.actor.startId)
    const { bytesWritten } = tasks.journal
    for (const bytes of changes) {
      for (let length = 0; length < bytes.length; length++) {
        if (length > 40 && length < bytes.length - 10) continue
        // Lengths inside the payload are skipped, because a truncated payload can still be valid.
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
