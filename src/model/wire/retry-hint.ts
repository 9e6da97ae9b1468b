/**
 * A worker's instruction for the retry of a failed attempt. The hint is the first field of the error's JSON, so a
 * version without hints reads an ordinary error and applies the task's retry policy.
 */

export interface RetryHint {
  /** The delay that the handler's `backoff` function chose. */
  readonly delayMs?: number | undefined
  /** The attempt hit a rate limit that lasts this long. The attempt does not count. */
  readonly pauseMs?: number
}

const HINT = /^\{"(delayMs|pauseMs)":(\d{1,15}),/
const HINT_BYTES_MAX = 27

/** Separates an outcome's body into the hint and the error to store. */
export function splitRetryHint(body: Uint8Array): RetryHint & { readonly error: Uint8Array } {
  const [text, name, ms] = HINT.exec(String.fromCharCode(...body.subarray(0, HINT_BYTES_MAX))) ?? []
  if (text === undefined || name === undefined) return { error: body }
  return { [name]: Number(ms), error: Buffer.concat([body.subarray(0, 1), body.subarray(text.length)]) }
}
