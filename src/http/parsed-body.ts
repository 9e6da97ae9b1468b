/**
 * Recovers a request body that the application's body parser has already read.
 *
 * The API rejects numbers that JSON.parse would round (lib/json.ts). After a parser the original digits are gone, so every number outside the
 * range of safe integers is rejected, unless the parser has kept the raw body.
 */

import { AUTO_KEY_PREFIX } from '../api/contracts/constants.ts'
import { CarillonError } from '../errors.ts'
import { findInJson } from '../lib/json.ts'

export interface ParsedRequest {
  readonly body?: unknown
  /** Set by NestJS with `rawBody: true`, and by convention in the `verify` hook of `express.json()`. */
  readonly rawBody?: unknown
}

/**
 * Yields the bytes of a body that the application has already parsed. It is a generator so that INVALID is thrown only
 * when the route reads the body, after the caller has been authorised.
 */
export function* parsedBody({ body, rawBody }: ParsedRequest, headers: Headers): Generator<Uint8Array> {
  const raw = [rawBody, body].find(each => typeof each === 'string' || each instanceof Uint8Array)
  if (raw !== undefined) yield typeof raw === 'string' ? Buffer.from(raw) : raw
  else if (body !== undefined) {
    // Skip the check for Carillon's JavaScript client, which is recognised by its generated idempotency key. Its
    // numbers were already doubles, so parsing cannot have rounded them.
    if (headers.get('idempotency-key')?.startsWith(AUTO_KEY_PREFIX) !== true) rejectUnsafeNumbers(body)
    yield Buffer.from(JSON.stringify(body))
  }
}

function rejectUnsafeNumbers(body: unknown): void {
  const found = findInJson(
    body,
    value =>
      (typeof value === 'number' || typeof value === 'bigint') &&
      Math.abs(Number(value)) > Number.MAX_SAFE_INTEGER,
  )
  if (found === undefined) return
  const field = found.path || 'the body'
  throw new CarillonError(
    'INVALID',
    `${field} is too large for an exact JavaScript integer, and the application's body parser may have rounded it (to ${Number(found.value)}). Send it as a string`,
    { field },
  )
}
