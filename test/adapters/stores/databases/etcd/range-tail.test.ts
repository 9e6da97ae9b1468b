import { expect, test } from 'vitest'
import { tailStart } from '../../../../../src/adapters/stores/databases/etcd/range-tail.ts'

test.each([0, 15, 21, 5000])('the tail of %i keys has one to two pages, or all keys', async length => {
  const keys = Array.from({ length }, (_, i) => Buffer.from(`h${1_800_000_000_000 + 37 * i}`))
  const countFrom = async (from: Uint8Array): Promise<number> =>
    keys.filter(key => key.compare(from) >= 0).length
  const count = await countFrom(
    await tailStart({ gte: Buffer.from('h'), lt: Buffer.from('i') }, 10, countFrom),
  )
  expect(count).toBeGreaterThanOrEqual(Math.min(length, 10))
  expect(count).toBeLessThanOrEqual(20)
})
