/**
 * The durable table in which processes leave tasks while they cannot reach a scheduler (docs/internals/inbox.md).
 *
 * Errors are CarillonErrors. A call that rejects may have been applied, or may be applied later.
 */

export interface InboxRow {
  /** ASCII letters, digits and underscores. */
  readonly id: string
  /** At most 300 KiB. */
  readonly bytes: Uint8Array
}

export interface InboxTable {
  /** Resolves when the row is durable and visible to every process. Inserting a row again has no further effect. */
  insert(row: InboxRow): Promise<void>
  /** Returns up to `max` rows whose IDs follow `after`, in order. A page that has fewer rows and less than 512 KiB is the last one. */
  page(after: string, max: number): Promise<InboxRow[]>
  /** Deletes at least one row, and ignores rows that do not exist. */
  delete(ids: readonly string[]): Promise<void>
}

export interface Inbox {
  readonly table: InboxTable
  /** Writes a warning to the process's log. */
  readonly log: (line: string) => void
}
