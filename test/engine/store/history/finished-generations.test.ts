import { expect, test } from 'vitest'
import { MemoryStore } from '../../../../src/adapters/stores/memory-store.ts'
import {
  FinishedGenerations,
  parseGenerations,
} from '../../../../src/engine/store/history/finished-generations.ts'
import { FINISHED_GENERATIONS_KEY } from '../../../../src/engine/store/history/history-format.ts'
import { RecentResults } from '../../../../src/engine/store/history/recent-results.ts'
import { CorruptBytes } from '../../../../src/lib/bytes.ts'
import { toChecksummedJson } from '../../../../src/lib/checksum.ts'

const OPTIONS = {
  completedMax: 10,
  completedMs: 1000,
  completedTotalMax: 10,
  deadResultsMax: 10,
  deadMs: 1000,
  perTaskMax: 1,
}
const ENTRY = { range: 1, id: 'a', life: 7, endedAt: 0 }

async function opened(
  disk: MemoryStore,
  now: () => number,
  completedTotalMax = 10,
): Promise<FinishedGenerations> {
  const store = { cursor: keys => disk.cursor(keys), write: (ops, sync) => disk.write(ops, { sync }) }
  const parts = { results: new RecentResults(OPTIONS), clock: { now }, store }
  const generations = new FinishedGenerations({ ...OPTIONS, completedTotalMax }, parts)
  await generations.open()
  return generations
}

async function newDisk(): Promise<MemoryStore> {
  const disk = new MemoryStore()
  await disk.open()
  return disk
}

test('the latest generation is retained and passed on until it expires', async () => {
  let now = 1000
  const disk = await newDisk()
  // Version 0.5.0 stores its list under this key.
  await disk.write([{ type: 'put', key: FINISHED_GENERATIONS_KEY, value: toChecksummedJson([ENTRY]) }], {})
  const generations = await opened(disk, () => now)
  generations.adopt([
    { ...ENTRY, life: 6 },
    { ...ENTRY, id: 'a@1/0' },
    { ...ENTRY, id: 'b', range: 2 },
  ])
  expect(generations.of('a')).toEqual(ENTRY)
  expect(generations.encodePages(1).map(page => JSON.parse(page))).toEqual([[ENTRY]])
  now++
  expect(generations.of('a')).toBeUndefined()
  expect(generations.encodePages(1)).toEqual([])
  generations.adopt([{ ...ENTRY, endedAt: now }])
  expect(await disk.cursor({ gte: Uint8Array.of(0), lt: Uint8Array.of(255) }).next(9)).toHaveLength(1)
})

test('a copy of many pages survives a restart, and only the oldest generations exceed the limit', async () => {
  const entries = Array.from({ length: 5500 }, (_, i) => ({ ...ENTRY, id: `task-${i}`, endedAt: 5500 - i }))
  const disk = await newDisk()
  const [sender, receiver] = [await opened(await newDisk(), () => 0, 6000), await opened(disk, () => 0, 5000)]
  sender.adopt(entries)
  for (const page of sender.encodePages(1)) receiver.adoptPage(page)
  for (const each of [receiver, await opened(disk, () => 0, 5000)])
    expect(entries.filter(({ id }) => each.of(id) === undefined)).toEqual(entries.slice(5000))
  for (const page of ['[', '[1]', JSON.stringify([{ ...ENTRY, call: null }])])
    expect(() => receiver.adoptPage(Buffer.from(page))).toThrow(CorruptBytes)
})

test('a malformed list, entry or field is rejected', () => {
  expect(parseGenerations([ENTRY])).toEqual([ENTRY])
  for (const bad of [null, undefined, true, {}, [[]], Number.NaN]) {
    const fields = Object.keys(ENTRY).map(field => [{ ...ENTRY, [field]: bad }])
    for (const value of [bad, [bad], ...fields]) expect(() => parseGenerations(value)).toThrow(CorruptBytes)
  }
})
