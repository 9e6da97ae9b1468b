/**
 * Draws the engine options of a lifecycle simulation. Most seeds give about half of the internal caps a tiny value, so
 * that a few hundred tasks exceed them. The other seeds use the production values.
 */

import { DEFAULT_OPTIONS, type EngineOptions } from '../../src/engine/config.ts'
import type { Random } from '../../src/ports/random.ts'
import { pickOf } from '../seeded-random.ts'

export function drawEngineOptions(random: Random): EngineOptions {
  const { store, dueLoader, dispatcher, mesh } = DEFAULT_OPTIONS
  const { replication, epochs } = mesh.tasks
  const tinyShare = pickOf(random, [0, 0.5, 0.5, 0.5, 1])
  const vary = <T extends object>(defaults: T, tiny: Partial<T>): T => ({
    ...defaults,
    ...Object.fromEntries(Object.entries(tiny).filter(() => random.float() < tinyShare)),
  })
  // The cost of a boot grows with the number of ranges.
  const ranges = random.float() < 0.02 ? store.ranges : pickOf(random, [2, 4, 4, 8, 16])
  return {
    ...vary(DEFAULT_OPTIONS, { backlogMax: 20 }),
    store: {
      ...vary(store, { endedBytesMax: 16_384 }),
      ranges,
      journal: vary(store.journal, { segmentChangesMax: 20, idleChangesMin: 1 }),
      history: vary(store.history, { completedMax: 10, perTaskMax: 2 }),
      past: store.past && vary(store.past, { hourMax: 5, minuteMax: 2, bytesMax: 32_768 }),
    },
    dueLoader: vary(dueLoader, { aheadMs: 2000, loadedMax: 60, pageMax: 3 }),
    dispatcher: vary(dispatcher, { queueMax: 30 }),
    mesh: {
      ...mesh,
      goneAfterMs: tinyShare === 0 ? mesh.goneAfterMs : 5000,
      limits: vary(mesh.limits, { marksMax: 4, newsMax: 8 }),
      tasks: {
        ...mesh.tasks,
        epochs: vary(epochs, { entriesMax: 3, logMax: 10 }),
        replication: {
          ...vary(replication, { treeMs: 60_000, goneRetireMs: 60_000 }),
          log: vary(replication.log, { changesMax: 8 }),
          copy: vary(replication.copy, { chunkRecordsMax: 3 }),
        },
      },
      // Skipping idle time would trigger the detection of clock steps.
      requests: { ...mesh.requests, clockStepMsMin: Number.POSITIVE_INFINITY },
    },
  }
}

/**
 * Limits the bytes that an engine holds, in the proportions of a real memory budget of `bytes`. The limits that reject calls keep
 * their values, because only the callers decide whether those are reached.
 */
export function withMemoryBudget(options: EngineOptions, bytes: number): EngineOptions {
  const { store, dueLoader, dispatcher, mesh } = options
  const { replication } = mesh.tasks
  const share = (divisor: number): number => Math.floor(bytes / divisor)
  return {
    ...options,
    payloadUnitBytes: share(64),
    backlogMax: 15,
    dueLoader: { ...dueLoader, loadedMax: 60, readBytesMax: share(12) },
    dispatcher: { ...dispatcher, queueMax: 18, inFlightBytesMax: share(8) },
    store: {
      ...store,
      segmentMemoryMax: share(12),
      replayBytesMax: share(6),
      endedBytesMax: share(8),
      journal: { ...store.journal, segmentBytesMax: share(16), blobBytesMax: share(128) },
    },
    mesh: {
      ...mesh,
      tasks: {
        ...mesh.tasks,
        replication: {
          ...replication,
          log: { ...replication.log, bytesMax: share(4 * store.ranges) },
          copy: { ...replication.copy, concurrency: 1 },
        },
      },
    },
  }
}
