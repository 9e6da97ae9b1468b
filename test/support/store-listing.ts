/**
 * Reads a data directory directly with the store classes, so the result does not depend on what a running node reports.
 */

import { openDataDir } from '../../src/adapters/stores/data-dir.ts'
import { SystemClock } from '../../src/adapters/system/system-clock.ts'
import { SystemRandom } from '../../src/adapters/system/system-random.ts'
import { DEFAULT_OPTIONS } from '../../src/engine/config.ts'
import { TaskStore } from '../../src/engine/store/task-store.ts'
import { Run } from '../../src/model/task/record.ts'

export interface StoreListing {
  readonly store: string
  /** The unfinished tasks by range and task ID. */
  readonly ranges: ReadonlyMap<number, ReadonlyMap<string, ListedTask>>
}

export interface ListedTask {
  readonly dueAt: number
  /** A comparable form of the record. It omits data about ended runs, which each replica prunes independently. */
  readonly record: string
}

const PAGE = 500

/** Opening the store counts as a new boot, so pass a copy of any directory that is in use. */
export async function listStore(dir: string): Promise<StoreListing> {
  const clock = new SystemClock()
  const open = await openDataDir(dir, { clock })
  const failed = (error: unknown): never => {
    throw error
  }
  const options = { ...DEFAULT_OPTIONS.store, replicated: true }
  const store = new TaskStore<Run>({ store: open.store, clock, random: new SystemRandom() }, options, {
    makeRun: (_, instant, manual) => new Run(instant, manual),
    holds: () => true,
    evicted: () => undefined,
    full: () => undefined,
    failed,
    requestTurnEnd: () => undefined,
  })
  const ranges = new Map<number, Map<string, ListedTask>>()
  try {
    const { withRecords } = await store.start()
    for (const range of withRecords) {
      const tasks = new Map<string, ListedTask>()
      for (let after: string | undefined, more = true; more; ) {
        const { heads, isLast } = await store.mesh.pageOf(range, after, PAGE)
        for (const { id, ended } of heads) {
          after = id
          const record = ended ? undefined : store.recordIn(range, id)
          if (record !== undefined)
            tasks.set(id, { dueAt: record.dueAt, record: store.mesh.canonical(record, true) })
        }
        more = !isLast
      }
      if (tasks.size > 0) ranges.set(range, tasks)
    }
    return { store: store.identity.meta.store, ranges }
  } finally {
    await open.close()
  }
}
