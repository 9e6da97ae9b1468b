/** Converts handler errors to and from their stored form. */

import { shareIdentity } from '../../class-identity.ts'
import { CarillonError } from '../../errors.ts'
import { truncateMiddle } from '../../lib/text.ts'
import { type HostReport, hostReportOf } from '../../model/task/hosts/host-report.ts'
import type { RunView } from '../../model/task/views.ts'
import type { WireError } from '../../model/wire/frame.ts'
import { copyValue, isError, propertyOf } from './error-properties.ts'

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

/** Fails a run of a task with the `on` option. The report is stored with the error. */
export class HostsFailedError extends NonRetryableError {
  override readonly name: string = 'HostsFailedError'
  readonly report: HostReport

  constructor(message: string, report: HostReport) {
    super(message)
    this.report = report
  }
}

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
const CAUSES_MAX = 10
const CAUSE_MESSAGE_BYTES_MAX = 300
const VISITED_ERRORS_MAX = 1000
const BUILT_IN_ERRORS = [TypeError, RangeError, SyntaxError, ReferenceError, URIError, EvalError]

type ErrorSummary = NonNullable<WireError['causes']>[number]

/** Converts any thrown value to its stored form. Never throws. */
export function serializeThrown(error: unknown): WireError {
  try {
    const code = propertyOf(error, 'code')
    const summary = { ...summaryOf(error), ...(Number.isFinite(code) && { numericCode: code as number }) }
    if (!isError(error)) return summary
    if (error instanceof HostsFailedError) return { ...summary, ...error.report }
    const { stdout, stderr } = error as { stdout?: unknown; stderr?: unknown }
    const causes = causesOf(error)
    return {
      ...summary,
      stack: stackOf(error),
      ...(causes.length > 0 && { causes }),
      ...(typeof stdout === 'string' && stdout !== '' ? { stdout } : {}),
      ...(typeof stderr === 'string' && stderr !== '' ? { stderr } : {}),
    }
  } catch {
    return { name: 'Error', message: 'The handler threw a value that cannot be read.' }
  }
}

function summaryOf(error: unknown): ErrorSummary {
  const code = propertyOf(error, 'code')
  const status = [error, propertyOf(error, 'response'), propertyOf(error, '$metadata')]
    .flatMap(each => ['status', 'statusCode', 'httpStatusCode'].map(name => propertyOf(each, name)))
    .find(Number.isInteger)
  return {
    name: isError(error) ? nameOf(error) : 'Error',
    message: isError(error) ? String(error.message) : textOf(error),
    ...((typeof code === 'string' || Number.isFinite(code)) && {
      code: String(code).slice(0, CODE_LENGTH_MAX),
    }),
    ...(typeof status === 'number' && { status }),
  }
}

/** A subclass that sets no name inherits the name 'Error', so its class name is used instead. */
function nameOf(error: Error): string {
  return String(error.name === 'Error' ? error.constructor?.name || 'Error' : error.name)
}

/** Returns the members of an AggregateError, or of any error whose `errors` property contains errors. */
export function aggregatedErrorsOf(error: unknown): readonly unknown[] | undefined {
  const errors = propertyOf(error, 'errors')
  return Array.isArray(errors) && (error instanceof AggregateError || errors.some(isError))
    ? errors
    : undefined
}

/** Lists the distinct inner errors, outermost first. */
function causesOf(error: Error): ErrorSummary[] {
  const visited = new Set<unknown>([error])
  const causes = new Map<string, ErrorSummary>()
  for (const outer of visited)
    for (const inner of [propertyOf(outer, 'cause'), ...(aggregatedErrorsOf(outer) ?? [])]) {
      if (inner === undefined || inner === null || visited.has(inner)) continue
      const { name, message, ...rest } = summaryOf(inner)
      const cause = {
        name: name.slice(0, CODE_LENGTH_MAX),
        message: truncateMiddle(message, CAUSE_MESSAGE_BYTES_MAX),
        ...rest,
      }
      causes.set(JSON.stringify(cause), cause)
      if (causes.size > CAUSES_MAX || visited.add(inner).size > VISITED_ERRORS_MAX)
        return [...[...causes.values()].slice(0, CAUSES_MAX), OMITTED_ERRORS]
    }
  return [...causes.values()]
}

export const OMITTED_ERRORS: ErrorSummary = {
  name: 'Error',
  message: 'Further inner errors were not stored.',
}

function stackOf(error: Error): string {
  let text = String(error.stack ?? error)
  let cause = error.cause
  for (let i = 0; i < CAUSE_DEPTH_MAX && cause !== undefined && cause !== null; i++) {
    text += `\ncaused by: ${isError(cause) ? String(cause.stack ?? cause) : textOf(cause)}`
    cause = isError(cause) ? cause.cause : undefined
  }
  return text
}

function textOf(value: unknown): string {
  if (typeof value === 'object' && value !== null) {
    try {
      return JSON.stringify(copyValue(value)) ?? String(value)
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

/** Rebuilds a handler's error from its stored form. The inner errors become its `errors`, or else a chain of causes. */
export function rebuildHandlerError(error: WireError): Error {
  const { name, message, stack, numericCode, code, status, stdout, stderr } = error
  // A polling worker can send any value.
  const causes = Array.isArray(error.causes) ? error.causes.slice(0, CAUSES_MAX + 1).filter(Boolean) : []
  const [cause, ...deeper] = causes
  const ErrorClass = BUILT_IN_ERRORS.find(each => each.name === name) ?? Error
  const rebuilt =
    name === 'AggregateError'
      ? new AggregateError(causes.map(rebuildHandlerError), message)
      : new ErrorClass(message, cause && { cause: rebuildHandlerError({ ...cause, causes: deeper }) })
  rebuilt.name = name
  if (stack !== undefined) rebuilt.stack = stack
  const more = Object.entries({
    code: numericCode ?? code,
    status,
    stdout,
    stderr,
    hosts: hostReportOf({ error })?.hosts,
  })
  return Object.assign(rebuilt, Object.fromEntries(more.filter(([, value]) => value !== undefined)))
}
