/**
 * Errors for invalid input: the field, the value as given, and the allowed or probably intended one. Apart from the schemas,
 * as the engine's thread does not load their library.
 */

import { CarillonError } from '../../../errors.ts'
import { nearest } from '../../../lib/nearest.ts'
import { redact, redactField, redactUrl } from '../../../lib/redact.ts'
import { jsonText } from '../json-value.ts'

/** The error for an invalid value. */
export function invalid(field: string, value: unknown, allowed: string, cause?: unknown): CarillonError {
  const safe = /(?:^|\.)url$/.test(field) ? withRedactedUrls(value) : value
  return new CarillonError('INVALID', `${field} is ${shown(safe)}. Expected ${allowed}.`, { field, cause })
}

function withRedactedUrls(value: unknown): unknown {
  const redacted = (url: unknown): unknown =>
    typeof url === 'string' || url instanceof URL ? redactUrl(String(url)) : url
  return Array.isArray(value) ? value.slice(0, SHOWN_LENGTH_MAX).map(redacted) : redacted(value)
}

/** A value for an error message: short, without credentials, and never throwing. */
export function shown(value: unknown): string {
  if (typeof value === 'function') return 'a function'
  if (typeof value === 'number') return String(value)
  if (typeof value === 'bigint') return cut(`${value}n`)
  if (typeof value === 'symbol') return 'a symbol'
  if (value instanceof Date) return Number.isNaN(value.getTime()) ? 'an invalid Date' : value.toISOString()
  if (typeof value === 'string') return cut(JSON.stringify(redact(value.slice(0, SCANNED_LENGTH_MAX))))
  let text: string
  try {
    text =
      JSON.stringify(value, (name, each) =>
        redactField(name, typeof each === 'string' ? each.slice(0, SCANNED_LENGTH_MAX) : each),
      ) ?? String(value)
  } catch {
    text = Object.prototype.toString.call(value)
  }
  const kind = text === '{}' ? nameOfKind(value as object) : undefined
  return kind === undefined ? cut(text) : `${/^[AEIO]/.test(kind) ? 'an' : 'a'} ${cut(kind)}`
}

/** The name of an object that JSON shows as an empty one: an AbortController, a Map. */
function nameOfKind(value: object): string | undefined {
  try {
    const { constructor: kind } = value
    return typeof kind === 'function' && kind !== Object && kind.name !== '' ? kind.name : undefined
  } catch {
    return undefined
  }
}

const SHOWN_LENGTH_MAX = 100
/** A password that begins in the shown part of a string may end far behind it. */
const SCANNED_LENGTH_MAX = 2500

function cut(text: string): string {
  return text.length <= SHOWN_LENGTH_MAX ? text : `${text.slice(0, SHOWN_LENGTH_MAX - 3)}...`
}

interface UnknownName {
  readonly name: string
  readonly field: string
  /** Carillon's option for it. */
  readonly ours: string | undefined
}

const UNKNOWN_SHOWN_MAX = 6

/**
 * One error for all unknown names, as a user of another scheduler may have several. Of names without a suggestion only one
 * is listed, first.
 */
export function unknownNames(names: readonly UnknownName[], known: readonly string[]): CarillonError {
  const strange = names.find(({ ours }) => ours === undefined)
  const answered = names.filter(({ ours }) => ours !== undefined).slice(0, UNKNOWN_SHOWN_MAX)
  const texts = answered.map(({ field, ours }) => `${cut(field)} is not a known option: ${ours}.`)
  if (strange !== undefined) texts.unshift(unknownName(strange.field, strange.name, known).message)
  const first = strange ?? names[0]
  return new CarillonError('INVALID', texts.join(' '), { field: cut(first?.field ?? '') })
}

/** The error for a name that an object may not have, with the nearest allowed one. */
export function unknownName(field: string, wrong: string, known: readonly string[]): CarillonError {
  const near = nearest(wrong.slice(0, SHOWN_LENGTH_MAX), known)
  const hint = near === undefined ? '' : `Did you mean ${near}? `
  return new CarillonError(
    'INVALID',
    `${cut(field)} is not a known option. ${hint}Valid options: ${known.join(', ')}.`,
    {
      field: cut(field),
    },
  )
}

// --- Messages for runs, as `node.send()` and the clients of the HTTP API take them: a name, and a JSON value. Browsers load this, too.

const NAME_MAX = 200

/** The name of a step or message. Throws INVALID: `#2` at its end is what tells the second of a name from the first. */
export function checkStepName(name: unknown, field: string): string {
  const isName = typeof name === 'string' && name !== '' && name.length <= NAME_MAX && !/#\d+$/.test(name)
  if (isName) return name
  throw invalid(field, name, `a string of 1 to ${NAME_MAX} characters that does not end with # and a number`)
}

/** The JSON of a message's value; without one null. Throws INVALID for what JSON would drop or change. */
export function messageText(value: unknown): string {
  if (value === undefined) return 'null'
  const json = jsonText(value)
  if ('text' in json) return json.text
  const field = `value${json.path}`
  throw new CarillonError(
    'INVALID',
    `${field} cannot be sent, because it is ${json.found}. Expected a JSON value.`,
    {
      field,
    },
  )
}
