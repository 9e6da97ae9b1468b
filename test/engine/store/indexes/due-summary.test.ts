/** A summary replaces the read of a record, so a summary that may be wrong must be ignored. */

import fc from 'fast-check'
import { expect, test } from 'vitest'
import { SeededRandom } from '../../../../sim/seeded-random.ts'
import { MemoryStore } from '../../../../src/adapters/stores/memory-store.ts'
import { decodeDueSummary, encodeDueSummary } from '../../../../src/engine/store/indexes/due-summary.ts'
import { META_KEY } from '../../../../src/engine/store/keys.ts'
import { encodeMeta, registerBoot, type StoreMeta } from '../../../../src/engine/store/meta.ts'
import { ByteWriter } from '../../../../src/lib/bytes.ts'
import { crc32 } from '../../../../src/lib/checksum.ts'
import { withTenant } from '../../../../src/model/task/policy/policy-text.ts'
import type { TaskRecord } from '../../../../src/model/task/record.ts'
import { PLACEHOLDER_VALUE } from '../../../../src/ports/store.ts'
import { badBytes, definitionOf, EVERY_SECOND, name, recordOf, runOf, runs } from '../../../support/tasks.ts'

const META: StoreMeta = { format: 2, store: '', boot: 300, ranges: 1, journalFrom: 1, summariesFrom: 1 }

const dueRecord = (input: Parameters<typeof definitionOf>[0] = {}): TaskRecord =>
  recordOf(definitionOf({ schedule: { kind: 'at', at: 1000 }, ...input }))
const encode = (record: TaskRecord, meta = META) => encodeDueSummary(new ByteWriter(), record, meta)

const waitingRecord = fc
  .record({
    name: name(40),
    tenant: fc.option(
      fc.string({ unit: fc.constantFrom(...'a é語\ufeff\ufffd'), minLength: 1, maxLength: 15 }),
    ),
    priority: fc.integer({ min: -100, max: 100 }),
    payload: fc.option(fc.json(), { nil: undefined }),
    hlc: fc.maxSafeNat(),
  })
  .map(({ tenant, priority, hlc, ...input }) => {
    const policy = JSON.stringify({ priority })
    const policyText = tenant === null ? policy : withTenant(policy, tenant)
    return Object.assign(dueRecord({ ...input, policyText }), { hlc })
  })

test('a summary has the lane and the position of its record', () => {
  fc.assert(
    fc.property(waitingRecord, record => {
      const { queue, tenant, policy, payload } = record.definition
      expect(decodeDueSummary(encode(record), META)).toEqual({
        ...{ queue, tenant, hlc: record.hlc },
        payloadBytes: payload?.length ?? 0,
        policy: { priority: policy.priority },
      })
    }),
    runs(300),
  )
})

test('a summary with any bit flipped is ignored', () => {
  const bytes = encode(dueRecord())
  expect(decodeDueSummary(bytes, META)).toBeDefined()
  for (let bit = 0; bit < bytes.length * 8; bit++) {
    const flipped = Uint8Array.from(bytes)
    flipped[bit >> 3] ^= 1 << (bit & 7)
    expect(decodeDueSummary(flipped, META)).toBeUndefined()
  }
})

test('a fuzzed summary with a valid checksum is decoded or ignored', () => {
  const counts = { decoded: 0, ignored: 0 }
  fc.assert(
    fc.property(badBytes(waitingRecord.map(record => encode(record))), fuzzed => {
      const bytes = Buffer.from(fuzzed)
      if (bytes.length >= 4) bytes.writeUInt32LE(crc32(bytes.subarray(4)))
      counts[decodeDueSummary(bytes, META) === undefined ? 'ignored' : 'decoded']++
    }),
    runs(1500),
  )
  expect(Math.min(counts.decoded, counts.ignored)).toBeGreaterThan(100)
})

test.each<[string, TaskRecord]>([
  ['is delayed', recordOf()],
  ['recurs', dueRecord({ schedule: EVERY_SECOND })],
  ['is paused', Object.assign(dueRecord(), { paused: true })],
  ['has a run', Object.assign(dueRecord(), { runs: [runOf(1000)] })],
  ['runs in order', dueRecord({ policyText: '{"inOrder":true}' })],
  ['has a start deadline', dueRecord({ policyText: '{"startWithinMs":1000}' })],
  ['has a long tenant', dueRecord({ policyText: withTenant('', 't'.repeat(200)) })],
])('a task that %s has no summary', (_, record) => {
  expect(encode(record)).toEqual(PLACEHOLDER_VALUE)
})

test('summaries survive restarts, but not a start of a version that does not maintain them', async () => {
  const ports = { store: new MemoryStore(), random: new SeededRandom(1) }
  await ports.store.open()
  const boot = async () => (await registerBoot(ports, { ranges: 1, renew: false })).meta
  const first = encode(dueRecord(), await boot())
  const beforeDowngrade = await boot()
  const second = encode(dueRecord(), beforeDowngrade)
  expect(decodeDueSummary(first, beforeDowngrade)).toBeDefined()

  const older = { ...beforeDowngrade, boot: beforeDowngrade.boot + 1, summariesFrom: undefined }
  await ports.store.write([{ type: 'put', key: META_KEY, value: encodeMeta(older) }], { sync: true })

  const upgraded = await boot()
  const summaries = [first, second, encode(dueRecord(), upgraded)]
  for (const meta of [upgraded, await boot()])
    expect(summaries.map(each => decodeDueSummary(each, meta) !== undefined)).toEqual([false, false, true])
})
