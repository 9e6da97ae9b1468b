/** Compares sorted lists with plain sets, while their operations overlap the reads and writes of a slow disk. */

import { expect, test } from 'vitest'
import { below, pickOf, SeededRandom } from '../../../sim/seeded-random.ts'
import { SimulatedDisk, SimulatedStore } from '../../../sim/simulated-store.ts'
import { VirtualClock } from '../../../sim/virtual-clock.ts'
import { keysWithPrefix } from '../../../src/engine/store/keys.ts'
import { SortedList, SortedLists } from '../../../src/engine/store/sorted-lists.ts'
import { settledWithin } from '../../support/settled.ts'

const IN_MEMORY_MAX = 12

async function setUp(seed: string) {
  const clock = new VirtualClock({ wallMs: 0 })
  const random = new SeededRandom(seed)
  const store = new SimulatedStore(new SimulatedDisk({ clock, random }, { latencyMs: () => random.float() }))
  const done = <T>(promise: Promise<T>) => settledWithin(clock, promise, 1000)
  await done(store.open())
  const errors: unknown[] = []
  const open = (processId: string) => {
    const lists: SortedLists = new SortedLists(IN_MEMORY_MAX, {
      store,
      processId: () => processId,
      isObsolete: entry => entry.endsWith('!'),
      requestTurnEnd: () => queueMicrotask(() => lists.flush()),
      failed: error => errors.push(error),
    })
    return lists
  }
  const run = async (lists: SortedLists, ms = 100) => {
    lists.flush()
    await clock.advanceBy(ms)
    expect(errors).toEqual([])
  }
  const storedKeys = async () => (await done(store.cursor(keysWithPrefix('w')).next(100_000))).length
  return { random, open, run, done, storedKeys }
}

function modelledList() {
  const made = {
    model: new Set<string>(),
    reported: 0,
    list: new SortedList(by => {
      made.reported += by
    }),
  }
  return made
}

test.each([1, 2, 3, 4, 5, 6, 7, 8])(
  'lists return and count the same entries as sets (seed %i)',
  async seed => {
    const { random, open, run, done, storedKeys } = await setUp(`${seed}`)
    const lists = open('a')
    const all = [modelledList(), modelledList(), modelledList()]
    const shift = ({ list, model }: (typeof all)[number]) => {
      if (list.at(0) === undefined) return lists.readHead(list)
      const [first] = lists.shift(list, 1)
      expect(first).toBe([...model].sort()[0])
      model.delete(first)
    }
    for (let step = 0; step < 2000; step++) {
      const each = pickOf(random, all)
      const entry = String.fromCharCode(below(random, 52) * 5)
      const choice = below(random, 100)
      if (choice < 45) {
        lists.add(each.list, entry, !each.model.has(entry))
        each.model.add(entry)
      } else if (choice < 60) {
        lists.delete(each.list, entry)
        each.model.delete(entry)
      } else if (choice < 80) shift(each)
      else if (choice < 99) await run(lists, random.float())
      else {
        lists.discard(each.list)
        expect(each.reported).toBe(0)
        all[all.indexOf(each)] = modelledList()
      }
    }
    await run(lists)
    expect(all.flatMap(({ list }) => list.inMemory).length).toBeLessThanOrEqual(IN_MEMORY_MAX)
    for (const each of all) {
      expect([each.list.size, each.reported]).toEqual([each.model.size, each.model.size])
      expect(await done(lists.countBelow(each.list, 'x'))).toBe([...each.model].filter(e => e < 'x').length)
      for (let i = 0; i < 110; i++) {
        shift(each)
        await run(lists, 10)
      }
      expect(each.model.size).toBe(0)
    }
    expect(await storedKeys()).toBe(0)
  },
)

test.each([1, 2, 3, 4])('ranges are read, removed and counted like those of a set (seed %i)', async seed => {
  const { random, open, run, storedKeys } = await setUp(`ranges ${seed}`)
  const lists = open('a')
  const { list, model } = modelledList()
  const counted: string[] = []
  list.entryCounted = (entry, by) =>
    void (by > 0 ? counted.push(entry) : counted.splice(counted.indexOf(entry), 1))
  const drawEntry = () => String.fromCharCode(below(random, 52) * 5)
  let [pages, counts] = [0, 0]
  for (let step = 0; step < 2000; step++) {
    const [from, to] = [drawEntry(), drawEntry()].sort()
    const inRange = (entries: Iterable<string>) => [...entries].filter(e => e >= from && e < to).sort()
    const [entry, choice] = [drawEntry(), below(random, 100)]
    if (choice < 50) {
      lists.add(list, entry, !model.has(entry))
      model.add(entry)
    } else if (choice < 60) {
      lists.delete(list, entry)
      model.delete(entry)
    } else if (choice < 75)
      lists.readRange(list, from, to, 1 + below(random, 8), ({ entries, cutAt, remove }) => {
        expect(entries).toEqual(inRange(model).filter(e => cutAt === undefined || e <= cutAt))
        const removed = entries.filter(() => below(random, 3) === 0)
        remove(removed)
        for (const each of removed) model.delete(each)
        pages++
      })
    else if (choice < 80)
      lists.countRange(list, from, to, count => {
        expect(count).toBe(inRange(counted).length)
        counts++
      })
    else await run(lists, random.float())
  }
  await run(lists)
  expect(Math.min(pages, counts)).toBeGreaterThan(50)
  expect(counted.sort()).toEqual([...model].sort())
  expect(await storedKeys()).toBe(model.size - list.inMemory.length)
})

test('a sweep of several pages deletes obsolete entries and those of an earlier process', async () => {
  const { open, run, storedKeys } = await setUp('sweep')
  const lists = open('a')
  const { list } = modelledList()
  for (let i = 0; i < 6000; i++) lists.add(list, `${i}${i % 2 === 0 ? '!' : ''}`, true)
  await run(lists)
  lists.deleteObsolete()
  await run(lists)
  expect(list.size).toBe(3000)
  expect(await storedKeys()).toBe(3000 - list.inMemory.length)

  const restarted = open('b')
  restarted.deleteLeftovers()
  await run(restarted)
  expect(await storedKeys()).toBe(0)
})

test.each([1, 2, 3, 4])(
  'a list knows its lowest tag and its first entry without a tag (seed %i)',
  async seed => {
    const { random, open, run } = await setUp(`tags ${seed}`)
    const lists = open('a')
    const { list } = modelledList()
    const tags = new Map<string, number | undefined>()
    for (let step = 0; step < 3000; step++) {
      const entry = `${below(random, 20)}${pickOf(random, ['', '!'])}`
      const choice = below(random, 100)
      if (choice < 45) {
        tags.set(entry, below(random, 17) < seed ** 2 ? below(random, 1000) : undefined)
        lists.add(list, entry, false, tags.get(entry))
      } else if (choice < 65) {
        lists.delete(list, entry)
        tags.delete(entry)
      } else if (choice < 75 && list.at(0) !== undefined) tags.delete(lists.shift(list, 1)[0])
      else if (choice < 90) await run(lists, random.float())
      else {
        if (choice === 99) {
          lists.deleteObsolete()
          for (const each of tags.keys()) if (each.endsWith('!')) tags.delete(each)
        }
        await run(lists)
        expect(list.tags?.min ?? Infinity).toBe(Math.min(...[...tags.values()].map(tag => tag ?? Infinity)))
        const untagged = [...tags.keys()].filter(each => tags.get(each) === undefined)
        if (list.tags !== undefined) expect(list.untaggedBound).toBe(untagged.sort()[0])
      }
    }
  },
)

test('the lowest of many stored tags is rounded down by less than 1% of their spread', async () => {
  const { open, run } = await setUp('buckets')
  const lists = open('a')
  const { list } = modelledList()
  for (let i = 0; i < 1000; i++) lists.add(list, `${9999 - i}`, true, i * 1000)
  await run(lists)
  for (let i = 0; i < 500; i++) lists.delete(list, `${9999 - i}`)
  await run(lists)
  expect(list.tags.min).toBeLessThanOrEqual(500_000)
  expect(list.tags.min).toBeGreaterThan(490_000)
})
