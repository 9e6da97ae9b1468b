/** Supplies new database connections with the result of the `storePassword` function. */

import { CarillonError } from '../../../errors.ts'

/** Resolves to the password for a new connection. It replaces the password in the store URL. */
export type PasswordSource = () => Promise<string>

/** One call serves all connections within this time, so that a reconnect loop does not flood a secrets manager. */
const REUSE_MS = 1000
/**
 * After this wait, a connection tries the previous password. A blocked application thread cannot run the function, and
 * that must not cost the node its lease.
 */
const FALLBACK_AFTER_MS = 300
const CALL_TIMEOUT_MS = 30_000

/** Limits the calls to `request`, and falls back to the previous password while `request` is slow or fails. */
export function cachedPassword(request: PasswordSource): PasswordSource {
  let previous: string | undefined
  let call: Promise<string> | undefined
  let reuseUntil = 0
  const refresh = async (): Promise<string> => {
    reuseUntil = Number.POSITIVE_INFINITY
    try {
      previous = await within(CALL_TIMEOUT_MS, request())
      return previous
    } finally {
      reuseUntil = performance.now() + REUSE_MS
    }
  }
  return () => {
    if (call === undefined || performance.now() >= reuseUntil) call = refresh()
    const fallback = previous
    return fallback === undefined ? call : within(FALLBACK_AFTER_MS, call).catch(() => fallback)
  }
}

function within(ms: number, password: Promise<string>): Promise<string> {
  return new Promise((resolve, reject) => {
    const message = `The storePassword function did not return within ${ms / 1000} s.`
    const timer = setTimeout(() => reject(new CarillonError('STORE_UNREACHABLE', message)), ms)
    password.then(resolve, reject).finally(() => clearTimeout(timer))
  })
}

export function missingUserError(): CarillonError {
  const message = 'storePassword needs a user name in the store URL, before the @ sign.'
  return new CarillonError('INVALID', message, { field: 'store' })
}
