/** The filter of `audit()`, and the operations that the audit log records. */

import type { RunsFilter } from '../../model/task/options/run-filter.ts'

export const AUDITED_CALLS = [
  ...(['schedule', 'cancel', 'pause', 'resume', 'trigger', 'retry', 'skip', 'backfill', 'send'] as const),
  ...([
    'update',
    'broadcast',
    'freeze',
    'thaw',
    'setLimit',
    'pauseQueue',
    'resumeQueue',
    'setCalendar',
    'removeCalendar',
    'restoreHistory',
  ] as const),
  ...(['restoreInbox', 'addKey', 'revokeKey', 'setAlert', 'removeAlert', 'testAlert'] as const),
  ...(['token', 'forget', 'recover', 'drain', 'startBulk', 'stopBulk'] as const),
]

/** Selects entries of the audit log. An entry must match every field that is set. */
export interface AuditFilter {
  /** Only changes to the task with this id, or to its runs. A run id selects the run's task. */
  readonly task?: string | undefined
  /** Only changes by the access key or user with this name. `'app:'` selects all calls in application code. */
  readonly by?: string | undefined
  /** Only this operation, such as `pause`. */
  readonly call?: string | undefined
  /** Only changes since this time. Pass a timestamp, or a duration before now such as `'24h'`. */
  readonly since?: RunsFilter['since']
  /** Only changes before this time. Takes the same values as `since`. */
  readonly until?: RunsFilter['until']
  /**
   * The maximum number of entries in the page, from 1 to 1,000.
   * @default 100
   */
  readonly limit?: number | undefined
  /** The `after` value of the previous page. */
  readonly after?: string | undefined
  /** Aborts the call. */
  readonly signal?: AbortSignal | undefined
}
