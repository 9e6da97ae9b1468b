/**
 * An in-memory record driver (src/adapters/stores/databases/records/driver.ts) whose calls a test can drop or delay.
 */

import assert from 'node:assert'
import type {
  Entry,
  EntryOp,
  Limits,
  RecordDriver,
  RecordName,
  VersionedRecord,
} from '../../src/adapters/stores/databases/records/driver.ts'
import { bytesOf } from '../../src/adapters/stores/databases/records/entry-ops.ts'
import { CarillonError } from '../../src/errors.ts'
import { fromLatin1, toLatin1 } from '../../src/lib/bytes.ts'

/**
 * Intercepts a call such as 'swap head' or 'get data'. Decides whether and when it executes, and what the caller
 * receives.
 */
export type CallInterceptor = <T>(call: string, carryOut: () => T) => Promise<T>

interface State {
  readonly records: Map<string, VersionedRecord>
  readonly areas: Map<string, Map<string, Uint8Array>>
}

export function noAnswer(): CarillonError {
  return new CarillonError('STORE_UNREACHABLE', 'Storage error at memory: no answer')
}

export class MemoryDatabase {
  readonly limits: Limits
  readonly clearsRanges: boolean
  home = 'here'
  #state: State = { records: new Map(), areas: new Map() }
  #saved: State | undefined

  constructor(limits: Limits, clearsRanges = true) {
    this.limits = limits
    this.clearsRanges = clearsRanges
  }

  save(): void {
    this.#saved = structuredClone(this.#state)
  }

  goBack(): void {
    this.#state = structuredClone(this.#saved ?? this.#state)
  }

  /** Returns the entries of an area, with keys decoded as Latin-1. */
  area(slot: number, area: string): Map<string, Uint8Array> {
    const { areas } = this.#state
    const entries = areas.get(`${slot} ${area}`) ?? new Map()
    areas.set(`${slot} ${area}`, entries)
    return entries
  }

  driver(line: CallInterceptor = async (_call, carryOut) => carryOut()): RecordDriver {
    const keyOf = ({ kind, id }: RecordName): string => `${kind} ${id}`
    return {
      name: 'memory',
      limits: this.limits,
      clearsRanges: this.clearsRanges,
      home: async () => this.home,
      record: name => line(`record ${name.kind}`, () => this.#state.records.get(keyOf(name))),
      leases: () =>
        line('leases', () => {
          const leases = [...this.#state.records].filter(([key]) => key.startsWith('lease '))
          return new Map(leases.reverse().map(([key, record]) => [Number(key.slice(6)), record]))
        }),
      swap: (name, before, next, parts = []) =>
        line(`swap ${name.kind}`, () => {
          if (this.#state.records.get(keyOf(name))?.version !== before) return false
          this.#apply(name.id, parts)
          this.#state.records.set(keyOf(name), { version: next.version, body: new Uint8Array(next.body) })
          return true
        }),
      apply: (slot, parts) => line('apply', () => this.#apply(slot, parts)),
      get: (slot, area, keys) =>
        line(`get ${area}`, () => {
          assert(keys.length <= this.limits.parts)
          return keys.map(key => this.area(slot, area).get(toLatin1(key))?.slice())
        }),
      page: (slot, area, { gte, lt, reverse }, max) =>
        line(`page ${area}`, () => {
          assert(Buffer.compare(gte, lt) < 0)
          const entries = this.area(slot, area)
          const keys = keysBetween(entries, gte, lt).sort()
          if (reverse) keys.reverse()
          return keys
            .slice(0, max)
            .map((key): Entry => [fromLatin1(key), (entries.get(key) as Uint8Array).slice()])
        }),
      close: async () => undefined,
    }
  }

  #apply(slot: number, parts: readonly EntryOp[]): void {
    const { limits } = this
    const isInboxRow = parts.length === 1 && parts[0]?.area === 'inbox'
    assert(
      parts.length <= limits.parts &&
        (isInboxRow || parts.reduce((sum, part) => sum + bytesOf(part), 0) <= limits.bytes),
    )
    const named = parts.flatMap(part => (part.type === 'clear' ? [] : `${part.area} ${toLatin1(part.key)}`))
    assert.equal(new Set(named).size, named.length)
    for (const part of parts) {
      const entries = this.area(slot, part.area)
      if (part.type === 'put') {
        assert(part.value.length > 0 && (isInboxRow || part.value.length <= limits.valueBytes))
        entries.set(toLatin1(part.key), new Uint8Array(part.value))
      } else if (part.type === 'del') entries.delete(toLatin1(part.key))
      else {
        assert(this.clearsRanges)
        for (const key of keysBetween(entries, part.gte, part.lt)) entries.delete(key)
      }
    }
  }
}

function keysBetween(entries: ReadonlyMap<string, unknown>, gte: Uint8Array, lt: Uint8Array): string[] {
  const [from, to] = [toLatin1(gte), toLatin1(lt)]
  return [...entries.keys()].filter(key => key >= from && key < to)
}
