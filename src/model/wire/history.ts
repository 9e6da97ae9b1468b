/** The parts of calls about past runs: the filter of lists, and what nodes give each other of them. */

import type { RunEnd } from '../task/states.ts'
import type { AttemptView } from '../task/views.ts'

/** All that is given has to fit. */
export interface RunFilter {
  /** Ended at or after this, and before that, epoch ms. */
  readonly since?: number | undefined
  readonly until?: number | undefined
  readonly state?: RunEnd | undefined
  /** The handler. */
  readonly name?: string | undefined
  readonly tag?: string | undefined
  /** A part of the task's id, in any case. Nodes of earlier versions pass over it. */
  readonly task?: string | undefined
  /** The task's idempotency key. */
  readonly key?: string | undefined
  /** The node that ran it: its name, the end of that, or the beginning of its store's. */
  readonly node?: string | undefined
  /** Whether it was retried by hand since. Nodes of earlier versions pass over it. */
  readonly retried?: boolean | undefined
}

/** What one node knows of a run besides its record. */
export interface NotedRun {
  readonly attempts: readonly AttemptView[]
  /** The node that owned the task at the run's instant; null: this one has not seen that. */
  readonly ownerThen: string | null
}

export interface NotesText {
  readonly range: number
  readonly key: string
  readonly value: string
}

/** Past runs as they are stored, in base64. */
export interface CopiedRuns {
  /** `notes`: '' if there are none. */
  readonly runs: ReadonlyArray<readonly [kind: number, place: string, value: string, notes: string]>
  /** The nodes of the starts that the runs name, by the beginning of a start id in hex. */
  readonly starts: Readonly<Record<string, string>>
  /** With the first page: counts by hour, range and handler. */
  readonly counts: ReadonlyArray<
    readonly [hour: number, range: number, counts: Readonly<Record<string, readonly number[]>>]
  >
  /** With the first page: when recurring tasks succeeded last (engine/store/history/last-successes.ts). Missing from nodes of earlier versions. */
  readonly successes?: readonly unknown[]
  readonly after: string | null
}
