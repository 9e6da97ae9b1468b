/** The same call for many tasks: some at a time, and what was refused is counted, not thrown. */

import { errorOf } from './mesh.ts'

const AT_ONCE = 8

export interface Outcomes {
  readonly done: number
  readonly refused: number
  /** The first reason. */
  readonly why: string | undefined
}

export async function callEach(
  ids: readonly string[],
  call: (id: string) => Promise<unknown>,
  moved: (count: number) => void = () => {},
): Promise<Outcomes> {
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
      moved(done + refused)
    }
  }
  await Promise.all(Array.from({ length: Math.min(AT_ONCE, ids.length) }, work))
  return { done, refused, why }
}
