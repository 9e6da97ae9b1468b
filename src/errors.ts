/**
 * The values of `CarillonError.code`, which identify the kind of error. Codes are stable across releases, so
 * test the code instead of the message. docs/reference/errors.md describes each code.
 */

import { shareIdentity } from './class-identity.ts'

export type ErrorCode =
  // Call errors
  /**
   * An argument or option is invalid, so the call had no effect. `error.field` names the argument, and the message lists
   * the allowed values.
   */
  | 'INVALID'
  /**
   * No task or run has the given ID. Check the ID. A finished task is also not found after its retention period has
   * passed.
   */
  | 'NOT_FOUND'
  /**
   * The task's state does not allow the call. Examples are retrying a task that has not failed and changing the guarantee
   * of an active task. Check the state with `node.task(id)`.
   */
  | 'CONFLICT'
  /**
   * The call reached the engine more than a minute after it was made, or its `requestId` was first used more than a minute
   * ago. A blocked thread or a clock change can cause this. The code also rejects a late retry of a call with an unknown
   * outcome, if the node cannot rule out a duplicate. Check whether an earlier call took effect, then call again. If you
   * passed a `requestId`, use a new one.
   */
  | 'TOO_OLD'
  /**
   * An internal queue is full, or a node is already serving 16 long task searches. Wait for earlier calls to finish, then
   * try again.
   */
  | 'TOO_MANY'
  /**
   * The handler has reached its limit of waiting runs, so the task was not created. Try again later, or set `whenFull:
   * 'wait'`.
   */
  | 'QUEUE_FULL'
  /** The node or client was closed with `close()`. Create a new node or client to make more calls. */
  | 'CLOSED'
  /**
   * Your `signal` aborted the call. The call may still have taken effect, unless the message says otherwise. An aborted
   * `run.signal` also uses this code in its reason.
   */
  | 'ABORTED'
  /**
   * The scheduler's engine thread has stopped, and `node.closed` rejects too. Your process keeps running. Check
   * `error.cause`, then create a new node. Unless you do so or use `node.closed`, the process's exit code becomes 1.
   */
  | 'ENGINE_STOPPED'
  /**
   * This version of Carillon, Node.js or the operating system does not support the feature. Remove the option that the
   * message names, or upgrade.
   */
  | 'UNSUPPORTED'
  /**
   * `alerts.test()` could not deliver its test message. Check the webhook URL, or check the command and whether the node
   * allows commands.
   */
  | 'ALERT_FAILED'
  // Run and workflow errors
  /**
   * The run failed permanently, and `error.cause` holds the handler's error. Thrown by `task.result()`, and by `run.all()`
   * for a failed child task. Fix the cause, then call `node.retry(id)`.
   */
  | 'RUN_FAILED'
  /** The task was cancelled or replaced before it completed. Thrown by `task.result()`. */
  | 'RUN_CANCELLED'
  /** The task's `misfire` or `overlap` policy skipped the run. Thrown by `task.result()`. */
  | 'RUN_MISSED'
  /**
   * An at-most-once run started, but its outcome is unknown. Check whether its side effects happened, and schedule a new
   * task if they did not.
   */
  | 'RUN_LOST'
  /**
   * The task has finished, but its result is no longer stored. Thrown by `task.result()`. Use the `keep` option to store
   * results for longer.
   */
  | 'NO_RESULT'
  /**
   * A workflow step, or a wait for a message or a child task, exceeded its `timeout`. Catch the error in the handler, or
   * let the run fail.
   */
  | 'TIMEOUT'
  /**
   * On its last attempt, the workflow handler finished without calling steps that the run had already recorded. Restore
   * those steps and call `node.retry(id)`, or call `node.retry(id, { ignoreStepChanges: true })`.
   */
  | 'STEPS_CHANGED'
  // Storage errors
  /**
   * The disk or the database is full, or too many files are open. No acknowledged data is lost. The message says
   * whether the call was rejected or is still waiting to be written. Free some space or file descriptors, and the node
   * resumes automatically.
   */
  | 'STORE_FULL'
  /**
   * The database does not respond, or it rejects a required operation. No acknowledged data is lost. The message says
   * whether the call was rejected or is still waiting to be written. Restore access to the database, and the node resumes
   * automatically.
   */
  | 'STORE_UNREACHABLE'
  /**
   * Another process is using the data directory or database, or took over this node's data while the node was suspended.
   * Stop the other process, or use a different directory.
   */
  | 'STORE_LOCKED'
  /**
   * The directory is not a Carillon data directory, or an incompatible version wrote it. Use a different directory, or use
   * the version that wrote the data.
   */
  | 'STORE_FORMAT'
  /** The data is encrypted with a key that this node does not have. No data was changed. Add the key to `encryption.keys`. */
  | 'STORE_ENCRYPTED'
  /**
   * Stored data does not match its checksum. Restore a backup, or start once with `repair: true` to discard the damaged
   * records.
   */
  | 'STORE_CORRUPT'
  /**
   * The data directory or database was reverted to an older state, and the node cannot rewrite the missing changes.
   * Restart the node to continue with the remaining data. In a mesh, the node rejoins as a new member. A copy of a
   * running node's data directory also stops with this code, and joins with a new node id after a restart.
   */
  | 'STORE_ROLLED_BACK'
  /**
   * A disk operation such as fsync failed, or permission was denied, so the engine stopped. Check the disk and the
   * permissions, then restart the node.
   */
  | 'STORE_FAILED'
  /**
   * The data directory belongs to a mesh, but the node was started standalone. Start the node with `listen` or `join`, or
   * use a different directory.
   */
  | 'MESH_STORE'
  // Mesh errors
  /**
   * The call had no effect because no node could accept it within 10 seconds, or within 30 seconds while tasks move between
   * reachable nodes. Either the task has no reachable owner, the
   * owner cannot reach enough replicas, or this node has not been admitted to the mesh. From a read, this code means that
   * the reachable nodes may lack the data, so the task may still exist. Fix the cause that the message names, then try
   * again. From `run.assertOwned()`, this code means that the attempt no longer owns the run.
   */
  | 'NOT_OWNER'
  /**
   * The outcome of the call is unknown. Too few replicas confirmed the write within 5 seconds, or the task's owner did not
   * respond within 10 seconds. While tasks move between reachable nodes, Carillon first repeats the call for about 30
   * seconds. On a healthy shared database, a call waits for a slow commit instead. Repeat the call with the same `key`. The same `id` also prevents a duplicate,
   * if the same node or client repeats the call within 15 minutes.
   */
  | 'NOT_DURABLE'
  /**
   * Too few nodes responded. If `run.assertOwned()` throws this error, avoid irreversible side effects and let the attempt
   * fail. If `freeze()` throws it, call `freeze()` again when the unreachable node is back.
   */
  | 'UNCONFIRMED'
  /**
   * The client cannot reach any node. The message lists each address and why the connection failed. The call may still
   * have taken effect. Check that a node is running and reachable, then try again.
   */
  | 'NOT_CONNECTED'
  /**
   * No node responds at the given address, or discovery through `local` or `mdns` failed. Start a node, or use a different
   * address.
   */
  | 'UNREACHABLE'
  /**
   * The node cannot listen on its mesh address or HTTP address. Choose a different port, or stop the process that uses the
   * port.
   */
  | 'LISTEN_FAILED'
  /**
   * The mesh has removed this member, for example because it was unreachable for longer than `forgetAfter`. Restart the
   * node. It rejoins as a new member and keeps its data.
   */
  | 'REMOVED'
  /** A node could not join because its mesh secret is different. Start all nodes with the same secret. */
  | 'SECRET_DIFFERS'
  /**
   * A node could not join because it belongs to a different mesh. Meshes that have different names, or that were created
   * separately, never merge. Check the mesh name and the join address.
   */
  | 'OTHER_MESH'
  /**
   * A node or client could not join, because another node runs an incompatible Carillon version. If that version is older than 0.6.0,
   * upgrade every node to 0.6.1 first, or stop all nodes and upgrade them together.
   */
  | 'OTHER_VERSION'
  /**
   * A node could not join because its join token is already used, expired or unknown. Create a new token on a member of
   * the mesh.
   */
  | 'TOKEN_REFUSED'
  // HTTP errors
  /**
   * The HTTP request has a missing or incorrect token. Send an access key, or the token from the `TOKEN` file in the
   * node's data directory.
   */
  | 'UNAUTHORIZED'
  /** The role of the access key does not allow this request. Use a key with a higher role. */
  | 'FORBIDDEN'
  /**
   * An HTTP worker reported on an attempt whose lease is no longer valid. Stop working on the attempt. The run has
   * finished or continues on another worker.
   */
  | 'LEASE_LOST'
  // Testing errors
  /**
   * In `carillon/testing`, a handler is blocked in real time, the condition passed to `until()` was never met, or an
   * operation such as `deploy()` did not finish. For a blocked handler, use `mesh.sleep()` or `mesh.meanwhile()`, or
   * increase `handlerMs`.
   */
  | 'STUCK'

/**
 * The error that Carillon throws. Branch on `code`, because the wording of `message` may change between
 * releases.
 */
export class CarillonError extends Error {
  /** Always `'CarillonError'`. */
  override readonly name = 'CarillonError'
  /** The kind of error. Codes are stable across releases. */
  readonly code: ErrorCode
  /** For `INVALID` errors, the path of the rejected argument, such as `retry.max`. */
  readonly field: string | undefined
  /** The node that is currently responsible for the task, if known. Set only on `NOT_OWNER` errors. */
  readonly owner: string | undefined

  constructor(
    code: ErrorCode,
    message: string,
    options: { cause?: unknown; field?: string | undefined; owner?: string | undefined } = {},
  ) {
    super(message, options.cause === undefined ? undefined : { cause: options.cause })
    this.code = code
    this.field = options.field
    this.owner = options.owner
  }
}
shareIdentity(CarillonError, 'CarillonError')

/**
 * Checks whether a value is a {@link CarillonError}. If you pass `code`, the error must also have that code.
 * @example
 * ```ts
 * try {
 *   await node.retry('order-17')
 * } catch (error) {
 *   if (!isCarillonError(error, 'NOT_FOUND')) throw error
 * }
 * ```
 */
export function isCarillonError(error: unknown, code?: ErrorCode): error is CarillonError {
  return error instanceof CarillonError && (code === undefined || error.code === code)
}

const TRANSIENT_STORE_CODES = ['STORE_FULL', 'STORE_UNREACHABLE'] as const satisfies readonly ErrorCode[]
export const TRANSIENT_CODES: ReadonlySet<string> = new Set<ErrorCode>([
  ...TRANSIENT_STORE_CODES,
  ...(['NOT_OWNER', 'NOT_DURABLE', 'TOO_MANY', 'UNREACHABLE'] as const),
])

/**
 * Error codes from a remote node that are worth retrying. They include shutdown errors, because another node may
 * respond.
 */
export const TRANSIENT_REMOTE_CODES: ReadonlySet<string> = new Set<string>([
  ...TRANSIENT_CODES,
  ...(['ABORTED', 'CLOSED', 'ENGINE_STOPPED'] as const satisfies readonly ErrorCode[]),
])

/** Returns true if repeating the call on the same node may succeed or reveal the first call's outcome. */
export function isTransientError(error: unknown): error is CarillonError {
  return error instanceof CarillonError && TRANSIENT_CODES.has(error.code)
}

/** Returns true for a storage error that the store can recover from, so that the write can be retried. */
export function isTransientStoreError(error: unknown): error is CarillonError {
  return TRANSIENT_STORE_CODES.some(code => isCarillonError(error, code))
}

/**
 * Replaces the error's stack with the current async stack. An error decoded from a response would otherwise point only
 * at the decoder.
 */
export function withCallerStack<E>(error: E): E {
  if (error instanceof CarillonError) Error.captureStackTrace(error, withCallerStack)
  return error
}

/**
 * Wraps a fatal storage error as STORE_FAILED, with `what` as the message prefix. A CarillonError is returned
 * unchanged.
 */
export function storeFailed(what: string, cause: unknown): CarillonError {
  if (isCarillonError(cause)) return cause
  return new CarillonError('STORE_FAILED', `${what}: ${String(cause)}`, { cause })
}

// Invariants are checked in production. A violation is always a bug in Carillon. It stops the engine, because
// continuing with corrupt state could lose or misreport a task.

export class InvariantError extends Error {
  override readonly name = 'InvariantError'

  /** `violation` states what went wrong, with the offending values. It must not contain payloads or secrets. */
  constructor(violation: string) {
    super(`invariant violated (a bug in Carillon): ${violation}`)
  }
}

/**
 * Throws an {@link InvariantError} unless `condition` holds. If the message includes values, use `if` and `throw`
 * instead, so that the string is built only on failure.
 */
export function invariant(condition: unknown, violation: string): asserts condition {
  if (!condition) throw new InvariantError(violation)
}

/** Why a closing node is not ready. */
export const SHUTTING_DOWN_TEXT = 'The node is shutting down.'
