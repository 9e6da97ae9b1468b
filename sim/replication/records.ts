/** The task records of one process, built from its journal with the real merge rules in src/model/task. */

import { decodeSnapshot, encodeSnapshot, headOf } from '../../src/engine/store/record-codec.ts'
import { ByteReader, ByteWriter } from '../../src/lib/bytes.ts'
import { rangeOf } from '../../src/lib/hash.ts'
import { type Change, readChange } from '../../src/model/task/change.ts'
import { applyChange, mergeRecords } from '../../src/model/task/merge.ts'
import { Run, type TaskRecord } from '../../src/model/task/record.ts'
import type { Actors, Dot } from '../../src/model/task/versions.ts'
import type { RecordHead } from '../../src/protocols/replication/replica-host.ts'
import type { Entry } from './disk.ts'
import type { InjectedBugs } from './flaws.ts'

const makeRun = (_: TaskRecord, instant: number, manual: boolean): Run => new Run(instant, manual)
const scratchWriter = new ByteWriter(4096)

export class Records {
  readonly #actors: Actors
  readonly #ranges: number
  readonly #injectedBugs: InjectedBugs
  readonly #recordsByRange = new Map<number, Map<string, TaskRecord>>()
  /** Maps each executed request to the ID of its change: the writer and sequence number. */
  readonly requests = new Map<string, Dot & { readonly range: number }>()
  /** Ranges in which another member re-executed a create request whose task this member has already dropped. */
  readonly recreatedRanges = new Set<number>()

  constructor(actors: Actors, ranges: number, flaws: InjectedBugs) {
    this.#actors = actors
    this.#ranges = ranges
    this.#injectedBugs = flaws
  }

  of(range: number): Map<string, TaskRecord> {
    let records = this.#recordsByRange.get(range)
    if (records === undefined) {
      records = new Map()
      this.#recordsByRange.set(range, records)
    }
    return records
  }

  get(range: number, id: string): TaskRecord | undefined {
    return this.#recordsByRange.get(range)?.get(id)
  }

  withRecords(): Set<number> {
    const ranges = new Set<number>()
    for (const [range, records] of this.#recordsByRange) if (records.size > 0) ranges.add(range)
    return ranges
  }

  /** Whether the record is an undelivered follow-up, which is stored in its parent's range. */
  isUndeliveredFollowUp(range: number, id: string): boolean {
    return rangeOf(id, this.#ranges) !== range
  }

  replay(entries: readonly Entry[]): void {
    for (const entry of entries) {
      const { range } = entry
      if (entry.kind === 'change') this.apply(range, entry.actor, entry.n, entry.bytes)
      else if (entry.kind === 'record') this.adopt(range, entry.bytes)
      else if (entry.kind === 'extras') this.adoptExtras(range, entry.bytes)
      else if (entry.kind === 'drop') this.drop(range, entry.id)
      else if (entry.kind === 'delete-records') this.deleteAll(range)
    }
  }

  apply(range: number, actor: number, n: number, bytes: Uint8Array): Change {
    const change = readChange(new ByteReader(bytes), this.#actors)
    this.#rememberRequest(change, { range, actor, n })
    const compareActors = this.#actors.compare
    const base = this.get(range, change.id)
    if (base !== undefined) this.#injectedBugs.before?.(base)
    const merged = applyChange(base, change, { actor, n, range, makeRun, compareActors })
    if (merged.kind !== 'none') {
      this.#injectedBugs.applied?.(merged.record)
      this.#put(range, merged.record)
    }
    return change
  }

  #put(range: number, record: TaskRecord): void {
    this.of(range).set(record.id, record)
  }

  #rememberRequest({ definition, request }: Change, dot: Dot & { readonly range: number }): void {
    if (definition !== undefined) {
      const key = requestKey(dot.range, definition.caller, definition.requestNumber)
      this.#detectRecreation(key, definition.id, dot)
      if (!this.requests.has(key)) this.requests.set(key, dot)
    }
    if (request !== undefined) this.requests.set(requestKey(dot.range, request.caller, request.n), dot)
  }

  #detectRecreation(key: string, id: string, { range, actor }: Dot & { readonly range: number }): void {
    const before = this.requests.get(key)
    if (before !== undefined && before.actor !== actor && this.get(range, id) === undefined)
      this.recreatedRanges.add(range)
  }

  adopt(range: number, bytes: Uint8Array): void {
    const other = this.decode(range, bytes)
    const { caller, requestNumber } = other.definition
    const key = requestKey(range, caller, requestNumber)
    // In a range copy, the deduplication log arrives last. Register the request that created this record now, so that
    // an earlier retry is recognized too.
    const dot = other.dots.find(({ actor }) => actor === other.actor)
    if (dot !== undefined) this.#detectRecreation(key, other.id, { ...dot, range })
    if (dot !== undefined && !this.requests.has(key)) this.requests.set(key, { ...dot, range })
    const mine = this.get(range, other.id)
    const compareActors = this.#actors.compare
    const merge = this.#injectedBugs.merge ?? mergeRecords
    this.#put(range, mine === undefined ? other : merge(mine, other, { makeRun, compareActors }))
  }

  drop(range: number, id: string): void {
    this.#recordsByRange.get(range)?.delete(id)
  }

  deleteAll(range: number): void {
    this.#recordsByRange.delete(range)
  }

  encode(range: number, id: string): Uint8Array | undefined {
    const record = this.get(range, id)
    return record && encodeSnapshot(scratchWriter, record, this.#actors)
  }

  decode(range: number, bytes: Uint8Array): TaskRecord {
    return decodeSnapshot(bytes, range, makeRun, this.#actors)
  }

  /** Returns an editable copy. The stored record changes only when the resulting change is applied. */
  draft(record: TaskRecord): TaskRecord {
    return this.decode(record.range, encodeSnapshot(scratchWriter, record, this.#actors))
  }

  /** Serializes a record so that equal records compare equal, regardless of the order of their changes. */
  canonical(record: TaskRecord, prunes = false): string {
    const copy = this.draft(record)
    // Ignore finished runs, because replicas prune them at different times.
    if (prunes) {
      copy.runs = copy.runs.filter(run => copy.isOpen(run))
      copy.closedBefore = []
    }
    const name = (actor: number): string => this.#actors.nameOf(actor)
    copy.dots = [...copy.dots].sort((a, b) => (name(a.actor) < name(b.actor) ? -1 : 1))
    copy.closedBefore = [...copy.closedBefore].sort(
      (a, b) => a.version.rev - b.version.rev || a.version.hlc - b.version.hlc || a.closed - b.closed,
    )
    copy.runs.sort((a, b) => a.instant - b.instant || Number(a.manual) - Number(b.manual))
    return Buffer.from(encodeSnapshot(scratchWriter, copy, this.#actors)).toString('base64')
  }

  heads(range: number, after: string | undefined, limit: number): RecordHead[] {
    const records = this.#recordsByRange.get(range)
    if (records === undefined) return []
    const ids = [...records.keys()].filter(id => after === undefined || id > after).sort()
    return ids.slice(0, limit).map(id => headOf(records.get(id) as TaskRecord))
  }

  headOf(range: number, bytes: Uint8Array): RecordHead {
    return headOf(this.decode(range, bytes))
  }

  idOf(bytes: Uint8Array): string {
    return readChange(new ByteReader(bytes), this.#actors).id
  }

  encodeExtras(range: number): Uint8Array[] {
    const list: Array<[string, number, number]> = []
    for (const [key, dot] of this.requests) if (dot.range === range) list.push([key, dot.actor, dot.n])
    return [Buffer.from(JSON.stringify(list))]
  }

  adoptExtras(range: number, bytes: Uint8Array): void {
    const list = JSON.parse(Buffer.from(bytes).toString()) as Array<[string, number, number]>
    for (const [key, actor, n] of list)
      if (!this.requests.has(key)) this.requests.set(key, { range, actor, n })
  }
}

/**
 * Returns a request's deduplication key. It includes the range, because a follow-up has the same request ID in its own
 * range and in its parent's.
 */
export function requestKey(range: number, caller: string, n: number): string {
  return `${range} ${caller} ${n}`
}
