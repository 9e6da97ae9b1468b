/** The options and shared state of one replication simulation. */

import type { Actors } from '../../src/model/task/versions.ts'
import type { SeededRandom } from '../seeded-random.ts'
import type { Agenda } from './agenda.ts'
import type { Flaws } from './flaws.ts'
import type { History } from './history.ts'

export interface WorldOptions {
  readonly seed: number
  readonly stores: number
  readonly replicas: number
  readonly ranges: number
  readonly mix: Mix
  /** Stores without a disk. None of them may start again: it would be another store. */
  readonly memoryOnly?: readonly string[]
  /** The phase with faults. */
  readonly stormMs: number
  /** The phase without. */
  readonly healMs: number
}

/** The mixes of faults, of which a seed draws one. */
export const MIXES = ['calm', 'crashes', 'cuts', 'moves', 'storm'] as const

/** Only on request: drawing them as well would change the worlds of all seeds. */
export const FURTHER_MIXES = ['parts', 'clogs', 'returns'] as const

export type Mix = (typeof MIXES)[number] | (typeof FURTHER_MIXES)[number]

export interface Environment {
  readonly options: WorldOptions
  readonly flaws: Flaws
  readonly agenda: Agenda
  readonly random: SeededRandom
  readonly actors: Actors
  readonly history: History
  rangeOf(id: string): number
  /** Draws the latency of one disk read. */
  readMs(store: string): number
}
