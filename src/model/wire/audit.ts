/** The entries of the audit log, and the messages that record, copy and list them. */

/** One change in the audit log. */
export interface AuditEntry {
  /** When the change was made, in epoch milliseconds. */
  readonly at: number
  /**
   * The name of the access key or dashboard user, `token` for a node's token, `join:USER` for `carillon --join`, or
   * `app:PROCESS` for a call in application code.
   */
  readonly by: string
  /** The operation, such as `pause` or `setCalendar`. */
  readonly call: string
  /** The id or name of the changed object, or null if the change applies to the whole node or mesh, or if the entry counts unlisted calls. */
  readonly id: string | null
  /** The task id, if the changed object is a task or one of its runs. */
  readonly task?: string | undefined
  /** A short description, such as `replaced`. It never contains a payload. */
  readonly detail?: string | undefined
  /** True if the call was interrupted, so the change may or may not have taken effect. */
  readonly unconfirmed?: boolean | undefined
}

/** One page of the audit log, as returned by `audit()`. */
export interface AuditPage {
  /** The matching entries, newest first. */
  readonly entries: readonly AuditEntry[]
  /** Pass this value as `after` to get the next page. Null on the last page. */
  readonly after: string | null
  /** The ids of the nodes whose log could not be read. Entries that only those nodes store are missing. */
  readonly unreachable: readonly string[]
  /** If the log exceeded a size limit, some entries up to this time (epoch milliseconds) were deleted early. Otherwise null. */
  readonly truncatedAt: number | null
}

/** `at` is set if the change has waited in a buffer. */
export type AuditChange = Omit<AuditEntry, 'at'> & { readonly at?: number }

/** The start of `by` in the entries of application code. */
export const APP_PREFIX = 'app:'

/** A position is the unique ID of an entry. Positions sort newest first (engine/store/audit-store.ts). */
export type StoredAuditEntry = readonly [position: string, entry: AuditEntry]

export interface AuditQuery {
  readonly task?: string | undefined
  readonly by?: string | undefined
  readonly call?: string | undefined
  readonly since?: number | undefined
  readonly until?: number | undefined
  /** The operations that the caller's role may not see. */
  readonly hidden?: readonly string[] | undefined
  readonly after?: string | undefined
  readonly limit: number
}

/** One node's matches. `truncatedAt` is 0 if the node has deleted no relevant entries early. */
export interface AuditMatches {
  readonly entries: readonly StoredAuditEntry[]
  readonly truncatedAt: number
}

const AUDIT_POSITION_PATTERN = /^[0-9a-f]{40}$/

export function isAuditPosition(value: unknown): value is string {
  return typeof value === 'string' && AUDIT_POSITION_PATTERN.test(value)
}

export function isAuditChange(value: unknown): value is AuditChange {
  const { at = 0, by, call, id, task = '', detail = '' } = (value ?? {}) as Partial<AuditChange>
  return (
    Number.isFinite(at) &&
    [by, call, id === null ? '' : id, task, detail].every(text => typeof text === 'string')
  )
}

export function isStoredAuditEntry(value: unknown): value is StoredAuditEntry {
  return (
    Array.isArray(value) &&
    isAuditPosition(value[0]) &&
    Number.isFinite(value[1]?.at) &&
    isAuditChange(value[1])
  )
}

export function isAuditQuery(value: unknown): value is AuditQuery {
  const {
    task = '',
    since = 0,
    until = 0,
    hidden = [],
    after,
    limit = 0,
  } = (value ?? {}) as Partial<AuditQuery>
  return (
    typeof task === 'string' &&
    [since, until, limit].every(Number.isFinite) &&
    limit >= 1 &&
    limit <= 1000 &&
    Array.isArray(hidden) &&
    (after === undefined || isAuditPosition(after))
  )
}
