/** Converts handler errors to and from their stored form. */

import { shareIdentity } from '../../class-identity.ts'
import { CarillonError } from '../../errors.ts'
import type { RunView } from '../../model/task/views.ts'
import type { WireError } from '../../model/wire/frame.ts'

/**
 * Throw this error from a handler to fail the run permanently, without further retries. Any error with the
 * property `retryable: false` has the same effect.
 * @example
 * ```ts
 * if (!run.payload.to) throw new NonRetryableError('The recipient is missing.')
 * ```
 */
export class NonRetryableError extends Error {
  /** The error name that appears in the run history. */
  override readonly name: string = 'NonRetryableError'
  /** Always `false`, which disables retries. */
  readonly retryable = false
}
shareIdentity(NonRetryableError, 'NonRetryableError')

/** Thrown if an external service may have executed an at-most-once run but did not report the outcome. */
export class OutcomeUnknownError extends Error {
  readonly #brand = true

  constructor(cause: Error) {
    super(cause.message, { cause })
  }

  /** Uses a private brand check, because `instanceof` can itself throw for a value such as a revoked proxy. */
  static is(error: unknown): error is OutcomeUnknownError {
    return typeof error === 'object' && error !== null && #brand in error && error.#brand
  }
}

/** False for a NonRetryableError, and for any error with `retryable: false`. Never throws. */
export function isRetryable(error: unknown): boolean {
  if (typeof error !== 'object' || error === null) return true
  try {
    return (error as { retryable?: unknown }).retryable !== false
  } catch {
    return true
  }
}

const CAUSE_DEPTH_MAX = 4
const CODE_LENGTH_MAX = 100

/** Converts any thrown value to its stored form. Never throws. */
export function serializeThrown(error: unknown): WireError {
  try {
    if (!(error instanceof Error)) return { name: 'Error', message: textOf(error) }
    const { code, stdout, stderr } = error as { code?: unknown; stdout?: unknown; stderr?: unknown }
    return {
      name: String(error.name),
      message: String(error.message),
      stack: stackOf(error),
      ...(typeof code === 'string' ? { code: code.slice(0, CODE_LENGTH_MAX) } : {}),
      ...(typeof stdout === 'string' && stdout !== '' ? { stdout } : {}),
      ...(typeof stderr === 'string' && stderr !== '' ? { stderr } : {}),
    }
  } catch {
    return { name: 'Error', message: 'The handler threw a value that cannot be read.' }
  }
}

function stackOf(error: Error): string {
  let text = String(error.stack ?? error)
  let cause = error.cause
  for (let i = 0; i < CAUSE_DEPTH_MAX && cause !== undefined && cause !== null; i++) {
    text += `\ncaused by: ${cause instanceof Error ? String(cause.stack ?? cause) : textOf(cause)}`
    cause = cause instanceof Error ? cause.cause : undefined
  }
  return text
}

function textOf(value: unknown): string {
  if (typeof value === 'object' && value !== null) {
    try {
      return JSON.stringify(value) ?? String(value)
    } catch {
      return Object.prototype.toString.call(value)
    }
  }
  return String(value)
}

const ERROR_CODE_BY_RUN_STATE = {
  failed: 'RUN_FAILED',
  cancelled: 'RUN_CANCELLED',
  missed: 'RUN_MISSED',
  skipped: 'RUN_MISSED',
  unknown: 'RUN_LOST',
} as const

/** The error of `task.result()` for a run that did not complete. */
export function runOutcomeError(run: RunView): CarillonError {
  const code = ERROR_CODE_BY_RUN_STATE[run.state as keyof typeof ERROR_CODE_BY_RUN_STATE] ?? 'NO_RESULT'
  const cause = run.error === undefined ? undefined : rebuildHandlerError(run.error)
  const why = cause === undefined ? '' : `: ${cause.message}`
  return new CarillonError(
    code,
    `Run ${run.id} of "${run.name}" ended as ${run.state} after ${run.attempt} ${run.attempt === 1 ? 'attempt' : 'attempts'}${why || '.'}`,
    { cause },
  )
}

/** Rebuilds a handler's error from its stored form, including the name, message, stack and any command output. */
export function rebuildHandlerError(error: WireError): Error {
  const rebuilt = new Error(error.message)
  rebuilt.name = error.name
  if (error.stack !== undefined) rebuilt.stack = error.stack
  const { code, stdout, stderr } = error
  const more = Object.entries({ code, stdout, stderr }).filter(([, value]) => value !== undefined)
  return Object.assign(rebuilt, Object.fromEntries(more))
}
