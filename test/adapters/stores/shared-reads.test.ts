import { expect, test } from 'vitest'
import { SharedReads } from '../../../src/adapters/stores/shared-reads.ts'

const keysFrom = (first: number, count: number) =>
  Array.from({ length: count }, (_, i) => Uint8Array.of((first + i) >> 8, first + i))

/** Each key is its own value. */
function echo() {
  const sizes: number[] = []
  const reads = new SharedReads(async keys => {
    sizes.push(keys.length)
    return keys
  })
  return { reads, sizes }
}

test('small reads share jobs of limited size, and each gets its own values', async () => {
  const { reads, sizes } = echo()
  const asked = [keysFrom(5000, 100), [], ...Array.from({ length: 100 }, (_, i) => keysFrom(3 * i, 3))]
  expect(await Promise.all(asked.map(keys => reads.getMany(keys)))).toEqual(asked)
  expect(sizes).toEqual([100, 258, 42])
})

test('an unreadable key fails only the read that asked for it', async () => {
  const reads = new SharedReads(async keys => {
    if (keys.some(key => key[1] === 7)) throw new Error('damaged')
    return keys
  })
  const [bad, good] = await Promise.allSettled([reads.getMany(keysFrom(6, 2)), reads.getMany(keysFrom(1, 1))])
  expect([bad.status, good]).toEqual(['rejected', { status: 'fulfilled', value: keysFrom(1, 1) }])
})
