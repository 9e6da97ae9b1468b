/** Types for the run history calls: the query filter, and the data that nodes exchange. */

import type { Integer } from '../../lib/integer.ts'
import type { RunEnd } from '../task/states.ts'
import type { AttemptView, RunCount } from '../task/views.ts'

/** A run must match every field that is set. */
export interface RunFilter {
  /** Matches runs with `since <= endedAt < until`, in epoch ms. */
  readonly since?: number | undefined
  readonly until?: number | undefined
  readonly state?: RunEnd | undefined
  /** The handler name. */
  readonly name?: string | undefined
  readonly tag?: string | undefined
  /** A task's ID or key. Versions up to 0.6.1 also match part of an ID. */
  readonly task?: string | undefined
  /** The task's idempotency key. */
  readonly key?: string | undefined
  /** The node that executed the run: its name, a suffix of its name, or a prefix of its store ID. */
  readonly node?: string | undefined
  /** Whether the run was later retried manually. */
  readonly retried?: boolean | undefined
  /** Omits the last runs of dead tasks, which can leave a page empty. */
  readonly omitsDeadLetters?: boolean | undefined
  /** Adds the recent counts per minute to the counts per hour. Those minutes cover all handlers. */
  readonly countsMinutes?: boolean | undefined
}

/** The runs that finished in one minute. `failed` includes missed runs and unknown outcomes. */
export interface MinuteCount {
  /** The start of the minute, in epoch ms. */
  readonly at: number
  readonly finished: Integer
  /** How many of these runs failed, were missed or have an unknown outcome. */
  readonly failed: Integer
}

/** A minute can appear once per node. */
export interface RunCountsResponse {
  readonly counts: readonly RunCount[]
  readonly minutes?: readonly MinuteCount[] | undefined
}

/** What one node knows about a run in addition to the task record. */
export interface RunNotesReport {
  readonly attempts: readonly AttemptView[]
  /** The node that owned the task at the run's scheduled time, or null if that is unknown. */
  readonly ownerThen: string | null
}

export interface EncodedNotes {
  readonly range: number
  readonly key: string
  readonly value: string
}

/** A page of run history in its storage format, encoded as base64. */
export interface CopiedRuns {
  /** `notes` is an empty string for a run without notes. */
  readonly runs: ReadonlyArray<readonly [kind: number, place: string, value: string, notes: string]>
  /** The node names for these runs. The key is the hex prefix that identifies the process that recorded a run. */
  readonly starts: Readonly<Record<string, string>>
  /** The counts by hour, range and handler. Only the first page has them. */
  readonly counts: ReadonlyArray<
    readonly [hour: number, range: number, counts: Readonly<Record<string, readonly number[]>>]
  >
  /**
   * The last successes of recurring tasks (engine/store/history/last-successes.ts). They precede the runs.
   */
  readonly successes?: readonly unknown[]
  /** The counts of the latest minutes. Only a replica's first page has them. */
  readonly minutes?: readonly RangeMinute[]
  /** The changes that the counts include. Only a replica's first page has them, and version 0.6.1 omits them. */
  readonly counted?: CountedChanges
  readonly after: string | null
}

/** A version vector can have thousands of entries, so only the actors of the members' current processes are described. */
export interface CountedChanges {
  /** The start ID prefixes of those processes. */
  readonly processes: readonly string[]
  /** The number of each actor's last counted change. A range is omitted if the sender does not know those numbers. */
  readonly ranges: ReadonlyArray<
    readonly [range: number, changes: ReadonlyArray<readonly [actor: string, n: number]>]
  >
}

/** The runs that finished in one range in one minute. `minute` is the number of minutes since the epoch. */
export type RangeMinute = readonly [minute: number, range: number, finished: number, failed: number]
