/**
 * Builds INVALID errors that name the field, the given value and the expected value. This file is separate from the
 * schemas, so that the engine thread does not load the schema library.
 */

import { CarillonError } from '../../../errors.ts'
import { isDate } from '../../../lib/is-date.ts'
import { nearest } from '../../../lib/nearest.ts'
import { redact, redactField, redactUrl } from '../../../lib/redact.ts'
import { PAYLOAD_BYTES_MAX, serializeJson } from '../json-value.ts'

/** The error for an invalid value. */
export function invalid(field: string, value: unknown, allowed: string, cause?: unknown): CarillonError {
  const safe = /(?:^|\.)url$/.test(field) ? withRedactedUrls(value) : value
  return new CarillonError('INVALID', `${field} is ${describeValue(safe)}. Expected ${allowed}.`, {
    field,
    cause,
  })
}

function withRedactedUrls(value: unknown): unknown {
  const redacted = (url: unknown): unknown =>
    typeof url === 'string' || url instanceof URL ? redactUrl(String(url)) : url
  return Array.isArray(value) ? value.slice(0, SHOWN_LENGTH_MAX).map(redacted) : redacted(value)
}

/** Formats a value for an error message, truncated and with credentials redacted. Never throws. */
export function describeValue(value: unknown): string {
  if (typeof value === 'function') return 'a function'
  if (typeof value === 'number') return String(value)
  if (typeof value === 'bigint') return truncate(`${value}n`)
  if (typeof value === 'symbol') return 'a symbol'
  if (isDate(value)) return Number.isNaN(value.getTime()) ? 'an invalid Date' : value.toISOString()
  if (typeof value === 'string')
    return truncate(JSON.stringify(redact(value.slice(0, REDACTION_SCAN_LENGTH_MAX))))
  let text: string
  try {
    text =
      JSON.stringify(value, (name, each) =>
        redactField(name, typeof each === 'string' ? each.slice(0, REDACTION_SCAN_LENGTH_MAX) : each),
      ) ?? String(value)
  } catch {
    text = Object.prototype.toString.call(value)
  }
  // An object whose toJSON() returns a string, such as a Temporal.Duration, would look like a valid string.
  if (text.startsWith('"'))
    return `an object of the class ${truncate(classNameOf(value as object) ?? 'Object')}, not the string ${truncate(text)}`
  const kind = text === '{}' ? classNameOf(value as object) : undefined
  return kind === undefined ? truncate(text) : `${/^[AEIO]/.test(kind) ? 'an' : 'a'} ${truncate(kind)}`
}

/** Returns the class name of an object whose JSON does not show its type, such as an AbortController or a Map. */
function classNameOf(value: object): string | undefined {
  try {
    const { constructor: kind } = value
    return typeof kind === 'function' && kind !== Object && kind.name !== '' ? kind.name : undefined
  } catch {
    return undefined
  }
}

const SHOWN_LENGTH_MAX = 100
/** Redaction scans more characters than are displayed, because a password may extend far past the displayed part. */
const REDACTION_SCAN_LENGTH_MAX = 2500

function truncate(text: string): string {
  return text.length <= SHOWN_LENGTH_MAX ? text : `${text.slice(0, SHOWN_LENGTH_MAX - 3)}...`
}

interface UnknownOption {
  readonly name: string
  readonly field: string
  /** A hint that names the equivalent Carillon option, if there is one. */
  readonly hint: string | undefined
}

const UNKNOWN_OPTIONS_SHOWN_MAX = 6

/**
 * Builds one error for several unknown options, which are common when migrating from another scheduler. The message
 * starts with the first option that has no hint, and then lists the options that have hints.
 */
export function unknownOptionsError(
  names: readonly UnknownOption[],
  known: readonly string[],
): CarillonError {
  const firstWithoutHint = names.find(({ hint }) => hint === undefined)
  const withHints = names.filter(({ hint }) => hint !== undefined).slice(0, UNKNOWN_OPTIONS_SHOWN_MAX)
  const texts = withHints.map(({ field, hint }) => `${truncate(field)} is not a known option: ${hint}.`)
  if (firstWithoutHint !== undefined)
    texts.unshift(unknownOptionError(firstWithoutHint.field, firstWithoutHint.name, known).message)
  const first = firstWithoutHint ?? names[0]
  return new CarillonError('INVALID', texts.join(' '), { field: truncate(first?.field ?? '') })
}

/** Builds the error for one unknown option, and suggests the most similar valid name. */
export function unknownOptionError(field: string, name: string, known: readonly string[]): CarillonError {
  const near = nearest(name.slice(0, SHOWN_LENGTH_MAX), known)
  const hint = near === undefined ? '' : `Did you mean ${near}? `
  const valid = known.length === 0 ? 'No options are allowed here' : `Valid options: ${known.join(', ')}`
  return new CarillonError('INVALID', `${truncate(field)} is not a known option. ${hint}${valid}.`, {
    field: truncate(field),
  })
}

// --- Validation of the name and JSON value of a message to a run. `node.send()` and the HTTP clients share this code,
// so it also runs in browsers.

const STEP_NAME_LENGTH_MAX = 200

/**
 * Validates the name of a step or message, or throws INVALID. Suffixes such as `#2` are reserved for repeated names.
 */
export function checkStepName(name: unknown, field: string): string {
  const isName =
    typeof name === 'string' && name !== '' && name.length <= STEP_NAME_LENGTH_MAX && !/#\d+$/.test(name)
  if (isName) return name
  throw invalid(
    field,
    name,
    `a string of 1 to ${STEP_NAME_LENGTH_MAX} characters that does not end with # and a number`,
  )
}

/** Serializes a message value, with undefined as null. Throws INVALID. */
export function serializeMessage(value: unknown): string {
  return serializeJson(value ?? null, 'value', PAYLOAD_BYTES_MAX)
}
