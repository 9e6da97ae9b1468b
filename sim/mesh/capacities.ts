/** Tiny engine capacities, with which a few waiting tasks already leave memory (docs/internals/backlog.md). */

import { DEFAULT_OPTIONS, type EngineOptions } from '../../src/engine/config.ts'
import { pickOf, SeededRandom } from '../seeded-random.ts'

/** Each field except `tenants` replaces the engine option of the same name. */
export interface Capacities {
  readonly queueMax: number
  readonly backlogMax: number
  readonly segmentChangesMax: number
  /** The number of tenants among which the users' tasks are divided. Without it, those tasks have no tenant. */
  readonly tenants?: number
}

export function drawCapacities(seed: number): Capacities {
  const random = new SeededRandom(`mesh capacities ${seed}`)
  return {
    // Without any room in the queue, every task passes through a lane.
    queueMax: pickOf(random, [0, 0, 0, 1]),
    // With 0, the lanes keep only about two entries each in memory.
    backlogMax: pickOf(random, [0, 0, 0, 2]),
    segmentChangesMax: pickOf(random, [2, 2, 10]),
    // A `backlogMax` of 0 leaves one lane for each handler and priority, so further tenants wait in an overflow.
    ...pickOf(random, [{}, { tenants: 3 }, { tenants: 30 }]),
  }
}

export function engineOptionsWith(capacities: Capacities | undefined): EngineOptions {
  if (capacities === undefined) return DEFAULT_OPTIONS
  const { queueMax, backlogMax, segmentChangesMax } = capacities
  const { store, dispatcher } = DEFAULT_OPTIONS
  return {
    ...DEFAULT_OPTIONS,
    store: { ...store, journal: { ...store.journal, segmentChangesMax } },
    dispatcher: { ...dispatcher, queueMax },
    backlogMax,
  }
}
