import { expect, test } from 'vitest'
import { below, pickOf, SeededRandom } from '../../../sim/seeded-random.ts'
import { IdMap } from '../../../src/lib/collections/id-map.ts'
import { IdGenerator } from '../../../src/lib/id-generator.ts'

/** Mixes generated IDs, IDs that collide with them, and user-supplied IDs. */
function idsOf(random, count) {
  let now = Date.UTC(2025, 0, 1)
  const generator = new IdGenerator(random.bytes(6), () => now)
  return Array.from({ length: count }, (_, i) => {
    now += Number(below(random, 50) === 0)
    const id = generator.next()
    return pickOf(random, [[id], [id], [id, `${id.slice(0, -1)}-`], [`order-${i}`]])
  }).flat()
}

test.each([1, 2, 3])('behaves like a Map, also for an iterator that is open (seed %i)', seed => {
  const random = new SeededRandom(`id map ${seed}`)
  const ids = idsOf(random, 1500 * seed)
  const [actual, expected] = [new IdMap(), new Map()].map(map => ({ map, open: map.values(), log: [] }))
  for (let step = 0; step < 20_000; step++) {
    const id = pickOf(random, ids)
    const roll = below(random, 10)
    for (const side of [actual, expected]) {
      const { map, log } = side
      if (roll < 5) map.set(id, step)
      else if (roll < 9) log.push(map.delete(id))
      else {
        const { value, done } = side.open.next()
        log.push(value)
        if (done) side.open = map.values()
      }
      log.push(map.get(id), map.has(id), map.size)
    }
  }
  expect(actual.log.findIndex((each, i) => each !== expected.log[i])).toBe(-1)
  expect([...actual.map.values()]).toEqual([...expected.map.values()])
})

test('an iterator that deletes a burst visits every entry, although the map shrinks', () => {
  const ids = idsOf(new SeededRandom('burst'), 40_000)
  const map = new IdMap()
  for (const id of ids) map.set(id, id)
  const visited = []
  for (const id of map.values()) if (map.delete(id)) visited.push(id)
  expect(visited.join()).toBe(ids.join())
  expect(map.size).toBe(0)
})
