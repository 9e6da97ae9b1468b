/** Options of replication; engine/config.ts has the values. All durations in ms. */

import type { ChangeLogOptions } from './range/change-log.ts'
import type { InboxOptions } from './range/inbox.ts'
import type { CopyOptions } from './range/range-copy.ts'

export interface ReplicationOptions {
  /** Interval of ticks while something is under way; other events are handled at most this much later. Shorter: more wake-ups. */
  readonly tickMs: number
  readonly log: ChangeLogOptions
  readonly copy: CopyOptions
  readonly inbox: InboxOptions
  /** How long a new owner waits for enough answers before it goes on unsure. Longer: surer, but later fires. */
  readonly unsureAfterMs: number
  /**
   * The same wait for a live store that owns the range, or may, until it says that it does not; and, for a store that has nothing
   * of the range yet, for any live store. Longer: a busy machine does not start completed runs again, but runs of a store that
   * hangs unnoticed fire later.
   */
  readonly unsureWhenActsMs: number
  /**
   * The same wait of a store that has nothing of the range yet, for a live and connected store. It seldom matters: a hanging
   * store is noticed long before. Shorter: a very busy machine starts completed runs again.
   */
  readonly unsureWhenNewMs: number
  /** The same wait, from this process's start on, if no store has owned the range since: the others may be starting as well. */
  readonly unsureAfterStartMs: number
  /** Unanswered questions are repeated after this time. Shorter: faster over a bad network, more messages. */
  readonly askMs: number
  /** Unconfirmed changes are sent again after this time. */
  readonly resendMs: number
  /** Between two digests of a range to a peer that is not in sync. Shorter: faster convergence, more gossip. */
  readonly digestMs: number
  /** Between two summaries to a peer that is in sync. Shorter: unexplained differences are found sooner. */
  readonly digestIdleMs: number
  /**
   * Between two comparisons of a range's records at equal version vectors, which find unexplained differences. Shorter: these are found
   * sooner, and all records are read from disk more often, three times in each interval.
   */
  readonly treeMs: number
  /**
   * After a task was created that may have ended here, the range's records are compared this much later, once all stores are in
   * sync.
   */
  readonly doubtMs: number
  /**
   * Between two messages of an owner about what all stores have. Longer: ended records stay in memory for longer, fewer messages.
   */
  readonly stableMs: number
  /** Most bytes of changes in one append. */
  readonly appendBytesMax: number
  /** How late an occurrence is before a replica asks its owner. */
  readonly overdueMs: number
  /**
   * A process that slept for longer asks the other stores before it goes on: another one may own its ranges, and tasks may have
   * changed. Less than the time after which others take over. Shorter: a busy machine asks more often.
   */
  readonly asleepMs: number
  /** How long a sealed range waits for its next owner. */
  readonly sealMs: number
  /** How long a store is gone before its former lists are retired without it. */
  readonly goneRetireMs: number
}

export const REPLICATION_DEFAULTS: ReplicationOptions = {
  tickMs: 50,
  log: { changesMax: 4096, bytesMax: 4 * 1024 * 1024, burstBytesMax: 96 * 1024 * 1024 },
  copy: { chunkRecordsMax: 1000, chunkBytesMax: 128 * 1024, retryMs: 500, patienceMs: 10_000 },
  inbox: { messagesMax: 64, bytesMax: 1024 * 1024 },
  unsureAfterMs: 1000,
  unsureWhenActsMs: 30_000,
  unsureWhenNewMs: 300_000,
  unsureAfterStartMs: 5000,
  askMs: 250,
  resendMs: 500,
  digestMs: 1000,
  digestIdleMs: 10_000,
  treeMs: 30 * 60_000,
  doubtMs: 2000,
  stableMs: 250,
  appendBytesMax: 192 * 1024,
  overdueMs: 2000,
  asleepMs: 3000,
  sealMs: 2000,
  goneRetireMs: 24 * 60 * 60 * 1000,
}
