/** Constants that a node and its remote callers must agree on. */

/** Maximum number of runs in one request from an HTTP worker. */
export const RUNS_MAX = 1000

/** Maximum duration of a long poll, chosen to stay within the timeouts of common proxies. */
export const WAIT_MS_MAX = 60_000

/**
 * Marks an Idempotency-Key that Carillon's HTTP client generated. If the user repeats the call, the key will differ.
 */
export const AUTO_KEY_PREFIX = 'made-'

/** A call option for callers that need the outcome although their node has the `defer` option, such as the HTTP API. */
export const NEVER_DEFERRED = Symbol.for('carillon.neverDeferred')

/** Marks the options of a `broadcast()` call that a node makes for an HTTP client. The call is not the node's own. */
export const FOR_REMOTE_CALLER = Symbol.for('carillon.forRemoteCaller')

/** How long a shutdown waits for running handlers. It must end before Docker's SIGKILL, which follows after 10 seconds. */
export const DEFAULT_GRACE_MS = 8000
