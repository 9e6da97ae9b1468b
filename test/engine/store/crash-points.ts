/** Exhaustive crash testing. A script runs once to count its writes, then once per write and crash mode. */

import { SimulatedNode } from '../../../sim/node.ts'
import type { CrashOptions } from '../../../sim/simulated-store.ts'
import type { TaskStoreOptions } from '../../../src/engine/store/task-store-contract.ts'
import { Crashed, StoreFixture } from './fixture.ts'

interface Way {
  readonly name: string
  /** Whether the crash happens during the write instead of before it. */
  readonly underWay: boolean
  readonly options: CrashOptions
}

const WAYS: readonly Way[] = [
  { name: 'killed before', underWay: false, options: { powerCut: false } },
  { name: 'power cut before', underWay: false, options: { powerCut: true } },
  { name: 'killed during', underWay: true, options: { powerCut: false } },
  { name: 'power cut during', underWay: true, options: { powerCut: true } },
  { name: 'torn at', underWay: true, options: { powerCut: false, tear: SimulatedNode.allowsTornWrite } },
]

export interface CrashPoint {
  readonly bed: StoreFixture
  /** The crash mode and write number, for failure messages. */
  readonly where: string
}

/**
 * Runs `script` on a new fixture for each crash point and passes the crashed fixture to `verdict`. Returns the number
 * of crash points.
 */
export async function atEveryWrite<T>(
  options: Partial<TaskStoreOptions>,
  begin: (bed: StoreFixture) => T,
  script: (bed: StoreFixture, state: T) => Promise<void>,
  verdict: (point: CrashPoint, state: T) => Promise<void>,
): Promise<number> {
  const count = await countWrites(options, begin, script)
  for (let at = 1; at <= count; at++) {
    for (const [number, way] of WAYS.entries()) {
      const bed = new StoreFixture(options, `${at}/${number}`)
      await bed.open()
      const state = begin(bed)
      let writes = 0
      bed.onWrite = () => {
        if (++writes !== at) return
        bed.onWrite = () => undefined
        if (way.underWay) queueMicrotask(() => bed.crash(way.options))
        else bed.crash(way.options)
      }
      const died = await script(bed, state).then(
        () => false,
        (error: unknown) => {
          if (error instanceof Crashed) return true
          throw error
        },
      )
      if (!died && writes < at)
        throw new Error(`write ${at} of ${count} never came: the script is not the same twice`)
      if (!died && bed.isAlive) bed.crash(way.options)
      await verdict({ bed, where: `${way.name} write ${at} of ${count}` }, state)
    }
  }
  return count * WAYS.length
}

async function countWrites<T>(
  options: Partial<TaskStoreOptions>,
  begin: (bed: StoreFixture) => T,
  script: (bed: StoreFixture, state: T) => Promise<void>,
): Promise<number> {
  const bed = new StoreFixture(options)
  await bed.open()
  const state = begin(bed)
  let count = 0
  bed.onWrite = () => void count++
  await script(bed, state)
  return count
}
