/** The options and shared state of one replication simulation. */

import type { Actors } from '../../src/model/task/versions.ts'
import type { SeededRandom } from '../seeded-random.ts'
import type { Agenda } from './agenda.ts'
import type { InjectedBugs } from './flaws.ts'
import type { History } from './history.ts'

export interface WorldOptions {
  readonly seed: number
  readonly stores: number
  readonly replicas: number
  readonly ranges: number
  readonly mix: Mix
  /** Members without a disk. They must not be restarted, because a restart would give them a new identity. */
  readonly memoryOnly?: readonly string[]
  /** Duration of the phase with faults. */
  readonly stormMs: number
  /** Duration of the fault-free recovery phase. */
  readonly healMs: number
}

/** The default fault mixes. The seed selects one. */
export const MIXES = ['calm', 'crashes', 'cuts', 'moves', 'storm'] as const

/** Mixes that run only with `--mix`. Adding them to `MIXES` would change the behaviour of existing seeds. */
export const OPT_IN_MIXES = ['parts', 'clogs', 'returns'] as const

export type Mix = (typeof MIXES)[number] | (typeof OPT_IN_MIXES)[number]

export interface Environment {
  readonly options: WorldOptions
  readonly flaws: InjectedBugs
  readonly agenda: Agenda
  readonly random: SeededRandom
  readonly actors: Actors
  readonly history: History
  rangeOf(id: string): number
  /** Draws the latency of one disk read. */
  readMs(store: string): number
}
