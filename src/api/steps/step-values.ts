/** Serializes and deserializes the results and errors of workflow steps. */

import { CarillonError, type ErrorCode } from '../../errors.ts'
import { isObject } from '../../lib/json.ts'
import { serializeReturned } from '../../model/task/json-value.ts'
import { resultErrorOf } from '../../model/task/run-result.ts'
import { NO_BODY, parseEntryBody, STEP_BYTES_MAX, type StepEntry } from '../../model/task/steps/entries.ts'
import type { WireError } from '../../model/wire/frame.ts'
import { errorText } from '../../model/wire/worker-protocol.ts'
import { copyProperties, copyValue, isError, shrinkJson } from '../handlers/error-properties.ts'
import {
  aggregatedErrorsOf,
  isRetryable,
  OMITTED_ERRORS,
  rebuildHandlerError,
  serializeThrown,
} from '../handlers/run-errors.ts'

/** Throws a non-retryable INVALID error if the result cannot be stored, because repeating the step would not help. */
export function encodeStepResult(value: unknown): Uint8Array {
  if (value === undefined) return NO_BODY
  try {
    return Buffer.from(serializeReturned(value, STEP_BYTES_MAX))
  } catch (cause) {
    const { message, field } = cause as CarillonError
    const error = new CarillonError('INVALID', `The step completed, but its ${message}`, { field })
    throw Object.assign(error, { retryable: false })
  }
}

/**
 * Sets `holder[key]` to a child's result. If the result could not be stored, reading the property throws a
 * non-retryable NO_RESULT error. A parent that ignores the result therefore continues.
 */
export function setChildResult<Holder extends object>(
  holder: Holder,
  key: string | number,
  body: Uint8Array,
): Holder {
  const why = resultErrorOf(body)
  if (why === undefined) return Object.assign(holder, { [key]: parseEntryBody(body) })
  const get = (): never => {
    const error = new CarillonError('NO_RESULT', `Cannot read the result of a child task. ${why}`)
    throw Object.assign(error, { retryable: false })
  }
  return Object.defineProperty(holder, key, { get, enumerable: true, configurable: true })
}

/** A stored error with the extra properties that handlers may branch on. */
interface StepError extends WireError {
  /** The error's other JSON-serializable properties. */
  readonly fields?: Readonly<Record<string, unknown>> | undefined
  readonly cause?: InnerError | undefined
  /** The members of an AggregateError. */
  readonly errors?: readonly InnerError[] | undefined
}

type InnerError = StepError | { readonly value: unknown }

/** Maximum JSON length of an error's fields, of its cause, and of its aggregated errors. */
const ERROR_DETAILS_MAX = 16 * 1024
const CAUSE_DEPTH_MAX = 4
const AGGREGATED_ERRORS_MAX = 50

export function encodeStepError({ fields, cause, errors, ...error }: StepError): Uint8Array {
  const text = errorText(error)
  const more = JSON.stringify({
    fields: shrinkJson(fields, ERROR_DETAILS_MAX),
    cause: shrinkJson(cause, ERROR_DETAILS_MAX),
    errors: errors?.map(each => shrinkJson(each, ERROR_DETAILS_MAX / errors.length)),
  })
  return Buffer.from(more === '{}' ? text : `${text.slice(0, -1)},${more.slice(1)}`)
}

export function decodeStepError(body: Uint8Array): Error {
  return rebuildError(body.length === 0 ? ABANDONED_ERROR : (parseEntryBody(body) as StepError))
}

const ABANDONED_ERROR: WireError = {
  name: 'Error',
  message: 'The step or child task was abandoned before it finished.',
}

function rebuildError({ fields, cause, errors, ...wire }: StepError): Error {
  const { name, code, message, retryable } = wire
  const isOurs = name === 'CarillonError' && code !== undefined
  const error = isOurs ? new CarillonError(code as ErrorCode, message, wire) : rebuildHandlerError(wire)
  if (isOurs && wire.stack !== undefined) error.stack = wire.stack
  const inner = { cause: cause && rebuildInnerError(cause), errors: errors?.map(rebuildInnerError) }
  for (const [key, value] of Object.entries(inner))
    if (value !== undefined) Object.defineProperty(error, key, { value, configurable: true, writable: true })
  return Object.assign(error, fields, retryable === false ? { retryable } : {})
}

function rebuildInnerError(inner: InnerError): unknown {
  return 'name' in inner ? rebuildError(inner) : inner.value
}

/** Returns an entry's stored result, or throws its stored error. */
export function resultOf<T>({ state, body }: StepEntry): T {
  if (state === 'failed') throw decodeStepError(body)
  return parseEntryBody(body) as T
}

/** Converts any thrown value to its stored form. Never throws. */
export function stepError(error: unknown, outer: readonly unknown[] = []): StepError {
  // The complete inner errors replace their summaries.
  const { causes: _, ...wire } = serializeThrown(error)
  const stored: StepError = isRetryable(error) ? wire : { ...wire, retryable: false }
  try {
    return isObject(error) ? { ...stored, ...detailsOf(error, wire, [...outer, error]) } : stored
  } catch {
    // A getter on the user's error threw. Store the error without the extra properties.
    return stored
  }
}

/** `path` lists the error and the errors that contain it. */
function detailsOf(
  error: Record<string, unknown>,
  wire: WireError,
  path: readonly unknown[],
): Pick<StepError, 'fields' | 'cause' | 'errors'> {
  const toInner = (inner: unknown): InnerError =>
    isError(inner) && path.length <= CAUSE_DEPTH_MAX && !path.includes(inner)
      ? stepError(inner, path)
      : { value: copyValue(inner) }
  const aggregated = aggregatedErrorsOf(error)
  const errors = aggregated && Array.from(aggregated.slice(0, AGGREGATED_ERRORS_MAX), toInner)
  if (aggregated?.length !== errors?.length) errors?.push(OMITTED_ERRORS)
  const known = ['retryable', 'cause', 'message', 'stack', ...(errors === undefined ? [] : ['errors'])]
  const fields = Object.entries(copyProperties(error)).filter(
    ([name, value]) => !known.includes(name) && value !== Reflect.get(wire, name),
  )
  return {
    fields: fields.length === 0 ? undefined : Object.fromEntries(fields),
    cause: error.cause === undefined ? undefined : toInner(error.cause),
    errors,
  }
}

export function timeoutError(message: string): WireError {
  return { name: 'CarillonError', message, code: 'TIMEOUT' }
}
