/** Finds the end of a key range by counting keys. For a descending read, etcd loads the whole range before it applies the limit. */

import { keyOfNumber, numberOfKey } from '../../key-numbers.ts'

/** Returns a lower bound from which the range has `max` to twice as many keys, or `gte` if it has fewer. */
export async function tailStart(
  { gte, lt }: { readonly gte: Uint8Array; readonly lt: Uint8Array },
  max: number,
  countFrom: (key: Uint8Array) => Promise<number>,
): Promise<Uint8Array> {
  let [start, low, high] = [gte, numberOfKey(gte), numberOfKey(lt)]
  for (let count = await countFrom(gte); count > 2 * max && high - low > 1n; ) {
    const middle = (low + high) / 2n
    const key = keyOfNumber(middle)
    const found = await countFrom(key)
    if (found < max) high = middle
    else [start, low, count] = [key, middle, found]
  }
  return start
}
