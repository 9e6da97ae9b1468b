import { expect, test } from 'vitest'
import { MemoryStore } from '../../../../src/adapters/stores/memory-store.ts'
import { LastSuccesses, SUCCESSES_PER_PAGE } from '../../../../src/engine/store/history/last-successes.ts'

test('an export lists each entry once, with more than a page of both stored and unflushed entries', async () => {
  const store = new MemoryStore()
  await store.open()
  const successes = new LastSuccesses(store)
  const ids = Array.from({ length: 2 * SUCCESSES_PER_PAGE + 10 }, (_, i) => `t${100_000 + i}`)
  const add = id => successes.merge({ range: 0, id }, { life: 1, startedAt: 2, endedAt: 3, took: [1] })
  ids.filter((_, i) => i % 2 === 0).forEach(add)
  await successes.load()
  const { ops, stored } = successes.takeOps()
  await store.write(ops, { sync: true })
  stored()
  ids.filter((_, i) => i % 2 === 1).forEach(add)
  successes.forget({ range: 0, id: ids[0] })

  const exported = []
  for (const length of [SUCCESSES_PER_PAGE, SUCCESSES_PER_PAGE, 9]) {
    const id = exported.at(-1)
    const page = await successes.exportPage(new Set([0]), id && { range: 0, id })
    expect(page.length).toBe(length)
    exported.push(...page.map(([, each]) => each))
  }
  expect(exported).toEqual(ids.slice(1))
})
