/** Switches that inject bugs into the explorer's simplified engine. Only mutation testing sets them. */

import type { mergeRecords } from '../../src/model/task/merge.ts'
import type { TaskRecord } from '../../src/model/task/record.ts'

export interface InjectedBugs {
  /** Called before a change is applied to a record. */
  before?(record: TaskRecord): void
  /** Called after a change is applied to a record. */
  applied?(record: TaskRecord): void
  /** Replaces the function that merges a copied record. */
  merge?: typeof mergeRecords
  /** Forgets the generation numbers of dropped records. */
  forgetsLives?: boolean
  /** Reuses the previous process's writer ID (actor) after a restart, so that two changes can get the same ID. */
  repeatsActor?: boolean
  /** Lets a disk that was restored from an old image keep its member ID. */
  keepsRolledBack?: boolean
  /** Never delivers follow-up tasks from their parent's range to their own range. */
  deliversNothing?: boolean
  /** Computes the write quorum from the live members only. */
  countsLive?: boolean
  /** Loses the increment of the boot counter in a crash. */
  losesBoot?: boolean
  /** Disables request deduplication. */
  forgetsRequests?: boolean
  /** Acknowledges a duplicate request without waiting for replication. */
  trustsKnown?: boolean
}
