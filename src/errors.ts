/**
 * The one error class of Carillon. Callers branch on `code`, which is stable; people read `message`, which says
 * what was wrong, with which value, and what to do. Each code has a line in docs/errors.md.
 */

export type ErrorCode =
  | 'INVALID' // an argument is not allowed; the message names the field, the value and what is allowed
  | 'NOT_FOUND' // no task (or run) has that id
  | 'CONFLICT' // the state of the task does not permit this call
  | 'TOO_OLD' // a repeated request came after its window: whether it was carried out is no longer known
  | 'TOO_MANY' // a queue is full; try again later
  | 'QUEUE_FULL' // as many runs of the handler wait as its limit allows: the task was not taken
  | 'NOT_OWNER' // another node owns the task, or none does now: nothing was done; ask there, or again
  | 'UNCONFIRMED' // run.assertOwned(): nobody who knows has said whether the attempt still counts; freeze(): a node is silent
  | 'NOT_DURABLE' // written, or sent to the owner, but not confirmed in time: repeat the call to know
  | 'STORE_FULL' // no space on the disk, or no file descriptors, for now; nothing acknowledged is lost
  | 'STORE_UNREACHABLE' // the database does not answer, for now; nothing acknowledged is lost
  | 'STORE_LOCKED' // another process has the data directory, or the place in the database
  | 'STORE_FORMAT' // the data directory was written by an unknown version
  | 'STORE_ENCRYPTED' // the store is encrypted by a key that the node was not given; nothing was changed
  | 'MESH_STORE' // the data directory belongs to a mesh: the node has to be started with its network
  | 'STORE_CORRUPT' // a record or journal blob on disk does not match its checksum
  | 'STORE_ROLLED_BACK' // the data directory or the database is an older copy of itself: the next start goes on with what it has
  | 'STORE_FAILED' // the disk failed (a failed fsync): the engine stops
  | 'ENGINE_STOPPED' // the engine has stopped; calls are no longer possible
  | 'CLOSED' // close() was called
  | 'ABORTED' // the caller's signal aborted the call
  | 'ALERT_FAILED' // alerts.test(): the message did not arrive
  | 'RUN_FAILED' // task.result(): the run failed for good; `cause` has the handler's error
  | 'RUN_CANCELLED' // task.result(): the task was cancelled before it completed
  | 'RUN_MISSED' // task.result(): the run was missed or skipped by policy
  | 'RUN_LOST' // an at-most-once run was started, and its end is not known
  | 'TIMEOUT' // a step of a handler, or what it waits for, takes longer than allowed
  | 'STEPS_CHANGED' // a run has kept steps that its handler, which has changed since, does not have
  | 'NO_RESULT' // task.result(): the task ended, and its result is no longer kept
  | 'LEASE_LOST' // the end of a fetched run was refused: its attempt no longer counts
  | 'UNSUPPORTED' // this Node or platform can't do it
  | 'UNAUTHORIZED' // the HTTP API: no token, or a wrong one
  | 'FORBIDDEN' // the HTTP API: the access key has a role that may not do that
  | 'LISTEN_FAILED' // the address of the HTTP API, or of the mesh, can't be had
  | 'SECRET_DIFFERS' // a node was not let in: it knows another secret for the mesh
  | 'OTHER_MESH' // a node was not let in: it belongs to a mesh of another name
  | 'OTHER_VERSION' // a node was not let in: it speaks another version of the mesh's protocol
  | 'TOKEN_REFUSED' // a node was not let in: its join token is used, expired or unknown
  | 'REMOVED' // the mesh has forgotten the store of a node with `forgetAfter`: its next start joins as a new one
  | 'NOT_CONNECTED' // a client has no connection to any node; the message says which addresses were tried, and why each failed
  | 'STUCK' // carillon/testing: a handler hangs in real time, or what until() waits for does not come
  | 'UNREACHABLE' // no node answers there (the HTTP client, the CLI, a question to the owner), or can be found that way

export class CarillonError extends Error {
  override readonly name = 'CarillonError'
  readonly code: ErrorCode
  /** The argument that was refused, as a path like `retry.max`; only for `INVALID`. */
  readonly field: string | undefined
  /** The owner, as far as the node knows that was asked; only for `NOT_OWNER`. */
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

/** True if `error` is a {@link CarillonError}, of the given code if one is given. */
export function isCarillonError(error: unknown, code?: ErrorCode): error is CarillonError {
  return error instanceof CarillonError && (code === undefined || error.code === code)
}

const OF_STORES = ['STORE_FULL', 'STORE_UNREACHABLE'] as const satisfies readonly ErrorCode[]
const PASSING: ReadonlySet<string> = new Set<ErrorCode>([
  ...OF_STORES,
  ...(['NOT_OWNER', 'NOT_DURABLE', 'TOO_MANY', 'UNREACHABLE'] as const),
])

/** Codes of another node after which the same call may succeed, or tell what became of it. One that ends is no end for who can ask others. */
export const PASSING_THERE: ReadonlySet<string> = new Set<string>([
  ...PASSING,
  ...(['ABORTED', 'CLOSED', 'ENGINE_STOPPED'] as const satisfies readonly ErrorCode[]),
])

/** True if the same call, at the same node, may succeed in a while, or tell what became of it. */
export function mayPass(error: unknown): error is CarillonError {
  return error instanceof CarillonError && PASSING.has(error.code)
}

/** True if the store goes on once that is over: what it was to write may be written again. */
export function isPassing(error: unknown): error is CarillonError {
  return OF_STORES.some(code => isCarillonError(error, code))
}

/**
 * The same error, with the stack of where it is thrown now: one that was made of an answer names only who read it. In an async
 * function that is awaited, that of who awaits belongs to it.
 */
export function located<E>(error: E): E {
  if (error instanceof CarillonError) Error.captureStackTrace(error, located)
  return error
}

/** The error that stops a store: the cause if it is an error for users already, else STORE_FAILED, whose message begins with `what`. */
export function storeFailed(what: string, cause: unknown): CarillonError {
  if (isCarillonError(cause)) return cause
  return new CarillonError('STORE_FAILED', `${what}: ${String(cause)}`, { cause })
}

// --- invariant(): what must hold, checked in production. A failed invariant is a bug in Carillon, never the
// user's; it is not caught and ignored: it stops the engine, since going on with a broken state could lose a
// task or lie about one.

export class InvariantError extends Error {
  override readonly name = 'InvariantError'
}

/** Throws an {@link InvariantError} unless `condition` holds. `why` says the rule in words. */
export function invariant(condition: unknown, why: string): asserts condition {
  if (!condition) throw new InvariantError(`invariant broken: ${why}`)
}
