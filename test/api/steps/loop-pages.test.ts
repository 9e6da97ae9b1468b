import fc from 'fast-check'
import { expect, test } from 'vitest'
import { LoopPage } from '../../../src/api/steps/loop-pages.ts'

test.each<[string, (id: number) => unknown]>([
  ['numbers', id => id],
  ['rows', id => ({ id })],
  ['maps', id => new Map([['id', id]])],
])('no insertion, removal or reordering of %s skips an unfinished item', (_, itemOf) => {
  const pageOf = (ids: number[]) => new LoopPage('rows', { items: ids.map(itemOf) })
  const ids = [0, 1, 2, 3, 4]
  fc.assert(
    fc.property(fc.nat(4), fc.shuffledSubarray([...ids, -1]), (index, changed) => {
      const bookmark = pageOf(ids).bookmark(index)
      expect(pageOf(ids).find(bookmark)).toEqual({ index, isSameItem: true })
      const skipped = changed.slice(0, pageOf(changed).find(bookmark)?.index ?? 0)
      expect(skipped.filter(id => id >= index)).toEqual([])
    }),
    { numRuns: 1000, seed: 1 },
  )
})
