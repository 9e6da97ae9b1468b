/** Serializes and deserializes the results and errors of workflow steps. */

import { CarillonError, type ErrorCode } from '../../errors.ts'
import { NO_BODY, parseEntryBody, STEP_BYTES_MAX, type StepEntry } from '../../model/task/steps/entries.ts'
import type { WireError } from '../../model/wire/frame.ts'
import { errorText } from '../../model/wire/worker-protocol.ts'
import { isRetryable, rebuildHandlerError, serializeThrown } from '../handlers/run-errors.ts'

/** Throws a non-retryable INVALID error if the result cannot be stored, because repeating the step would not help. */
export function encodeStepResult(value: unknown): Uint8Array {
  if (value === undefined) return NO_BODY
  let text: string | undefined
  try {
    text = JSON.stringify(value)
  } catch (cause) {
    throw unstorableResultError(
      `cannot be stored as JSON: ${cause instanceof Error ? cause.message : String(cause)}`,
      cause,
    )
  }
  if (text === undefined)
    throw unstorableResultError(`is a ${typeof value}, which cannot be stored. Return a JSON value.`)
  const body = Buffer.from(text)
  if (body.length <= STEP_BYTES_MAX) return body
  throw unstorableResultError(
    `is ${body.length} bytes as JSON, which exceeds the limit of ${STEP_BYTES_MAX}. Store large data elsewhere and return a reference to it.`,
  )
}

function unstorableResultError(why: string, cause?: unknown): CarillonError {
  const error = new CarillonError('INVALID', `The step completed, but its result ${why}`, {
    cause,
    field: 'result',
  })
  return Object.assign(error, { retryable: false })
}

/** A stored error with the extra properties that handlers may branch on. Older versions ignore these properties. */
interface StepError extends WireError {
  /** The error's other JSON-serializable properties. */
  readonly fields?: Readonly<Record<string, unknown>> | undefined
  readonly cause?: StepError | { readonly value: unknown } | undefined
}

/** Maximum JSON length of the fields and causes that are stored with an error. */
const ERROR_DETAILS_MAX = 16 * 1024
const CAUSE_DEPTH_MAX = 4

export function encodeStepError({ fields, cause, ...error }: StepError): Uint8Array {
  const text = errorText(error)
  const more = [{ fields, cause }, { cause }, { fields }].map(each => JSON.stringify(each))
  const fits = more.find(each => each.length <= ERROR_DETAILS_MAX) ?? '{}'
  return Buffer.from(fits === '{}' ? text : `${text.slice(0, -1)},${fits.slice(1)}`)
}

export function decodeStepError(body: Uint8Array): Error {
  return rebuildError(body.length === 0 ? ABANDONED_ERROR : (parseEntryBody(body) as StepError))
}

const ABANDONED_ERROR: WireError = {
  name: 'Error',
  message: 'The step or child task was abandoned before it finished.',
}

function rebuildError({ fields, cause, ...wire }: StepError): Error {
  const { name, code, message, retryable } = wire
  const isOurs = name === 'CarillonError' && code !== undefined
  const error = isOurs ? new CarillonError(code as ErrorCode, message, wire) : rebuildHandlerError(wire)
  if (isOurs && wire.stack !== undefined) error.stack = wire.stack
  if (cause !== undefined) {
    const value = 'value' in cause ? cause.value : rebuildError(cause as StepError)
    Object.defineProperty(error, 'cause', { value, configurable: true, writable: true })
  }
  return Object.assign(error, fields, retryable === false ? { retryable } : {})
}

/** Returns an entry's stored result, or throws its stored error. */
export function resultOf<T>({ state, body }: StepEntry): T {
  if (state === 'failed') throw decodeStepError(body)
  return parseEntryBody(body) as T
}

/** Converts any thrown value to its stored form. Never throws. */
export function stepError(error: unknown, depth = 0): StepError {
  const wire = serializeThrown(error)
  const more: { fields?: StepError['fields']; cause?: StepError['cause'] } = {}
  try {
    if (error instanceof Error) {
      const fields = extraErrorFields(error, wire)
      if (Object.keys(fields).length > 0) more.fields = fields
      const { cause } = error
      if (cause instanceof Error && depth < CAUSE_DEPTH_MAX) more.cause = stepError(cause, depth + 1)
      else if (cause !== undefined && isJson(cause)) more.cause = { value: cause }
    }
  } catch {
    // A getter on the user's error threw. Store the error without the extra properties.
  }
  return { ...wire, ...more, ...(isRetryable(error) ? {} : { retryable: false }) }
}

function extraErrorFields(error: Error, wire: WireError): Record<string, unknown> {
  const known = new Set(['retryable', 'cause', ...Object.keys(wire)])
  return Object.fromEntries(
    Object.entries(error).filter(([name, value]) => !known.has(name) && isJson(value)),
  )
}

function isJson(value: unknown): boolean {
  try {
    return JSON.stringify(value) !== undefined
  } catch {
    return false
  }
}

export function timeoutError(message: string): WireError {
  return { name: 'CarillonError', message, code: 'TIMEOUT' }
}
