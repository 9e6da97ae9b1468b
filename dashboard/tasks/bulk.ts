/** Makes the same API call for many tasks with limited concurrency. Failures are counted instead of thrown. */

import { errorOf } from '../data/mesh.ts'

const CONCURRENCY = 8

export interface BulkResult {
  readonly done: number
  readonly refused: number
  /** The message of the first failure. */
  readonly why: string | undefined
}

export async function callEach(
  ids: readonly string[],
  call: (id: string) => Promise<unknown>,
  onProgress: (count: number) => void = () => {},
): Promise<BulkResult> {
  let [next, done, refused] = [0, 0, 0]
  let why: string | undefined
  const work = async (): Promise<void> => {
    while (next < ids.length) {
      const id = ids[next++] as string
      try {
        await call(id)
        done++
      } catch (error) {
        refused++
        why ??= errorOf(error).message
      }
      onProgress(done + refused)
    }
  }
  await Promise.all(Array.from({ length: Math.min(CONCURRENCY, ids.length) }, work))
  return { done, refused, why }
}
