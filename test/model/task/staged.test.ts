import fc from 'fast-check'
import { expect, test } from 'vitest'
import { SeededRandom } from '../../../sim/seeded-random.ts'
import { rangeOf } from '../../../src/lib/hash.ts'
import { CALLER_BYTES } from '../../../src/model/task/definition.ts'
import { isHidden, recordKind } from '../../../src/model/task/record-kind.ts'
import {
  type StagedKind,
  stagedBytes,
  stagedDefinitions,
  stagedId,
  stagedItems,
  stagedPrefix,
  toSortableKeyPart,
} from '../../../src/model/task/staged.ts'

const PART = 256 * 1024
const KINDS = ['intent', 'report', 'follow-up', 'receipt'] as const
const kinds = fc.constantFrom(...KINDS)
const keys = fc.stringMatching(/^[0-9a-f-]{1,80}$/)

function recordsOf(kind: StagedKind, key: string, bytes: Uint8Array) {
  const input = { prefix: stagedPrefix(3, 16, kind), kind, key, bytes, now: 1_700_000_000_000 }
  return stagedDefinitions({ ...input, caller: new Uint8Array(CALLER_BYTES), n: 3 }).map(definition => ({
    definition,
  }))
}

test.each([
  [0, 1],
  [PART, 1],
  [PART + 1, 2],
  [11 * PART, 11],
])('%i bytes are reassembled from %i parts', (length, count) => {
  const bytes = new SeededRandom(length).bytes(length)
  const records = recordsOf('intent', 'key', bytes).reverse()
  expect(records).toHaveLength(count)
  const items = stagedItems(records, 'intent')
  expect(items.map(item => [item.isComplete, Buffer.compare(stagedBytes(item), bytes)])).toEqual([[true, 0]])
})

test.each([0, 1, 2])('an item without part %i is incomplete', missing => {
  const records = recordsOf('report', 'key', new Uint8Array(3 * PART)).toSpliced(missing, 1)
  expect(stagedItems(records, 'report').map(({ isComplete }) => isComplete)).toEqual([false])
})

test('items are selected by kind and sorted by key, and keep their bytes', () => {
  const items = fc.uniqueArray(fc.record({ kind: kinds, key: keys, bytes: fc.uint8Array() }), {
    selector: ({ kind, key }) => `${kind} ${key}`,
  })
  fc.assert(
    fc.property(items, kinds, (all, kind) => {
      const records = all.flatMap(each => recordsOf(each.kind, each.key, each.bytes))
      expect(
        stagedItems(records, kind).map(item => ({ kind, key: item.key, bytes: stagedBytes(item) })),
      ).toEqual(all.filter(each => each.kind === kind).sort((a, b) => (a.key < b.key ? -1 : 1)))
    }),
  )
})

test('every staged id is hidden, and belongs to its range', () => {
  fc.assert(
    fc.property(fc.constantFrom(1, 2, 16, 256, 1024), fc.nat(), kinds, keys, (ranges, n, kind, key) => {
      const id = stagedId(stagedPrefix(n % ranges, ranges, kind), kind, key)
      expect(rangeOf(id, ranges)).toBe(n % ranges)
      expect(isHidden(id)).toBe(true)
    }),
  )
})

test.each(KINDS)('the kind %s is recognized by its definition', kind => {
  const found = recordsOf(kind, 'key', new Uint8Array(1)).map(({ definition }) => [
    recordKind(definition) === 'receipt',
    recordKind(definition) === 'staged',
  ])
  expect(found).toEqual([[kind === 'receipt', kind !== 'receipt']])
})

test('keys sort in the order of their numbers', () => {
  fc.assert(
    fc.property(
      fc.maxSafeNat(),
      fc.maxSafeNat(),
      (a, b) => toSortableKeyPart(a) < toSortableKeyPart(b) === a < b,
    ),
  )
})
