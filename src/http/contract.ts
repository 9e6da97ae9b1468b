/** Request limits, headers and formats that the HTTP server shares with its clients. Browsers load this file too. */

import type { Role } from '../api/contracts/access.ts'

/** Maximum number of tasks in one schedule request. */
export const TASKS_PER_REQUEST_MAX = 10_000
/** Maximum number of IDs in one bulk request, such as `POST /v1/each/pause`. */
export const IDS_PER_REQUEST_MAX = 1000

/**
 * Identifies what scheduled a task: `program`, or an origin from model/task/policy/policy-text.ts.
 */
export const ORIGIN_HEADER = 'carillon-origin'
export const PROGRAM_ORIGIN = 'program'

/**
 * The role that may import exported tasks. It is higher than the role for scheduling, because an import can pause a
 * task, retry a failed run and set the results of workflow steps.
 */
export const IMPORT_ROLE: Role = 'operator'
/** The role that may write past runs into the history. */
export const RESTORE_HISTORY_ROLE: Role = 'admin'

/**
 * How users sign in to the dashboard. The server embeds this value in the HTML.
 * - `file`: the token in the node's data directory.
 * - `given`: the token that was configured for the node.
 * - `mounted`: the token of a dashboard that is mounted in an application.
 * - `app`: the application's own login.
 */
export type SignInKind = 'file' | 'given' | 'mounted' | 'app'
