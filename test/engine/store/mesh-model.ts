/**
 * The invariant checker for a replicated store. It applies journal entries to plain maps with the rules of
 * src/model/task. After a crash, the store must match a prefix of the entries that includes all synced ones.
 */

import { expect } from 'vitest'
import { type Entry, replayRangeStates } from '../../../sim/replication/disk.ts'
import { rangeOfKey, taskIdOf, taskIdOfDueKey } from '../../../src/engine/store/keys.ts'
import { canonicalRecordString, decodeFromReplica } from '../../../src/engine/store/record-codec.ts'
import { decodeCopiedRequests } from '../../../src/engine/store/requests/mesh-request-log.ts'
import { ByteReader } from '../../../src/lib/bytes.ts'
import { rangeOf } from '../../../src/lib/hash.ts'
import { readChange } from '../../../src/model/task/change.ts'
import { outboxRequestNumber } from '../../../src/model/task/ids/derived-ids.ts'
import { applyChange, hasEnded, mergeRecords } from '../../../src/model/task/merge.ts'
import { NEVER, Run, type TaskRecord } from '../../../src/model/task/record.ts'
import { Actors, type Dot } from '../../../src/model/task/versions.ts'
import { BatchWriter, type OpenBatch } from '../../../src/protocols/replication/change-batch.ts'
import { VersionVector } from '../../../src/protocols/replication/version-vector.ts'
import { CALLER, StoreFixture } from './fixture.ts'
import { save, shownState, stateOf } from './mesh-states.ts'
import { TaskDriver, type Verb } from './task-driver.ts'

export const RANGES = 2
export const IDS = ['a', 'b', 'c', 'd', 'e']
const makeRun = (_: TaskRecord, instant: number, manual: boolean): Run => new Run(instant, manual)

/** The observable state of a store, in comparable form. */
interface Shown {
  readonly records: Record<string, string>
  readonly states: Record<string, object>
  readonly requests: Record<string, string>
}

/** The state that a list of journal entries produces. */
class Model {
  readonly #actors: Actors
  readonly records = new Map<number, Map<string, TaskRecord>>()
  readonly requests = new Map<number, Dot & { readonly range: number }>()

  constructor(actors: Actors, entries: readonly Entry[]) {
    this.#actors = actors
    for (const entry of entries) this.#carryOut(entry)
  }

  of(range: number): Map<string, TaskRecord> {
    let records = this.records.get(range)
    if (records === undefined) {
      records = new Map()
      this.records.set(range, records)
    }
    return records
  }

  #carryOut(entry: Entry): void {
    const { range } = entry
    const records = this.of(range)
    const compareActors = this.#actors.compare
    if (entry.kind === 'change') {
      const { actor, n } = entry
      const change = readChange(new ByteReader(entry.bytes), this.#actors.learning)
      const { definition, request } = change
      if (definition !== undefined)
        this.#learn(numberOf(range, change.id, definition.requestNumber), { range, actor, n })
      if (request !== undefined) this.#learn(request.n, { range, actor, n })
      const options = { actor, n, range, makeRun, compareActors }
      const merged = applyChange(records.get(change.id), change, options)
      if (merged.kind !== 'none') records.set(change.id, merged.record)
    } else if (entry.kind === 'record') {
      const other = decodeFromReplica<Run>(entry.bytes, range, makeRun, this.#actors)
      const dot = other.dots.find(({ actor }) => actor === other.actor)
      if (dot !== undefined)
        this.#learn(numberOf(range, other.id, other.definition.requestNumber), { range, ...dot })
      const mine = records.get(other.id)
      records.set(
        other.id,
        mine === undefined ? other : mergeRecords(mine, other, { makeRun, compareActors }),
      )
    } else if (entry.kind === 'extras') {
      for (const { n, count, dot } of decodeCopiedRequests(range, entry.bytes, this.#actors).requests)
        for (let i = 0; i < count; i++) this.#learn(n + i, { ...dot, n: dot.n + i })
    } else if (entry.kind === 'drop') records.delete(entry.id)
    else if (entry.kind === 'delete-records') this.records.delete(range)
  }

  #learn(n: number, dot: Dot & { readonly range: number }): void {
    if (!this.requests.has(n)) this.requests.set(n, dot)
  }
}

/** Returns zeroed coverage counters. */
export function noCounts() {
  return { restarts: 0, lost: 0, dropped: 0, deleted: 0, spilled: 0, ended: 0, outbox: 0, deferred: 0 }
}

/** The store under test and a peer that never crashes. */
export class MeshWorld {
  readonly bed: StoreFixture
  readonly peer: StoreFixture
  readonly rooms: TaskDriver
  readonly #peerRooms: TaskDriver
  /** The peer's changes, by range, in the order of their numbers. */
  readonly #log = new Map<number, Uint8Array[]>()
  /** The checker's own actor table, which survives store restarts. */
  readonly #actors = new Actors([])
  #entries: Entry[] = []
  /** The number of synced entries. */
  #synced = 0
  /** Local changes that the peer has not received yet. */
  #toPeer: Array<Entry & { readonly kind: 'change' }> = []
  readonly counts = noCounts()

  constructor(bed: StoreFixture) {
    this.bed = bed
    this.peer = new StoreFixture({ ...bed.options, replicated: true }, 'peer')
    this.rooms = new TaskDriver(bed)
    this.#peerRooms = new TaskDriver(this.peer, 1)
  }

  /** Starts recording. The fixture must be open. */
  begin(): void {
    this.bed.wrote = (range, bytes, _, dot) => {
      const actor = this.#actors.learn(this.bed.tasks.actors.startIdOf(dot.actor))
      const entry = { kind: 'change', range, actor, n: dot.n, bytes } as const
      this.#entries.push(entry)
      this.#toPeer.push(entry)
    }
    for (let range = 0; range < RANGES; range++) this.#save(range, VersionVector.EMPTY)
  }

  async openPeer(): Promise<void> {
    await this.peer.open()
    for (let range = 0; range < RANGES; range++) {
      this.#log.set(range, [])
      save(this.peer, range)
    }
    this.peer.wrote = (range, bytes) => void this.#log.get(range)?.push(bytes)
  }

  #save(range: number, vector: VersionVector): void {
    save(this.bed, range, stateOf(vector))
    this.#entries.push({ kind: 'state', range, state: stateOf(this.#toJudge(vector)) })
  }

  #toJudge(vector: VersionVector): VersionVector {
    const { actors } = this.bed.tasks
    const learn = ({ actor, n }: Dot): Dot => ({ actor: this.#actors.learn(actors.startIdOf(actor)), n })
    return VersionVector.from([...vector.dots()].map(learn), vector.holes.map(learn), vector.life)
  }

  // Operations

  async act(verb: Verb, id: string, recurring: boolean, pick: number): Promise<void> {
    await this.bed.run(this.bed.tasks.load([id]))
    this.rooms.carryOut(verb, id, recurring, pick)
    this.rooms.writeAll(id)
  }

  async peerAct(verb: Verb, id: string, recurring: boolean, pick: number): Promise<void> {
    await this.peer.run(this.peer.tasks.load([id]))
    this.#peerRooms.carryOut(verb, id, recurring, pick)
    this.#peerRooms.writeAll(id)
  }

  async followUp(id: string): Promise<void> {
    const { tasks } = this.bed
    const range = 1 - rangeOf(id, RANGES)
    await this.#loaded(range, [id])
    if (!tasks.mesh.endedRecordsIn(range).some(each => each.id === id)) this.rooms.followUp(range, id)
    this.counts.outbox++
  }

  async #loaded(range: number, ids: readonly string[]): Promise<void> {
    const loading = this.bed.tasks.mesh.loadIn(range, ids)
    if (loading !== undefined) await this.bed.run(loading)
  }

  /** Applies up to `max` of the peer's next changes. */
  async deliver(range: number, max: number): Promise<void> {
    const { tasks, states } = this.bed
    const log = this.#log.get(range) ?? []
    const startId = this.peer.tasks.identity.actor.startId
    const actor = tasks.actors.learn(startId)
    for (let i = 0; i < max; i++) {
      const n = (states.all.get(range)?.vector.of(actor) ?? 0) + 1
      const bytes = log[n - 1]
      if (bytes === undefined) return
      await this.#loaded(range, [tasks.mesh.idOf(bytes)])
      tasks.mesh.apply(range, actor, n, bytes)
      if (this.bed.applied?.record?.gone === true) this.counts.ended++
      states.change(range, actor, n)
      this.#entries.push({ kind: 'change', range, actor: this.#actors.learn(startId), n, bytes })
    }
  }

  /** Like `deliver`, but defers the changes as a non-owner does. */
  defer(range: number, max: number): void {
    const { tasks, states } = this.bed
    const startId = this.peer.tasks.identity.actor.startId
    const actor = tasks.actors.learn(startId)
    const had = states.all.get(range)?.vector.of(actor) ?? 0
    const changes = (this.#log.get(range) ?? []).slice(had, had + max)
    const writer = new BatchWriter()
    let open: OpenBatch | undefined
    for (const [i, bytes] of changes.entries()) {
      const n = had + 1 + i
      open = writer.write(open, { actor, n }, [], bytes)
      states.change(range, actor, n)
      this.#entries.push({ kind: 'change', range, actor: this.#actors.learn(startId), n, bytes })
    }
    if (open === undefined) return
    expect(open.count).toBe(changes.length)
    tasks.mesh.defer(range, open)
    this.counts.deferred += changes.length
  }

  /** Copies one record from the peer, as a range transfer does. */
  async copy(range: number, id: string): Promise<void> {
    const loading = this.peer.tasks.mesh.loadIn(range, [id])
    if (loading !== undefined) await this.peer.run(loading)
    const bytes = this.peer.tasks.mesh.encodeRecord(range, id)
    if (bytes === undefined) return
    await this.#loaded(range, [id])
    this.bed.tasks.mesh.adopt(range, bytes)
    this.#entries.push({ kind: 'record', range, bytes })
  }

  copyRequests(range: number): void {
    const bytes = this.peer.tasks.mesh.encodeExtras(range).at(-1)!
    this.bed.tasks.mesh.adoptExtras(range, bytes)
    this.#entries.push({ kind: 'extras', range, bytes })
  }

  /** Exchanges all changes with the peer, then prunes finished records and runs. */
  async stable(range: number): Promise<void> {
    const { tasks, states } = this.bed
    await this.deliver(range, 1000)
    await this.#loaded(range, [])
    await this.sync()
    for (const { range: of, actor, n, bytes } of this.#toPeer.splice(0)) {
      const known = this.peer.tasks.actors.learn(this.#actors.startIdOf(actor))
      const vector = this.peer.states.all.get(of)?.vector
      if (vector === undefined || vector.of(known) + 1 !== n) continue
      const id = this.peer.tasks.mesh.idOf(bytes)
      const loading = this.peer.tasks.mesh.loadIn(of, [id])
      if (loading !== undefined) await this.peer.run(loading)
      this.peer.tasks.mesh.apply(of, known, n, bytes)
      this.peer.states.change(of, known, n)
    }
    const before = tasks.mesh.endedRecordsIn(range)
    tasks.mesh.stable(range, states.all.get(range)?.vector ?? VersionVector.EMPTY)
    const now = new Set(tasks.mesh.endedRecordsIn(range))
    for (const { id, life } of before.filter(record => !now.has(record))) {
      this.counts.dropped++
      this.#entries.push({ kind: 'drop', range, id, life })
    }
  }

  /** Drops a record, as when a range transfer shows that it has finished. */
  async drop(range: number, id: string): Promise<void> {
    const { tasks } = this.bed
    await this.#loaded(range, [id])
    const record = [...tasks.rangeRecords(range), ...tasks.mesh.endedRecordsIn(range)].find(
      each => each.id === id,
    )
    if (record === undefined) return
    const { life } = record
    tasks.mesh.drop(range, id)
    expect([record.gone, record.life]).toEqual([true, life])
    this.counts.dropped++
    this.#entries.push({ kind: 'drop', range, id, life })
  }

  /** Deletes the range and recreates it empty. */
  deleteRange(range: number): void {
    const { tasks, states } = this.bed
    const live = [...tasks.rangeRecords(range)]
    tasks.mesh.deleteState(range)
    states.all.delete(range)
    tasks.mesh.deleteRecords(range)
    this.#entries.push({ kind: 'delete-state', range }, { kind: 'delete-records', range })
    for (const record of live) expect(record.gone).toBe(true)
    expect([...tasks.rangeRecords(range)]).toEqual([])
    this.counts.deleted++
    this.bed.freshActor(range)
    this.#save(range, VersionVector.EMPTY)
  }

  async sync(): Promise<void> {
    const count = this.#entries.length
    await this.bed.drain()
    this.#synced = Math.max(this.#synced, count)
  }

  /** Marks all entries so far as synced after the next sync. */
  acknowledge(): void {
    const count = this.#entries.length
    const entries = this.#entries
    this.bed.tasks.afterSync(error => {
      if (error === undefined && this.#entries === entries && count > this.#synced) this.#synced = count
    })
  }

  // Checks

  async check(where = ''): Promise<void> {
    await this.#judge(this.#entries.length, where)
  }

  /** Checks the store after a crash and discards the lost entries from the model. */
  async restarted(where = ''): Promise<void> {
    this.counts.restarts++
    this.rooms.restarted()
    await this.#judge(this.#synced, where)
    this.#synced = this.#entries.length
    this.#toPeer = this.#toPeer.filter(entry => this.#entries.includes(entry))
    for (let range = 0; range < RANGES; range++)
      if (!this.bed.states.all.has(range)) this.#save(range, VersionVector.EMPTY)
  }

  async #judge(atLeast: number, where: string): Promise<void> {
    const actual = await this.#actual()
    let count = atLeast
    for (; count <= this.#entries.length; count++) {
      if (JSON.stringify(this.#expected(count)) === JSON.stringify(actual)) break
    }
    if (count > this.#entries.length)
      expect(actual, `${where}: no first part of what was done`).toEqual(this.#expected(atLeast))
    this.counts.lost += this.#entries.length - count
    if (count < this.#entries.length) this.#entries = this.#entries.slice(0, count)
    await this.#checkIndex(where)
  }

  #expected(count: number): Shown {
    const entries = this.#entries.slice(0, count)
    const model = new Model(this.#actors, entries)
    const records: Record<string, string> = {}
    for (let range = 0; range < RANGES; range++) {
      const kept = [...model.of(range)].sort(([a], [b]) => (a < b ? -1 : 1))
      for (const [id, record] of kept)
        records[`${range}/${id}`] = `${hasEnded(record)} ${canonicalRecordString(record, this.#actors, true)}`
    }
    const states: Record<string, object> = {}
    const named = { tasks: { actors: this.#actors } }
    for (const [range, state] of [...replayRangeStates(entries)].sort(([a], [b]) => a - b))
      states[range] = shownState(named, state)
    const requests: Record<string, string> = {}
    for (const n of this.#numbers) {
      const dot = model.requests.get(n)
      if (dot !== undefined) requests[n] = `${dot.range} ${this.#actors.nameOf(dot.actor)} ${dot.n}`
    }
    return { records, states, requests }
  }

  /** All request numbers issued so far. */
  get #numbers(): number[] {
    const numbers: number[] = []
    for (let n = 0; n < this.rooms.requests; n++) numbers.push(n)
    for (let n = 1_000_000; n < this.#peerRooms.requests; n++) numbers.push(n)
    return numbers.flatMap(n => [n, outboxRequestNumber(n)])
  }

  async #actual(): Promise<Shown> {
    const { bed } = this
    const { tasks } = bed
    const records: Record<string, string> = {}
    const mine: string[] = []
    for (let range = 0; range < RANGES; range++) {
      let after: string | undefined
      for (;;) {
        const { heads, isLast } = await bed.run(tasks.mesh.pageOf(range, after, 3))
        for (const { id, ended } of heads) {
          const record = [...tasks.rangeRecords(range), ...tasks.mesh.endedRecordsIn(range)].find(
            each => each.id === id,
          )
          if (record === undefined) throw new Error(`${id} of a page is not in memory`)
          expect(record.gone).toBe(ended)
          records[`${range}/${id}`] = `${ended} ${tasks.mesh.canonical(record, true)}`
          if (!ended && tasks.rangeOf(id) === range) mine.push(id)
        }
        after = heads.at(-1)?.id
        if (isLast) break
      }
    }
    const listed = (await bed.run(tasks.page(undefined, 1000))).records.map(({ id }) => id)
    expect(listed.sort()).toEqual(mine.sort())
    const loaded = await bed.run(tasks.load(IDS))
    expect(loaded.flatMap(record => record?.id ?? [])).toEqual([...mine].sort())
    for (const record of loaded) if (record !== undefined) tasks.release(record)
    const states: Record<string, object> = {}
    for (const [range, state] of [...bed.states.all].sort(([a], [b]) => a - b))
      states[range] = shownState(bed, state)
    const requests: Record<string, string> = {}
    for (const n of this.#numbers) {
      const dot = tasks.requests.find(CALLER, n, 1e6, 1e6)?.dot
      if (dot !== undefined) requests[n] = `${dot.range} ${tasks.actors.nameOf(dot.actor)} ${dot.n}`
    }
    return { records, states, requests }
  }

  /** Checks that every flushed record that must be loaded again has a due key. */
  async #checkIndex(where: string): Promise<void> {
    const { tasks } = this.bed
    for (let range = 0; range < RANGES; range++) {
      const { heads } = await this.bed.run(tasks.mesh.pageOf(range, undefined, 1000))
      const records = new Map<string, TaskRecord>()
      for (const record of [...tasks.rangeRecords(range), ...tasks.mesh.endedRecordsIn(range)])
        records.set(record.id, record)
      // Wait for any flush in progress to reach the disk.
      await this.bed.run(tasks.flushesIdle())
      const due = new Set(
        (await this.bed.dump('d')).map(([key]) => `${rangeOfKey(key)}/${taskIdOfDueKey(key)}`),
      )
      for (const { id, ended } of heads) {
        const record = records.get(id)
        if (record === undefined || record.segment > 0) continue
        this.counts.spilled++
        if (ended || record.outbox || record.dueAt !== NEVER)
          expect(due, `${where}: a due key of ${id}`).toContain(`${range}/${id}`)
      }
    }
  }

  /** Checks that a fully flushed index contains exactly the known records. */
  async checkSettled(): Promise<void> {
    await this.bed.settle()
    const known = new Set<string>()
    for (let range = 0; range < RANGES; range++) {
      const { heads } = await this.bed.run(this.bed.tasks.mesh.pageOf(range, undefined, 1000))
      for (const { id } of heads) known.add(`${range}/${id}`)
    }
    // A deleted record stays in the index until its segment is flushed.
    if (this.bed.tasks.journal.bytes > 0) return
    const stored = (await this.bed.dump('t')).map(([key]) => `${rangeOfKey(key)}/${taskIdOf(key)}`)
    expect(stored.sort()).toEqual([...known].sort())
  }
}

/** A follow-up in the outbox of another range uses a derived request number. */
function numberOf(range: number, id: string, requestNumber: number): number {
  return rangeOf(id, RANGES) === range ? requestNumber : outboxRequestNumber(requestNumber)
}
