/** Constants that a node and its remote callers must agree on. */

/** Runs in one request of a worker. */
export const RUNS_MAX = 1000

/** Less than the time limit of common proxies. */
export const WAIT_MS_MAX = 60_000

/** How an Idempotency-Key begins that a client of this package has made for one call: its user may repeat that call under another one. */
export const MADE_KEY = 'made-'
