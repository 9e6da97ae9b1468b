/** Request limits, headers and formats that the HTTP server shares with its clients. Browsers load this file too. */

import type { Role } from '../api/contracts/access.ts'

/** Tasks in one request. */
export const TASKS_MAX = 10_000
/** Ids in one request that changes each of them. */
export const IDS_MAX = 1000

/** The header by which a client says who schedules: `program`, or an origin of model/task/policy-text.ts. Earlier versions pass over it. */
export const ORIGIN_HEADER = 'carillon-origin'
export const PROGRAM = 'program'

/** An exported task carries state. Importing it can pause a task, retry a failed run and set the results of steps. */
export const IMPORT_ROLE: Role = 'operator'
/** The role that may write past runs into the history. */
export const HISTORY_ROLE: Role = 'admin'

/**
 * How one gets into a page, as its server writes into it. By the token in the data directory (`file`), or the one that the node was `given`. Within
 * an app by the token that this gave (`mounted`), or by its login (`app`).
 */
export type SignInKind = 'file' | 'given' | 'mounted' | 'app'

/**
 * The message without what differs from one run to the next: UUIDs, numbers, and long texts of hex or base64 with
 * digits in them. Errors of one handler with the same pattern are one failure.
 */
export function errorPattern(message: string): string {
  return message
    .replace(/\b[0-9a-f]{8}-(?:[0-9a-f]{4}-){3}[0-9a-f]{12}\b/gi, '…')
    .replace(/\b(?=[\w-]*\d)[\w-]{12,}\b/g, '…')
    .replace(/\d+(?:[.,:-]\d+)*/g, '…')
}
