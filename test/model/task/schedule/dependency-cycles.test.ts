import { expect, test } from 'vitest'
import { below, SeededRandom } from '../../../../sim/seeded-random.ts'
import { findDependencyCycle } from '../../../../src/model/task/schedule/when.ts'

test('a cycle is found for the first task that can reach itself', async () => {
  const random = new SeededRandom(1)
  const ids = [...'abcdefgh']
  const some = max => Array.from({ length: below(random, max + 1) }, () => ids[below(random, ids.length)])
  for (let i = 0; i < 500; i++) {
    const graph = new Map(ids.map(id => [id, some(2)]))
    const reachesItself = id => {
      const reached = new Set(graph.get(id))
      for (const each of reached) for (const next of graph.get(each)) reached.add(next)
      return reached.has(id)
    }
    const starts = some(4)
    const cycle = await findDependencyCycle(starts, async id => graph.get(id))
    expect([cycle?.[0], cycle?.at(-1)]).toEqual(Array(2).fill(starts.find(reachesItself)))
    for (const [at, id] of cycle?.slice(1).entries() ?? []) expect(graph.get(cycle[at])).toContain(id)
  }
})

test('a chain of 20,000 tasks loads each task once', async () => {
  const ids = Array.from({ length: 20_000 }, (_, i) => String(i + 1))
  let loads = 0
  const previous = async id => {
    loads++
    return id === '0' ? undefined : [String(id - 1)]
  }
  expect(await findDependencyCycle(ids, previous)).toBeUndefined()
  expect(loads).toBe(20_001)
})
