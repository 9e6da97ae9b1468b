/**
 * Verifies a stopped node's data directory by replaying it without writing records. The check locks the directory, so a
 * starting node waits for it to finish.
 */

import { DEFAULT_OPTIONS } from '../../engine/config.ts'
import { TaskStore } from '../../engine/store/task-store.ts'
import { isCarillonError } from '../../errors.ts'
import { Run } from '../../model/task/record.ts'
import type { Store } from '../../ports/store.ts'
import { SystemClock } from '../system/system-clock.ts'
import { SystemRandom } from '../system/system-random.ts'
import { openDataDir } from './data-dir.ts'

/** Rejects with the error that starting a node would produce. */
export async function checkDataDir(path: string): Promise<void> {
  const clock = new SystemClock()
  const { store, close } = await openDataDir(path, { clock, waitMs: 0 })
  try {
    await replay(store, clock, false).catch((error: unknown) => {
      if (!isCarillonError(error, 'MESH_STORE')) throw error
      return replay(store, clock, true)
    })
  } finally {
    await close()
  }
}

async function replay(store: Store, clock: SystemClock, replicated: boolean): Promise<void> {
  const tasks = new TaskStore<Run>(
    { store: withoutWrites(store), clock, random: new SystemRandom() },
    { ...DEFAULT_OPTIONS.store, past: undefined, replicated, replayBytesMax: Number.POSITIVE_INFINITY },
    {
      makeRun: (_, instant, manual) => new Run(instant, manual),
      holds: () => true,
      evicted: () => undefined,
      full: () => undefined,
      failed: () => undefined,
      requestTurnEnd: () => undefined,
    },
  )
  await tasks.start()
  tasks.journal.stop()
}

/** Wraps a store to discard writes. This is safe because a replay without a memory limit never reads back its writes. */
function withoutWrites(store: Store): Store {
  const nothing = (): Promise<void> => Promise.resolve()
  return {
    durable: store.durable,
    open: nothing,
    write: nothing,
    clear: nothing,
    reopen: nothing,
    close: nothing,
    get: key => store.get(key),
    getMany: keys => store.getMany(keys),
    cursor: options => store.cursor(options),
    space: () => store.space(),
  }
}
