/** Known bugs in the rest of the engine, set by the hunt for mutants only. */

import type { mergeRecords } from '../../src/model/task/merge.ts'
import type { TaskRecord } from '../../src/model/task/record.ts'

export interface Flaws {
  /** Before a change is applied to a record. */
  before?(record: TaskRecord): void
  /** After it. */
  applied?(record: TaskRecord): void
  /** Instead of the merge of a copied record. */
  merge?: typeof mergeRecords
  /** Lives of dropped records are not remembered. */
  forgetsLives?: boolean
  /** A start takes the actor of the start before. */
  repeatsActor?: boolean
  /** A rolled-back disk keeps its store id. */
  keepsRolledBack?: boolean
  /** Follow-ups are never relayed. */
  relaysNothing?: boolean
  /** W is a majority of the live. */
  countsLive?: boolean
  /** A crash takes the boot back that was raised at the start. */
  losesBoot?: boolean
  /** Requests are not remembered. */
  forgetsRequests?: boolean
  /** Known requests are acknowledged at once. */
  trustsKnown?: boolean
}
