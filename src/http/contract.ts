/**
 * What the server of the API, its clients and the page have in common: limits of requests, headers, roles, and forms
 * that both sides know. It loads nothing, so that browsers can load it.
 */

/** Tasks in one request. */
export const TASKS_MAX = 10_000
/** Ids in one request that changes each of them. */
export const IDS_MAX = 1000
/** Runs in one request of a worker. */
export const RUNS_MAX = 1000
/** Less than the time limit of common proxies. */
export const WAIT_MS_MAX = 60_000

/** The header by which a client says who schedules: `program`, or an origin of model/task/policy-text.ts. Earlier versions pass over it. */
export const ORIGIN_HEADER = 'carillon-origin'
export const PROGRAM = 'program'

/** How an Idempotency-Key begins that a client of this package has made for one call: its user may repeat that call under another one. */
export const MADE_KEY = 'made-'

/**
 * The roles of access keys. Each role also has the permissions of the roles listed before it. A `viewer`
 * reads. A `worker` schedules, triggers and cancels tasks. An `operator` pauses, resumes and retries tasks.
 * An `admin` manages members, keys and alerts.
 */
export const ROLES = ['viewer', 'worker', 'operator', 'admin'] as const
export type Role = (typeof ROLES)[number]

/** An exported task carries state. Importing it can pause a task, retry a failed run and set the results of steps. */
export const IMPORT_ROLE: Role = 'operator'
/** The role that may write past runs into the history. */
export const HISTORY_ROLE: Role = 'admin'

/** The prefix of access keys. */
export const KEY_HEAD = 'crk_'

export function hasRole(role: Role, needed: Role | 'anyone'): boolean {
  return needed === 'anyone' || ROLES.indexOf(role) >= ROLES.indexOf(needed)
}

/**
 * How one gets into a page, as its server writes into it. By the token in the data directory (`file`), or the one that the node was `given`. Within
 * an app by the token that this gave (`mounted`), or by its login (`app`).
 */
export type SignInKind = 'file' | 'given' | 'mounted' | 'app'

/** Changes the payload of a one-off task when you retry it manually. */
export interface PayloadChange {
  /** Replaces the task's payload. Cannot be combined with `merge`. */
  readonly payload?: unknown
  /** Changes parts of the task's payload with a JSON merge patch (RFC 7396). */
  readonly merge?: unknown
}

/** Options for `node.retry()` that change the payload, or select where a workflow resumes. */
export interface RetryChange extends PayloadChange {
  /**
   * Restarts the workflow from this step. Pass the name of a finished step, as listed in the run's `steps`.
   * That step and all later steps run again, with new idempotency keys.
   */
  readonly from?: string | undefined
  /**
   * Resumes a workflow run that is blocked because its handler's code has changed. Recorded steps that the
   * new code no longer calls are ignored.
   * @default false
   */
  readonly ignoreStepChanges?: boolean | undefined
  /** @deprecated Use `ignoreStepChanges`. */
  readonly asItIs?: boolean | undefined
}

export function ignoresStepChanges({ ignoreStepChanges, asItIs }: RetryChange): boolean | undefined {
  return ignoreStepChanges ?? asItIs
}

/** The body of such a request; none if nothing is changed. */
export function retryBody(change: RetryChange): { readonly body?: string } {
  const { payload, merge, from } = change
  // Nodes before 0.4.0 accept only the old name.
  const body = JSON.stringify({ payload, merge, from, asItIs: ignoresStepChanges(change) })
  return body === '{}' ? {} : { body }
}

export function isChange({ payload, merge }: PayloadChange): boolean {
  return payload !== undefined || merge !== undefined
}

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
