/**
 * Tests truncated, bit-flipped, missing and misplaced journal blobs. Replay must report the corruption or discard a
 * torn tail. It must never invent a record.
 */

import { beforeAll, describe, expect, test } from 'vitest'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import { MemoryStore } from '../../../src/adapters/stores/memory-store.ts'
import { RecentResults } from '../../../src/engine/store/history/recent-results.ts'
import {
  type Actor,
  beginBlob,
  beginEntry,
  endEntry,
  JOURNAL_ENTRY_KIND,
  openBlob,
  sealBlob,
} from '../../../src/engine/store/journal/journal-blob.ts'
import { type ReplayResult, replay } from '../../../src/engine/store/journal/replay.ts'
import { StandaloneBlobReader } from '../../../src/engine/store/journal/replay-standalone.ts'
import { corruptBlobKey, journalKey, taskKey } from '../../../src/engine/store/keys.ts'
import { Memtable } from '../../../src/engine/store/memtable.ts'
import { type Identity, registerBoot } from '../../../src/engine/store/meta.ts'
import { decodeSnapshot, encodeSnapshot } from '../../../src/engine/store/record-codec.ts'
import { RequestLog } from '../../../src/engine/store/requests/request-log.ts'
import { ByteWriter, CorruptBytes } from '../../../src/lib/bytes.ts'
import { writeCreated, writeUpdate } from '../../../src/model/task/change.ts'
import { Run, TaskRecord } from '../../../src/model/task/record.ts'
import { LOCAL_ACTOR_CODEC } from '../../../src/model/task/versions.ts'
import { shown } from './checker.ts'
import { definition, OPTIONS } from './fixture.ts'

type Outcome = ReplayResult & { readonly records: ReadonlyMap<string, TaskRecord> }
type Change = (out: ByteWriter) => void

const BY_FIRST = { actor: 0, actors: LOCAL_ACTOR_CODEC }
const make = (_: TaskRecord, instant: number, manual: boolean): Run => new Run(instant, manual)

describe('a corrupt journal', () => {
  let identity: Identity
  let store: MemoryStore
  /** Four commits: create a and b, pause a and create c, start b, create d and pause c. */
  let blobs: Uint8Array[]

  beforeAll(async () => {
    store = new MemoryStore()
    await store.open()
    identity = await registerBoot({ store, random: new SeededRandom(1) }, { ranges: 2, renew: false })
    const [a, b, c, d] = ['a', 'b', 'c', 'd'].map(
      (id, n) => new TaskRecord(id, 0, 1000, true, definition(id, { n })),
    )
    const paused = (record: TaskRecord): Change => {
      record.setPaused(true, 1, 0)
      const later = Object.assign(Object.create(TaskRecord.prototype) as TaskRecord, record)
      return out => writeUpdate(out, later, { register: 'paused', times: true }, BY_FIRST)
    }
    const run = Object.assign(new Run(2e12, false), { state: 'running', attempt: 1 })
    const [created, pausedA, pausedC] = [
      [a, b, c, d].map(each => creationOf(each as TaskRecord)),
      paused(a as TaskRecord),
      paused(c as TaskRecord),
    ]
    blobs = [
      [created[0], created[1]],
      [pausedA, created[2]],
      [(out: ByteWriter) => writeUpdate(out, b as TaskRecord, { runs: [run] }, BY_FIRST)],
      [created[3], pausedC],
    ].map((changes, at) => blobOf(at + 1, changes as Change[], identity.actor))
  })

  function creationOf(record: TaskRecord): Change {
    const text = new ByteWriter()
    writeCreated(text, record)
    const bytes = text.take()
    return out => out.bytes(bytes)
  }

  let n = 0
  function blobOf(
    seq: number,
    changes: readonly Change[],
    actor: Actor,
    kind: number = JOURNAL_ENTRY_KIND.change,
  ): Uint8Array {
    const out = new ByteWriter()
    beginBlob(out)
    for (const change of changes) {
      const at = beginEntry(out, kind, 0, ++n)
      change(out)
      endEntry(out, at)
    }
    return Uint8Array.from(sealBlob(out, seq, actor))
  }

  /** Replays the blobs, numbered from 1. An undefined element is a missing blob. */
  async function replayed(journal: ReadonlyArray<Uint8Array | undefined>, repair = false): Promise<Outcome> {
    await store.clear({ gte: journalKey(0), lt: journalKey(99) })
    for (const [at, value] of journal.entries())
      if (value !== undefined)
        await store.write([{ type: 'put', key: journalKey(at + 1), value }], { sync: true })
    const memory = new Memtable<Run>({ ranges: 2, replicated: false, endedKeepMs: 1 })
    const requests = new RequestLog(1e9)
    const history = new RecentResults(OPTIONS.history)
    const input = {
      ...{ store, identity, memory, requests, history, makeRun: make, repair, now: 0 },
      ...{ toleratesGaps: false, isInDatabase: false },
      ...{ bytesMax: Number.POSITIVE_INFINITY, writeToIndex: async () => undefined },
    }
    return { ...(await replay(input, new StandaloneBlobReader(input, new Map()))), records: memory.live }
  }

  function texts({ records }: Outcome): string[] {
    return [...records.values()].map(record => JSON.stringify(shown(record))).sort()
  }

  /** Yields every truncation, every single-bit flip and one extension of the bytes. */
  function* spoilt(bytes: Uint8Array): Generator<[how: string, bytes: Uint8Array]> {
    for (let length = 0; length < bytes.length; length++) yield [`${length} bytes`, bytes.slice(0, length)]
    for (let bit = 0; bit < bytes.length * 8; bit++) {
      const flipped = Uint8Array.from(bytes)
      flipped[bit >> 3] = (flipped[bit >> 3] as number) ^ (1 << (bit & 7))
      yield [`bit ${bit}`, flipped]
    }
    yield ['one byte more', Uint8Array.from([...bytes, 0])]
  }

  test('a damaged last blob is discarded and its sequence number is reused', async () => {
    const before = texts(await replayed(blobs.slice(0, 3)))
    expect(before.length).toBe(3)
    for (const [how, bytes] of spoilt(blobs[3] as Uint8Array)) {
      const found = await replayed([...blobs.slice(0, 3), bytes])
      expect([found.cut, found.nextSeq, texts(found)], how).toEqual([[4], 4, before])
      expect(await store.get(journalKey(4)), how).toBeUndefined()
    }
  })

  test('a damaged earlier blob fails startup and is left unchanged', async () => {
    for (const at of [0, 1, 2]) {
      for (const [how, bytes] of spoilt(blobs[at] as Uint8Array)) {
        const journal = blobs.with(at, bytes)
        await expect(replayed(journal), `blob ${at + 1}, ${how}`).rejects.toMatchObject({
          code: 'STORE_CORRUPT',
        })
        expect(await store.get(journalKey(at + 1))).toEqual(bytes)
      }
    }
  })

  test('repair saves a copy of the damaged blob and replays the rest', async () => {
    const broken = (blobs[1] as Uint8Array).slice(0, 30)
    const found = await replayed(blobs.with(1, broken), true)
    expect(found.cut).toEqual([2])
    expect(await store.get(corruptBlobKey(2))).toEqual(broken)
    expect([...found.records.values()].map(({ id, paused, runs }) => [id, paused, runs.length])).toEqual([
      ['a', false, 0],
      ['b', false, 1],
      ['d', false, 0],
    ])
  })

  test('a missing or misplaced blob fails startup, and repair skips a missing one', async () => {
    for (const at of [0, 1, 2]) {
      const message = `Writes ${at + 1} to ${at + 1} in the write-ahead log are missing`
      const missing = [...blobs.slice(0, at), undefined, ...blobs.slice(at + 1)]
      await expect(replayed(missing)).rejects.toMatchObject({
        code: 'STORE_CORRUPT',
        message: expect.stringContaining(message),
      })
      expect((await replayed(missing, true)).cut).toEqual([at + 1])
    }
    const swapped = [blobs[0], blobs[2], blobs[1], blobs[3]]
    await expect(replayed(swapped)).rejects.toMatchObject({ code: 'STORE_CORRUPT' })
    await expect(replayed([...blobs, blobs[0]])).rejects.toMatchObject({ code: 'STORE_CORRUPT' })
  })

  test('an invalid last blob with a correct checksum is not treated as torn', async () => {
    const start = blobs.slice(0, 3)
    const stranger = { ...identity.actor, startId: new Uint8Array(8) }
    const create = creationOf(new TaskRecord('e', 0, 1000, true, definition('e')))
    const wholes = {
      'a stranger wrote it': blobOf(4, [create], stranger),
      'its kind is of a later version': blobOf(4, [create], identity.actor, JOURNAL_ENTRY_KIND.strictEntry),
      'its change has flags of a later version': blobOf(4, [out => out.u8(255)], identity.actor),
      'it changes what is not there': blobOf(
        4,
        [out => writeUpdate(out, new TaskRecord('x', 0, 1, true, definition('x')), {}, BY_FIRST)],
        identity.actor,
      ),
    }
    for (const [why, bytes] of Object.entries(wholes)) {
      await expect(replayed([...start, bytes]), why).rejects.toMatchObject({ code: 'STORE_CORRUPT' })
      expect(await store.get(journalKey(4)), why).toEqual(bytes)
    }
  })

  test('a corrupt index record fails startup without discarding its journal blob', async () => {
    const found = await replayed(blobs)
    const record = found.records.get('c') as TaskRecord
    const key = taskKey(0, 'c')
    for (const [how, value] of spoilt(encodeSnapshot(new ByteWriter(), record))) {
      expect(() => decodeSnapshot(value, 0, make), how).toThrow(CorruptBytes)
    }
    await store.write([{ type: 'put', key, value: new Uint8Array(20) }], { sync: true })
    await expect(replayed(blobs)).rejects.toMatchObject({
      code: 'STORE_CORRUPT',
      message: expect.stringContaining('"c"'),
    })
    expect(await store.get(journalKey(4))).toEqual(blobs[3])
    expect((await replayed(blobs, true)).records.get('c')?.paused).toBe(true)
    await store.write([{ type: 'del', key }], { sync: true })
  })

  test("a blob's header and entry kinds round-trip", () => {
    const blob = openBlob(blobs[1] as Uint8Array)
    expect([blob.seq, blob.boot, [...blob.entries()].map(entry => entry.kind)]).toEqual([2, 1, [1, 1]])
    expect(Buffer.from(blob.store)).toEqual(Buffer.from(identity.actor.store))
  })
})
